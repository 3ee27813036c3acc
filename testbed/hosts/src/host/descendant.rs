//! How a process ends that is no child of this program, such as a server behind a script.
//!
//! Only the parent can wait for a process, and a shell that dies of SIGTERM no longer does. But
//! `/proc` shows the status of a zombie, and since Linux 6.15 a pidfd keeps it after that. On
//! an older kernel the status is then lost, which makes the run inconclusive.

use std::fs;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use nix::libc;
use nix::unistd::Pid;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::process::{PidfdFlags, pidfd_open};

use super::strays;

/// The signals by which the processor ends a faulty program.
const FAULTS: [i32; 4] = [libc::SIGBUS, libc::SIGFPE, libc::SIGILL, libc::SIGSEGV];

/// Shortest time between two looks at the workers of a server. Each reads all of `/proc`.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// A process whose end is of interest.
pub(crate) struct Descendant {
    id: Pid,
    pidfd: Option<OwnedFd>,
    /// Whether SIGTERM lets it run more of its own code. Otherwise it cannot crash in a shutdown.
    shuts_down: bool,
    /// Whether its parent ends first, and so cannot pass on its status.
    is_orphaned: bool,
}

impl Descendant {
    /// Call this before SIGTERM is sent. `None` if the process is already gone.
    pub(crate) fn watch(id: Pid) -> Option<Self> {
        let process = rustix::process::Pid::from_raw(id.as_raw())?;
        let parent = Pid::from_raw(stat(id)?.ppid);

        Some(Self {
            id,
            pidfd: pidfd_open(process, PidfdFlags::empty()).ok(),
            shuts_down: survives_sigterm(id),
            is_orphaned: !survives_sigterm(parent),
        })
    }

    /// Call this after the command that has started it has ended.
    pub(crate) fn note_end_of_command(&mut self) {
        self.is_orphaned |= strays::runs(self.id);
    }

    /// Whether it may have crashed in its shutdown without anybody learning of that.
    pub(crate) fn has_ended_unseen(&self) -> bool {
        // The kernel keeps the status before it removes the process from /proc.
        let is_forgotten = stat(self.id).is_none() && self.kept_status().is_none();
        self.shuts_down && self.is_orphaned && is_forgotten
    }

    /// Its exit status, if it has ended and the kernel still knows how.
    pub(crate) fn ended(&self) -> Option<ExitStatus> {
        // In this order, it does not matter at which moment the zombie is collected.
        self.status_of_zombie().or_else(|| self.kept_status()).map(ExitStatus::from_raw)
    }

    fn status_of_zombie(&self) -> Option<i32> {
        let stat = stat(self.id)?;
        stat.exit_code.filter(|_| stat.state == 'Z')
    }

    #[expect(unsafe_code)]
    fn kept_status(&self) -> Option<i32> {
        let pidfd = self.pidfd.as_ref()?;
        let wanted = u64::from(libc::PIDFD_INFO_EXIT);

        // SAFETY: The structure has only integers, and the request states its size.
        let (result, info) = unsafe {
            let mut info: libc::pidfd_info = std::mem::zeroed();
            info.mask = wanted;
            (libc::ioctl(pidfd.as_raw_fd(), libc::PIDFD_GET_INFO, &raw mut info), info)
        };
        (result == 0 && info.mask & wanted != 0).then_some(info.exit_code)
    }
}

/// Watches the other processes of a server for crashes. Only the tracer sees who sends a signal, so
/// `SIGABRT` does not count here: a supervisor ends a worker with it.
#[derive(Default)]
pub(crate) struct Workers {
    watched: Vec<Descendant>,
    last_look: Option<Instant>,
    /// The crashes that the last look has found.
    found: Vec<ExitStatus>,
    /// The earlier ones, in words.
    pub(crate) crashes: Vec<String>,
}

impl Workers {
    /// Looks at the processes of a group. Returns the crashes that the look before has found.
    pub(crate) fn look(&mut self, group: Pid) -> Vec<ExitStatus> {
        if self.last_look.is_some_and(|time| time.elapsed() < LOOK_INTERVAL) {
            return Vec::new();
        }
        self.last_look = Some(Instant::now());
        let earlier = std::mem::take(&mut self.found);

        let present = strays::members_and_descendants(group);
        self.watched.retain(|worker| {
            let end = worker.ended();
            self.found
                .extend(end.filter(|end| end.signal().is_some_and(|one| FAULTS.contains(&one))));
            end.is_none() && stat(worker.id).is_some()
        });

        let is_new = |id: &Pid| *id != group && self.watched.iter().all(|old| old.id != *id);
        let new = Vec::from_iter(present.into_iter().filter(is_new).filter(|id| strays::runs(*id)));
        self.watched.extend(new.into_iter().filter_map(Descendant::watch));
        earlier
    }
}

fn stat(process: Pid) -> Option<Stat> {
    Stat::from_file(format!("/proc/{process}/stat")).ok()
}

/// Whether a process catches, ignores or blocks SIGTERM.
fn survives_sigterm(process: Pid) -> bool {
    let Some(stat) = stat(process) else { return false };
    let survived = stat.sigcatch | stat.sigignore | stat.blocked;

    // While a thread is in `sigwait`, the signals that it waits for do not show as blocked.
    let waits_in = fs::read_to_string(format!("/proc/{process}/wchan")).unwrap_or_default();
    survived & (1 << (libc::SIGTERM - 1)) != 0 || waits_in.contains("sigtimedwait")
}
