//! Keeps the faults of a disk away from files outside the run, to which programs may have linked.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat, openat2};
use rustix::io::Errno;
use walkdir::WalkDir;

use crate::inodes::FileId;

/// Opens a path of a disk with `O_PATH`, unless it leads through a symbolic link or a mount.
pub(super) fn resolve(root: &Path, name: &Path) -> io::Result<File> {
    check_root(root)?;
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let root = openat(CWD, root, flags | OFlags::NOFOLLOW, Mode::empty())?;

    let beneath = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    match openat2(root, Path::new(".").join(name), flags, Mode::empty(), beneath) {
        Err(Errno::LOOP | Errno::XDEV) => Err(refusal(name, "leads through a link or a mount")),
        opened => Ok(opened?.into()),
    }
}

/// Refuses a disk whose directory a program has replaced by a link.
pub(super) fn check_root(root: &Path) -> io::Result<()> {
    if root.is_symlink() {
        return Err(refusal(root.file_name().unwrap_or_default().as_ref(), "is a symbolic link"));
    }
    Ok(())
}

/// Refuses a file that has a name outside the directory of the run. `known` of its names are known
/// to be inside: none for a removed file, whose only remaining link may be anywhere.
pub(super) fn check_links(run: &Path, name: &Path, file: &Metadata, known: u64) -> io::Result<()> {
    if file.nlink() <= known {
        return Ok(());
    }

    let entries = WalkDir::new(run).follow_root_links(false).same_file_system(true).into_iter();
    let names = entries
        .filter_map(|entry| entry.ok()?.path().symlink_metadata().ok())
        .filter(|other| FileId::of(other) == FileId::of(file));

    let links = file.nlink() as usize;
    if names.take(links).count() < links {
        return Err(refusal(name, "has a hard link elsewhere"));
    }
    Ok(())
}

fn refusal(name: &Path, what: &str) -> io::Error {
    let message = format!(
        "{} {what}, and no fault changes what may be outside the run; put a copy there",
        name.display()
    );
    io::Error::new(io::ErrorKind::CrossesDevices, message)
}
