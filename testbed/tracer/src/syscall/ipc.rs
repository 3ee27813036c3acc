//! Semaphores and message queues of System V, and the message queues of POSIX.
//!
//! The kernel keeps them. A call is tried without waiting, and again when they may have changed.

use nix::errno::Errno;
use nix::libc;
use rustix::event::PollFlags;
use syscalls::Sysno;

use crate::abi::{Fd, MILLISECOND, Ptr, TimeSpec};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::tracee::thread::{Event, OnSignal, Wait};

/// Time after which a waiting thread notices what another program has done, or the kernel at the
/// end of a process.
const RETRY_INTERVAL: u64 = 10 * MILLISECOND;

/// `struct sembuf`: the number of a semaphore, its change, and flags.
type Operation = [i16; 3];

pub(super) fn semop(call: &mut Call, set: u32, operations: Ptr<Operation>, count: u32) -> Handled {
    semtimedop(call, set, operations, count, Ptr::NULL)
}

pub(super) fn semtimedop(
    call: &mut Call,
    set: u32,
    operations: Ptr<Operation>,
    count: u32,
    timeout: Ptr<TimeSpec>,
) -> Handled {
    let timeout = call.read_timeout(timeout)?;
    let asked = call.read_array(operations, count as usize)?;
    let may_wait =
        |[_, change, flags]: &Operation| *change <= 0 && i32::from(*flags) & libc::IPC_NOWAIT == 0;

    let result = call.with_scratch(TimeSpec::from_nanos(0), |call, at_once| {
        let arguments = [set.into(), operations.address, count.into(), at_once.address];
        call.perform_as(Sysno::semtimedop, &arguments)
    });
    conclude(call, result, if asked.iter().any(may_wait) { timeout } else { Some(0) })
}

pub(super) fn msgsnd(call: &mut Call, queue: u32, message: u64, size: u64, flags: i32) -> Handled {
    let at_once = (flags | libc::IPC_NOWAIT) as u64;
    let result = call.perform_as(Sysno::msgsnd, &[queue.into(), message, size, at_once]);
    conclude(call, result, (flags & libc::IPC_NOWAIT != 0).then_some(0))
}

pub(super) fn msgrcv(
    call: &mut Call,
    queue: u32,
    message: u64,
    size: u64,
    kind: u64,
    flags: i32,
) -> Handled {
    let at_once = (flags | libc::IPC_NOWAIT) as u64;
    let result = call.perform_as(Sysno::msgrcv, &[queue.into(), message, size, kind, at_once]);
    conclude(call, result, (flags & libc::IPC_NOWAIT != 0).then_some(0))
}

/// Returns the result of an attempt, or waits for the next one.
fn conclude(call: &mut Call, result: Result<i64, Failure>, timeout: Option<u64>) -> Handled {
    let is_first = call.attempt.woken.is_none();
    let busy = match result {
        Ok(result) => {
            call.tracee.wake_all(|event| matches!(event, Event::Ipc));
            call.made_progress();
            return Ok(Outcome::Return(result));
        }
        Err(Failure::Errno(busy @ (Errno::EAGAIN | Errno::ENOMSG))) => busy,
        Err(Failure::Errno(Errno::EINTR)) => Errno::EAGAIN,
        Err(Failure::Errno(Errno::EINVAL)) if !is_first => return Err(Errno::EIDRM.into()),
        Err(failure) => return Err(failure),
    };

    if is_first {
        call.attempt.gives_up_at = call.deadline(timeout);
    }
    if timeout == Some(0) || call.clock().has_passed(call.attempt.gives_up_at) {
        return call.answer(-(busy as i64));
    }

    let retry = call.clock().now() + RETRY_INTERVAL;
    let deadline = call.attempt.gives_up_at.map_or(retry, |end| end.min(retry));
    Ok(Outcome::Block(Wait::new(Event::Ipc, Some(deadline))))
}

pub(super) fn mq_timedsend(call: &mut Call, queue: Fd) -> Handled {
    use_queue(call, Sysno::mq_timedsend, queue, PollFlags::OUT)
}

pub(super) fn mq_timedreceive(call: &mut Call, queue: Fd) -> Handled {
    use_queue(call, Sysno::mq_timedreceive, queue, PollFlags::IN)
}

fn use_queue(call: &mut Call, name: Sysno, queue: Fd, direction: PollFlags) -> Handled {
    let [_, message, size, priority, until, _] = call.attempt.arguments();
    let until = call.read_timeout(Ptr::<TimeSpec>::new(until))?;
    let result = call.with_scratch(TimeSpec::from_nanos(0), |call, long_ago| {
        call.perform_as(name, &[queue as u64, message, size, priority, long_ago.address])
    });

    // With a pending signal, the kernel returns a code of its own that asks for a restart.
    if !matches!(result, Err(Failure::Errno(Errno::ETIMEDOUT | Errno::UnknownErrno))) {
        return result.map(Outcome::Return);
    }

    let timeout = until.map(|time| call.clock().until(libc::CLOCK_REALTIME, time));
    let ready = Event::Files(vec![call.watch(queue, direction)?]);
    let wait = call.wait(ready, timeout).ok_or(Errno::ETIMEDOUT)?;
    Ok(Outcome::Block(Wait { on_signal: OnSignal::Restart, follows_wall_clock: true, ..wait }))
}
