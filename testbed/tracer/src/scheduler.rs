//! Runs the threads of one program, one at a time, until all of them wait.
//!
//! A thread keeps its turn until it waits, or has made many calls. The next one is that with the
//! highest priority, as in Burckhardt et al., "A randomized scheduler with probabilistic guarantees
//! of finding bugs" (ASPLOS 2010). Priorities are a hash of the seed, the time and the thread, not
//! draws from a stream. So a further call, such as a debug print, changes no later choice.

mod computation;
mod instruction;
mod trace;

use nix::libc;
use nix::sys::ptrace;

use crate::clock::{self, Clock, UPTIME};
use crate::cluster::{Cluster, Recipient};
use crate::error::{Error, LoopKind};
use crate::sys::{self, Registers, Status, Stop};
use crate::syscall;
use crate::tracee::clock_reads::Source;
use crate::tracee::thread::{Attempt, Event, Number, OnSignal, Thread, Wait, WakeReason};
use crate::tracee::timer::SignalTimer;
use crate::tracee::{Tracee, exec};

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

pub(crate) struct Scheduler<'a> {
    pub(crate) tracee: &'a mut Tracee,
    pub(crate) cluster: &'a mut Cluster,
    /// Number of stops of the program at the present time.
    pub(crate) stops: &'a mut u32,
}

impl Scheduler<'_> {
    pub(crate) fn run(mut self) -> Result<RunState, Error> {
        self.tracee.charge_work(self.clock().now());
        self.tracee.queue_ready_files(self.cluster);
        self.fire_timers()?;
        self.end_waits();

        while *self.stops < STOPS_MAX && self.tracee.stdio.backlog() < OUTPUT_MAX {
            self.tracee.follow_job_control(self.cluster)?;
            self.tracee.release_held_sockets(self.cluster);
            self.tracee.settle_network(self.cluster);
            self.tracee.complete_requests(self.cluster);
            if self.tracee.is_halted() {
                return Ok(RunState::Halted);
            }

            match self.next() {
                Some(number) => {
                    self.give_turn(number)?;
                    if self.tracee.has_terminal {
                        self.tracee.alert_all();
                    }
                }
                None if self.tracee.stdio.feed() => {}
                None => {
                    self.tracee.schedule_monitors(self.clock().now());
                    return Ok(RunState::Idle(self.next_deadline()));
                }
            }
            if self.tracee.is_halted() {
                return Ok(RunState::Halted);
            }
        }

        self.tracee.schedule_monitors(self.clock().now());
        Ok(RunState::Busy)
    }

    fn clock(&self) -> &Clock {
        &self.cluster.machines[self.tracee.machine].time
    }

    fn next_deadline(&self) -> Option<u64> {
        let waits = self.tracee.threads.values().filter_map(Thread::deadline);
        let timers = self.tracee.processes.values().flat_map(|process| process.timers.values());
        let timers = timers.filter(|signal| !clock::is_cpu(signal.timer.clock));
        let timers = timers.filter_map(|signal| signal.timer.deadline);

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
                let clock = if clock::is_cpu(timer.clock) { &process.cpu_clock } else { clock };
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
        let threads = self.tracee.threads.iter().filter(|(_, thread)| !thread.is_stopped);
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
            if !thread.may_have_signal || thread.is_stopped || wait.on_signal == OnSignal::Defer {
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
        let process = self.tracee.thread(number).process;
        self.tracee.processes.get_mut(&process).expect("the process lives").runtime.on_turn(number);

        while !self.tracee.is_halted()
            && let Some(thread) = self.tracee.threads.get_mut(&number)
            && thread.wait.is_none()
            && !thread.is_stopped
        {
            if *self.stops >= last_stop || self.tracee.stdio.backlog() >= OUTPUT_MAX {
                // Only the entry of a call is safe: after its handler, the kernel must follow.
                if thread.attempt.is_some() {
                    thread.wait = Some(Wait::uninterruptible(Event::Yield, None));
                    break;
                }
                // It has a signal again and again, without any call.
                if *self.stops >= last_stop + 10 * STOPS_MAX {
                    return Err(thread.in_loop(None, LoopKind::Signals));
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

        let Some(stop) = self.compute(number)? else { return Ok(()) };
        match stop {
            Stop::Entry => {
                let thread = self.tracee.thread(number);
                thread.attempt = ptrace::getregs(thread.pid).ok().map(Attempt::new);
                self.hold_early_send(number);
            }
            Stop::Exec => {
                self.tracee.on_exec(number, self.cluster);
                if self.tracee.is_test {
                    exec::refuse_leak_check(self.tracee.thread(number).pid)?;
                }
            }
            Stop::Clone { is_vfork } => {
                *self.stops += STOPS_OF_CLONE;
                self.tracee.on_clone(number, is_vfork, self.cluster)?;
            }
            Stop::Signal(libc::SIGSEGV) if self.emulate_rdtsc(number)? => {}
            Stop::Group => {
                let process = self.tracee.thread(number).process;
                self.tracee.set_stopped(process, true, self.cluster)?;
            }
            Stop::Signal(signal) => self.tracee.deliver(number, signal, self.cluster),
            Stop::Exit | Stop::Born | Stop::Computing | Stop::Ended(_) => {}
        }
        Ok(())
    }

    /// Delays a send until the time has come that its thread may have read. Otherwise the message
    /// would arrive before its own timestamp, and the events of two machines would be out of order.
    fn hold_early_send(&mut self, number: Number) {
        use libc::{SYS_sendfile, SYS_sendmmsg, SYS_sendmsg, SYS_sendto, SYS_write, SYS_writev};
        const SENDS: [i64; 6] =
            [SYS_write, SYS_writev, SYS_sendto, SYS_sendmsg, SYS_sendmmsg, SYS_sendfile];

        let has_other_clocks = self.cluster.machines.len() > 1;
        let Some(seen) = self.clock().ahead().filter(|_| has_other_clocks) else { return };
        let thread = self.tracee.threads.get_mut(&number).expect("the thread lives");
        let Some(call) = &thread.attempt else { return };

        let [fd, ..] = call.arguments();
        let emulated = &self.tracee.processes[&thread.process].descriptors;
        if SENDS.contains(&call.registers.orig_rax.cast_signed())
            && emulated.contains_key(&(fd as i32))
        {
            thread.wait = Some(Wait::uninterruptible(Event::CatchUp, Some(seen)));
        }
    }

    /// Gives the vDSO of a thread the present time.
    fn lend_time(&mut self, number: Number) {
        let thread = self.tracee.threads.get_mut(&number).expect("the thread lives");
        let process = self.tracee.processes.get_mut(&thread.process).expect("the process lives");
        let clock = &mut self.cluster.machines[self.tracee.machine].time;

        // If time always jumped after an even number of reads, a loop that compares two reads might
        // never see it move.
        let mut loan = thread.clock_reads.resume(thread.spin.waits > 0);
        loan.reads -= thread.spin.waits % 2;

        if let Some(first) = clock.lend(process.pid, loan)
            && let Some(vdso) = &mut process.vdso
        {
            let _ = vdso.set_time(thread.pid, first, loan.stride, clock.wall_origin());
        }
    }

    /// Performs the instruction that has caused a `SIGSEGV`, if it reads the processor's counter.
    /// Otherwise the thread is to get the signal.
    fn emulate_rdtsc(&mut self, number: Number) -> Result<bool, Error> {
        let Thread { pid, process, .. } = *self.tracee.thread(number);
        let Ok(before) = ptrace::getregs(pid) else { return Ok(false) };

        let mut code = [0; 3];
        sys::read_bytes(pid, before.rip, &mut code);
        let mut registers = match code {
            [0x0f, 0x31, _] => Registers { rip: before.rip + 2, ..before },
            // `rdtscp` also returns the number of the processor.
            [0x0f, 0x01, 0xf9] => Registers { rip: before.rip + 3, rcx: 0, ..before },
            _ => {
                let process = self.tracee.processes.get_mut(&process).expect("the process lives");
                process.fault_action.on_delivery();
                return Ok(false);
            }
        };

        self.tracee.restore_fault_action(number, before, self.cluster)?;
        let Some(thread) = self.tracee.threads.get_mut(&number) else { return Ok(true) };
        let process = self.tracee.processes.get_mut(&process).expect("the process lives");
        if process.vdso.as_mut().is_some_and(|vdso| vdso.replace_rdtsc(pid, before.rip)) {
            return Ok(true);
        }

        let clock = &mut self.cluster.machines[self.tracee.machine].time;
        let counter = UPTIME + thread.clock_reads.read(clock, Source::Counter, registers.rsp);
        registers.rax = counter & 0xffff_ffff;
        registers.rdx = counter >> 32;
        thread.wait = thread.wait_after_reading(clock);
        Ok(ptrace::setregs(pid, registers).is_ok())
    }
}
