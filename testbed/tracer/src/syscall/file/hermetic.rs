//! The paths that the programs of a [hermetic](crate::Config::is_hermetic) machine may use.
//!
//! Their root is read-only. Two ways around that are closed here: the files of `/proc` that
//! describe other machines, and its links, through which the tracer cannot follow a change.

use std::fs::File;
use std::path::{Component, Path};

use nix::errno::Errno;
use nix::libc;
use rustix::fs::{PROC_SUPER_MAGIC, StatVfsMountFlags, fstatfs, fstatvfs};

use super::outside;
use super::target::resolve;
use crate::abi::Fd;
use crate::call::{Call, Handled, Outcome};
use crate::error::Error;
use crate::files::seen_path;

/// The entries of `/proc/self` that describe only the caller. Most others have a substitute.
const OWN_ENTRIES: [&str; 9] =
    ["auxv", "cmdline", "comm", "environ", "exe", "fd", "limits", "maps", "task"];

fn is_read_only(file: &File) -> bool {
    fstatvfs(file).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))
}

/// Fails if a file or a directory is on a read-only mount, and notes the attempt to change `path`.
pub(super) fn check_writable(call: &Call, file: &File, path: &Path) -> Result<(), Errno> {
    if call.cluster.is_hermetic && is_read_only(file) {
        outside::note_refused(call, path);
        return Err(Errno::EROFS);
    }
    Ok(())
}

/// Fails for the directory of another process. Where a container forbids a new `/proc`, that may be
/// a process of another machine.
pub(super) fn check_process(call: &Call, path: &Path) -> Result<(), Errno> {
    let is_foreign = |name: &str| {
        let is_own = |id| call.tracee.threads.values().any(|thread| thread.inner_id == id);
        name.parse().is_ok_and(|id| !is_own(id))
    };
    match parts(path)[..] {
        ["proc", _, "task", name, ..] | ["proc", name, ..] if is_foreign(name) => {
            Err(Errno::ENOENT)
        }
        _ => Ok(()),
    }
}

/// Lets `handler` open a path that has no substitute, if the rules allow that.
pub(super) fn open(
    call: &mut Call,
    path: &Path,
    flags: i32,
    handler: impl FnOnce(&mut Call) -> Handled,
) -> Handled {
    let follow = if flags & libc::O_NOFOLLOW == 0 { 0 } else { libc::AT_SYMLINK_NOFOLLOW };
    if let Some(file) = resolve(call, path, follow) {
        if is_shared(&file, path) {
            return Err(Errno::EACCES.into());
        }
        if flags & (libc::O_ACCMODE | libc::O_TRUNC) != 0 && file.metadata()?.is_file() {
            check_writable(call, &file, path)?;
        }
        return handler(call);
    }

    if path.starts_with("/proc") && !is_plain_proc(path) {
        return Err(Errno::ENOENT.into());
    }
    if flags & libc::O_CREAT != 0
        && let Some(directory) = path.parent().and_then(|parent| resolve(call, parent, 0))
    {
        check_writable(call, &directory, path)?;
    }

    // The file is new or missing, or only the kernel can find it. So the check comes afterwards.
    let fd = match handler(call)? {
        Outcome::Pass => call.perform()?,
        Outcome::Return(fd) => fd,
        other => return Ok(other),
    };
    let file = File::from(call.copy(fd as Fd)?);
    let real_path = seen_path(&file);

    let is_unseen_change = flags & (libc::O_CREAT | libc::O_TRUNC) != 0
        && call.cluster.files.is_in_a_disk(&real_path)
        && resolve(call, path, 0).is_none();
    if is_unseen_change || is_shared(&file, path) {
        return Err(Error::Detour(real_path).into());
    }
    Ok(Outcome::Return(fd))
}

/// Whether other machines can influence what is read from a file that was reached by this path.
fn is_shared(file: &File, path: &Path) -> bool {
    fstatfs(file).is_ok_and(|system| system.f_type == PROC_SUPER_MAGIC) && !is_plain_proc(path)
}

/// Whether a path names a harmless part of `/proc`, in a way that the substitutes recognize.
fn is_plain_proc(path: &Path) -> bool {
    if path.components().any(|part| part == Component::ParentDir) {
        return false;
    }

    match parts(path)[..] {
        ["dev", "fd"] | ["proc", "self" | "thread-self", "fd", _] => true,
        ["proc", "self", "task", _, entry] | ["proc", "self" | "thread-self", entry] => {
            OWN_ENTRIES.contains(&entry)
        }
        ["proc", "self" | "thread-self", _, ..] => false,
        ["proc", name, ..] => name.parse::<u32>().is_err(),
        _ => path == Path::new("/proc"),
    }
}

/// The names in an absolute path.
fn parts(path: &Path) -> Vec<&str> {
    path.iter().skip(1).map(|part| part.to_str().unwrap_or_default()).collect()
}
