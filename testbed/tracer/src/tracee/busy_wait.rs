//! A thread that waits by spinning, without any system call.
//!
//! Its loop would do the same for as long as the memory that it uses stays the same. So the thread
//! does not run meanwhile, and the tracer polls that memory in its place.

use std::collections::BTreeMap;

use nix::unistd::Pid;

use crate::abi::{MILLISECOND, SECOND};
use crate::clock::GRID;
use crate::sys;

/// The longest time between two polls of the memory.
const PAUSE_MAX: u64 = 10 * MILLISECOND;

/// Time after which a thread whose memory has not changed counts as stuck.
const SPINNING_MAX: u64 = 10 * SECOND;

/// Bytes of memory that an instruction uses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Operand {
    pub(crate) address: u64,
    pub(crate) length: usize,
}

impl Operand {
    /// Its content, as far as that can be read.
    pub(crate) fn read(self, thread: Pid) -> Vec<u8> {
        let mut bytes = vec![0; self.length];
        let readable = sys::read_bytes(thread, self.address, &mut bytes);
        bytes.truncate(readable);
        bytes
    }
}

/// The spin of a thread.
pub(crate) struct BusyWait {
    /// When it began, on the clock of the machine.
    pub(crate) since: u64,
    /// The memory that its loop uses, as the thread has left it.
    pub(crate) memory: BTreeMap<Operand, Vec<u8>>,
    /// Whether the loop makes calls that the filter passes. Only the thread can poll their results.
    pub(crate) asks_kernel: bool,
    /// An address in the function that has the loop.
    pub(crate) address: u64,
}

impl BusyWait {
    pub(crate) fn has_changed(&self, thread: Pid) -> bool {
        self.memory.iter().any(|(operand, content)| operand.read(thread) != *content)
    }

    pub(crate) fn is_overdue(&self, now: u64) -> bool {
        now >= self.since + SPINNING_MAX
    }

    /// The deadline of the next poll.
    pub(crate) fn next_poll(&self, now: u64) -> u64 {
        let spun = now.saturating_sub(self.since);

        // A poll by the thread itself costs milliseconds, so those get ever rarer.
        let pause = if self.asks_kernel { GRID + spun / 2 } else { PAUSE_MAX.min(spun / 8) };
        now + pause
    }
}
