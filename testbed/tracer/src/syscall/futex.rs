//! Futexes, on which all locks, conditions and joins are built. `futex(2)` allows spurious wakeups.

use nix::errno::Errno;
use nix::libc;

use crate::abi::{Ptr, TimeSpec};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::cluster::Notice;
use crate::tracee::thread::{Event, Futex, OnSignal, Thread, Wait, WakeReason};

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
    let command = operation & libc::FUTEX_CMD_MASK;
    let is_lock = matches!(command, libc::FUTEX_LOCK_PI | libc::FUTEX_LOCK_PI2);
    match call.attempt.woken {
        Some(WakeReason::Event) if !is_lock => return Ok(Outcome::Return(0)),
        Some(WakeReason::Deadline) => return Err(Errno::ETIMEDOUT.into()),
        _ => {}
    }

    let is_shared = operation & libc::FUTEX_PRIVATE_FLAG == 0;
    let futex = Futex { word, value, bits: ANY, is_shared, turn: call.tracee.futex_waits };
    let is_wall = operation & libc::FUTEX_CLOCK_REALTIME != 0 || command == libc::FUTEX_LOCK_PI;
    let wait_until = |call: &mut Call, futex| {
        let clock = if is_wall { libc::CLOCK_REALTIME } else { libc::CLOCK_MONOTONIC };
        let timeout = call.read_timeout(timeout)?.map(|time| call.clock().until(clock, time));
        Ok::<_, Failure>(Wait { follows_wall_clock: is_wall, ..wait(call, futex, timeout)? })
    };

    match command {
        libc::FUTEX_WAIT => Ok(Outcome::Block(wait(call, futex, call.read_timeout(timeout)?)?)),
        libc::FUTEX_WAIT_BITSET => {
            Ok(Outcome::Block(wait_until(call, Futex { bits: third_value, ..futex })?))
        }
        libc::FUTEX_WAKE => wake(call, &futex, value),
        libc::FUTEX_WAKE_BITSET => wake(call, &Futex { bits: third_value, ..futex }, value),
        libc::FUTEX_CMP_REQUEUE if call.read(word)? != third_value => Err(Errno::EAGAIN.into()),
        // A thread that is woken instead of being moved waits again by itself.
        libc::FUTEX_REQUEUE | libc::FUTEX_CMP_REQUEUE => wake(call, &futex, u32::MAX),
        libc::FUTEX_LOCK_PI | libc::FUTEX_LOCK_PI2 | libc::FUTEX_TRYLOCK_PI => {
            match try_lock(call, word)? {
                None => Ok(Outcome::Return(0)),
                Some(_) if !is_lock => Err(Errno::EAGAIN.into()),
                Some(value) => {
                    let wait = wait_until(call, Futex { value, ..futex })?;
                    Ok(Outcome::Block(Wait { on_signal: OnSignal::Defer, ..wait }))
                }
            }
        }
        libc::FUTEX_UNLOCK_PI => {
            if call.read(word)? & libc::FUTEX_TID_MASK != call.thread().inner_id as u32 {
                return Err(Errno::EPERM.into());
            }
            call.write(word, 0)?;
            wake(call, &futex, u32::MAX).map(|_| Outcome::Return(0))
        }
        _ => call.deny(format!("futex (operation {command})"), Errno::ENOSYS),
    }
}

/// Takes a lock with priority inheritance, whose word has the id of its owner. If there is one
/// already, returns the word with the mark that makes it wake the waiters.
fn try_lock(call: &mut Call, word: Ptr<u32>) -> Result<Option<u32>, Errno> {
    let caller = call.thread().inner_id as u32;
    let value = call.read(word)?;
    match value & libc::FUTEX_TID_MASK {
        0 => call.write(word, value | caller).map(|()| None),
        owner if owner == caller => Err(Errno::EDEADLK),
        _ => {
            let marked = value | libc::FUTEX_WAITERS;
            call.write(word, marked).map(|()| Some(marked))
        }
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
