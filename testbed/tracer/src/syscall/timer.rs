//! Alarms, POSIX timers and timerfds. The kernel creates them, but they are set only here.

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::libc::{self, clockid_t};
use rustix::event::PollFlags;

use crate::abi::{Fd, IoVec, MICROSECOND, Ptr, SECOND, Time};
use crate::call::{Call, Handled, Outcome};
use crate::clock::{WAIT_MAX, is_cpu, is_wall};
use crate::tracee::descriptor::Description;
use crate::tracee::timer::{OnStep, SignalTimer, Timer, TimerId};

/// The resources whose limits are timers.
pub(super) const LIMITS: &[i32] = &[libc::RLIMIT_CPU as i32];

/// The setting of a timer. A value of zero stops it.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, packed)]
pub(super) struct Setting<const UNIT: u64> {
    interval: Time<UNIT>,
    value: Time<UNIT>,
}

type ITimerSpec = Setting<1>;
type ITimerVal = Setting<MICROSECOND>;

/// The beginning of `struct sigevent`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, packed)]
pub(super) struct SigEvent {
    value: u64,
    signal: i32,
    notify: i32,
    thread: i32,
}

/// The timer that a call names.
#[derive(Clone, Copy)]
enum TimerRef {
    OfProcess(TimerId),
    File(Fd),
}

fn find<'c>(call: &'c mut Call, named: TimerRef) -> Result<&'c mut Timer, Errno> {
    match named {
        TimerRef::OfProcess(id @ TimerId::Interval(which)) => {
            let (clock, signal) = match which {
                libc::ITIMER_REAL => (libc::CLOCK_MONOTONIC, libc::SIGALRM),
                libc::ITIMER_VIRTUAL => (libc::CLOCK_PROCESS_CPUTIME_ID, libc::SIGVTALRM),
                libc::ITIMER_PROF => (libc::CLOCK_PROCESS_CPUTIME_ID, libc::SIGPROF),
                _ => return Err(Errno::EINVAL),
            };
            let unset = SignalTimer { timer: Timer::new(clock), signal, value: 0, thread: None };
            Ok(&mut call.process_mut().timers.entry(id).or_insert(unset).timer)
        }
        TimerRef::OfProcess(id) => {
            Ok(&mut call.process_mut().timers.get_mut(&id).ok_or(Errno::EINVAL)?.timer)
        }
        TimerRef::File(fd) => match call.description(fd) {
            Some(Description::Timer(timer)) => Ok(timer),
            _ => Err(Errno::EINVAL),
        },
    }
}

fn on_step(clock: clockid_t, flags: i32) -> OnStep {
    if !is_wall(clock) || flags & libc::TIMER_ABSTIME == 0 {
        OnStep::Ignore
    } else if flags & libc::TFD_TIMER_CANCEL_ON_SET == 0 {
        OnStep::Follow
    } else {
        OnStep::Cancel
    }
}

/// Stores the setting of a timer at `old`, and replaces it by `new`. Either may be null.
fn exchange<const UNIT: u64>(
    call: &mut Call,
    named: TimerRef,
    flags: i32,
    new: Ptr<Setting<UNIT>>,
    old: Ptr<Setting<UNIT>>,
) -> Handled {
    let mut previous = *find(call, named)?;
    let clock = if is_cpu(previous.clock) { &call.process().cpu_clock } else { call.clock() };
    previous.take_expirations(clock);

    // A timer that is set must not report zero, which means that it is stopped.
    let left = previous.deadline.map_or(0, |deadline| clock.left(Some(deadline)).max(UNIT));

    if !new.is_null() {
        let Setting { interval, value } = call.read(new)?;
        let deadline = match value.nanos()? {
            0 => None,
            length if flags & libc::TIMER_ABSTIME == 0 => clock.after(length),
            time => clock.after(clock.until(previous.clock, time)),
        };
        let mut timer = previous;
        timer.deadline = deadline;
        timer.interval = interval.nanos()?.min(WAIT_MAX);
        timer.on_step = on_step(timer.clock, flags);
        timer.is_cancelled = false;
        *find(call, named)? = timer;

        // A step that no read has reported fails the call, although the timer is set.
        if previous.is_cancelled && timer.on_step == OnStep::Cancel && value.nanos()? > 0 {
            return Err(Errno::ECANCELED.into());
        }
    }

    let interval = Time::from_nanos(previous.interval);
    call.write_unless_null(old, Setting { interval, value: Time::from_nanos(left) })?;
    Ok(Outcome::Return(0))
}

pub(super) fn alarm(call: &mut Call, seconds: u32) -> Handled {
    let deadline =
        if seconds == 0 { None } else { call.clock().after(u64::from(seconds) * SECOND) };
    let timer = find(call, TimerRef::OfProcess(TimerId::Interval(libc::ITIMER_REAL)))?;
    timer.interval = 0;
    let previous = std::mem::replace(&mut timer.deadline, deadline);

    let left =
        if previous.is_some() { call.clock().left(previous).div_ceil(SECOND).max(1) } else { 0 };
    Ok(Outcome::Return(left.cast_signed()))
}

pub(super) fn setitimer(
    call: &mut Call,
    which: i32,
    new: Ptr<ITimerVal>,
    old: Ptr<ITimerVal>,
) -> Handled {
    exchange(call, TimerRef::OfProcess(TimerId::Interval(which)), 0, new, old)
}

pub(super) fn getitimer(call: &mut Call, which: i32, current: Ptr<ITimerVal>) -> Handled {
    setitimer(call, which, Ptr::NULL, current)
}

pub(super) fn setrlimit(call: &mut Call, resource: i32, new: Ptr<[u64; 2]>) -> Handled {
    prlimit64(call, 0, resource, new)
}

/// The kernel's own limit counts real time, of which a loop that waits here takes hardly any.
pub(super) fn prlimit64(call: &mut Call, pid: i32, _resource: i32, new: Ptr<[u64; 2]>) -> Handled {
    let Ok([soft, hard]) = call.read(new) else { return Ok(Outcome::Pass) };
    call.perform()?;

    let id = if pid == 0 { call.process().inner_id } else { pid };
    let process = call.tracee.processes.values_mut().find(|process| process.inner_id == id);
    let Some(process) = process else { return Ok(Outcome::Return(0)) };

    for (signal, seconds) in [(libc::SIGXCPU, soft), (libc::SIGKILL, hard)] {
        let mut timer = Timer::new(libc::CLOCK_PROCESS_CPUTIME_ID);
        timer.deadline = seconds.checked_mul(SECOND).filter(|limit| *limit < WAIT_MAX);
        timer.interval = SECOND;

        let timer = SignalTimer { timer, signal, value: 0, thread: None };
        process.timers.insert(TimerId::CpuLimit(signal), timer);
    }
    Ok(Outcome::Return(0))
}

pub(super) fn timer_create(
    call: &mut Call,
    clock: clockid_t,
    event: Ptr<SigEvent>,
    id: Ptr<i32>,
) -> Handled {
    call.perform()?;
    let id = call.read(id)?;
    let SigEvent { value, signal, notify, thread } = if event.is_null() {
        SigEvent { value: id as u64, signal: libc::SIGALRM, notify: libc::SIGEV_SIGNAL, thread: 0 }
    } else {
        call.read(event)?
    };

    let signal = if notify == libc::SIGEV_NONE { 0 } else { signal };
    let thread = if notify == libc::SIGEV_THREAD_ID {
        call.tracee.threads.values().find(|other| other.inner_id == thread).map(|other| other.pid)
    } else {
        None
    };

    let timer = SignalTimer { timer: Timer::new(clock), signal, value, thread };
    call.process_mut().timers.insert(TimerId::Posix(id), timer);
    Ok(Outcome::Return(0))
}

pub(super) fn timer_settime(
    call: &mut Call,
    id: i32,
    flags: i32,
    new: Ptr<ITimerSpec>,
    old: Ptr<ITimerSpec>,
) -> Handled {
    exchange(call, TimerRef::OfProcess(TimerId::Posix(id)), flags, new, old)
}

pub(super) fn timer_gettime(call: &mut Call, id: i32, current: Ptr<ITimerSpec>) -> Handled {
    timer_settime(call, id, 0, Ptr::NULL, current)
}

pub(super) fn timer_delete(call: &mut Call, id: i32) -> Handled {
    call.process_mut().timers.remove(&TimerId::Posix(id));
    Ok(Outcome::Pass)
}

pub(super) fn timerfd_create(call: &mut Call, clock: clockid_t, _flags: i32) -> Handled {
    let fd = call.perform()?;
    call.install(fd as Fd, Description::Timer(Timer::new(clock)));
    Ok(Outcome::Return(fd))
}

pub(super) fn timerfd_settime(
    call: &mut Call,
    fd: Fd,
    flags: i32,
    new: Ptr<ITimerSpec>,
    old: Ptr<ITimerSpec>,
) -> Handled {
    exchange(call, TimerRef::File(fd), flags, new, old)
}

pub(super) fn timerfd_gettime(call: &mut Call, fd: Fd, current: Ptr<ITimerSpec>) -> Handled {
    timerfd_settime(call, fd, 0, Ptr::NULL, current)
}

/// Reads how often a timerfd has fired.
pub(super) fn read(call: &mut Call, fd: Fd, buffers: &[IoVec]) -> Handled {
    if IoVec::total(buffers) < size_of::<u64>() {
        return Err(Errno::EINVAL.into());
    }

    let mut timer = *find(call, TimerRef::File(fd))?;
    let count = timer.take_expirations(call.clock());
    let is_cancelled = std::mem::take(&mut timer.is_cancelled);
    if count == 0 && !is_cancelled {
        return call.block_on(fd, PollFlags::IN);
    }

    *find(call, TimerRef::File(fd))? = timer;
    call.made_progress();
    if is_cancelled {
        return Err(Errno::ECANCELED.into());
    }
    Ok(Outcome::Return(call.scatter(buffers, 0, &count.to_ne_bytes())? as i64))
}
