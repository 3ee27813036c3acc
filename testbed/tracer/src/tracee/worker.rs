//! Tells the workers of a server from the other processes of a program, and reports how they end.
//!
//! A crash is an error of any process. But commands such as `grep` answer with their exit code, and
//! PostgreSQL ends the process of a connection with 1 whenever it refuses a client. So an exit with
//! an error counts only for a *worker*, which is one of these:
//!
//! - It listens on a port, or accepts connections.
//! - It runs the program of its parent, which is no shell, and has lived for a while. It is not the
//!   mere copy that a server makes of itself for a connection.

use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

use nix::libc::{SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM};
use nix::unistd::Pid;

use super::Tracee;
use super::crash::ERRORS;
use super::thread::Number;
use crate::cluster::Recipient;

const SHELLS: [&str; 5] = ["sh", "dash", "bash", "zsh", "busybox"];

/// Computing takes no virtual time, so a process that has lived this long has waited for work.
const LIFE_MIN: Duration = Duration::from_secs(1);

/// The signals by which a supervisor ends a worker, besides those of errors.
const REQUESTS_TO_END: [i32; 5] = [SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM];

/// Time in which the end of a worker counts as the answer to such a signal. Supervisors give their
/// workers half a minute.
const GRACE: Duration = Duration::from_secs(60);

/// The crash of any process of a program, or the exit of a worker with an error.
#[derive(Clone, Debug)]
pub struct BadEnd {
    /// How the process has ended.
    pub status: ExitStatus,
    /// Whether an error such as `SIGSEGV` has led to that.
    pub is_crash: bool,
    /// The instruction that has caused it, if that is known.
    pub place: Option<String>,
    /// The time at which the process has started.
    pub started: Duration,
}

/// Where a process comes from, and what it has done that tells its role.
#[derive(Default)]
pub(crate) struct Lineage {
    ancestors: Vec<Number>,
    started: Duration,
    /// Its program, once that was needed, and that of its parent.
    program: Option<PathBuf>,
    parents_program: Option<PathBuf>,
    /// Whether it is the copy of a process that accepts connections, and runs no new program.
    is_copy_of_server: bool,
    pub(crate) has_listened: bool,
    pub(crate) has_accepted: bool,
    /// The last time at which an ancestor has told it to end.
    told_to_end: Option<Duration>,
}

impl Lineage {
    /// That of a new child of the process with this number.
    pub(super) fn child(&mut self, number: Number, pid: Pid, now: Duration) -> Self {
        if self.program.is_none() {
            self.program = program_of(pid);
        }
        Self {
            ancestors: [&self.ancestors[..], &[number]].concat(),
            started: now,
            program: self.program.clone(),
            parents_program: self.program.clone(),
            is_copy_of_server: self.has_accepted || self.is_copy_of_server,
            ..Self::default()
        }
    }

    pub(super) fn on_exec(&mut self, pid: Pid) {
        self.program = program_of(pid);
        self.is_copy_of_server = false;
    }

    /// Its end, unless that is a success, a command's answer, or the will of its supervisor.
    /// `crash` is present after a crash, and has its place.
    pub(super) fn bad_end(
        &self,
        status: ExitStatus,
        crash: Option<Option<String>>,
        now: Duration,
    ) -> Option<BadEnd> {
        let was_told = self.told_to_end.is_some_and(|time| now <= time + GRACE);
        let is_bad = crash.is_some() || (!status.success() && self.is_worker(now));

        let is_crash = crash.is_some();
        let end = BadEnd { status, is_crash, place: crash.flatten(), started: self.started };
        (is_bad && !was_told).then_some(end)
    }

    fn is_worker(&self, now: Duration) -> bool {
        let is_like_parent = self.program.as_ref().is_some_and(|program| {
            self.parents_program.as_ref() == Some(program) && !is_shell(program)
        });
        let works_for_parent =
            is_like_parent && !self.is_copy_of_server && now >= self.started + LIFE_MIN;
        !self.ancestors.is_empty() && (self.has_listened || self.has_accepted || works_for_parent)
    }
}

impl Tracee {
    /// Notes that a process is about to send a signal. One to its own descendants is no crash.
    pub(crate) fn note_signal(
        &mut self,
        sender: Number,
        recipient: Recipient,
        signal: i32,
        now: Duration,
    ) {
        if !REQUESTS_TO_END.contains(&signal) && !ERRORS.contains(&signal) {
            return;
        }

        for process in self.processes.values_mut() {
            let is_recipient = match recipient {
                Recipient::Thread(id) | Recipient::Process(id) => process.inner_id == id,
                Recipient::Any => true,
            };
            if is_recipient && process.lineage.ancestors.contains(&sender) {
                process.lineage.told_to_end = Some(now);
            }
        }
    }
}

/// The program that a process runs.
pub(crate) fn program_of(pid: Pid) -> Option<PathBuf> {
    std::fs::read_link(format!("/proc/{pid}/exe")).ok()
}

pub(crate) fn is_shell(program: &std::path::Path) -> bool {
    SHELLS.iter().any(|shell| program.ends_with(shell))
}
