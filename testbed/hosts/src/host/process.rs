//! A process and its descendants. They are killed when the handle is dropped or this program exits.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

pub(crate) use nix::sys::signal::Signal;
use nix::sys::signal::killpg;
use nix::unistd::Pid;

use super::strays;

/// Time within which a signal takes effect.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(2);

/// A running process in its own process group, so that Ctrl-C in the terminal does not reach it.
#[derive(Debug)]
pub(crate) struct ProcessGroup {
    child: Child,
    _guard: Guard,
}

/// Runs a shell command if this program dies, even by SIGKILL, before the guard is dropped.
#[derive(Debug)]
pub(crate) struct Guard(Child);

impl Guard {
    pub(crate) fn new(script: &str) -> io::Result<Self> {
        // `read` returns when the kernel closes our end of the pipe. In a group of its own, the
        // shell survives Ctrl-C.
        let shell = Command::new("sh")
            .arg("-c")
            .arg(format!("read _; {script}"))
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self(shell))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The end of a file: at most `bytes_max` bytes, and none before the offset `from`. Empty if the
/// file cannot be read.
pub(crate) fn tail(file: &File, from: u64, bytes_max: u64) -> Vec<u8> {
    let length = file.metadata().map_or(0, |metadata| metadata.len());
    let from = from.max(length.saturating_sub(bytes_max));
    let mut bytes = vec![0; length.saturating_sub(from) as usize];
    file.read_exact_at(&mut bytes, from).map_or(Vec::new(), |()| bytes)
}

/// How a process has ended, in words.
pub(crate) fn ending(status: ExitStatus) -> String {
    match (status.code(), status.signal().unwrap_or_default()) {
        (Some(127), _) => {
            "exit code 127: a program is missing, so install it or correct its name".into()
        }
        (Some(126), _) => "exit code 126: a program cannot be run, so check its permissions".into(),
        (Some(code), _) => format!("exit code {code}"),
        (None, number) => {
            let name =
                Signal::try_from(number).map_or(String::new(), |signal| format!(" ({signal})"));
            format!("signal {number}{name}")
        }
    }
}

/// The signal that has ended a program. A shell passes it on as 128 plus its number.
pub(crate) fn fatal_signal(status: ExitStatus) -> Option<Signal> {
    let number = status.signal().or(status.code().map(|code| code - 128))?;
    Signal::try_from(number).ok()
}

/// Whether a program has died of a bug of its own.
pub(crate) fn is_crash(status: ExitStatus) -> bool {
    use Signal::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV};

    matches!(fatal_signal(status), Some(SIGABRT | SIGBUS | SIGFPE | SIGILL | SIGSEGV))
}

impl ProcessGroup {
    /// Starts a process, with the standard streams that the command specifies.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub(crate) fn spawn(command: &mut Command) -> io::Result<Self> {
        let mut child = command.process_group(0).spawn()?;
        match Guard::new(&format!("kill -KILL -{}", child.id())) {
            Ok(guard) => Ok(Self { child, _guard: guard }),
            Err(error) => {
                // Without a guard, the process could outlive this program.
                let _ = child.kill().and_then(|()| child.wait());
                Err(error)
            }
        }
    }

    /// The process itself, for its id and its pipes.
    pub(crate) fn child(&mut self) -> &mut Child {
        &mut self.child
    }

    /// Id of the process.
    #[must_use]
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Id of its process group.
    pub(crate) fn group(&self) -> Pid {
        Pid::from_raw(self.child.id().cast_signed())
    }

    /// Sends a signal to the process and its descendants.
    pub(crate) fn signal(&self, signal: Signal) {
        let _ = killpg(self.group(), signal); // They may have ended.
    }

    /// The exit status, if the process has exited.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Whether the process or one of its descendants is still running.
    pub(crate) fn is_alive(&mut self) -> bool {
        self.ended().is_none()
            || (killpg(self.group(), None).is_ok() && !strays::has_ended(self.group()))
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
        let _ = self.child.wait();
        wait_while(|| self.is_alive());
    }
}

/// Waits until a signal has taken effect. For another moment, a killed process may hold a port or a
/// file lock, and a stopped one may answer a request.
#[expect(clippy::disallowed_methods, reason = "it waits for real processes")]
pub(crate) fn wait_while(mut is_pending: impl FnMut() -> bool) {
    let began = Instant::now();
    while is_pending() && began.elapsed() < SIGNAL_TIMEOUT {
        std::thread::sleep(Duration::from_millis(1));
    }
}
