//! Runs the threads of one program, one at a time, until all of them wait.
//!
//! A thread keeps its turn until it waits, or has made many calls. The next one is that with the
//! highest priority, as in Burckhardt et al., "A randomized scheduler with probabilistic guarantees
//! of finding bugs" (ASPLOS 2010). Priorities are a hash of the seed, the time and the thread, not
//! draws from a stream. So a further call, such as a debug print, changes no later choice.

use nix::libc;
use nix::sys::ptrace;

use crate::clock::{self, Clock, UPTIME};
use crate::cluster::{Cluster, Recipient};
use crate::error::Error;
use crate::sys::{self, Resume, Status, Stop};
use crate::syscall;
use crate::tracee::Tracee;
use crate::tracee::busy_wait::{self, BusyWait, State};
use crate::tracee::thread::{Attempt, Event, Number, OnSignal, Thread, Wait, WakeReason};
use crate::tracee::timer::SignalTimer;

/// Number of stops after which a thread loses its turn.
const TURN_MAX: u32 = 1000;

/// Number of stops at one time, and bytes of output, after which a program is busy.
const STOPS_MAX: u32 = 20_000;
const OUTPUT_MAX: usize = 16 << 20;

/// A new thread or process takes as long as this many stops.
const STOPS_OF_CLONE: u32 = 40;

/// The state in which the scheduler leaves a program.
pub(crate) enum RunState {
    /// All threads wait: for an event, or until this time on the clock of the machine.
    Idle(Option<u64>),
    /// Threads are ready, but time must pass first.
    Busy,
    /// Its hook has halted it.
    Halted,
}

/// The stop after a single step.
const STEPPED: Stop = Stop::Signal(libc::SIGTRAP);

/// What came of another round of a spinning thread.
enum Repetition {
    /// It is where it was, and still waits.
    Same,
    /// It is not in the loop.
    Left,
    /// A signal has come.
    Stopped(Stop),
}

pub(crate) struct Scheduler<'a> {
    pub(crate) tracee: &'a mut Tracee,
    pub(crate) cluster: &'a mut Cluster,
    /// Number of stops of the program at the present time.
    pub(crate) stops: &'a mut u32,
}

impl Scheduler<'_> {
    pub(crate) fn run(mut self) -> Result<RunState, Error> {
        self.fire_timers()?;
        self.end_waits();

        while *self.stops < STOPS_MAX && self.tracee.stdio.backlog() < OUTPUT_MAX {
            self.tracee.complete_requests(self.cluster);
            if self.tracee.is_halted() {
                return Ok(RunState::Halted);
            }

            match self.next() {
                Some(number) => self.give_turn(number)?,
                None if self.tracee.stdio.feed() => {}
                None => return Ok(RunState::Idle(self.next_deadline())),
            }
            if self.tracee.is_halted() {
                return Ok(RunState::Halted);
            }
        }
        Ok(RunState::Busy)
    }

    fn clock(&self) -> &Clock {
        &self.cluster.machines[self.tracee.machine].time
    }

    fn next_deadline(&self) -> Option<u64> {
        let waits = self.tracee.threads.values().filter_map(Thread::deadline);
        let timers = self.tracee.processes.values().flat_map(|process| process.timers.values());
        let timers = timers.filter_map(|timer| timer.timer.deadline);

        // A timerfd that has fired stays so until it is read.
        let files = self.tracee.descriptions.deadlines();
        let files = files.filter(|deadline| !self.clock().has_passed(Some(*deadline)));
        waits.chain(timers).chain(files).chain(self.tracee.aio.deadlines()).min().map(clock::due)
    }

    fn fire_timers(&mut self) -> Result<(), Error> {
        let clock = &self.cluster.machines[self.tracee.machine].time;
        let mut recipients = Vec::new();
        for process in self.tracee.processes.values_mut() {
            for SignalTimer { timer, signal, value, thread } in process.timers.values_mut() {
                if timer.take_expirations(clock) > 0 && *signal != 0 {
                    sys::queue_signal(process.pid, *thread, *signal, libc::SI_TIMER, *value);
                    recipients.push(Recipient::Process(process.inner_id));
                }
            }
        }

        for recipient in recipients {
            self.tracee.on_signal(recipient, self.cluster)?;
        }
        Ok(())
    }

    /// Ends the waits whose deadline has passed. One for files ends only if none is ready.
    fn end_waits(&mut self) {
        let clock = &self.cluster.machines[self.tracee.machine].time;
        for thread in self.tracee.threads.values_mut() {
            if clock.has_passed(thread.deadline()) && thread.watches().is_empty() {
                thread.wake(WakeReason::Deadline);
            }
        }
    }

    /// The thread with the highest priority among those that meet a condition.
    fn first(&self, is_candidate: impl Fn(Number, &Thread) -> bool) -> Option<Number> {
        let threads = self.tracee.threads.iter();
        let candidates = threads.filter(|(number, thread)| is_candidate(**number, thread));
        let priority = |number: &Number| self.tracee.draw((self.clock().now(), number));
        candidates.map(|(number, _)| *number).max_by_key(priority)
    }

    /// Finds a thread that can run. One that is woken for a file or a signal runs at once, so that
    /// no other can take what its call is about to return.
    fn next(&mut self) -> Option<Number> {
        // Busy threads must not keep the others waiting for ever.
        if *self.stops >= TURN_MAX
            && let Some(number) = self.wake_for_file()
        {
            return Some(number);
        }

        self.first(|_, thread| thread.wait.is_none())
            .or_else(|| self.wake_for_file())
            .or_else(|| self.wake_for_signal())
            .or_else(|| self.wake_yielded())
    }

    /// Wakes one thread that has a ready file, or whose wait for one is over.
    fn wake_for_file(&mut self) -> Option<Number> {
        let mut ready = Vec::new();
        let mut of_kernel = Vec::new();
        let mut owners = Vec::new();
        for (&number, thread) in &self.tracee.threads {
            for watch in thread.watches() {
                if !self.tracee.poller(thread, self.cluster).emulated_events(watch).is_empty() {
                    ready.push(number);
                } else if let Some(file) = self.tracee.descriptions.in_kernel(watch) {
                    of_kernel.push(file);
                    owners.push(number);
                }
            }
        }

        sys::poll(&mut of_kernel);
        let polled = owners.into_iter().zip(&of_kernel);
        ready.extend(polled.filter(|(_, file)| !file.revents().is_empty()).map(|(owner, _)| owner));

        let (number, why) = if ready.is_empty() {
            (
                self.first(|_, thread| self.clock().has_passed(thread.deadline()))?,
                WakeReason::Deadline,
            )
        } else {
            (self.first(|number, _| ready.contains(&number))?, WakeReason::Event)
        };
        self.tracee.thread(number).wake(why);
        Some(number)
    }

    /// Wakes one thread whose wait a pending signal ends.
    fn wake_for_signal(&mut self) -> Option<Number> {
        for (&number, thread) in &mut self.tracee.threads {
            let Some(wait) = &thread.wait else { continue };
            if !thread.may_have_signal || wait.on_signal == OnSignal::Defer {
                continue;
            }

            let status = Status::of(thread.pid);
            let awaited = if let Event::Signal(set) = wait.event { set } else { 0 };
            let mask = sys::read(thread.pid, wait.mask).ok();
            thread.may_have_signal = false;
            if status.pending_signals() & awaited != 0 || status.has_signal(mask) {
                thread.wake(WakeReason::Signal);
                return Some(number);
            }
        }
        None
    }

    fn wake_yielded(&mut self) -> Option<Number> {
        for thread in self.tracee.threads.values_mut() {
            // To the handler of a preempted call, this is no wait.
            thread.wait.take_if(|wait| matches!(wait.event, Event::Yield));
        }
        self.first(|_, thread| thread.wait.is_none())
    }

    /// Runs a thread until it waits or ends.
    fn give_turn(&mut self, number: Number) -> Result<(), Error> {
        let last_stop = *self.stops + TURN_MAX;

        while !self.tracee.is_halted()
            && let Some(thread) = self.tracee.threads.get_mut(&number)
            && thread.wait.is_none()
        {
            if *self.stops >= last_stop || self.tracee.stdio.backlog() >= OUTPUT_MAX {
                // Only the entry of a call is safe: after its handler, the kernel must follow.
                if thread.attempt.is_some() {
                    thread.wait = Some(Wait::uninterruptible(Event::Yield, None));
                    break;
                }
                // It has a signal again and again, without any call.
                if *self.stops >= last_stop + 10 * STOPS_MAX {
                    return Err(Error::Loop);
                }
            }

            match thread.attempt.take() {
                Some(attempt) => {
                    // A call that is woken in vain again and again must not stop the clock.
                    *self.stops += u32::from(attempt.woken.is_some());
                    syscall::handle(self.tracee, self.cluster, number, attempt)?;
                }
                None => self.run_to_stop(number)?,
            }
        }
        Ok(())
    }

    fn run_to_stop(&mut self, number: Number) -> Result<(), Error> {
        self.lend_time(number);
        *self.stops += 1;

        let stop = match self.repeat_round(number)? {
            Repetition::Same => return self.pause_spinning(number),
            Repetition::Stopped(stop) => stop,
            Repetition::Left => {
                let signal = std::mem::take(&mut self.tracee.thread(number).signal);
                self.tracee.resume(number, Resume::With(signal), self.cluster)?
            }
        };

        match stop {
            Stop::Entry => {
                let thread = self.tracee.thread(number);
                thread.busy_wait = None;
                thread.attempt = ptrace::getregs(thread.pid).ok().map(Attempt::new);
            }
            Stop::Exec => self.tracee.on_exec(number, self.cluster),
            Stop::Clone { is_vfork } => {
                *self.stops += STOPS_OF_CLONE;
                self.tracee.on_clone(number, is_vfork, self.cluster)?;
            }
            Stop::Signal(libc::SIGSEGV) if self.emulate_rdtsc(number) => {}
            Stop::Signal(libc::SIGSTOP) => {
                return Err(Error::Unsupported("stops a process with SIGSTOP".to_owned()));
            }
            Stop::Signal(signal) if sys::TERMINAL_STOPS.contains(&signal) => {}
            Stop::Signal(signal) => self.tracee.thread(number).signal = signal,
            // It may be waiting for another thread.
            Stop::Computing if self.tracee.has_siblings(number) => {
                self.find_cycle(number)?;
                self.pause_spinning(number)?;
            }
            Stop::Computing => return Err(Error::Loop),
            Stop::Exit | Stop::Born | Stop::Ended(_) => {}
        }
        Ok(())
    }

    /// Finds the cycle of a thread that the watchdog has interrupted, and lets it finish a round.
    fn find_cycle(&mut self, number: Number) -> Result<(), Error> {
        let trace = self.trace(number, busy_wait::STEPS_WATCHED)?;
        let round = busy_wait::find_round(&trace).ok_or(Error::Loop)?;
        self.trace(number, round.steps_left)?;

        let now = self.clock().now();
        let thread = self.tracee.thread(number);
        let since = thread.busy_wait.as_ref().map_or(now, |earlier| earlier.since);
        thread.busy_wait = Some(BusyWait { since, cycle: round.states.to_vec() });
        Ok(())
    }

    /// The states of a thread after each of its next instructions.
    fn trace(&mut self, number: Number, steps: usize) -> Result<Vec<State>, Error> {
        let pid = self.tracee.thread(number).pid;
        let mut states = Vec::with_capacity(steps);

        for _ in 0..steps {
            // A thread that reaches a call was not spinning, and has computed for too long.
            if self.tracee.resume(number, Resume::Step, self.cluster)? != STEPPED {
                return Err(Error::Loop);
            }
            states.push(busy_wait::state_of(pid).ok_or(Error::Loop)?);
        }
        Ok(states)
    }

    /// Lets a thread that was spinning try another round, in single steps.
    fn repeat_round(&mut self, number: Number) -> Result<Repetition, Error> {
        let thread = self.tracee.thread(number);
        let pid = thread.pid;
        let Some(spinning) = thread.busy_wait.as_mut().filter(|wait| !wait.cycle.is_empty()) else {
            return Ok(Repetition::Left);
        };
        let since = spinning.since;
        let cycle = std::mem::take(&mut spinning.cycle);

        for &expected in &cycle {
            let stop = self.tracee.resume(number, Resume::Step, self.cluster)?;
            if stop != STEPPED {
                return Ok(Repetition::Stopped(stop));
            }
            if busy_wait::state_of(pid) != Some(expected) {
                return Ok(Repetition::Left);
            }
        }

        self.tracee.thread(number).busy_wait = Some(BusyWait { since, cycle });
        Ok(Repetition::Same)
    }

    /// Takes the turn from a thread that spins.
    fn pause_spinning(&mut self, number: Number) -> Result<(), Error> {
        let now = self.clock().now();
        let thread = self.tracee.thread(number);
        let spinning = thread.busy_wait.as_ref().expect("it has a cycle");
        thread.wait = Some(Wait::delay(spinning.next_turn(now).ok_or(Error::Loop)?));
        Ok(())
    }

    /// Gives the vDSO of a thread the present time.
    fn lend_time(&mut self, number: Number) {
        let thread = &self.tracee.threads[&number];
        let process = self.tracee.processes.get_mut(&thread.process).expect("the process lives");
        let clock = &mut self.cluster.machines[self.tracee.machine].time;

        // If time always jumped after an even number of reads, a loop that compares two reads might
        // never see it move.
        if let Some(first) = clock.lend(process.pid)
            && let Some(vdso) = &mut process.vdso
        {
            let _ = vdso.set_time(thread.pid, first + thread.spin.waits % 2, clock.wall_origin());
        }
    }

    /// Performs the instruction that has caused a `SIGSEGV`, if it reads the processor's counter.
    fn emulate_rdtsc(&mut self, number: Number) -> bool {
        let clock = &mut self.cluster.machines[self.tracee.machine].time;
        let thread = self.tracee.thread(number);
        let Ok(mut registers) = ptrace::getregs(thread.pid) else { return false };

        let mut code = [0; 3];
        sys::read_bytes(thread.pid, registers.rip, &mut code);
        match code {
            [0x0f, 0x31, _] => registers.rip += 2,
            // `rdtscp` also returns the number of the processor.
            [0x0f, 0x01, 0xf9] => {
                registers.rip += 3;
                registers.rcx = 0;
            }
            _ => return false,
        }

        let counter = UPTIME + clock.read();
        registers.rax = counter & 0xffff_ffff;
        registers.rdx = counter >> 32;
        thread.wait = thread.spin.count_query(clock.now()).map(Wait::delay);
        ptrace::setregs(thread.pid, registers).is_ok()
    }
}
