//! Processes that a signal stops, and that `SIGCONT` continues.
//!
//! The scheduler only has to pass over their threads. But the kernel tells the parent once each
//! thread has taken notice, which it does on its way out of the kernel. So each makes that
//! *detour*, and returns to the call at which it stood. Its wait is not interrupted. `ptrace(2)`
//! describes the stops under "Group-stop".

use nix::libc;
use nix::sys::ptrace;
use nix::unistd::Pid;

use super::Tracee;
use super::thread::{Event, Number};
use crate::abi::SignalSet;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::sys::{self, Resume, Status, Stop};

impl Tracee {
    /// Stops and continues the processes for which such a signal is pending.
    pub(crate) fn follow_job_control(&mut self, cluster: &mut Cluster) -> Result<(), Error> {
        if !std::mem::take(&mut self.may_stop_or_continue) {
            return Ok(());
        }

        for process in Vec::from_iter(self.processes.keys().copied()) {
            let mut threads = self.threads.values().filter(|thread| thread.process == process);
            let Some(first) = threads.clone().next() else { continue };
            let is_continued = |pid| Status::of(pid).pending_signals() & only(libc::SIGCONT) != 0;

            if has_stop_pending(first.pid) {
                self.set_stopped(process, true, cluster)?;
            } else if first.is_stopped && threads.any(|thread| is_continued(thread.pid)) {
                self.set_stopped(process, false, cluster)?;
            }
        }
        Ok(())
    }

    /// Lets all threads of a process take notice that it has stopped or continued.
    pub(crate) fn set_stopped(
        &mut self,
        process: Number,
        is_stopped: bool,
        cluster: &mut Cluster,
    ) -> Result<(), Error> {
        let members = self.threads.iter().filter(|(_, thread)| thread.process == process);
        for number in Vec::from_iter(members.map(|(number, _)| *number)) {
            let Some(thread) = self.threads.get_mut(&number) else { continue };
            thread.is_stopped = is_stopped;

            // The parent of `vfork` cannot leave the kernel.
            if !matches!(thread.awaited(), Some(Event::Exec(_))) {
                self.take_detour(number, cluster)?;
            }
        }

        self.tell_parents();
        Ok(())
    }

    fn take_detour(&mut self, number: Number, cluster: &mut Cluster) -> Result<(), Error> {
        let thread = self.thread(number);
        let pid = thread.pid;
        let call = thread.attempt.as_ref().map(|attempt| attempt.registers);
        if let Some(registers) = call {
            let _ = sys::rewind(pid, registers);
        } else {
            // It must stop before its next instruction, even if the kernel has nothing to tell it.
            let _ = ptrace::interrupt(pid);
        }

        // No handler may run meanwhile.
        let mask = sys::signal_mask(pid);
        sys::set_signal_mask(pid, SignalSet::MAX);

        let mut signal = 0;
        loop {
            match self.resume(number, Resume::With(std::mem::take(&mut signal)), cluster)? {
                Stop::Signal(delivered) => signal = delivered,
                Stop::Entry | Stop::Ended(_) => break,
                Stop::Group if call.is_none() => break,
                Stop::Born if call.is_none() && !has_stop_pending(pid) => break,
                _ => {}
            }
        }
        sys::set_signal_mask(pid, mask);
        Ok(())
    }
}

/// The interrupts of the watchdog have the same number, but go to single threads.
fn has_stop_pending(thread: Pid) -> bool {
    Status::of(thread).signals_of_process() & only(libc::SIGSTOP) != 0
}

fn only(signal: i32) -> SignalSet {
    1 << (signal - 1)
}
