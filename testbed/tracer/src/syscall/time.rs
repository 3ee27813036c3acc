//! Clocks and sleeps.
//!
//! The CPU clocks count the time that passes while a thread spins or makes calls without waiting.

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::libc::{self, clockid_t};

use crate::abi::{MICROSECOND, MILLISECOND, Ptr, SECOND, TimeSpec, TimeVal};
use crate::call::{Call, Handled, Outcome};
use crate::clock::{GRID, UPTIME, is_cpu, is_wall};
use crate::tracee::clock_reads::Source;
use crate::tracee::thread::{Event, OnSignal, Wait, WakeReason};

/// Minimum length of a sleep. Go's runtime would otherwise wake every 20 microseconds.
const SLEEP_MIN: u64 = MILLISECOND;

/// The error of a clock that is exact. Its readings may be ahead of its timers by that much.
const ERROR_MIN: u64 = MILLISECOND;

/// The error from which Linux calls a clock unsynchronized.
const ERROR_MAX: u64 = 16 * SECOND;

/// The unit of `times`.
const TICK: u64 = 10 * MILLISECOND;

/// The processor time of a read of a CPU clock, so that no two are equal.
const CPU_READ: u64 = 4 * MICROSECOND;

/// The bit in the id of a CPU clock that tells a thread from a process. The bits above it are the
/// inverted id of that, or of 0 for the caller.
const OF_THREAD: clockid_t = 4;

/// `struct rusage`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(super) struct Usage {
    user_time: TimeVal,
    others: [u64; 16],
}

/// `struct timex`. Errors are in microseconds.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(super) struct Discipline {
    modes: u32,
    modes_padding: u32,
    offset: i64,
    frequency: i64,
    max_error: u64,
    estimated_error: u64,
    status: i32,
    status_padding: u32,
    time_constant: i64,
    precision: i64,
    tolerance: i64,
    time: TimeVal,
    tick: u64,
    others: [u64; 14],
}

pub(super) fn clock_gettime(call: &mut Call, clock: clockid_t, time: Ptr<TimeSpec>) -> Handled {
    if clock > libc::CLOCK_TAI {
        return Err(Errno::EINVAL.into());
    }

    // A loop on a CPU clock must let time pass like one on any other.
    let mut now = call.clock().origin(clock) + read_clock(call);
    if is_cpu(clock) {
        now = read_cpu_clock(call, clock)?;
    }
    call.write(time, TimeSpec::from_nanos(now))?;
    answer(call, 0)
}

pub(super) fn gettimeofday(call: &mut Call, time: Ptr<TimeVal>, zone: Ptr<u64>) -> Handled {
    let now = call.clock().wall_origin() + read_clock(call);
    call.write_unless_null(time, TimeVal::from_nanos(now))?;
    call.write_unless_null(zone, 0)?;
    answer(call, 0)
}

pub(super) fn time(call: &mut Call, copy: Ptr<u64>) -> Handled {
    let seconds = (call.clock().wall_origin() + read_clock(call)) / SECOND;
    call.write_unless_null(copy, seconds)?;
    answer(call, seconds.cast_signed())
}

pub(super) fn times(call: &mut Call, times: Ptr<[u64; 4]>) -> Handled {
    let ticks = (UPTIME + read_clock(call)) / TICK;
    let user_ticks = read_cpu_clock(call, libc::CLOCK_PROCESS_CPUTIME_ID)? / TICK;
    call.write_unless_null(times, [user_ticks, 0, 0, 0])?;
    answer(call, ticks.cast_signed())
}

pub(super) fn adjtimex(call: &mut Call, discipline: Ptr<Discipline>) -> Handled {
    clock_adjtime(call, libc::CLOCK_REALTIME, discipline)
}

/// Reports the true error of the clock, so that a program that trusts this bound is right.
pub(super) fn clock_adjtime(
    call: &mut Call,
    clock: clockid_t,
    discipline: Ptr<Discipline>,
) -> Handled {
    let modes = call.read(discipline)?.modes;
    if clock > libc::CLOCK_TAI {
        return Err(Errno::EINVAL.into());
    }
    if clock != libc::CLOCK_REALTIME {
        return Err(Errno::EOPNOTSUPP.into());
    }
    if !matches!(modes, 0 | libc::ADJ_OFFSET_SS_READ) {
        return call.deny("adjtimex (to adjust the clock)", Errno::EPERM);
    }

    let now = call.clock().wall_origin() + read_clock(call);
    let true_time = (call.cluster.date + call.cluster.now).as_nanos() as u64;
    let error = ERROR_MAX.min(now.abs_diff(true_time) + ERROR_MIN);
    let is_synchronized = error < ERROR_MAX;

    let state = Discipline {
        modes,
        max_error: error / MICROSECOND,
        estimated_error: error / MICROSECOND,
        status: if is_synchronized { 0 } else { libc::STA_UNSYNC },
        // These are Linux's constants. The tolerance is 500 ppm, with a fraction of 16 bits.
        time_constant: 2,
        precision: 1,
        tolerance: 500 << 16,
        time: TimeVal::from_nanos(now),
        tick: TICK / MICROSECOND,
        ..Discipline::zeroed()
    };
    call.write(discipline, state)?;
    answer(call, if is_synchronized { libc::TIME_OK } else { libc::TIME_ERROR }.into())
}

/// Reads the time of the caller's machine.
fn read_clock(call: &mut Call) -> u64 {
    let clock = &mut call.cluster.machines[call.tracee.machine].time;
    let stack = call.attempt.registers.rsp;
    call.tracee.thread(call.number).clock_reads.read(clock, Source::Call, stack)
}

fn read_cpu_clock(call: &mut Call, clock: clockid_t) -> Result<u64, Errno> {
    call.thread().cpu_time += CPU_READ;
    call.process_mut().cpu_clock.pass(CPU_READ);

    let (id, is_of_thread) = match clock {
        0.. => (0, clock == libc::CLOCK_THREAD_CPUTIME_ID),
        _ => (!(clock >> 3), clock & OF_THREAD != 0),
    };
    let id = if id == 0 { call.thread().inner_id } else { id };
    let thread = call.tracee.threads.values().find(|thread| thread.inner_id == id);
    let thread = thread.ok_or(Errno::EINVAL)?;

    let process = &call.tracee.processes[&thread.process];
    Ok(if is_of_thread { thread.cpu_time } else { process.cpu_clock.now() })
}

/// Returns the result of a call that has read the clock.
fn answer(call: &mut Call, result: i64) -> Handled {
    let clock = &call.cluster.machines[call.tracee.machine].time;
    Ok(match call.tracee.thread(call.number).wait_after_reading(clock) {
        Some(wait) => Outcome::ReturnAfter(result, wait),
        None => Outcome::Return(result),
    })
}

pub(super) fn getrusage(call: &mut Call, who: i32, usage: Ptr<Usage>) -> Handled {
    let time = match who {
        libc::RUSAGE_SELF => read_cpu_clock(call, libc::CLOCK_PROCESS_CPUTIME_ID)?,
        libc::RUSAGE_THREAD => read_cpu_clock(call, libc::CLOCK_THREAD_CPUTIME_ID)?,
        libc::RUSAGE_CHILDREN => 0,
        _ => return Err(Errno::EINVAL.into()),
    };
    call.write(usage, Usage { user_time: TimeVal::from_nanos(time), ..Usage::zeroed() })?;
    call.answer(0)
}

pub(super) fn nanosleep(call: &mut Call, length: Ptr<TimeSpec>, left: Ptr<TimeSpec>) -> Handled {
    clock_nanosleep(call, libc::CLOCK_MONOTONIC, 0, length, left)
}

pub(super) fn clock_nanosleep(
    call: &mut Call,
    clock: clockid_t,
    flags: i32,
    time: Ptr<TimeSpec>,
    left: Ptr<TimeSpec>,
) -> Handled {
    if call.has_timed_out() {
        return Ok(Outcome::Return(0));
    }

    let is_absolute = flags & libc::TIMER_ABSTIME != 0;
    let time = call.read(time)?.nanos()?;
    let length = if is_absolute { call.clock().until(clock, time) } else { time };
    let deadline = call.deadline(Some(length));
    if call.attempt.woken == Some(WakeReason::Signal) && !is_absolute {
        let remaining = call.clock().left(deadline).min(length);
        call.write_unless_null(left, TimeSpec::from_nanos(remaining))?;
    }

    call.made_progress();
    let earliest = call.clock().now() + SLEEP_MIN - GRID;
    let deadline = deadline.map(|deadline| deadline.max(earliest));
    if let Some(deadline) = deadline {
        let Call { number, pid, .. } = *call;
        call.process_mut().runtime.on_sleep(number, pid, length, deadline);
    }

    let wait = Wait::new(Event::None, deadline);
    let follows_wall_clock = is_absolute && is_wall(clock);
    Ok(Outcome::Block(Wait { on_signal: OnSignal::Fail, follows_wall_clock, ..wait }))
}

pub(super) fn sched_yield(call: &mut Call) -> Handled {
    // A thread that keeps yielding is spinning, and must let time pass.
    let wait = call.wait(Event::None, Some(0));
    Ok(Outcome::ReturnAfter(0, wait.unwrap_or(Wait::uninterruptible(Event::Yield, None))))
}
