//! One process of a cluster, with its output in a file. Dropping the handle kills the process.

use std::fs::{DirEntry, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};

use rustix::process::{Pid, Signal, kill_process};

use crate::backend::error::BackendError;
use crate::backend::real::sandbox::Sandbox;

/// Maximum number of bytes at the end of the output that are searched.
const WORDS_BYTES_MAX: u64 = 64 * 1024;

/// Process that was started and not killed yet. It may have ended by itself.
#[derive(Debug)]
pub(super) struct Process {
    child: Mutex<Child>,
    log: PathBuf,
    /// Size of the log when this process started. What comes before is output of earlier
    /// incarnations.
    said_before: u64,
}

impl Process {
    /// Starts a process and records it in the sandbox. Its output is appended to the log.
    ///
    /// It has its own process group, so that Ctrl-C in the runner's terminal does not reach it.
    pub(super) fn start(
        what: &str,
        mut command: Command,
        log: &Path,
        sandbox: &Sandbox,
    ) -> Result<Self, BackendError> {
        let unusable = |source| BackendError::Unusable { path: log.to_owned(), source };
        let mut open = OpenOptions::new();
        let words = open.append(true).create(true).open(log).map_err(unusable)?;
        let said_before = words.metadata().map_err(unusable)?.len();
        let errors = words.try_clone().map_err(unusable)?;
        command.stdin(Stdio::null()).stdout(words).stderr(errors);
        let child = command.process_group(0).spawn();
        let child = child.map_err(|source| BackendError::NotStarted {
            program: format!("{what} ({})", command.get_program().display()),
            source,
        })?;
        let process = Self { child: Mutex::new(child), log: log.to_owned(), said_before };
        sandbox.add_process(process.id())?;
        Ok(process)
    }

    fn id(&self) -> u32 {
        let child = self.child.lock().unwrap_or_else(PoisonError::into_inner);
        child.id()
    }

    /// Sends a signal to the process, if it is alive.
    pub(super) fn signal(&self, signal: Signal) {
        let mut child = self.child.lock().unwrap_or_else(PoisonError::into_inner);
        let has_ended = child.try_wait().is_ok_and(|ended| ended.is_some());
        let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        if let Some(pid) = pid.filter(|_| !has_ended) {
            // Only this handle waits for the process, so its id cannot have been reused.
            let _ = kill_process(pid, signal);
        }
    }

    /// Whether none of its threads runs, because of a signal or because the process has ended.
    pub(super) fn is_stopped(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.id()));
        let state = |thread: io::Result<DirEntry>| {
            let stat = std::fs::read_to_string(thread.ok()?.path().join("stat")).ok()?;
            // The state follows the name of the program, which is in brackets.
            stat.rsplit_once(')')?.1.trim_start().chars().next()
        };
        let mut threads = threads.into_iter().flatten().filter_map(state);
        threads.all(|state| matches!(state, 'T' | 'Z' | 'X'))
    }

    /// Whether the process has ended by itself.
    pub(super) fn has_ended(&self) -> bool {
        self.ended().is_some()
    }

    fn ended(&self) -> Option<ExitStatus> {
        let mut child = self.child.lock().unwrap_or_else(PoisonError::into_inner);
        child.try_wait().ok().flatten()
    }

    /// Whether the output of this process contains a text.
    pub(super) fn has_said(&self, words: &str) -> bool {
        self.words().is_ok_and(|said| said.contains(words))
    }

    /// Last line of the output, with the exit status if the process has ended.
    pub(super) fn last_words(&self) -> String {
        let said = self.words().unwrap_or_default();
        let last = said.lines().rev().find(|line| !line.trim().is_empty());
        let ended = self.ended().map(|status| match (status.code(), status.signal()) {
            (Some(code), _) => format!("exit code {code}"),
            (None, Some(signal)) => format!("signal {signal}"),
            (None, None) => "it ended".to_owned(),
        });
        let last = last.unwrap_or("no output").trim();
        match ended {
            Some(how) => format!("{last} ({how})"),
            None => last.to_owned(),
        }
    }

    fn words(&self) -> io::Result<String> {
        let mut file = File::open(&self.log)?;
        let length = file.metadata()?.len();
        let start = self.said_before.max(length.saturating_sub(WORDS_BYTES_MAX));
        file.seek(SeekFrom::Start(start))?;
        let mut said = Vec::new();
        file.read_to_end(&mut said)?;
        Ok(String::from_utf8_lossy(&said).into_owned())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let mut child = self.child.lock().unwrap_or_else(PoisonError::into_inner);
        // The process may have ended by itself.
        let _ = child.kill();
        let _ = child.wait();
    }
}
