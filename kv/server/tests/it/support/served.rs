//! `kv serve` in its own process. It can be killed at any moment, and restarted on the same
//! directory and port.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use super::process::{ProcessGroup, Signal};

const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn kv() -> Command {
    Command::new(env!("CARGO_BIN_EXE_kv"))
}

/// Running process. It is stopped at the end of the test, also after a panic.
pub(crate) struct Served {
    process: ProcessGroup,
    says: mpsc::Receiver<String>,
}

impl Served {
    pub(crate) fn spawn(data: &Path, address: &str, flags: &[&str]) -> Self {
        let mut command = kv();
        command.arg("serve").arg("--data").arg(data);
        Self::run(command.args(["--listen", address]).args(flags))
    }

    /// Runs a command that becomes a `kv serve`.
    pub(crate) fn run(command: &mut Command) -> Self {
        command.stdin(Stdio::null());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = ProcessGroup::spawn(command);

        let stdout = BufReader::new(process.child().stdout.take().unwrap());
        let (tell, says) = mpsc::channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                let _ = tell.send(line);
            }
        });
        Self { process, says }
    }

    /// Waits until the node reports that it serves.
    pub(crate) fn wait(self) -> Self {
        let line = self.says.recv_timeout(TIMEOUT).unwrap();
        assert!(line.contains("serves on"), "{line}");
        self
    }

    /// Whether the process has not ended.
    pub(crate) fn runs(&mut self) -> bool {
        self.process.ended().is_none()
    }

    /// Process id.
    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub(crate) fn kill(self) {
        drop(self);
    }

    /// Sends SIGKILL, and returns the process's output on stderr.
    pub(crate) fn kill_and_read(self) -> String {
        self.process.signal(Signal::SIGKILL);
        self.stops().1
    }

    /// Sends SIGTERM, which requests a graceful shutdown.
    pub(crate) fn terminate(&self) {
        self.process.signal(Signal::SIGTERM);
    }

    /// Sends SIGHUP, which requests a reload.
    pub(crate) fn hang_up(&self) {
        self.process.signal(Signal::SIGHUP);
    }

    /// Waits for the next line on stdout.
    pub(crate) fn says(&self) -> String {
        self.says.recv_timeout(TIMEOUT).unwrap()
    }

    /// Waits until the process ends by itself. Returns the exit code and the output on stderr.
    pub(crate) fn stops(mut self) -> (Option<i32>, String) {
        let started = Instant::now();
        let status = loop {
            if let Some(status) = self.process.ended() {
                break status;
            }
            assert!(started.elapsed() < TIMEOUT, "the node goes on");
            std::thread::sleep(Duration::from_millis(10));
        };

        let mut said = String::new();
        let stderr = self.process.child().stderr.take();
        stderr.unwrap().read_to_string(&mut said).unwrap();
        (status.code(), said)
    }
}

/// Runs `kv data ACTION.. DIR`.
pub(crate) fn data(action: &[&str], dir: &Path) -> Output {
    kv().arg("data").args(action).arg(dir).output().unwrap()
}

/// Checks that a command was refused, with a nonzero exit code and one line after `error: `.
/// Returns that line.
pub(crate) fn refusal(code: Option<i32>, stderr: &str) -> String {
    assert!(code.is_some_and(|code| code != 0), "{code:?}: {stderr}");
    let errors: Vec<_> = stderr.lines().filter_map(|line| line.strip_prefix("error: ")).collect();
    let [error] = errors[..] else { panic!("not one line: {stderr}") };
    assert!(!stderr.contains("panicked"), "{stderr}");
    error.to_owned()
}
