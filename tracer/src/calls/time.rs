//! Clocks, sleeps, timers, and loops that wait by spinning. All times are nanoseconds.
//!
//! Each read of the clock returns some nanoseconds more than the last, and waits end on a coarser
//! grid. So further reads, as for a line of a log, do not move later events.

use nix::libc;
use nix::sys::ptrace;
use nix::unistd::Pid;

use super::{After, unsupported};
use crate::thread::{Thread, Wait};
use crate::vdso::BLOCK;
use crate::{Error, Tracee, sys};

pub(super) const CALLS: &[i64] = &[
    libc::SYS_clock_gettime,
    libc::SYS_gettimeofday,
    libc::SYS_time,
    libc::SYS_times,
    libc::SYS_getrusage,
    libc::SYS_nanosleep,
    libc::SYS_clock_nanosleep,
    libc::SYS_sched_yield,
    libc::SYS_alarm,
    libc::SYS_setitimer,
    libc::SYS_getitimer,
    libc::SYS_timer_create,
    libc::SYS_timer_settime,
    libc::SYS_timer_gettime,
    libc::SYS_timer_delete,
    libc::SYS_timerfd_create,
    libc::SYS_timerfd_settime,
    libc::SYS_timerfd_gettime,
];

const MICROSECOND: u64 = 1000;
pub(crate) const MILLISECOND: u64 = 1000 * MICROSECOND;
const SECOND: u64 = 1000 * MILLISECOND;

/// Waits end at multiples of this.
const GRID: u64 = 100 * MICROSECOND;

/// Minimum length of a sleep. Go's runtime would otherwise wake every 20 microseconds.
const SLEEP_MIN: u64 = MILLISECOND;

/// A wait that is longer than ten years has no end.
const WAIT_MAX: u64 = 10 * 365 * 86_400 * SECOND;

/// What the clocks show at time zero: the beginning of 2026, and an uptime.
pub(crate) const WALL: u64 = 1_767_225_600 * SECOND;
pub(crate) const UPTIME: u64 = 1000 * SECOND;

fn is_wall(clock: u64) -> bool {
    let walls = [
        libc::CLOCK_REALTIME,
        libc::CLOCK_REALTIME_COARSE,
        libc::CLOCK_REALTIME_ALARM,
        libc::CLOCK_TAI,
    ];
    walls.contains(&(clock as i32))
}

fn origin(is_wall: bool) -> u64 {
    if is_wall { WALL } else { UPTIME }
}

/// Converts a `timespec` or a `timeval`, whose second field has this unit.
fn join([seconds, parts]: [u64; 2], unit: u64) -> u64 {
    seconds.saturating_mul(SECOND).saturating_add(parts.saturating_mul(unit))
}

fn split(time: u64, unit: u64) -> [u64; 2] {
    [time / SECOND, time % SECOND / unit]
}

/// The clock of a program.
#[derive(Default)]
pub(crate) struct Clock {
    now: u64,
    /// The latest time that the program may have read.
    seen: u64,
    /// The process whose vDSO has the block that ends there.
    pub(crate) borrower: Option<Pid>,
}

impl Clock {
    pub(crate) fn set(&mut self, now: u64) {
        self.now = self.now.max(now);
        if now > self.seen {
            (self.seen, self.borrower) = (now, None);
        }
    }

    /// Gives the vDSO of a thread the next block, unless its process has the last one.
    pub(crate) fn lend(&mut self, thread: &Thread) {
        if self.borrower.replace(thread.process) != Some(thread.process) {
            let first = self.seen.next_multiple_of(BLOCK);
            sys::write_words(thread.id, thread.clock_word, [first]);
            self.seen = first + BLOCK - 1;
        }
    }

    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    /// The time at which a wait with this deadline ends.
    pub(crate) fn due(deadline: u64) -> u64 {
        (deadline / GRID + 1) * GRID
    }

    pub(super) fn has_passed(&self, deadline: Option<u64>) -> bool {
        deadline.is_some_and(|it| Self::due(it) <= self.now)
    }

    fn read(&mut self) -> u64 {
        (self.seen, self.borrower) = (self.seen + 1, None);
        self.seen
    }

    /// The deadline of a wait that begins now.
    pub(super) fn after(&self, length: u64) -> Option<u64> {
        (length < WAIT_MAX).then(|| self.seen + length)
    }

    /// The deadline for a length, or for a time on the wall clock or the monotonic one.
    fn deadline(&self, time: u64, on_wall: Option<bool>) -> Option<u64> {
        self.after(on_wall.map_or(time, |is_wall| time.saturating_sub(origin(is_wall) + self.seen)))
    }

    /// The same for the `timespec` at an address, which is null for a wait without end.
    pub(super) fn timeout(&self, thread: Pid, address: u64, on_wall: Option<bool>) -> Option<u64> {
        self.deadline(length(thread, address, 1)?, on_wall)
    }

    pub(super) fn interrupt_sleep(&self, thread: &mut Thread) {
        let left = match thread.call() {
            (libc::SYS_nanosleep, [_, left, ..]) | (_, [_, 0, _, left, ..]) => left,
            _ => 0,
        };
        let length = thread.deadline.map_or(WAIT_MAX, |it| it.saturating_sub(self.seen));
        sys::write_words(thread.id, left, split(length, 1));
        thread.fail(libc::EINTR);
    }

    /// Performs the instruction that has caused a `SIGSEGV`, if it reads the processor's counter.
    pub(crate) fn emulate_rdtsc(&mut self, thread: &Thread) -> bool {
        let Ok(mut registers) = ptrace::getregs(thread.id) else { return false };
        let mut code = [0; 3];
        sys::read(thread.id, registers.rip, &mut code);
        match code {
            [0x0f, 0x31, _] => registers.rip += 2,
            [0x0f, 0x01, 0xf9] => (registers.rip, registers.rcx) = (registers.rip + 3, 0),
            _ => return false,
        }
        let counter = UPTIME + self.read();
        (registers.rax, registers.rdx) = (counter & 0xffff_ffff, counter >> 32);
        ptrace::setregs(thread.id, registers).is_ok()
    }
}

/// The `timespec` or `timeval` at an address, unless that is null.
pub(super) fn length(thread: Pid, address: u64, unit: u64) -> Option<u64> {
    (address != 0).then(|| join(sys::words(thread, address), unit))
}

/// Counts the calls with which a thread has only asked whether something has happened. A thread
/// that keeps asking is made to wait, since no time would pass otherwise.
#[derive(Default)]
pub(crate) struct Spin {
    polls: u32,
    clock_reads: u32,
    /// Number of such waits in a row.
    waits: u64,
    has_ever_waited: bool,
}

impl Spin {
    /// The thread has waited by itself, or has had input or output.
    pub(super) fn rest(&mut self) {
        *self = Self { has_ever_waited: self.has_ever_waited, ..Self::default() };
    }

    /// Counts a poll that found nothing. Returns a deadline if the thread must wait.
    pub(super) fn poll(&mut self, now: u64) -> Option<u64> {
        self.polls += 1;
        (self.polls > if self.has_ever_waited { 4 } else { 20 }).then(|| self.wait(now))
    }

    /// The same for a read of the clock that has needed a stop.
    fn read_clock(&mut self, now: u64) -> Option<u64> {
        self.clock_reads += 1;
        (self.clock_reads > if self.waits > 0 { 8 } else { 400 }).then(|| self.wait(now))
    }

    /// The waits grow from 1 to 10 milliseconds.
    fn wait(&mut self, now: u64) -> u64 {
        (self.waits, self.clock_reads, self.has_ever_waited) = (self.waits + 1, 0, true);
        now + self.waits.div_ceil(2).min(10) * MILLISECOND - GRID
    }
}

/// A timer of a process.
pub(crate) struct Timer {
    pub(crate) process: Pid,
    pub(crate) deadline: Option<u64>,
    name: Name,
    interval: u64,
    is_wall: bool,
    /// The signal that it sends, or the descriptor to which it writes.
    target: i32,
}

#[derive(Clone, Copy, PartialEq)]
enum Name {
    Alarm,
    Posix(u32),
    /// A timerfd, by the id of the eventfd that the program received instead.
    File(u64),
}

/// The name of a descriptor, if it is an eventfd.
fn file_name(process: Pid, file: i32) -> Option<Name> {
    let info = std::fs::read_to_string(format!("/proc/{process}/fdinfo/{file}")).ok()?;
    info.lines()
        .find_map(|line| line.strip_prefix("eventfd-id:")?.trim().parse().ok())
        .map(Name::File)
}

impl Tracee {
    pub(super) fn on_time_call(&mut self, index: usize) -> Result<(), Error> {
        let (thread, clock) = (&mut self.threads[index], &mut self.clock);
        let (id, (number, [a, b, c, ..])) = (thread.id, thread.call());
        let mut result = 0;
        match number {
            libc::SYS_clock_gettime => {
                sys::write_words(id, b, split(origin(is_wall(a)) + clock.read(), 1))
            }
            libc::SYS_gettimeofday => {
                sys::write_words(id, a, split(WALL + clock.read(), MICROSECOND))
            }
            libc::SYS_time => {
                result = (WALL + clock.read()) / SECOND;
                sys::write_words(id, a, [result]);
            }
            libc::SYS_times => {
                result = (UPTIME + clock.read()) / (10 * MILLISECOND);
                sys::write_words(id, a, [0; 4]);
            }
            libc::SYS_getrusage => sys::write_words(id, b, [0; 18]),
            libc::SYS_nanosleep | libc::SYS_clock_nanosleep => {
                let deadline = match number {
                    libc::SYS_nanosleep => clock.timeout(id, a, None),
                    _ => clock.timeout(id, c, (b & 1 != 0).then(|| is_wall(a))),
                };
                thread.park(Wait::Sleep, deadline.map(|it| it.max(clock.now + SLEEP_MIN - GRID)));
                thread.spin.rest();
                return Ok(());
            }
            libc::SYS_sched_yield => {
                thread.finish(0);
                let deadline = thread.spin.poll(clock.now);
                thread.park(if deadline.is_some() { Wait::Delay } else { Wait::Yield }, deadline);
                return Ok(());
            }
            _ => return self.on_timer_call(index),
        }
        thread.finish(result.cast_signed());
        self.slow_down_clock_reads(index);
        Ok(())
    }

    /// Counts a read of the clock, which has its result.
    pub(crate) fn slow_down_clock_reads(&mut self, index: usize) {
        let thread = &mut self.threads[index];
        if let Some(deadline) = thread.spin.read_clock(self.clock.now) {
            thread.park(Wait::Delay, Some(deadline));
        }
    }

    fn on_timer_call(&mut self, index: usize) -> Result<(), Error> {
        let thread = &mut self.threads[index];
        let (id, process, (number, [a, b, c, d, ..])) = (thread.id, thread.process, thread.call());
        // The timer, the addresses of its new and its old setting, and their unit.
        let (name, new, old, unit) = match number {
            libc::SYS_timerfd_create => {
                // Both have the same flags, and a read of either returns a count.
                thread.change(|it| (it.orig_rax, it.rdi) = (libc::SYS_eventfd2 as u64, 0));
                thread.after = Some(After::TimerFile);
                return Ok(());
            }
            libc::SYS_timer_create => {
                let [_, event] = if b == 0 { [0, libc::SIGALRM as u64] } else { sys::words(id, b) };
                thread.after = Some(After::Timer(match (event >> 32) as i32 {
                    libc::SIGEV_SIGNAL => event as i32,
                    libc::SIGEV_NONE => 0,
                    _ => return unsupported("uses a POSIX timer that notifies a thread"),
                }));
                return Ok(());
            }
            libc::SYS_timer_delete => {
                self.timers.retain(|it| (it.process, it.name) != (process, Name::Posix(a as u32)));
                return Ok(());
            }
            // The other interval timers count processor time, and none passes.
            libc::SYS_setitimer | libc::SYS_getitimer if a != 0 => (None, 0, 0, 1),
            libc::SYS_alarm => (Some(Name::Alarm), 0, 0, 1),
            libc::SYS_setitimer => (Some(Name::Alarm), b, c, MICROSECOND),
            libc::SYS_getitimer => (Some(Name::Alarm), 0, b, MICROSECOND),
            libc::SYS_timer_settime => (Some(Name::Posix(a as u32)), c, d, 1),
            libc::SYS_timer_gettime => (Some(Name::Posix(a as u32)), 0, b, 1),
            libc::SYS_timerfd_settime => (file_name(process, a as i32), c, d, 1),
            _ => (file_name(process, a as i32), 0, b, 1),
        };
        let is_it = |it: &Timer| {
            Some(it.name) == name && (it.process == process || matches!(it.name, Name::File(_)))
        };
        if name == Some(Name::Alarm) && !self.timers.iter().any(is_it) {
            self.add(process, Name::Alarm, false, libc::SIGALRM);
        }
        let Some(found) = self.timers.iter().position(is_it) else {
            self.threads[index].finish(0);
            return Ok(());
        };
        if number == libc::SYS_timerfd_settime {
            (self.timers[found].process, self.timers[found].target) = (process, a as i32);
            self.reset_count(process, a as i32);
        }
        let timer = &mut self.timers[found];
        let left = timer.deadline.map_or(0, |it| it.saturating_sub(self.clock.seen).max(unit));
        let ([i, j], [k, l]) = (split(timer.interval, unit), split(left, unit));
        sys::write_words(id, old, [i, j, k, l]);
        if new != 0 || number == libc::SYS_alarm {
            let [i, j, k, l] =
                if new == 0 { [0, 0, u64::from(a as u32), 0] } else { sys::words(id, new) };
            let on_wall = (name != Some(Name::Alarm) && b & 1 != 0).then_some(timer.is_wall);
            timer.deadline =
                self.clock.deadline(join([k, l], unit), on_wall).filter(|_| [k, l] != [0, 0]);
            timer.interval = join([i, j], unit).min(WAIT_MAX);
        }
        self.threads[index].finish(if number == libc::SYS_alarm {
            left.div_ceil(SECOND).cast_signed()
        } else {
            0
        });
        Ok(())
    }

    fn add(&mut self, process: Pid, name: Name, is_wall: bool, target: i32) {
        self.timers.push(Timer { process, deadline: None, name, interval: 0, is_wall, target });
    }

    pub(super) fn add_timer(&mut self, index: usize, signal: i32) {
        let thread = &self.threads[index];
        let (_, [clock, _, address, ..]) = thread.call();
        let name = Name::Posix(sys::words::<1>(thread.id, address)[0] as u32);
        self.add(thread.process, name, is_wall(clock), signal);
    }

    pub(super) fn add_timer_file(&mut self, index: usize, file: i32) {
        let (process, (_, [clock, ..])) = (self.threads[index].process, self.threads[index].call());
        if let Some(name) = file_name(process, file) {
            self.timers.retain(|it| it.name != name); // The id of a closed file is used again.
            self.add(process, name, is_wall(clock), file);
        }
    }

    /// Fires the timers that are due, and ends the waits that are, except those for files.
    pub(crate) fn expire(&mut self) {
        for index in 0..self.timers.len() {
            let timer = &mut self.timers[index];
            let Some(deadline) = timer.deadline.filter(|it| self.clock.has_passed(Some(*it)))
            else {
                continue;
            };
            let count = 1 + (self.clock.now - deadline).checked_div(timer.interval).unwrap_or(0);
            timer.deadline = (timer.interval > 0).then_some(deadline + count * timer.interval);
            let Timer { process, target, name, .. } = *timer;
            if !matches!(name, Name::File(_)) {
                sys::kill(process, target);
                self.may_have_signals = true;
            } else if file_name(process, target) != Some(name) {
                timer.deadline = None; // It is closed.
            } else if let Ok(Some(file)) = self.copy(process, target) {
                let _ = rustix::io::write(file, &count.to_ne_bytes());
            }
        }
        for thread in self.threads.iter_mut().filter(|it| self.clock.has_passed(it.deadline)) {
            match thread.wait {
                Some(Wait::Sleep) => thread.finish(0),
                Some(Wait::Futex(_)) => thread.fail(libc::ETIMEDOUT),
                Some(Wait::Signal(_)) => thread.fail(libc::EAGAIN),
                Some(Wait::Delay) => thread.wake(),
                _ => {}
            }
        }
    }
}
