//! What a thread does between two stops: it computes, or it spins until another one has run.
//!
//! Only one thread runs at a time, so one that spins would keep its turn for ever. The watchdog
//! interrupts it within milliseconds, and a *look* follows it for some single steps. The moment of
//! a look depends on real time, so it must have no effect on the run. If the steps form a cycle,
//! the thread is brought to a fixed place in it, and loses its turn there. Otherwise it goes on as
//! if nothing had happened.
//!
//! A spin that counts its rounds has no cycle, and no place that is the same in every run. It ends
//! the run, unless its program [is a test](crate::Command::is_test). The
//! computations of that program then take their real time from there on.

use std::time::Duration;

use nix::sys::ptrace;

use super::Scheduler;
use super::instruction::Instruction;
use super::trace::Trace;
use crate::error::{Error, Liberty, LoopKind};
use crate::mapping::Mapping;
use crate::sys::{self, ProcessorTime, Registers, Resume, Status, Stop};
use crate::tracee::busy_wait::BusyWait;
use crate::tracee::thread::{Event, Number, Wait};

/// Processor time without a stop after which a loop counts as endless: any, and one with `pause`.
const COMPUTING_MAX: Duration = Duration::from_secs(20);
const PAUSING_MAX: Duration = Duration::from_secs(3);

/// The same for a loop of a test that stops only to read the clock, to yield or to poll.
const ASKING_MAX: Duration = Duration::from_secs(60);

/// Processor time after which a thread is preempted once another has been, and the sum of these
/// times after which the loop counts as endless after all.
const TIME_SLICE: Duration = Duration::from_millis(10);
const PREEMPTED_MAX: Duration = Duration::from_secs(20);

/// Number of steps of the first look, and of the longest. Each has twice as many as the one before.
const STEPS_MIN: usize = 16;
const STEPS_MAX: usize = 1 << 15;

/// A look that has met a `pause` is this many times as long.
const PAUSE_FACTOR: usize = 64;

/// Processor time that a thread gets for each step of a look, before the next look. A step costs
/// about a tenth of that.
const TIME_PER_STEP: Duration = Duration::from_micros(200);

/// The end of a look.
enum Look {
    Traced(Trace),
    /// The thread has come to its next stop.
    Stopped(Stop),
    /// It has used up its time slice.
    Preempted,
}

impl Scheduler<'_> {
    /// Lets a thread run until its next stop. `None` if it spins, and now waits instead.
    pub(super) fn compute(&mut self, number: Number) -> Result<Option<Stop>, Error> {
        self.cluster.check_interrupt()?;
        self.check_budget(number, Duration::ZERO)?;

        // Forced waits move the clock. But if the thread works hard between them, the timeout of
        // its test is hours of real time away.
        let thread = &self.tracee.threads[&number];
        let is_asking = self.tracee.is_test && thread.spin.waits > 0;
        if is_asking && thread.spin.computed >= ASKING_MAX {
            return Err(thread.in_loop(None, LoopKind::Computes(ASKING_MAX)));
        }
        if !is_asking && self.cluster.meter.is_none() {
            return self.resume_or_pause(number);
        }

        let process = self.tracee.processes[&thread.process].pid;
        let began = ProcessorTime::Total.of(process);
        let stop = self.resume_or_pause(number)?;
        let computed = ProcessorTime::Total.of(process).saturating_sub(began);

        if let Some(thread) = self.tracee.threads.get_mut(&number).filter(|_| is_asking) {
            thread.spin.computed += computed;
        }
        if let Some(meter) = &mut self.cluster.meter {
            meter.of_programs += computed;
        }
        Ok(stop)
    }

    /// Fails if the run has used up its budget, after a thread has been running for some time.
    fn check_budget(&self, number: Number, running: Duration) -> Result<(), Error> {
        let Some(meter) = &self.cluster.meter else { return Ok(()) };
        let Some(exhausted) = meter.exhausted(self.cluster.log.calls, running) else {
            return Ok(());
        };
        Err(Error::OverBudget { exhausted, thread_id: self.tracee.threads[&number].inner_id })
    }

    /// The same, without a limit on the sum of several computations.
    fn resume_or_pause(&mut self, number: Number) -> Result<Option<Stop>, Error> {
        let mut since = self.clock().now();
        let thread = self.tracee.thread(number);
        let pid = thread.pid;

        if let Some(spin) = thread.busy_wait.take().filter(|spin| !spin.has_changed(pid)) {
            let has_signal = thread.may_have_signal && Status::of(pid).has_signal(None);
            if !has_signal && !spin.asks_kernel {
                return self.pause_spinning(number, spin).map(|()| None);
            }
            since = spin.since;
        }

        let signal = std::mem::take(&mut thread.signal);
        let look = match self.tracee.resume(number, Resume::With(signal), self.cluster)? {
            Stop::Computing => self.find_cycle(number)?,
            stop => Look::Stopped(stop),
        };
        match look {
            Look::Stopped(stop) => Ok(Some(stop)),
            Look::Preempted => {
                let end = self.clock().now() + TIME_SLICE.as_nanos() as u64;
                self.tracee.thread(number).wait = Some(Wait::work(end));
                self.cluster.liberties.insert(Liberty::Preempted);
                Ok(None)
            }
            Look::Traced(cycle) => {
                self.tracee.thread(number).cycle_steps = cycle.steps();
                self.pause_spinning(number, cycle.into_wait(pid, since)).map(|()| None)
            }
        }
    }

    /// Follows a thread that the watchdog has interrupted, until it stops or rests in a cycle.
    fn find_cycle(&mut self, number: Number) -> Result<Look, Error> {
        let process = self.tracee.processes[&self.tracee.threads[&number].process].pid;
        let began = ProcessorTime::Total.of(process);
        let computed = || ProcessorTime::Total.of(process).saturating_sub(began);

        // A thread that has spun is likely to be in the same loop again.
        let last_cycle = std::mem::take(&mut self.tracee.thread(number).cycle_steps);
        let mut steps = (last_cycle + 1).clamp(STEPS_MIN, STEPS_MAX);
        let mut had_pause = false;

        loop {
            let trace = match self.look(number, steps)? {
                Look::Traced(trace) if !trace.is_cycle => trace,
                end => return Ok(end),
            };

            let (limit, kind) = if had_pause && trace.has_pause {
                (PAUSING_MAX, LoopKind::Counts)
            } else {
                (COMPUTING_MAX, LoopKind::Computes(COMPUTING_MAX))
            };
            let may_preempt = self.tracee.is_test && self.has_company(number);
            let has_slices = may_preempt && self.tracee.preempted_for.is_some();
            let limit = if has_slices { TIME_SLICE } else { limit };
            if computed() >= limit {
                if may_preempt {
                    let total = self.tracee.preempted_for.get_or_insert_default();
                    *total += TIME_SLICE;
                    if *total < PREEMPTED_MAX {
                        return Ok(Look::Preempted);
                    }
                }
                return Err(self.tracee.thread(number).in_loop(trace.address(), kind));
            }

            let next_look = limit.min(computed() + TIME_PER_STEP * trace.steps().max(steps) as u32);
            while computed() < next_look {
                match self.tracee.resume(number, Resume::With(0), self.cluster)? {
                    Stop::Computing => self.cluster.check_interrupt()?,
                    stop => return Ok(Look::Stopped(stop)),
                }
                self.check_budget(number, computed())?;
            }
            steps = STEPS_MAX.min(2 * steps);
            had_pause = trace.has_pause;
        }
    }

    /// Traces the next steps of a thread. If they form a cycle, it comes to its place of rest.
    fn look(&mut self, number: Number, steps: usize) -> Result<Look, Error> {
        let pid = self.tracee.thread(number).pid;
        let mut resume = |how| self.tracee.resume(number, how, self.cluster);
        let steps_after_pause = STEPS_MAX.min(steps * PAUSE_FACTOR);
        let mut trace = Trace::default();
        let mut executed = Vec::new();

        while trace.steps() < if trace.has_pause { steps_after_pause } else { steps }
            && let Ok(registers) = ptrace::getregs(pid)
            && !is_restarting(&registers)
            && let Some(instruction) = Instruction::next(pid, &registers)
        {
            trace.record(pid, &registers, &instruction);
            if trace.is_cycle {
                break;
            }
            if let Some(stop) = instruction.execute(pid, &mut resume)? {
                return Ok(Look::Stopped(stop));
            }
            executed.push(instruction);
        }

        if trace.is_cycle {
            for instruction in &executed[..trace.steps_to_rest()] {
                if let Some(stop) = instruction.execute(pid, &mut resume)? {
                    return Ok(Look::Stopped(stop));
                }
            }
        }
        Ok(Look::Traced(trace))
    }

    /// Whether another thread or process, or a timer, could end the loop of a thread.
    fn has_company(&self, number: Number) -> bool {
        let thread = &self.tracee.threads[&number];
        let timers = &self.tracee.processes[&thread.process].timers;

        // A shell that waits for the end of the program is no help.
        let mut others = self.tracee.threads.values().filter(|other| other.pid != thread.pid);
        others.any(|other| !matches!(other.awaited(), Some(Event::Child)))
            || timers.values().any(|signal| signal.timer.deadline.is_some())
    }

    /// Whether those, the kernel or another program could end a spin.
    fn can_be_released(&self, number: Number, spin: &BusyWait) -> bool {
        let pid = self.tracee.threads[&number].pid;
        let is_used = |mapping: &Mapping| {
            spin.memory.keys().any(|operand| mapping.addresses.contains(&operand.address))
        };

        spin.asks_kernel
            || !self.tracee.aio.in_flight.is_empty()
            || self.has_company(number)
            || Mapping::all(pid).iter().any(|mapping| mapping.is_shared && is_used(mapping))
    }

    /// Takes the turn from a thread that spins.
    fn pause_spinning(&mut self, number: Number, spin: BusyWait) -> Result<(), Error> {
        let now = self.clock().now();
        let is_stuck = spin.is_overdue(now) && !self.tracee.is_test;
        if is_stuck || !self.can_be_released(number, &spin) {
            return Err(self.tracee.thread(number).in_loop(Some(spin.address), LoopKind::Spins));
        }

        let thread = self.tracee.thread(number);
        thread.wait = Some(Wait::work(spin.next_poll(now)));
        thread.busy_wait = Some(spin);
        Ok(())
    }
}

/// Whether the kernel is about to move a thread back to a call that a signal has interrupted.
fn is_restarting(registers: &Registers) -> bool {
    // These results are `ERESTART_RESTARTBLOCK` to `ERESTARTSYS`.
    registers.orig_rax != sys::NO_CALL && matches!(registers.rax.cast_signed(), -516..=-512)
}
