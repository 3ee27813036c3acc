//! Futexes, on which all locks, conditions and joins are built. `futex(2)` allows spurious wakeups.

use nix::errno::Errno;
use nix::libc;

use crate::abi::{Ptr, TimeSpec};
use crate::call::{Call, Failure, Handled, Outcome, unsupported};
use crate::cluster::Notice;
use crate::tracee::thread::{Event, Futex, Thread, Wait, WakeReason};

/// The set of bits that matches any other.
const ANY: u32 = u32::MAX;

pub(super) fn futex(
    call: &mut Call,
    word: Ptr<u32>,
    operation: i32,
    value: u32,
    timeout: Ptr<TimeSpec>,
    _second_word: Ptr<u32>,
    third_value: u32,
) -> Handled {
    // The handler runs again when its wait has ended.
    match call.attempt.woken {
        Some(WakeReason::Event) => return Ok(Outcome::Return(0)),
        Some(WakeReason::Deadline) => return Err(Errno::ETIMEDOUT.into()),
        Some(WakeReason::Signal) | None => {}
    }

    let is_shared = operation & libc::FUTEX_PRIVATE_FLAG == 0;
    let futex = Futex { word, value, bits: ANY, is_shared, turn: call.tracee.futex_waits };
    match operation & libc::FUTEX_CMD_MASK {
        libc::FUTEX_WAIT => Ok(Outcome::Block(wait(call, futex, call.read_timeout(timeout)?)?)),
        libc::FUTEX_WAIT_BITSET => {
            let is_wall = operation & libc::FUTEX_CLOCK_REALTIME != 0;
            let clock = if is_wall { libc::CLOCK_REALTIME } else { libc::CLOCK_MONOTONIC };
            let timeout = call.read_timeout(timeout)?.map(|time| call.clock().until(clock, time));
            let wait = wait(call, Futex { bits: third_value, ..futex }, timeout)?;
            Ok(Outcome::Block(Wait { follows_wall_clock: is_wall, ..wait }))
        }
        libc::FUTEX_WAKE => wake(call, &futex, value),
        libc::FUTEX_WAKE_BITSET => wake(call, &Futex { bits: third_value, ..futex }, value),
        libc::FUTEX_CMP_REQUEUE if call.read(word)? != third_value => Err(Errno::EAGAIN.into()),
        // A thread that is woken instead of being moved waits again by itself.
        libc::FUTEX_REQUEUE | libc::FUTEX_CMP_REQUEUE => wake(call, &futex, u32::MAX),
        operation => unsupported(format!("uses the futex operation {operation}")),
    }
}

fn wait(call: &mut Call, futex: Futex, timeout: Option<u64>) -> Result<Wait, Failure> {
    if call.read(futex.word)? != futex.value {
        return Err(Errno::EAGAIN.into());
    }

    call.tracee.futex_waits += 1;
    call.made_progress();
    Ok(Wait::new(Event::Futex(futex), call.deadline(timeout)))
}

/// Wakes the threads that have waited longest, and returns their number.
fn wake(call: &mut Call, futex: &Futex, most: u32) -> Handled {
    let process = call.thread().process;
    let matches = |awaited: &Futex| {
        awaited.word.address == futex.word.address && awaited.bits & futex.bits != 0
    };
    let is_waiting =
        |thread: &&mut Thread| thread.process == process && thread.futex().is_some_and(matches);

    let mut waiting: Vec<_> = call.tracee.threads.values_mut().filter(is_waiting).collect();
    waiting.sort_by_key(|thread| thread.futex().map(|awaited| awaited.turn));
    waiting.truncate(most.max(1) as usize);

    let woken = waiting.len();
    for thread in waiting {
        thread.wake(WakeReason::Event);
    }

    // Another process may have the word at another address.
    if futex.is_shared {
        call.tracee.wake_changed_futexes();
        call.cluster.notices.insert(Notice::SharedFutex);
    }
    Ok(Outcome::Return(woken as i64))
}
