//! The operating system's file system: a directory that this process locks.
//!
//! Reads and writes use the page cache, which is fast, so they block the caller. A sync waits for
//! the device and runs on a blocking thread. No other module of this crate uses `std::fs`.

use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{
    DirBuilderExt as _, FileExt, MetadataExt, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use rustix::fs::OFlags;

use super::{DiskSpace, File, FileSystem, vanished};
use crate::blocking::blocking;

/// Name of the file whose lock locks the directory. [`FileSystem::list`] omits it.
const LOCK_NAME: &str = "lock";

/// Mode of new directories: no access for other users.
const DIR_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// A directory on a real disk. Every error contains the path.
#[derive(Clone, Debug)]
pub struct OsFileSystem {
    dir: PathBuf,
}

impl OsFileSystem {
    /// Opens a directory, and creates it if it is missing.
    ///
    /// # Errors
    /// If the directory can neither be found nor created, or belongs to another user, who could
    /// redirect this process's writes.
    pub fn open(dir: &Path) -> io::Result<Self> {
        if dir.is_dir() {
            let owner = fs::metadata(dir).map_err(|error| at(dir, &error))?.uid();
            let user = rustix::process::geteuid().as_raw();
            if owner != user {
                let why = format!(
                    "it belongs to user {owner}, and this process runs as user {user}; run it as that user, or choose another directory"
                );
                let error = io::Error::new(io::ErrorKind::PermissionDenied, why);
                return Err(at(dir, &error));
            }
        } else {
            create_dir(dir)?;
            // The new name is an entry of the parent, so the parent must be synced.
            if let Some(parent) = dir.parent().filter(|path| !path.as_os_str().is_empty()) {
                sync_dir(parent)?;
            }
        }

        Ok(Self { dir: dir.to_path_buf() })
    }

    fn path(&self, name: &str) -> PathBuf {
        assert!(name.split('/').count() <= 2, "there is one level of directories");
        assert!(name != LOCK_NAME, "the lock is not a file of the directory");
        self.dir.join(name)
    }
}

/// Opens a file for reading and writing, and creates it if it is missing. Rejects symbolic links,
/// which could point to any file.
fn open_file(path: &Path) -> io::Result<fs::File> {
    fs::File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(FILE_MODE)
        .custom_flags(OFlags::NOFOLLOW.bits().cast_signed())
        .open(path)
        .map_err(|error| at(path, &error))
}

fn create_dir(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(DIR_MODE)
        .create(path)
        .map_err(|error| at(path, &error))
}

/// Removes the access of other users to a directory and its content. Returns whether they had any.
fn make_private(path: &Path) -> io::Result<bool> {
    let failed = |error| at(path, &error);
    let metadata = fs::symlink_metadata(path).map_err(failed)?;
    if metadata.is_symlink() {
        return Ok(false);
    }

    let mode = metadata.permissions().mode();
    let mut was_open = mode & 0o077 != 0;
    if was_open {
        let private = fs::Permissions::from_mode(mode & 0o700);
        fs::set_permissions(path, private).map_err(failed)?;
    }

    if metadata.is_dir() {
        for entry in fs::read_dir(path).map_err(failed)? {
            was_open |= make_private(&entry.map_err(failed)?.path())?;
        }
    }
    Ok(was_open)
}

/// The numbers of a device, and of a file on it.
type Inode = (u64, u64);

fn inode_at(path: &Path) -> io::Result<Inode> {
    // This follows every sync, so it must not ask for the file's times. Since Linux 6.13, that
    // makes the next write update them, which costs a small append a third more time.
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};

        match statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::INO) {
            Ok(file) => return Ok((makedev(file.stx_dev_major, file.stx_dev_minor), file.stx_ino)),
            // Old kernels lack the call, and some containers forbid it.
            Err(rustix::io::Errno::NOSYS) => {}
            Err(error) => return Err(error.into()),
        }
    }

    fs::symlink_metadata(path).map(|file| (file.dev(), file.ino()))
}

/// Prefixes an error with the path that it concerns.
fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    fs::File::open(dir).and_then(|handle| handle.sync_all()).map_err(|error| at(dir, &error))
}

/// Syncs a directory and its subdirectories.
fn sync_dirs(top: &Path) -> io::Result<()> {
    for entry in fs::read_dir(top).map_err(|error| at(top, &error))? {
        let entry = entry.map_err(|error| at(top, &error))?;
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            sync_dir(&entry.path())?;
        }
    }
    sync_dir(top)
}

#[async_trait]
impl FileSystem for OsFileSystem {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let path = self.path(name);
        if let Some((dir, _)) = name.split_once('/') {
            self.real_dir(dir)?;
        }

        let handle = Arc::new(open_file(&path)?);
        let inode = inode_at(&path).map_err(|error| at(&path, &error))?;
        Ok(Arc::new(OsFile { path: path.into(), inode, handle }))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let path = self.dir.join(dir);
        let entries = match fs::read_dir(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !dir.is_empty() => {
                return Ok(Vec::new());
            }
            entries => entries.map_err(|error| at(&path, &error))?,
        };

        let mut names = Vec::new();
        for entry in entries {
            let entry = entry.map_err(|error| at(&path, &error))?;
            // This program creates no names that are not Unicode.
            if let Ok(name) = entry.file_name().into_string()
                && name != LOCK_NAME
            {
                names.push(name);
            }
        }

        names.sort();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        if let Some((dir, _)) = to.split_once('/') {
            self.real_dir(dir)?;
        }

        let path = self.path(from);
        fs::rename(&path, self.path(to)).map_err(|error| at(&path, &error))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path(name);
        let removed =
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.map_err(|error| at(&path, &error))
    }

    async fn sync_names(&self) -> io::Result<()> {
        let top = self.dir.clone();
        blocking(move || sync_dirs(&top)).await
    }

    fn sync_names_now(&self) -> io::Result<()> {
        sync_dirs(&self.dir)
    }

    fn lock(&self) -> io::Result<Box<dyn Send + Sync>> {
        let path = self.dir.join(LOCK_NAME);
        let handle = open_file(&path)?;
        // The kernel also releases the lock when the process ends.
        handle.try_lock().map_err(|error| at(&path, &error.into()))?;
        let file = LockGuard(handle);

        // An operator may take the file for stale, and delete it. The lock of the directory holds
        // even then, but a network file system may not have such locks.
        let dir = fs::File::open(&self.dir).map_err(|error| at(&self.dir, &error))?;
        if let Err(taken @ fs::TryLockError::WouldBlock) = dir.try_lock() {
            return Err(at(&self.dir, &taken.into()));
        }
        Ok(Box::new((LockGuard(dir), file)))
    }

    /// The id of the machine's last boot, and the device and inode of the lock file. A copy of the
    /// directory has another inode, and a clone of the machine has another boot id.
    fn instance(&self) -> Option<String> {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let lock = fs::metadata(self.dir.join(LOCK_NAME)).ok()?;
        Some(format!("{}-{}-{}", boot.trim(), lock.dev(), lock.ino()))
    }

    fn describe(&self) -> String {
        self.dir.display().to_string()
    }

    fn real_dir(&self, name: &str) -> io::Result<PathBuf> {
        let path = self.path(name);
        create_dir(&path)?;
        Ok(path)
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        let stats = rustix::fs::statvfs(&self.dir).ok()?;
        Some(DiskSpace {
            free: stats.f_bavail.saturating_mul(stats.f_frsize),
            total: stats.f_blocks.saturating_mul(stats.f_frsize),
        })
    }

    fn make_private(&self) -> io::Result<bool> {
        make_private(&self.dir)
    }
}

#[derive(Debug)]
struct OsFile {
    /// The path at which it was opened, and what was there then.
    path: Arc<Path>,
    inode: Inode,
    handle: Arc<fs::File>,
}

impl OsFile {
    fn with_path<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.map_err(|error| at(&self.path, &error))
    }

    /// Whether the directory in which it was opened still has it, by any name: an engine renames
    /// its file while it is open. The number of links cannot tell, since on fuse-overlayfs, which
    /// many containers use, a deleted file keeps one.
    fn is_in_its_directory(&self) -> io::Result<bool> {
        let is_at = |path: &Path| inode_at(path).is_ok_and(|found| found == self.inode);
        if is_at(&self.path) {
            return Ok(true);
        }

        let dir = self.path.parent().expect("a file was opened in a directory");
        let entries = match fs::read_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            entries => entries?,
        };
        for entry in entries {
            if is_at(&entry?.path()) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[async_trait]
impl File for OsFile {
    fn len(&self) -> io::Result<u64> {
        self.with_path(self.handle.metadata()).map(|metadata| metadata.len())
    }

    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            let from = position + filled as u64;
            match self.handle.read_at(&mut buffer[filled..], from) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return self.with_path(Err(error)),
            }
        }
        Ok(filled)
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.with_path(self.handle.write_all_at(bytes, position))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.with_path(self.handle.set_len(len))
    }

    #[cfg(target_os = "linux")]
    fn discard(&self, range: Range<u64>) -> io::Result<()> {
        use rustix::fs::{FallocateFlags, fallocate};

        let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let punch = || fallocate(&self.handle, hole, range.start, range.end - range.start);
        self.with_path(rustix::io::retry_on_intr(punch).map_err(io::Error::from))
    }

    #[cfg(not(target_os = "linux"))]
    fn discard(&self, _: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn sync(&self) -> io::Result<()> {
        let (handle, path, inode) = (Arc::clone(&self.handle), Arc::clone(&self.path), self.inode);
        let synced = blocking(move || {
            // This also syncs the length, and omits only the timestamps.
            handle.sync_data()?;

            match inode_at(&path) {
                Ok(found) if found == inode => Ok(()),
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Err(vanished()),
            }
        });
        self.with_path(synced.await)
    }

    fn sync_now(&self) -> io::Result<()> {
        self.with_path(self.handle.sync_data())?;

        // The kernel syncs a deleted file without complaint.
        if !self.with_path(self.is_in_its_directory())? {
            return self.with_path(Err(vanished()));
        }
        Ok(())
    }
}

/// Releases the lock of a file when it is dropped.
struct LockGuard(fs::File);

impl Drop for LockGuard {
    fn drop(&mut self) {
        // Closing the file is not enough. A child that another thread has just forked has a copy of
        // the descriptor until it starts its program, and that copy would keep the lock.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn other_users_have_no_access() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data/node");
        let file_system = OsFileSystem::open(&path).unwrap();
        file_system.open("wal/1").unwrap();
        let _lock = file_system.lock().unwrap();

        let files = ["wal/1", "lock"].map(|name| path.join(name));
        let dirs = [dir.path().join("data"), path.clone(), path.join("wal")];
        assert!(files.iter().all(|file| mode(file) == 0o600));
        assert!(dirs.iter().all(|dir| mode(dir) == 0o700));
        assert!(!file_system.make_private().unwrap());

        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        fs::set_permissions(&files[0], fs::Permissions::from_mode(0o644)).unwrap();
        assert!(file_system.make_private().unwrap());
        assert_eq!((mode(&path), mode(&files[0])), (0o700, 0o600));
    }

    #[test]
    fn directory_of_another_user_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        // Only root can give a directory away. For everybody else, `/` is that of another user.
        let foreign = if rustix::process::geteuid().is_root() {
            std::os::unix::fs::chown(dir.path(), Some(12_345), None).unwrap();
            dir.path()
        } else {
            Path::new("/")
        };
        let owner = fs::metadata(foreign).unwrap().uid();

        let error = OsFileSystem::open(foreign).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
        assert!(error.to_string().contains(&format!("belongs to user {owner},")), "{error}");
    }

    #[test]
    fn symbolic_link_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("target");
        fs::write(&target, "precious").unwrap();
        let file_system = OsFileSystem::open(&dir.path().join("data")).unwrap();
        for name in ["identity.new", "lock"] {
            let link = dir.path().join("data").join(name);
            std::os::unix::fs::symlink(&target, link).unwrap();
        }

        assert!(file_system.open("identity.new").is_err());
        assert!(file_system.lock().is_err());
        assert!(!file_system.make_private().unwrap());
        assert_eq!(fs::read_to_string(target).unwrap(), "precious");
    }

    #[test]
    fn an_error_names_the_path() {
        let dir = tempfile::tempdir().unwrap();
        let file_system = OsFileSystem::open(dir.path()).unwrap();
        let error = file_system.remove("absent").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        assert!(error.to_string().contains("absent"), "{error}");
    }

    /// Two nodes acknowledged writes to one directory.
    #[test]
    fn lock_holds_although_its_file_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let file_system = OsFileSystem::open(dir.path()).unwrap();
        let lock = file_system.lock().unwrap();
        fs::remove_file(dir.path().join(LOCK_NAME)).unwrap();

        assert_eq!(file_system.lock().err().unwrap().kind(), io::ErrorKind::WouldBlock);
        drop(lock);
        assert!(file_system.lock().is_ok());
    }

    #[test]
    fn blocking_sync_accepts_a_new_name_but_no_other_directory() {
        let dir = tempfile::tempdir().unwrap();
        let file_system = OsFileSystem::open(dir.path()).unwrap();
        let file = file_system.open("unfinished").unwrap();

        file_system.rename("unfinished", "engine").unwrap();
        file.sync_now().unwrap();

        file_system.rename("engine", "aside/engine").unwrap();
        assert_eq!(file.sync_now().unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    /// `kv repair` failed if no log was left, whose copy would have created the directory.
    #[test]
    fn rename_creates_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let file_system = OsFileSystem::open(dir.path()).unwrap();
        file_system.open("engine").unwrap();

        file_system.rename("engine", "aside/engine").unwrap();
        assert_eq!(file_system.list("aside").unwrap(), ["engine"]);
    }

    /// A node could not restart while another thread of its process was starting a program.
    #[test]
    fn lock_is_released_although_its_descriptor_has_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let file_system = OsFileSystem::open(dir.path()).unwrap();
        let handle = open_file(&dir.path().join(LOCK_NAME)).unwrap();
        handle.try_lock().unwrap();

        let _copy = handle.try_clone().unwrap();
        drop(LockGuard(handle));
        assert!(file_system.lock().is_ok());
    }
}
