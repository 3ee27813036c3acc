//! Tells the signals that a process dies of from those that it survives, and dumps a process.

use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::ExitStatus;

use nix::libc::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP, SIGXFSZ};
use nix::sys::ptrace;

use super::Tracee;
use super::thread::Number;
use crate::cluster::{Cluster, Crash};
use crate::dump::{Dump, Language};
use crate::{core_file, symbol};

/// The signals that a program causes by an error.
pub(super) const ERRORS: [i32; 8] =
    [SIGSEGV, SIGBUS, SIGILL, SIGFPE, SIGABRT, SIGTRAP, SIGSYS, SIGXFSZ];

/// A process that has survived this many causes them on purpose, and their places are not worth the
/// time.
const PLACES_MAX: u64 = 100;

/// Those of them that a process has got.
#[derive(Default)]
pub(crate) struct ErrorSignals {
    count: u64,
    /// Whether they are part of its work. The JVM causes one at every start.
    are_routine: bool,
    /// The last one, until its thread waits for further work.
    open: Option<ErrorSignal>,
}

struct ErrorSignal {
    id: u64,
    signal: i32,
    thread: Number,
    /// The instruction that has caused it.
    place: Option<String>,
}

impl ErrorSignals {
    /// Notes that a thread waits for work, and so has survived its signal.
    pub(crate) fn on_idle(&mut self, thread: Number) {
        self.open.take_if(|open| open.thread == thread);
    }

    /// The id of the signal that has led to this end of the process. The handlers of Go and of the
    /// sanitizers print a report, and exit with a code.
    fn cause_of(&self, status: ExitStatus) -> Option<u64> {
        let open = self.open.as_ref()?;
        let has_given_up = !self.are_routine && status.code().is_some_and(|code| code != 0);
        (status.signal() == Some(open.signal) || has_given_up).then_some(open.id)
    }
}

impl Tracee {
    /// Lets a thread get the signal at which it has stopped.
    pub(crate) fn deliver(&mut self, thread: Number, signal: i32, cluster: &mut Cluster) {
        self.thread(thread).signal = signal;
        if !ERRORS.contains(&signal) {
            return;
        }

        let number = self.thread(thread).process;
        let pid = self.thread(thread).pid;
        let id = self.draw((number, self.processes[&number].errors.count));
        let process = self.processes.get_mut(&number).expect("the process lives");
        if process.errors.count == 0 {
            process.errors.are_routine = Language::of(process.pid) == Language::Java;
        }
        process.errors.count += 1;

        // A handler may print a report, and then raise a signal itself.
        let earlier = process.errors.open.take().and_then(|open| open.place);
        let is_faulty = !process.errors.are_routine && process.errors.count <= PLACES_MAX;
        let place = earlier.or_else(|| is_faulty.then(|| symbol::place_of_crash(pid))?);
        process.errors.open = Some(ErrorSignal { id, signal, thread, place });

        if cluster.crashes.wanted.contains(&id) {
            let marked = Some(self.thread(thread).inner_id);
            let dump = self.dump(number, marked, signal, cluster, &cluster.crashes.directory);
            cluster.crashes.dumps.push((id, dump));
        }
    }

    /// Notes the end of a process, if it is a crash or the error of a worker.
    pub(super) fn note_end(
        &mut self,
        super::Process { errors, lineage, .. }: &super::Process,
        status: ExitStatus,
        cluster: &mut Cluster,
    ) {
        let place = errors.open.as_ref().and_then(|open| open.place.clone());
        let cause = errors.cause_of(status);
        if let Some(id) = cause {
            let crash = Crash { id, time: cluster.now, seed: self.seed };
            cluster.crashes.note(self.machine, &self.name, crash);
            cluster.crash_places.extend(place.clone().map(|place| (self.machine, place)));
        }

        // The kernel kills a process at once if that blocks or ignores the signal of its error.
        let is_crash = cause.is_some() || status.signal().is_some_and(|one| ERRORS.contains(&one));
        let end = lineage.bad_end(status, is_crash.then_some(place), cluster.now);

        // Many programs answer a request to stop with an exit code that is not 0.
        self.bad_ends.extend(end.filter(|_| is_crash || self.ends_in_shutdown.is_none()));
    }

    /// Dumps a process. `marked` is the id of a thread, and `signal` that of its crash, or 0.
    pub(crate) fn dump(
        &self,
        number: Number,
        marked: Option<i32>,
        signal: i32,
        cluster: &Cluster,
        directory: &Path,
    ) -> Dump {
        let mut threads = Vec::new();
        for thread in self.threads.values().filter(|thread| thread.process == number) {
            let Ok(registers) = ptrace::getregs(thread.pid) else { continue };
            let inner_id = thread.inner_id;
            threads.push(core_file::Thread { pid: thread.pid, inner_id, registers });
        }
        threads.sort_by_key(|thread| Some(thread.inner_id) != marked);
        let marked = marked.filter(|id| threads.iter().any(|thread| thread.inner_id == *id));

        let super::Process { pid, inner_id, .. } = self.processes[&number];
        let process = core_file::Process { pid, inner_id, signal, threads };
        let machine = &cluster.machines[self.machine];
        Dump { marked, ..Dump::take(&process, machine, cluster.now, directory) }
    }
}

/// What a runtime prints when it is asked for its stacks.
pub(crate) struct Traceback {
    pub(crate) process: Number,
    pub(crate) text: String,
    /// Whether the JVM has printed its last thread. Go exits after that.
    pub(crate) is_complete: bool,
}

impl Traceback {
    pub(crate) fn append(&mut self, bytes: &[u8]) {
        let text = String::from_utf8_lossy(bytes);
        self.is_complete |= text.contains("JNI global ref");
        self.text += &text;
    }
}
