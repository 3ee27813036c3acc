//! The process of a coordination service, with a directory of its own.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::process::{ProcessGroup, Signal};

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of lines of the log that a failed test prints.
const LOG_LINES: usize = 20;

/// A server, which may be down. It stops when its handle is dropped, also after a panic.
pub(crate) struct Service {
    process: Option<ProcessGroup>,
    command_line: String,
    dir: TempDir,
}

impl Service {
    /// Prepares a server whose working directory is below `parent`, or below `TMPDIR`.
    pub(crate) fn new(parent: Option<&Path>, command_line: &str) -> Self {
        let dir = parent.map_or_else(tempfile::tempdir, tempfile::tempdir_in).unwrap();
        Self { process: None, command_line: command_line.to_owned(), dir }
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Starts the process without waiting for it.
    pub(crate) fn run(&mut self) {
        let log = File::options().create(true).append(true).open(self.dir().join("log")).unwrap();
        let mut words = self.command_line.split_whitespace();
        let mut command = Command::new(words.next().unwrap());
        command.args(words).current_dir(self.dir());
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.process = Some(ProcessGroup::spawn(&mut command));
    }

    /// Waits until the running server is ready.
    pub(crate) fn wait_until(&mut self, is_ready: impl Fn() -> bool) {
        let started = Instant::now();
        while !is_ready() {
            assert_eq!(self.process.as_mut().unwrap().ended(), None, "the server has exited");
            assert!(started.elapsed() < START_TIMEOUT, "the server does not become ready");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    /// Sends SIGSTOP. The server keeps its connections, and does nothing.
    pub(crate) fn pause(&self) {
        self.process.as_ref().unwrap().pause();
    }

    /// Sends SIGCONT.
    pub(crate) fn go_on(&self) {
        self.process.as_ref().unwrap().signal(Signal::SIGCONT);
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.dir().join("log")).unwrap_or_default();
            let lines = Vec::from_iter(log.lines());
            let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            eprintln!("end of the log in {}:\n{end}", self.dir().display());
        }
    }
}

/// A directory in memory, if the system has one. On a busy disk, one sync can take longer than the
/// session timeout of a test.
pub(crate) fn memory() -> Option<&'static Path> {
    Some(Path::new("/dev/shm")).filter(|dir| dir.is_dir())
}
