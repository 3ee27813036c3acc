//! Spares Go's runtime the wake-ups at which it has nothing to do.
//!
//! Its thread `sysmon` takes the processor from goroutines that block in a call or run for too
//! long. It wakes after every burst of work, which costs four stops. But work takes no virtual
//! time, so it nearly always finds the runtime idle. Any sleep may last longer than was asked for,
//! and this one does, as long as the runtime is idle, or all its other threads stay in their calls.

use nix::libc;
use nix::unistd::Pid;

use super::Tracee;
use super::thread::{Attempt, Event, Number, OnSignal, Thread, Wait};
use crate::abi::{MICROSECOND, MILLISECOND};
use crate::dump::is_go_program;

/// The length of the first sleep of `sysmon`, which no other thread of the runtime asks for.
const FIRST_SLEEP: u64 = 20 * MICROSECOND;

/// How long `sysmon` oversleeps at most. It also starts the periodic garbage collection.
const OVERSLEEP_MAX: u64 = 500 * MILLISECOND;

/// Number of looks after which `sysmon` has taken the processors that others wait for.
const PROMPT_LOOKS: u32 = 2;

/// How long it oversleeps after these, until another thread runs. What it does then is due only
/// after ten milliseconds.
const OVERSLEEP_ALONE: u64 = 9 * MILLISECOND;

/// The size of the buffer with which the runtime waits for the network.
const POLLED_EVENTS: u64 = 128;

/// What is known of the runtime of a process.
#[derive(Clone, Copy)]
pub(crate) enum Runtime {
    Unknown,
    Go {
        monitor: Number,
        /// The end that its last sleep has asked for.
        sleeps_until: u64,
        /// Number of its sleeps since another thread has run.
        lone_sleeps: u32,
    },
    Other,
}

impl Runtime {
    /// Notes that a thread begins to sleep.
    pub(crate) fn on_sleep(&mut self, number: Number, pid: Pid, length: u64, deadline: u64) {
        let go = |lone_sleeps| Self::Go { monitor: number, sleeps_until: deadline, lone_sleeps };
        match *self {
            Self::Unknown if length == FIRST_SLEEP => {
                *self = if is_go_program(pid) { go(0) } else { Self::Other };
            }
            Self::Go { monitor, lone_sleeps, .. } if monitor == number => {
                *self = go(lone_sleeps + 1)
            }
            _ => {}
        }
    }

    /// Notes that a thread gets a turn.
    pub(crate) fn on_turn(&mut self, number: Number) {
        if let Self::Go { monitor, lone_sleeps, .. } = self
            && *monitor != number
        {
            *lone_sleeps = 0;
        }
    }

    /// The timeout of a call of `epoll_pwait`, in milliseconds. Go rounds the time of its next
    /// timer down, wakes too early, and waits for one more millisecond. This joins the two waits.
    pub(crate) fn poll_timeout(self, call: &Attempt, asked: i32) -> i32 {
        let is_rounded_down = matches!(self, Self::Go { .. }) && is_netpoll(call) && asked > 1;
        asked.saturating_add(is_rounded_down.into())
    }
}

/// Whether a call is the runtime's wait for the network, and not one of a library.
fn is_netpoll(call: &Attempt) -> bool {
    let [_, _, most, ..] = call.arguments();
    call.registers.orig_rax == libc::SYS_epoll_pwait as u64 && most == POLLED_EVENTS
}

/// Whether a thread waits for work, and so holds no processor of the runtime.
fn is_parked(thread: &Thread) -> bool {
    let Some(call) = &thread.attempt else { return false };
    match thread.awaited() {
        Some(Event::Files(_)) => is_netpoll(call),
        // The locks and conditions of the C library wait with other arguments.
        Some(Event::Futex(futex)) => {
            let [_, operation, ..] = call.arguments();
            operation as i32 == libc::FUTEX_WAIT | libc::FUTEX_PRIVATE_FLAG && futex.value == 0
        }
        _ => false,
    }
}

/// The deadline of a thread that sleeps by itself, and is not merely held back.
fn end_of_sleep(thread: &mut Thread) -> Option<&mut u64> {
    match thread.wait.as_mut()? {
        Wait { event: Event::None, on_signal: OnSignal::Fail, deadline, .. } => deadline.as_mut(),
        _ => None,
    }
}

impl Tracee {
    /// Decides when each sleeping `sysmon` wakes. Call it before time passes.
    pub(crate) fn schedule_monitors(&mut self, now: u64) {
        for (&process, state) in &self.processes {
            let Runtime::Go { monitor, sleeps_until, lone_sleeps } = state.runtime else {
                continue;
            };
            let is_idle = self.threads.iter().all(|(&number, thread)| {
                thread.process != process || number == monitor || is_parked(thread)
            });

            let Some(thread) = self.threads.get_mut(&monitor) else { continue };
            let Some(deadline) = end_of_sleep(thread) else { continue };

            *deadline = if is_idle {
                sleeps_until + OVERSLEEP_MAX
            } else if lone_sleeps >= PROMPT_LOOKS {
                sleeps_until + OVERSLEEP_ALONE
            } else {
                (*deadline).min(sleeps_until.max(now + MILLISECOND))
            };
        }
    }
}
