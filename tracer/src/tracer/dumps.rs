//! Looks into the processes of a tracer. All of this also works after a step has failed.

use std::path::Path;

use nix::libc;

use super::{Job, TraceeId, Tracer};
use crate::abi::{MILLISECOND, SECOND};
use crate::cluster::{Cluster, Crashes, Recipient};
use crate::dump::{Dump, Language};
use crate::sys;
use crate::tracee::crash::Traceback;
use crate::tracee::thread::{Event, Number, Wait};

/// Programs that only start a server, and wait for it.
const SHELLS: [&str; 5] = ["sh", "dash", "bash", "zsh", "busybox"];

/// Time that a runtime gets to print its stacks, and for which its busy threads stand still.
const TRACEBACK_TIMEOUT: u64 = SECOND;
const HEAD_START: u64 = 10 * MILLISECOND;

impl Tracer {
    /// The crashes so far.
    pub fn crashes(&mut self) -> &mut Crashes {
        &mut self.cluster.crashes
    }

    /// Dumps the processes of a program one by one, with their cores in a directory. That of the
    /// thread with the id `marked` comes first. Shells that wait for a child are left out. The run
    /// does not change.
    pub fn dump(
        &self,
        tracee: TraceeId,
        marked: Option<i32>,
        directory: &Path,
    ) -> impl ExactSizeIterator<Item = Dump> {
        let tracee = &self.jobs[&tracee].tracee;
        let mut numbers: Vec<Number> = tracee.processes.keys().copied().collect();
        for thread in tracee.threads.values() {
            if Some(thread.inner_id) == marked {
                numbers.sort_by_key(|number| *number != thread.process);
            } else if matches!(thread.awaited(), Some(Event::Child))
                && let Ok(program) = std::fs::read_link(format!("/proc/{}/exe", thread.pid))
                && SHELLS.iter().any(|shell| program.ends_with(shell))
            {
                numbers.retain(|number| *number != thread.process);
            }
        }

        let dump = move |number| tracee.dump(number, marked, 0, &self.cluster, directory);
        numbers.into_iter().map(dump)
    }

    /// Asks Go or the JVM for the stacks of a dumped process, and returns what it prints. They know
    /// their goroutines and their compiled methods, even in a stripped program.
    ///
    /// The program runs for that, so the tracer must take no step afterwards.
    pub fn traceback(&mut self, tracee: TraceeId, dump: &Dump) -> Option<String> {
        let (signal, recipient) = match dump.language {
            // Many servers in Go shut down at `SIGQUIT`. Only its own thread can tell the stack of
            // a running goroutine.
            Language::Go => (libc::SIGABRT, dump.marked),
            Language::Java => (libc::SIGQUIT, None),
            Language::Python | Language::Native => return None,
        };

        let job = self.jobs.get_mut(&tracee)?;
        let tracee = &mut job.tracee;
        let (&number, process) =
            tracee.processes.iter().find(|(_, process)| process.inner_id == dump.id)?;

        // The threads must still be where the core has them.
        let release = self.cluster.machines[tracee.machine].time.now() + HEAD_START;
        let mut recipient_pid = None;
        for thread in tracee.threads.values_mut() {
            if Some(thread.inner_id) == recipient {
                recipient_pid = Some(thread.pid);
            } else if matches!(thread.awaited(), None | Some(Event::Yield)) {
                thread.wait = Some(Wait::uninterruptible(Event::CatchUp, Some(release)));
            }
        }

        sys::queue_signal(process.pid, recipient_pid, signal, libc::SI_QUEUE, 0);
        tracee.on_signal(Recipient::Process(dump.id), &mut self.cluster).ok()?;
        tracee.hook = None;
        tracee.breakpoint = None;
        tracee.traceback =
            Some(Traceback { process: number, text: String::new(), is_complete: false });

        job.run_alone(number, &mut self.cluster);
        job.tracee.traceback.take().map(|traceback| traceback.text)
    }
}

impl Job {
    /// Runs only this program, until a process has printed its traceback.
    fn run_alone(&mut self, process: Number, cluster: &mut Cluster) {
        let machine = self.tracee.machine;
        let start = cluster.machines[machine].time.now();

        for now in (start..start + TRACEBACK_TIMEOUT).step_by(MILLISECOND as usize) {
            cluster.machines[machine].time.set(now);
            self.stops = 0;
            self.busy = None;

            let printed =
                |job: &Self| job.tracee.traceback.as_ref().map(|so_far| so_far.text.len());
            let before = printed(self);
            let has_failed = self.run(cluster).is_err();

            let is_done = self.tracee.is_halted() || !self.tracee.processes.contains_key(&process);
            let only_loops = self.busy.is_some() && printed(self) == before;
            if has_failed || is_done || only_loops {
                return;
            }
        }
    }
}
