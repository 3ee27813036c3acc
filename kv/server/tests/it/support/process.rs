//! A process and its descendants. They are killed when the handle is dropped, or the test dies.

use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};

pub(crate) use nix::sys::signal::Signal;
use nix::sys::signal::killpg;
use nix::unistd::Pid;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;

/// A running process in its own process group.
pub(crate) struct ProcessGroup {
    child: Child,
    /// A shell that kills the group when the kernel closes our end of its stdin.
    guard: Child,
}

impl ProcessGroup {
    /// Starts a process, with the standard streams that the command specifies.
    pub(crate) fn spawn(command: &mut Command) -> Self {
        let child = command.process_group(0).spawn().unwrap();

        let mut guard = Command::new("sh");
        guard.args(["-c", &format!("read _; kill -KILL -{}", child.id())]).process_group(0);
        guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self { child, guard: guard.spawn().unwrap() }
    }

    /// The process itself, for its pipes.
    pub(crate) fn child(&mut self) -> &mut Child {
        &mut self.child
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal to the process and its descendants, which may have ended.
    pub(crate) fn signal(&self, signal: Signal) {
        let _ = killpg(Pid::from_raw(self.id().cast_signed()), signal);
    }

    /// Sends SIGSTOP, and waits until no thread of the process can answer a request.
    pub(crate) fn pause(&self) {
        self.signal(Signal::SIGSTOP);

        for thread in std::fs::read_dir(format!("/proc/{}/task", self.id())).unwrap() {
            let stat = thread.unwrap().path().join("stat");
            while Stat::from_file(&stat).is_ok_and(|stat| !"TZ".contains(stat.state)) {
                std::thread::yield_now();
            }
        }
    }

    /// The exit status, if the process has exited.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
        let _ = self.child.wait();
        let _ = self.guard.kill().and_then(|()| self.guard.wait());
    }
}
