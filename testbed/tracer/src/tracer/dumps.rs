//! Looks into the processes of a tracer. All of this also works after a step has failed.

use std::path::Path;

use nix::libc;
use nix::unistd::Pid;

use super::{Job, TraceeId, Tracer};
use crate::abi::{MILLISECOND, SECOND};
use crate::cluster::{Cluster, Crashes, Recipient};
use crate::dump::{Dump, Language};
use crate::sys;
use crate::tracee::crash::Traceback;
use crate::tracee::thread::{Event, Number, Thread, Wait};
use crate::tracee::worker::{BadEnd, is_shell, program_of};

/// Time that a runtime gets to print its stacks, and for which its busy threads stand still.
const TRACEBACK_TIMEOUT: u64 = SECOND;
const HEAD_START: u64 = 10 * MILLISECOND;

impl Tracer {
    /// The crashes so far.
    pub fn crashes(&mut self) -> &mut Crashes {
        &mut self.cluster.crashes
    }

    /// Takes the crashes of the processes of a program, and the errors of its workers.
    pub fn take_bad_ends(&mut self, tracee: TraceeId) -> Vec<BadEnd> {
        std::mem::take(&mut self.job(tracee).tracee.bad_ends)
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
                && program_of(thread.pid).is_some_and(|program| is_shell(&program))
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
        let job = self.jobs.get_mut(&tracee)?;
        let tracee = &mut job.tracee;
        let (&number, process) =
            tracee.processes.iter().find(|(_, process)| process.inner_id == dump.id)?;

        let threads = tracee.threads.values_mut().filter(|thread| thread.process == number);
        let now = self.cluster.machines[tracee.machine].time.now();
        match dump.language {
            Language::Go => ask_go(process.pid, threads.collect(), dump.marked),
            Language::Java => ask_java(process.pid, threads.collect(), now),
            Language::Python | Language::Native => return None,
        }

        tracee.on_signal(Recipient::Process(dump.id), &mut self.cluster).ok()?;
        tracee.hook = None;
        tracee.breakpoint = None;
        tracee.traceback =
            Some(Traceback { process: number, text: String::new(), is_complete: false });

        job.run_alone(number, &mut self.cluster);
        job.tracee.traceback.take().map(|traceback| traceback.text)
    }
}

/// One thread prints all goroutines, so the others stay where the core has them. It must be the
/// marked one or one that spins, since only its own thread can show a running goroutine.
fn ask_go(process: Pid, mut threads: Vec<&mut Thread>, marked: Option<i32>) {
    threads.sort_by_key(|thread| {
        (Some(thread.inner_id) != marked, thread.busy_wait.is_none(), thread.futex().is_none())
    });
    let Some((printer, others)) = threads.split_first_mut() else { return };
    if printer.busy_wait.take().is_some() {
        printer.wait = None;
    }
    for thread in others {
        thread.wait = Some(Wait::uninterruptible(Event::None, None));
    }

    // Many servers shut down at `SIGQUIT`.
    sys::queue_signal(process, Some(printer.pid), libc::SIGABRT, libc::SI_QUEUE, 0);
}

/// All threads must come to a safepoint, so those with work are held only until the JVM asks them.
fn ask_java(process: Pid, threads: Vec<&mut Thread>, now: u64) {
    for thread in threads {
        if matches!(thread.awaited(), None | Some(Event::Yield | Event::Files(_))) {
            thread.wait = Some(Wait::uninterruptible(Event::CatchUp, Some(now + HEAD_START)));
        }
    }
    sys::kill(process, libc::SIGQUIT);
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
