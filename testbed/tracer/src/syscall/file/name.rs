//! Calls that change directories: they create, rename and remove names.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::libc::{self, AT_FDCWD, AT_SYMLINK_NOFOLLOW};

use super::target::{Target, file_time, resolve, with_disk};
use super::{hermetic, outside, overlay};
use crate::abi::{Fd, Ptr};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::disk::{Cache, DiskFailure, NameChange, Outside, RemovedFile, SyncKind};
use crate::files::{Place, seen_path};
use crate::inodes::{FileId, Origin, Times};
use crate::sys;

/// Maximum bytes of a path on a hermetic machine. The tracer cannot open one beyond `PATH_MAX`.
const HERMETIC_PATH_MAX: usize = 2048;

/// An entry of a directory, which need not exist.
struct Name {
    directory: Target,
    /// Its absolute path without symbolic links.
    path: PathBuf,
    place: Option<Place>,
}

impl Name {
    /// `None` if the directory does not exist.
    fn new(call: &mut Call, path: &Path) -> Option<Self> {
        let directory = Target::at(call, path.parent()?, 0)?;
        let path = seen_path(&directory.file).join(path.file_name()?);
        Some(Self { directory, place: call.cluster.files.place(&path), path })
    }

    fn read(call: &mut Call, directory: Fd, path: Ptr<u8>) -> Result<Option<Self>, Errno> {
        let path = call.read_path_at(directory, path)?;
        if call.cluster.is_hermetic && path.file_name().is_some() {
            return Self::followed(call, &path).map(Some);
        }

        // The kernel follows the links of `/proc`, which may lead to a directory on the disk.
        let name = Self::new(call, &path);
        if name.is_none() && ["/proc", "/dev/fd"].iter().any(|links| path.starts_with(links)) {
            with_disk(call, Some(call.tracee.machine), Cache::give_up_names);
        }
        Ok(name)
    }

    /// A name that a program of a hermetic machine is about to change. The kernel might find it
    /// even if the tracer does not, and the change could then not be undone. So that is an error.
    fn followed(call: &mut Call, path: &Path) -> Result<Self, Errno> {
        let name = Self::new(call, path).ok_or(Errno::ENOENT)?;
        if name.path.as_os_str().len() > HERMETIC_PATH_MAX {
            return Err(Errno::ENAMETOOLONG);
        }
        Ok(name)
    }

    /// The path at which the tracer finds it.
    fn for_tracer(&self) -> PathBuf {
        sys::path_of(&self.directory.file).join(self.path.file_name().unwrap_or_default())
    }

    fn machine(&self) -> Option<usize> {
        self.place.as_ref().map(|place| place.machine)
    }

    fn on_disk(&self) -> Option<PathBuf> {
        self.place.as_ref().map(|place| place.path.clone())
    }

    fn target(&self, call: &mut Call) -> Option<Target> {
        Target::at(call, &self.path, AT_SYMLINK_NOFOLLOW)
    }

    /// Saves what has this name, if its removal can be lost.
    fn save(&self, call: &Call) -> Option<RemovedFile> {
        with_disk(call, self.machine(), |cache| cache.before_removal(&self.on_disk()?))?
    }

    fn note_added(&self, call: &mut Call) {
        note_change(call, &[self], self.on_disk().map(|path| NameChange::Create { path }));
    }
}

/// Notes that names have changed. If that cannot be undone, or involves another machine, it is
/// durable, and so are the earlier changes, on which it may build.
fn note_change(call: &mut Call, names: &[&Name], change: Option<NameChange>) {
    for name in names {
        name.directory.touch(call);
    }

    let own = Some(call.tracee.machine);
    let is_own = |name: &&Name| name.machine() == own && name.directory.info.machine == own;
    if let Some(change) = change
        && names.iter().all(is_own)
    {
        let directories = names.iter().map(|name| name.directory.info.inode.serial).collect();
        with_disk(call, own, |cache| cache.after_name_change(directories, change));
    } else {
        for name in names {
            let is_foreign = name.machine() != own;
            let make_durable =
                if is_foreign { Cache::write_back_names } else { Cache::give_up_names };
            with_disk(call, name.machine(), make_durable);
        }
    }
}

/// Notes that a file has gained or lost a name.
fn note_links(call: &mut Call, target: &Target) {
    let is_unlinked = target.file.metadata().is_ok_and(|metadata| metadata.nlink() == 0);
    let time = file_time(call);
    call.cluster.files.update(target.info, |inode| {
        inode.is_unlinked = is_unlinked;
        inode.times.changed = time;
    });
    target.on_disk(call, |cache, file| cache.after_metadata_change(file.serial, SyncKind::Full));
}

/// Notes that the caller has created a file.
pub(super) fn note_created(call: &mut Call, file: &File) -> Result<(), Failure> {
    let metadata = file.metadata()?;
    let path = seen_path(file);
    let times = Times::all(file_time(call));
    let origin = call.cluster.files.origin_of_new(&path);
    let info = call.cluster.files.add(FileId::of(&metadata), &path, origin, times);
    if let Some(owner) = call.credentials().map(|caller| caller.owner()) {
        call.cluster.files.set_owner(info, &path, owner);
    }
    with_disk(call, info.machine, |cache| {
        cache.after_metadata_change(info.inode.serial, SyncKind::Data)
    });

    if metadata.nlink() == 0 {
        call.cluster.files.update(info, |inode| inode.is_unlinked = true);
    } else if let Some(name) = Name::new(call, &path) {
        name.note_added(call);
        outside::note(call, &path, &metadata, Outside::note_created);
        outside::note_temporary(call, &path, &metadata);
    }
    Ok(())
}

/// Notes that the caller has created the file of a Unix socket by binding it.
pub(in crate::syscall) fn note_bound(call: &mut Call, path: &Path) {
    let here = std::fs::read_link(format!("/proc/{}/cwd", call.pid)).unwrap_or_default();
    if let Some(file) = resolve(call, &here.join(path), 0) {
        let _ = note_created(call, &file); // The socket is bound either way.
    }
}

fn create(call: &mut Call, path: &Path) -> Handled {
    call.perform()?;
    if let Some(file) = resolve(call, path, AT_SYMLINK_NOFOLLOW) {
        note_created(call, &file)?;
    }
    Ok(Outcome::Return(0))
}

pub(in crate::syscall) fn mkdir(call: &mut Call, path: Ptr<u8>) -> Handled {
    mkdirat(call, AT_FDCWD, path)
}

pub(in crate::syscall) fn mkdirat(call: &mut Call, directory: Fd, path: Ptr<u8>) -> Handled {
    let Some(name) = Name::read(call, directory, path)? else { return Ok(Outcome::Pass) };
    if name.target(call).is_some() {
        return Ok(Outcome::Pass); // It fails.
    }

    hermetic::check_writable(call, &name.directory.file, &name.path)?;

    // Unlike an empty file, a directory needs a page.
    if with_disk(call, name.machine(), |cache| cache.trigger(DiskFailure::Full)) == Some(true) {
        return Err(Errno::ENOSPC.into());
    }
    create(call, &name.path)
}

pub(in crate::syscall) fn mknod(call: &mut Call, path: Ptr<u8>) -> Handled {
    mknodat(call, AT_FDCWD, path)
}

pub(in crate::syscall) fn mknodat(call: &mut Call, directory: Fd, path: Ptr<u8>) -> Handled {
    let path = call.read_path_at(directory, path)?;
    if call.cluster.is_hermetic {
        Name::followed(call, &path)?;
    }
    create(call, &path)
}

pub(in crate::syscall) fn symlink(call: &mut Call, target: Ptr<u8>, path: Ptr<u8>) -> Handled {
    symlinkat(call, target, AT_FDCWD, path)
}

pub(in crate::syscall) fn symlinkat(
    call: &mut Call,
    _target: Ptr<u8>,
    directory: Fd,
    path: Ptr<u8>,
) -> Handled {
    mknodat(call, directory, path)
}

pub(in crate::syscall) fn link(call: &mut Call, old: Ptr<u8>, new: Ptr<u8>) -> Handled {
    linkat(call, AT_FDCWD, old, AT_FDCWD, new)
}

pub(in crate::syscall) fn linkat(
    call: &mut Call,
    _old_directory: Fd,
    _old: Ptr<u8>,
    new_directory: Fd,
    new: Ptr<u8>,
) -> Handled {
    let Some(name) = Name::read(call, new_directory, new)? else { return Ok(Outcome::Pass) };
    call.perform()?;
    name.note_added(call);

    // A file of `O_TMPFILE` is known as one without a name.
    if let Some(file) = resolve(call, &name.path, AT_SYMLINK_NOFOLLOW) {
        let metadata = file.metadata()?;
        outside::note(call, &name.path, &metadata, Outside::note_created);
        if let Some(info) = call.cluster.files.find(FileId::of(&metadata), metadata.nlink() - 1) {
            call.cluster.files.note_new_name(info, None, &name.path);
            note_links(call, &Target { file, metadata, info });
        }
    }
    Ok(Outcome::Return(0))
}

/// Also `rmdir`.
pub(in crate::syscall) fn unlink(call: &mut Call, path: Ptr<u8>) -> Handled {
    unlinkat(call, AT_FDCWD, path)
}

pub(in crate::syscall) fn unlinkat(call: &mut Call, directory: Fd, path: Ptr<u8>) -> Handled {
    let Some(name) = Name::read(call, directory, path)? else { return Ok(Outcome::Pass) };
    let Some(target) = name.target(call) else { return Ok(Outcome::Pass) };
    let removed = name.save(call);
    call.perform()?;

    note_links(call, &target);
    outside::note(call, &name.path, &target.metadata, Outside::note_removed);
    let change = name.on_disk().zip(removed);
    note_change(call, &[&name], change.map(|(path, removed)| NameChange::Remove { path, removed }));
    Ok(Outcome::Return(0))
}

pub(in crate::syscall) fn rename(call: &mut Call, old: Ptr<u8>, new: Ptr<u8>) -> Handled {
    renameat2(call, AT_FDCWD, old, AT_FDCWD, new, 0)
}

pub(in crate::syscall) fn renameat(
    call: &mut Call,
    old_directory: Fd,
    old: Ptr<u8>,
    new_directory: Fd,
    new: Ptr<u8>,
) -> Handled {
    renameat2(call, old_directory, old, new_directory, new, 0)
}

pub(in crate::syscall) fn renameat2(
    call: &mut Call,
    old_directory: Fd,
    old: Ptr<u8>,
    new_directory: Fd,
    new: Ptr<u8>,
    flags: u32,
) -> Handled {
    let Some(old) = Name::read(call, old_directory, old)? else { return Ok(Outcome::Pass) };
    let Some(new) = Name::read(call, new_directory, new)? else { return Ok(Outcome::Pass) };
    let Some(moved) = old.target(call) else { return Ok(Outcome::Pass) };
    let victim = new.target(call);
    if flags & libc::RENAME_EXCHANGE != 0 {
        let Some(victim) = victim else { return Ok(Outcome::Pass) }; // It fails.
        return exchange(call, (&old, &moved), (&new, &victim));
    }
    let replaced = new.save(call);

    let is_refused_by_overlay = moved.metadata.is_dir()
        && matches!(moved.info.inode.origin, Origin::Host { .. })
        && [&old, &new].iter().all(|name| name.directory.metadata.dev() == moved.metadata.dev())
        && flags & !libc::RENAME_NOREPLACE == 0;
    match call.perform() {
        Err(Failure::Errno(Errno::EXDEV)) if is_refused_by_overlay => {
            overlay::move_directory(&old.for_tracer(), &new.for_tracer())?;
        }
        performed => _ = performed?,
    }

    if let Some(victim) = &victim {
        // Between two names of one file, a rename does nothing.
        if victim.info.id == moved.info.id {
            return Ok(Outcome::Return(0));
        }
        moved.on_disk(call, |cache, file| cache.after_replacement(file.serial));
        note_links(call, victim);
    }
    note_links(call, &moved);

    let arrival = if victim.is_some() { Outside::note_written } else { Outside::note_created };
    outside::note(call, &new.path, &moved.metadata, arrival);
    outside::note(call, &old.path, &moved.metadata, |outside, old| {
        outside.note_renamed(old, &new.path)
    });

    note_moved(call, &moved, &old, &new);

    // The log can undo neither a whiteout, nor a replacement whose victim was not saved.
    let can_undo = flags & !libc::RENAME_NOREPLACE == 0 && victim.is_some() == replaced.is_some();
    let change = match (old.on_disk(), new.on_disk()) {
        (Some(from), Some(to)) if can_undo => Some(NameChange::Rename { from, to, replaced }),
        _ => None,
    };
    note_change(call, &[&old, &new], change);
    Ok(Outcome::Return(0))
}

/// Swaps the names of two files. Unlike after a replacement, ext4 begins to write neither.
fn exchange(call: &mut Call, one: (&Name, &Target), other: (&Name, &Target)) -> Handled {
    let (one_name, one_file) = one;
    let (other_name, other_file) = other;

    let performed = call.perform();
    let is_on_one_device = one_name.directory.metadata.dev() == other_name.directory.metadata.dev();
    let is_of_host = |file: &Target| matches!(file.info.inode.origin, Origin::Host { .. });
    if matches!(performed, Err(Failure::Errno(Errno::EXDEV)))
        && is_on_one_device
        && (is_of_host(one_file) || is_of_host(other_file))
    {
        call.note_unmodelled("RENAME_EXCHANGE on a directory that is older than the run");
    }
    performed?;
    if one_file.info.id == other_file.info.id {
        return Ok(Outcome::Return(0));
    }

    for (file, old, new) in [(one_file, one_name, other_name), (other_file, other_name, one_name)] {
        note_links(call, file);
        outside::note(call, &new.path, &file.metadata, Outside::note_written);
        note_moved(call, file, old, new);
    }

    let paths = one_name.on_disk().zip(other_name.on_disk());
    let change = paths.map(|(one, other)| NameChange::Exchange { one, other });
    note_change(call, &[one_name, other_name], change);
    Ok(Outcome::Return(0))
}

/// Tells the tables of files that one has another name.
fn note_moved(call: &mut Call, file: &Target, old: &Name, new: &Name) {
    call.cluster.files.note_new_name(file.info, Some(&old.path), &new.path);

    // Each disk has its own table of files.
    if file.info.machine != new.machine() {
        call.cluster.files.add(file.info.id, &new.path, Origin::Run, file.info.inode.times);
    }
}
