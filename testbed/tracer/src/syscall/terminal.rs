//! Pseudo-terminals. The kernel passes their bytes on in the background, in real time, so the
//! tracer waits for that after each write.

use std::fs;
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::Duration;

use nix::libc;
use rustix::event::PollFlags;
use rustix::fs::{FileType, Stat, fstat, major, minor};

use super::pipe;
use crate::abi::{Fd, IoVec, MILLISECOND};
use crate::call::{Call, Handled};
use crate::cluster::FileCopy;
use crate::sys;

/// The numbers of devices: `/dev/tty` and `/dev/ptmx`, and those in `/dev/pts`.
const AUXILIARY_MAJOR: u32 = 5;
const MASTER_MINOR: u32 = 2;
const SLAVE_MAJOR: u32 = 136;

/// Real time that the kernel gets where no call waits for it.
const GRACE: Duration = Duration::from_micros(500);

pub(super) fn is_terminal(status: &Stat) -> bool {
    FileType::from_raw_mode(status.st_mode) == FileType::CharacterDevice
        && matches!(major(status.st_rdev), AUXILIARY_MAJOR | SLAVE_MAJOR)
}

/// The time after which a read returns nothing, if the file is a terminal that is set so.
pub(super) fn read_timeout(file: &FileCopy) -> Option<u64> {
    let device = file.status.st_rdev;
    if !is_terminal(&file.status)
        || (major(device), minor(device)) == (AUXILIARY_MAJOR, MASTER_MINOR)
    {
        return None;
    }

    let settings = sys::terminal_settings(&file.copy)?;
    (settings.c_lflag & libc::ICANON == 0 && settings.c_cc[libc::VMIN] == 0)
        .then(|| u64::from(settings.c_cc[libc::VTIME]) * 100 * MILLISECOND)
}

#[expect(clippy::disallowed_methods, reason = "the kernel works in real time")]
pub(super) fn write(call: &mut Call, fd: Fd, copy: &OwnedFd, buffers: &[IoVec]) -> Handled {
    let ends = open_ends(call);
    let has_input =
        |end: &&OwnedFd| sys::events(end.as_fd(), PollFlags::IN).contains(PollFlags::IN);
    let written = pipe::write(call, fd, copy, buffers);

    // A poll waits for the kernel unless there is input already. The second round is for the echo.
    if ends.iter().chain(&ends).filter(has_input).count() > 0 {
        std::thread::sleep(GRACE);
    }
    written
}

/// Copies of the terminals that the caller's program has open.
fn open_ends(call: &Call) -> Vec<OwnedFd> {
    let mut ends = Vec::new();
    for process in call.tracee.processes.values() {
        let entries = fs::read_dir(format!("/proc/{}/fd", process.pid)).into_iter().flatten();
        let open = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let copies = open.flat_map(|fd| process.copy(fd));
        ends.extend(copies.filter(|copy| fstat(copy).is_ok_and(|status| is_terminal(&status))));
    }
    ends
}
