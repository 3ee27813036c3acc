//! How a process ends that is no child of this program, such as a server behind a script.
//!
//! Only the parent can wait for a process, and a shell that dies of SIGTERM no longer does. But
//! `/proc` shows the status of a zombie, and since Linux 6.15 a pidfd keeps it after that.

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use nix::libc;
use nix::unistd::Pid;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use rustix::process::{PidfdFlags, pidfd_open};

/// A process whose end is of interest.
pub(crate) struct Descendant {
    id: Pid,
    pidfd: OwnedFd,
}

impl Descendant {
    /// `None` if the process is already gone.
    pub(crate) fn watch(id: Pid) -> Option<Self> {
        let process = rustix::process::Pid::from_raw(id.as_raw())?;
        Some(Self { id, pidfd: pidfd_open(process, PidfdFlags::empty()).ok()? })
    }

    /// Its exit status, if it has ended and the kernel still knows how.
    pub(crate) fn ended(&self) -> Option<ExitStatus> {
        // In this order, it does not matter at which moment the zombie is collected.
        self.status_of_zombie().or_else(|| self.kept_status()).map(ExitStatus::from_raw)
    }

    fn status_of_zombie(&self) -> Option<i32> {
        let stat = Stat::from_file(format!("/proc/{}/stat", self.id)).ok()?;
        stat.exit_code.filter(|_| stat.state == 'Z')
    }

    #[expect(unsafe_code)]
    fn kept_status(&self) -> Option<i32> {
        let wanted = u64::from(libc::PIDFD_INFO_EXIT);

        // SAFETY: The structure has only integers, and the request states its size.
        let (result, info) = unsafe {
            let mut info: libc::pidfd_info = std::mem::zeroed();
            info.mask = wanted;
            (libc::ioctl(self.pidfd.as_raw_fd(), libc::PIDFD_GET_INFO, &raw mut info), info)
        };
        (result == 0 && info.mask & wanted != 0).then_some(info.exit_code)
    }
}
