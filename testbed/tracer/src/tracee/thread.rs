//! A thread of a program. Except while it has its turn, it is stopped by `ptrace`.

use std::os::fd::OwnedFd;

use nix::sys::ptrace;
use nix::unistd::Pid;

use super::busy_wait::BusyWait;
use super::clock_reads::ClockReads;
use super::descriptor::{Handle, PendingSignals, Watch};
use super::spin::Spin;
use crate::abi::{Fd, Ptr, SignalSet};
use crate::clock::Clock;
use crate::disk::PendingSync;
use crate::error::{Error, LoopKind};
use crate::hook::CallEffect;
use crate::symbol::Location;
use crate::sys::{self, Registers};

/// The position of a thread in the order in which its program has created them. Unlike a real id,
/// it is the same in every run. A process has the number of its first thread.
pub(crate) type Number = u64;

pub(crate) struct Thread {
    pub(crate) pid: Pid,
    /// Its id as programs see it.
    pub(crate) inner_id: i32,
    pub(crate) process: Number,
    /// The call at whose entry it stands. The handler runs when the thread gets its next turn.
    pub(crate) attempt: Option<Attempt>,
    /// The number of its last emulated call.
    pub(crate) last_call: i64,
    /// What keeps it from running, if anything.
    pub(crate) wait: Option<Wait>,
    /// Whether a signal has stopped its process. Its wait goes on meanwhile.
    pub(crate) is_stopped: bool,
    /// The virtual time that it has spent at work, in nanoseconds.
    pub(crate) cpu_time: u64,
    /// The processors on which it has asked to run, with one bit for each.
    pub(crate) affinity: u64,
    /// The signal to deliver when it resumes, or 0.
    pub(crate) signal: i32,
    /// Whether a signal may have come that would end its wait.
    pub(crate) may_have_signal: bool,
    pub(crate) pending_signals: PendingSignals,
    pub(crate) spin: Spin,
    /// The time from which it has its whole credit for rationed holds again.
    pub(crate) holds_repaid_at: u64,
    pub(crate) clock_reads: ClockReads,
    pub(crate) busy_wait: Option<BusyWait>,
    /// Number of instructions in a round of its last spin. This affects only the cost of a run.
    pub(crate) cycle_steps: usize,
}

/// A system call, and what its handler remembers while the thread waits.
pub(crate) struct Attempt {
    pub(crate) registers: Registers,
    /// The end of its last wait. `None` until it has waited.
    pub(crate) woken: Option<WakeReason>,
    /// The deadline of that wait.
    pub(crate) deadline: Option<u64>,
    /// The deadline of the whole call, if its waits may have earlier ones.
    pub(crate) gives_up_at: Option<u64>,
    /// How far the handler has come, such as the number of bytes that it has written. If this is
    /// positive, it is the result of a call that a signal interrupts.
    pub(crate) progress: usize,
    /// The sync that it waits for.
    pub(crate) sync: Option<PendingSync>,
    /// A file that stays open until the call ends.
    pub(crate) file: Option<OwnedFd>,
    /// Its file, if another thread has closed the descriptor meanwhile. The kernel can then no
    /// longer perform the call.
    pub(crate) held: Option<(Fd, Handle)>,
    pub(crate) announcement: Announcement,
    /// What the hook of the program has heard of it, if anything.
    pub(crate) announced: Option<CallEffect>,
}

/// Whether the hook of the program has heard of a call.
#[derive(Clone, Copy)]
pub(crate) enum Announcement {
    Due,
    /// Not yet: the hook has held the thread back.
    Held,
    Done,
}

/// Why a wait has ended.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum WakeReason {
    Event,
    Deadline,
    Signal,
}

/// What a blocked thread waits for.
pub(crate) struct Wait {
    pub(crate) event: Event,
    /// The time on the clock of the machine at which it ends, in nanoseconds.
    pub(crate) deadline: Option<u64>,
    /// Whether the deadline is a time on the wall clock, and moves when that is set.
    pub(crate) follows_wall_clock: bool,
    /// Whether it stands for computing, and so counts as processor time.
    pub(crate) is_work: bool,
    pub(crate) on_signal: OnSignal,
    /// The signals that are blocked meanwhile, or null for the usual ones.
    pub(crate) mask: Ptr<SignalSet>,
}

/// What a thread waits for, besides its deadline and signals.
pub(crate) enum Event {
    None,
    /// The end of the turns of all other threads.
    Yield,
    /// The time that it has read from the clock. The handler of its call has not run yet.
    CatchUp,
    Futex(Futex),
    Files(Vec<Watch>),
    /// One of these signals, even if it is blocked.
    Signal(SignalSet),
    /// The end of a request of this context of Linux AIO.
    Completion(u64),
    /// The end, the stop or the continuation of a child.
    Child,
    /// The end of another thread of its process.
    Sibling,
    /// A change of a System V semaphore or message queue.
    Ipc,
    /// The `exec` or the end of this child of `vfork`.
    Exec(Number),
}

/// What a signal handler does to a blocked call, as `signal(7)` lists it.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum OnSignal {
    /// The call is made again if the handler has `SA_RESTART`, and otherwise fails with `EINTR`.
    Restart,
    /// The call fails with `EINTR`.
    Fail,
    /// The handler runs only after the call.
    Defer,
}

/// A wait for a futex.
pub(crate) struct Futex {
    pub(crate) word: Ptr<u32>,
    /// The value of the word when the wait began.
    pub(crate) value: u32,
    /// A wakeup must have one of these bits.
    pub(crate) bits: u32,
    /// Whether other processes, or the kernel, may wake it.
    pub(crate) is_shared: bool,
    /// Position in the order in which threads began to wait.
    pub(crate) turn: u64,
}

impl Wait {
    /// A wait that a signal interrupts. As on Linux, one with a deadline is not restarted.
    pub(crate) fn new(event: Event, deadline: Option<u64>) -> Self {
        let on_signal = if deadline.is_some() { OnSignal::Fail } else { OnSignal::Restart };
        Self {
            event,
            deadline,
            follows_wall_clock: false,
            is_work: false,
            on_signal,
            mask: Ptr::NULL,
        }
    }

    /// A wait that no signal interrupts.
    pub(crate) fn uninterruptible(event: Event, deadline: Option<u64>) -> Self {
        Self { on_signal: OnSignal::Defer, ..Self::new(event, deadline) }
    }

    /// The time that a computation or a spin takes.
    pub(crate) fn work(deadline: u64) -> Self {
        Self { is_work: true, ..Self::delay(deadline) }
    }

    /// The time that a call takes, or for which the thread is held back.
    pub(crate) fn delay(deadline: u64) -> Self {
        Self::uninterruptible(Event::None, Some(deadline))
    }
}

impl Attempt {
    pub(crate) fn new(registers: Registers) -> Self {
        Self {
            registers,
            woken: None,
            deadline: None,
            gives_up_at: None,
            progress: 0,
            sync: None,
            file: None,
            held: None,
            announcement: Announcement::Due,
            announced: None,
        }
    }

    pub(crate) fn arguments(&self) -> [u64; 6] {
        let Registers { rdi, rsi, rdx, r10, r8, r9, .. } = self.registers;
        [rdi, rsi, rdx, r10, r8, r9]
    }
}

impl Thread {
    pub(crate) fn new(pid: Pid, inner_id: i32, process: Number) -> Self {
        Self {
            pid,
            inner_id,
            process,
            attempt: None,
            last_call: -1,
            wait: None,
            is_stopped: false,
            cpu_time: 0,
            affinity: u64::MAX,
            signal: 0,
            may_have_signal: false,
            pending_signals: PendingSignals::default(),
            spin: Spin::default(),
            holds_repaid_at: 0,
            clock_reads: ClockReads::default(),
            busy_wait: None,
            cycle_steps: 0,
        }
    }

    pub(crate) fn awaited(&self) -> Option<&Event> {
        self.wait.as_ref().map(|wait| &wait.event)
    }

    pub(crate) fn deadline(&self) -> Option<u64> {
        self.wait.as_ref().filter(|_| !self.is_stopped)?.deadline
    }

    /// The files that it waits for.
    pub(crate) fn watches(&self) -> &[Watch] {
        match self.awaited() {
            Some(Event::Files(watches)) if !self.is_stopped => watches,
            _ => &[],
        }
    }

    pub(crate) fn futex(&self) -> Option<&Futex> {
        if let Some(Event::Futex(futex)) = self.awaited() { Some(futex) } else { None }
    }

    /// The wait that follows its read of the clock, if it does little else.
    pub(crate) fn wait_after_reading(&mut self, clock: &Clock) -> Option<Wait> {
        // The further stop of a probe must not make useful work look like a spin.
        if self.clock_reads.is_probing {
            return None;
        }
        self.spin.count_query(clock.now()).max(self.clock_reads.pause(clock)).map(Wait::work)
    }

    /// The error for its endless loop, which is at an address, or else where the thread stands.
    pub(crate) fn in_loop(&self, address: Option<u64>, kind: LoopKind) -> Error {
        let address = address.or_else(|| Some(ptrace::getregs(self.pid).ok()?.rip));
        Error::Loop {
            thread: sys::name(self.pid),
            thread_id: self.inner_id,
            location: Location::of(self.pid, address.unwrap_or(0)).to_string(),
            kind,
        }
    }

    /// Ends its wait.
    pub(crate) fn wake(&mut self, why: WakeReason) {
        if let (Some(wait), Some(attempt)) = (self.wait.take(), &mut self.attempt)
            && !matches!(wait.event, Event::CatchUp)
        {
            match (wait.event, wait.is_work) {
                (Event::Files(_), false) => {
                    self.spin.has_timer_nearly_due = why == WakeReason::Deadline
                }
                (Event::Files(_), true) if why == WakeReason::Event => self.spin.note_found_input(),
                _ => {}
            }
            attempt.woken = Some(why);
            attempt.deadline = wait.deadline;
        }
    }

    /// Notes that a signal may have been sent to it.
    pub(crate) fn alert(&mut self) {
        self.may_have_signal = true;
        self.pending_signals.forget();
    }
}
