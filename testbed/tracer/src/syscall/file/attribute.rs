//! Changes of the mode, the owner and the extended attributes of a file.
//!
//! Calls that name their file in the same way share a handler.

use nix::errno::Errno;
use nix::libc::{AT_FDCWD, AT_SYMLINK_NOFOLLOW};
use syscalls::Sysno;

use super::outside::note_attribute;
use super::target::{Reference, resolve};
use crate::abi::{Fd, Ptr};
use crate::call::{Call, Handled, Outcome};
use crate::files::seen_path;
use crate::identity::UNCHANGED;

pub(in crate::syscall) fn chmod(call: &mut Call, path: Ptr<u8>) -> Handled {
    change(call, AT_FDCWD, path, 0)
}

pub(in crate::syscall) fn lremovexattr(call: &mut Call, path: Ptr<u8>) -> Handled {
    change(call, AT_FDCWD, path, AT_SYMLINK_NOFOLLOW)
}

pub(in crate::syscall) fn fchmod(call: &mut Call, fd: Fd) -> Handled {
    change(call, fd, Ptr::NULL, 0)
}

pub(in crate::syscall) fn fchmodat(call: &mut Call, directory: Fd, path: Ptr<u8>) -> Handled {
    change(call, directory, path, 0)
}

pub(in crate::syscall) fn fchmodat2(
    call: &mut Call,
    directory: Fd,
    path: Ptr<u8>,
    _mode: u32,
    flags: i32,
) -> Handled {
    change(call, directory, path, flags)
}

pub(in crate::syscall) fn chown(call: &mut Call, path: Ptr<u8>, user: u32, group: u32) -> Handled {
    fchownat(call, AT_FDCWD, path, user, group, 0)
}

pub(in crate::syscall) fn lchown(call: &mut Call, path: Ptr<u8>, user: u32, group: u32) -> Handled {
    fchownat(call, AT_FDCWD, path, user, group, AT_SYMLINK_NOFOLLOW)
}

pub(in crate::syscall) fn fchown(call: &mut Call, fd: Fd, user: u32, group: u32) -> Handled {
    fchownat(call, fd, Ptr::NULL, user, group, 0)
}

pub(in crate::syscall) fn fchownat(
    call: &mut Call,
    directory: Fd,
    path: Ptr<u8>,
    user: u32,
    group: u32,
    flags: i32,
) -> Handled {
    let Some(caller) = call.credentials().cloned() else {
        return change(call, directory, path, flags);
    };

    // The kernel knows none of these ids. It says why a file is missing, or finds one in `/proc`.
    let Some(target) = Reference::read(call, directory, path, flags)?.target(call) else {
        if path.is_null() {
            return Err(Errno::EBADF.into());
        }
        let same = UNCHANGED.into();
        let arguments = [directory as u64, path.address, same, same, flags as u64];
        return call.perform_as(Sysno::fchownat, &arguments).map(Outcome::Return);
    };

    let owner = caller.chown(target.info.inode.owner, user, group)?;
    call.cluster.files.set_owner(target.info, &seen_path(&target.file), owner);
    target.note_attributes(call, false);
    Ok(Outcome::Return(0))
}

/// Also `lsetxattr`, since a symbolic link cannot have attributes of the user.
pub(in crate::syscall) fn setxattr(call: &mut Call, path: Ptr<u8>, name: Ptr<u8>) -> Handled {
    let absolute = call.read_path_at(AT_FDCWD, path)?;
    let Some(file) = resolve(call, &absolute, 0) else { return Ok(Outcome::Pass) };
    note_attribute(call, &file, name)?;
    chmod(call, path)
}

pub(in crate::syscall) fn fsetxattr(call: &mut Call, fd: Fd, name: Ptr<u8>) -> Handled {
    let file = call.copy(fd)?.into();
    note_attribute(call, &file, name)?;
    fchmod(call, fd)
}

/// Performs the call, and tells the disk.
fn change(call: &mut Call, directory: Fd, path: Ptr<u8>, flags: i32) -> Handled {
    let file = Reference::read(call, directory, path, flags).ok();
    let target = file.and_then(|file| file.target(call));
    let result = call.perform()?;

    if let Some(target) = target {
        let has_new_mode = target.file.metadata()?.permissions() != target.metadata.permissions();
        target.note_attributes(call, has_new_mode);
    }
    Ok(Outcome::Return(result))
}
