//! Calls on regular files and paths.

use std::os::fd::OwnedFd;

use nix::libc;
use rustix::fs::Stat;

use super::machine;
use crate::abi::{Fd, IoVec, Ptr};
use crate::call::{Call, Handled, Outcome};

pub(super) fn open(call: &mut Call, path: Ptr<u8>, flags: i32) -> Handled {
    openat(call, libc::AT_FDCWD, path, flags)
}

pub(super) fn openat(call: &mut Call, directory: Fd, name: Ptr<u8>, flags: i32) -> Handled {
    let path = call.read_path_at(directory, name)?;
    if flags & (libc::O_ACCMODE | libc::O_DIRECTORY) == 0 {
        if let Some(fd) = machine::open_substitute(call, &path, name, flags)? {
            return Ok(Outcome::Return(fd.into()));
        }
        call.cluster.note_opened(path);
    }
    Ok(Outcome::Pass)
}

pub(super) fn write(_call: &mut Call, _copy: &OwnedFd, _status: &Stat, _: &[IoVec]) -> Handled {
    Ok(Outcome::Pass)
}

pub(super) fn sync(_call: &mut Call) -> Handled {
    Ok(Outcome::Return(0))
}

pub(super) fn mmap(_call: &mut Call) -> Handled {
    Ok(Outcome::Pass)
}
