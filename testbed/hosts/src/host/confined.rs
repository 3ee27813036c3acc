//! Changes of files that stay within one directory.
//!
//! The programs of a run may leave links and mounts anywhere in its sandbox. So a path is opened
//! one name at a time, and refused if it leads through either. That is what `openat2` does with
//! `RESOLVE_BENEATH`, `RESOLVE_NO_SYMLINKS` and `RESOLVE_NO_XDEV`, which only Linux has.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{self as sys, AtFlags, CWD, Dev, FileType, Gid, Mode, OFlags, Stat, Uid};
use rustix::io::Errno;

/// Flags of every `open`.
const NO_LINK: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC);

/// Why a path is refused. It travels inside an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error(
    "{path} is {what}, and Splitbrain changes nothing that may be outside the run; put a copy there"
)]
struct Escape {
    /// Relative to the root, whose own name differs from run to run.
    path: PathBuf,
    what: &'static str,
}

/// An open directory, at or beneath a root that this program has created.
pub(crate) struct Dir {
    file: File,
    root: PathBuf,
    /// Its path from the root.
    relative: PathBuf,
    /// The file systems that this program has mounted beneath the root.
    own_devices: Vec<Dev>,
}

impl Dir {
    /// Opens a root.
    pub(crate) fn root(path: &Path) -> io::Result<Self> {
        let file = sys::openat(CWD, path, NO_LINK | OFlags::DIRECTORY, Mode::empty())?.into();
        Ok(Self { file, root: path.to_owned(), relative: PathBuf::new(), own_devices: Vec::new() })
    }

    /// Lets paths lead into these file systems.
    pub(super) fn with_devices(self, own_devices: Vec<Dev>) -> Self {
        Self { own_devices, ..self }
    }

    /// Whether it is on one of those.
    pub(crate) fn is_on_own_device(&self) -> bool {
        sys::fstat(&self.file).is_ok_and(|stat| self.own_devices.contains(&stat.st_dev))
    }

    /// Opens a directory by a path that is relative to this one, or that begins with this one's.
    /// Creates what is missing.
    pub(crate) fn descend(mut self, path: &Path) -> io::Result<Self> {
        let path = path.strip_prefix(self.root.join(&self.relative)).unwrap_or(path);

        for component in path.components().filter(|component| *component != Component::CurDir) {
            let Component::Normal(name) = component else {
                return Err(self.escape(path.as_os_str(), "in another directory"));
            };
            self = self.make_child(name)?;
        }
        Ok(self)
    }

    /// Opens a file for reading and appending, by such a path. Creates what is missing.
    pub(crate) fn append(self, path: &Path) -> io::Result<File> {
        let name = path.file_name().ok_or(io::ErrorKind::IsADirectory)?;
        let dir = self.descend(path.parent().unwrap_or(path))?;

        if let Ok(stat) = dir.stat(name) {
            dir.check(name, &stat)?;
        }
        dir.create(name, OFlags::APPEND)
    }

    /// Creates a file without a name.
    pub(crate) fn nameless_file(&self, temporary_name: &str) -> io::Result<File> {
        let file = self.create(temporary_name.as_ref(), OFlags::EXCL | OFlags::APPEND)?;
        self.remove(temporary_name.as_ref())?;
        Ok(file)
    }

    /// Removes all entries that it can, and returns the first error.
    pub(crate) fn clear(&self) -> io::Result<()> {
        let results: Vec<_> = self.names()?.iter().map(|name| self.remove(name)).collect();
        results.into_iter().try_for_each(unless_gone)
    }

    /// Removes an entry with all below it, whatever their permissions. Of a link, only the link.
    pub(crate) fn remove(&self, name: &OsStr) -> io::Result<()> {
        let stat = self.stat(name)?;
        if !is_dir(&stat) {
            return Ok(sys::unlinkat(&self.file, name, AtFlags::empty())?);
        }

        self.check(name, &stat)?;
        let is_locked = !Mode::from_raw_mode(stat.st_mode).contains(Mode::RWXU);
        // Only the owner needs this, so no other user can swap in a link for root to follow.
        if is_locked && stat.st_uid == rustix::process::geteuid().as_raw() {
            sys::chmodat(&self.file, name, Mode::RWXU, AtFlags::empty())?;
        }
        self.child(name)?.clear()?;
        Ok(sys::unlinkat(&self.file, name, AtFlags::REMOVEDIR)?)
    }

    /// Copies the content of a directory into this one, except special files such as sockets.
    pub(crate) fn copy_from(&self, source: &Path) -> io::Result<()> {
        for entry in fs::read_dir(source)? {
            let entry = entry?;
            let name = entry.file_name();
            let metadata = entry.metadata()?;

            // The permissions come last, since they may forbid writing.
            if metadata.is_dir() {
                let copy = self.make_child(&name)?;
                copy.copy_from(&entry.path())?;
                copy.file.set_permissions(metadata.permissions())?;
            } else if metadata.is_file() {
                let mut copy = self.create(&name, OFlags::EXCL)?;
                io::copy(&mut File::open(entry.path())?, &mut copy)?;
                copy.set_permissions(metadata.permissions())?;
            } else if metadata.is_symlink() {
                sys::symlinkat(fs::read_link(entry.path())?, &self.file, &name)?;
            }
        }
        Ok(())
    }

    /// Changes the owner of the tree, except that of links and mounts.
    pub(crate) fn give(&self, uid: Uid, gid: Gid) -> io::Result<()> {
        sys::fchown(&self.file, Some(uid), Some(gid))?;

        let give_entry = |name: &OsString| {
            let stat = self.stat(name)?;
            if self.check(name, &stat).is_err() {
                Ok(())
            } else if is_dir(&stat) {
                self.child(name)?.give(uid, gid)
            } else {
                Ok(sys::chownat(&self.file, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?)
            }
        };
        self.names()?.iter().map(give_entry).try_for_each(unless_gone)
    }

    fn names(&self) -> io::Result<Vec<OsString>> {
        let mut names = Vec::new();
        for entry in sys::Dir::read_from(&self.file)? {
            names.push(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned());
        }
        names.retain(|name| name != "." && name != "..");
        Ok(names)
    }

    fn stat(&self, name: &OsStr) -> io::Result<Stat> {
        Ok(sys::statat(&self.file, name, AtFlags::SYMLINK_NOFOLLOW)?)
    }

    fn create(&self, name: &OsStr, flags: OFlags) -> io::Result<File> {
        let flags = flags | NO_LINK | OFlags::CREATE | OFlags::RDWR;
        Ok(sys::openat(&self.file, name, flags, Mode::from_raw_mode(0o666))?.into())
    }

    fn make_child(&self, name: &OsStr) -> io::Result<Self> {
        match sys::mkdirat(&self.file, name, Mode::from_raw_mode(0o777)) {
            Ok(()) | Err(Errno::EXIST) => self.child(name),
            Err(error) => Err(error.into()),
        }
    }

    fn child(&self, name: &OsStr) -> io::Result<Self> {
        self.check(name, &self.stat(name)?)?;

        Ok(Self {
            file: sys::openat(&self.file, name, NO_LINK | OFlags::DIRECTORY, Mode::empty())?.into(),
            root: self.root.clone(),
            relative: self.relative.join(name),
            own_devices: self.own_devices.clone(),
        })
    }

    /// Refuses an entry whose content may also be somewhere else.
    fn check(&self, name: &OsStr, stat: &Stat) -> io::Result<()> {
        if FileType::from_raw_mode(stat.st_mode) == FileType::Symlink {
            Err(self.escape(name, "a symbolic link"))
        } else if !is_dir(stat) && stat.st_nlink > 1 {
            Err(self.escape(name, "a hard link"))
        } else if !self.own_devices.contains(&stat.st_dev) && self.is_mount(name, stat)? {
            Err(self.escape(name, "a mount point"))
        } else {
            Ok(())
        }
    }

    #[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
    fn is_mount(&self, name: &OsStr, stat: &Stat) -> io::Result<bool> {
        // A bind mount may have the device of its parent.
        #[cfg(target_os = "linux")]
        if let Ok(status) =
            sys::statx(&self.file, name, AtFlags::SYMLINK_NOFOLLOW, sys::StatxFlags::empty())
            && status.stx_attributes_mask.contains(sys::StatxAttributes::MOUNT_ROOT)
        {
            return Ok(status.stx_attributes.contains(sys::StatxAttributes::MOUNT_ROOT));
        }
        Ok(is_dir(stat) && stat.st_dev != sys::fstat(&self.file)?.st_dev)
    }

    fn escape(&self, name: &OsStr, what: &'static str) -> io::Error {
        io::Error::new(
            io::ErrorKind::CrossesDevices,
            Escape { path: self.relative.join(name), what },
        )
    }
}

fn is_dir(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::Directory
}

/// Ignores that an entry has vanished: a process of the run may be removing files meanwhile.
fn unless_gone(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Removes a root with all beneath it, if it exists.
pub(crate) fn remove_root(path: &Path) -> io::Result<()> {
    unless_gone(Dir::root(path).and_then(|dir| dir.clear()).and_then(|()| fs::remove_dir(path)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn links_are_refused_and_removed_but_never_followed() {
        let outside = tempfile::tempdir().unwrap();
        let precious = outside.path().join("precious");
        fs::write(&precious, "mine").unwrap();

        let root = outside.path().join("root");
        fs::create_dir_all(root.join("locked/below")).unwrap();
        fs::set_permissions(root.join("locked"), fs::Permissions::from_mode(0o000)).unwrap();
        symlink(outside.path(), root.join("dir")).unwrap();
        symlink(outside.path().join("new"), root.join("dangling")).unwrap();
        fs::hard_link(&precious, root.join("hard")).unwrap();

        for path in ["dir/precious", "dir/a/b", "dangling", "hard", "../precious"] {
            let error = Dir::root(&root).unwrap().append(&root.join(path)).unwrap_err();
            assert!(error.downcast::<Escape>().is_ok(), "{path}");
        }
        assert!(Dir::root(&root).unwrap().append(&precious).is_err());
        assert!(remove_root(&root.join("dir")).is_err());

        remove_root(&root).unwrap();
        assert_eq!(fs::read(precious).unwrap(), b"mine");
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 1);
    }
}
