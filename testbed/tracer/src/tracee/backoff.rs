//! Lets time pass for a program that makes call after call, and never waits.
//!
//! It may be at work, as when it loads thousands of modules. Its calls then take about as long as
//! on a real machine. Or it polls, and comes to the same state again and again. Its pauses then
//! double, so that it soon sees what it polls for, or reaches the limit.

use std::collections::BTreeSet;
use std::hash::{Hash as _, Hasher as _};

use nix::unistd::Pid;
use siphasher::sip::SipHasher13;

use super::Tracee;
use super::busy_wait::Operand;
use super::thread::{Attempt, Event, Thread};
use crate::abi::{MILLISECOND, SECOND};
use crate::error::{Error, LoopKind};
use crate::mapping::Mapping;
use crate::sys;
use crate::vdso::Vdso;

/// The first pause, and the longest of a program that is at work.
const PAUSE_MIN: u64 = MILLISECOND;
const PAUSE_AT_WORK: u64 = 32 * MILLISECOND;

/// Sum of the pauses after which a program is in an endless loop.
const PAUSED_MAX: u64 = 4 * SECOND;

/// Bytes of writable memory up to which the states of a process are compared.
const COMPARED_MAX: u64 = 64 << 20;

/// The pauses of a program since it has last waited by itself.
#[derive(Default)]
pub(crate) struct Backoff {
    pause: u64,
    paused: u64,
    /// Hashes of the states in which it was paused.
    states: BTreeSet<u64>,
}

impl Backoff {
    /// The length of the next pause.
    ///
    /// # Errors
    /// If the program has been busy for too long.
    pub(crate) fn next_pause(&mut self, tracee: &Tracee) -> Result<u64, Error> {
        let is_ready = |thread: &&Thread| matches!(thread.awaited(), None | Some(Event::Yield));
        if self.paused >= PAUSED_MAX
            && let Some(thread) = tracee.threads.values().max_by_key(is_ready)
        {
            return Err(thread.in_loop(None, LoopKind::Calls));
        }

        if self.pause < PAUSE_AT_WORK
            || hash_state(tracee, None).is_some_and(|state| !self.states.insert(state))
        {
            self.pause = PAUSE_MIN.max(2 * self.pause);
        }
        self.paused += self.pause;
        Ok(self.pause)
    }
}

/// A hash of the registers and the memory of a program, unless that is too large. `handled` is the
/// call whose handler is running.
pub(crate) fn hash_state(tracee: &Tracee, handled: Option<&Attempt>) -> Option<u64> {
    let mut hasher = SipHasher13::new();
    let waiting = tracee.threads.values().flat_map(|thread| &thread.attempt);
    for Attempt { registers, .. } in waiting.chain(handled) {
        (registers.rip, sys::general_registers(registers)).hash(&mut hasher);
    }

    for process in tracee.processes.values() {
        let counter = process.vdso.map(Vdso::counter);
        for operand in writable_memory(process.pid)? {
            let mut content = operand.read(process.pid);

            // The tracer itself writes the time there.
            let offset = counter.and_then(|counter| counter.address.checked_sub(operand.address));
            if let Some(offset) = offset.map(|offset| offset as usize)
                && let Some(time) = content.get_mut(offset..offset + size_of::<u64>())
            {
                time.fill(0);
            }
            hasher.write(&content);
        }
    }
    Some(hasher.finish())
}

fn writable_memory(process: Pid) -> Option<Vec<Operand>> {
    let mut operands = Vec::new();
    let mut bytes_left = COMPARED_MAX;
    for mapping in Mapping::all(process).into_iter().filter(|mapping| mapping.is_writable) {
        let length = mapping.addresses.end - mapping.addresses.start;
        bytes_left = bytes_left.checked_sub(length)?;
        operands.push(Operand { address: mapping.addresses.start, length: length as usize });
    }
    Some(operands)
}
