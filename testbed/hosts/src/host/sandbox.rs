//! Sandbox: the directory of a running cluster, and its number if it needs one.
//!
//! The owner of number N holds a lock on `/tmp/splitbrain-UID/N`, which ends with its process. That
//! file names the directory. So the next owner, or `down`, can remove what a killed one has left.
//!
//! Another user can take any name in `/tmp` first, so nothing here depends on a certain one.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use checker::text::quoted;
use nix::unistd::getuid;
use parking_lot::Mutex;
use rustix::fs::Dev;
use tempfile::TempDir;

use super::confined::{Dir, remove_root};
use super::process::Guard;
use super::strays::MARK;
use crate::error::{Error, unusable};

/// Highest number of a sandbox.
const NUMBER_MAX: u8 = 250;

/// Where the locks are. It does not depend on `TMPDIR`, since the numbers stand for addresses.
const TMP: &str = "/tmp";

/// Sandbox of this process. Dropping it removes the directory.
#[derive(Debug)]
pub struct Sandbox {
    dir: PathBuf,
    ownership: Ownership,
    /// The file systems that this program has mounted in it.
    own_devices: Mutex<Vec<Dev>>,
}

/// What removes a sandbox if this program is killed.
#[derive(Debug)]
enum Ownership {
    Numbered { number: u8, lock: File },
    Private { _guard: Guard },
}

/// State of a number that is or was in use.
pub enum SandboxState {
    /// A process owns the sandbox in this directory.
    Owned(PathBuf),
    /// Its owner is gone. The sandbox has been removed now.
    Removed(PathBuf),
}

/// Whether a path is a directory in which only this user can write.
fn is_own(dir: &Path) -> bool {
    let Ok(found) = fs::symlink_metadata(dir) else { return false };
    found.is_dir() && found.uid() == getuid().as_raw() && found.mode() & 0o022 == 0
}

/// Directory of the locks: `splitbrain-UID`, or `splitbrain-UID.K` if that is taken. Its files name
/// directories that we remove, so no other user may control it.
fn locks(parent: &Path) -> Result<PathBuf, Error> {
    let usual = parent.join(format!("splitbrain-{}", getuid()));
    if is_own(&usual) {
        return Ok(usual);
    }

    // A substitute stays in use when the usual name becomes free, since it may hold locks.
    let entries = fs::read_dir(parent).into_iter().flatten().flatten().map(|entry| entry.path());
    if let Some(dir) = entries.filter(|dir| dir.with_extension("") == usual && is_own(dir)).min() {
        return Ok(dir);
    }

    let mut dir = usual;
    for attempt in 1..u64::MAX {
        match DirBuilder::new().mode(0o700).create(&dir) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                return Err(unusable(&dir)(error));
            }
            Err(_) if !is_own(&dir) => dir = dir.with_extension(attempt.to_string()),
            _ => break,
        }
    }
    Ok(dir)
}

/// Creates a directory for this user alone, whose name nobody can predict.
fn create_dir(parent: &Path, prefix: &str) -> io::Result<TempDir> {
    let private = Permissions::from_mode(0o700);
    tempfile::Builder::new().prefix(prefix).permissions(private).tempdir_in(parent.canonicalize()?)
}

/// A shell script that removes a sandbox whatever its permissions, unless it has a mount. Before
/// that, it kills processes that have left the group of their node, where /proc shows them.
fn clean_up(dir: &Path) -> String {
    let mark = quoted(&format!("{MARK}={}/", dir.display()));
    let name = quoted(&dir.file_name().unwrap_or_default().to_string_lossy());
    let dir = quoted(&dir.to_string_lossy());

    // The ids in the /proc of another PID namespace would name the wrong processes.
    // A file keeps its permissions: it may have another name outside.
    format!(
        "test /proc/self -ef /proc/$$ && \
         kill -KILL $(grep -lsF {mark} /proc/[0-9]*/environ | cut -d/ -f3); sleep 1; \
         (cat /proc/mounts || mount) | grep -qF {name} && exit; \
         find {dir} -type d ! -perm -700 -exec chmod u+rwx {{}} ';'; rm -rf {dir}"
    )
}

/// Result of an attempt to lock a number.
struct Attempt {
    /// The lock, if the number was free.
    lock: Option<File>,
    /// The directory of its present owner, or the one that its last owner had left.
    dir: Option<PathBuf>,
}

/// Takes the lock of a number, if it is free, and removes the directory of its last owner.
fn try_take(path: &Path) -> Result<Attempt, Error> {
    let lock = File::options().append(true).create(true).open(path).map_err(unusable(path))?;
    let is_free = lock.try_lock().is_ok();
    let dir = fs::read_to_string(path).ok().filter(|dir| !dir.is_empty()).map(PathBuf::from);
    if !is_free {
        return Ok(Attempt { lock: None, dir });
    }

    if let Some(dir) = dir.as_ref().filter(|dir| is_own(dir)) {
        let _ = remove_root(dir);
    }
    lock.set_len(0).map_err(unusable(path))?;
    Ok(Attempt { lock: Some(lock), dir })
}

impl Sandbox {
    /// Creates a sandbox in `TMPDIR` for a run that uses no address of this machine, and so needs
    /// no number. It is removed even if this program is killed.
    pub(crate) fn private() -> Result<Self, Error> {
        let dir = create_dir(&std::env::temp_dir(), "splitbrain-run-").map_err(Error::Sandbox)?;
        let guard = Guard::new(&clean_up(dir.path())).map_err(Error::Sandbox)?;
        Ok(Self::new(dir, Ownership::Private { _guard: guard }))
    }

    /// Claims the first free number, with a directory in `parent`. The default is `TMPDIR`.
    pub(crate) fn claim(parent: Option<&Path>) -> Result<Self, Error> {
        // Commands contain the path without quotes.
        let is_plain = |dir: &PathBuf| dir.to_str().is_some_and(|path| quoted(path) == path);
        let parent = std::path::absolute(parent.map_or_else(std::env::temp_dir, Path::to_owned));
        let parent = parent.ok().filter(is_plain).unwrap_or_else(|| TMP.into());

        let locks = locks(Path::new(TMP))?;
        for number in 1..=NUMBER_MAX {
            let path = locks.join(number.to_string());
            let Some(mut lock) = try_take(&path)?.lock else { continue };

            let prefix = format!("splitbrain-{number}-");
            let dir = create_dir(&parent, &prefix).map_err(unusable(&parent))?;
            lock.write_all(dir.path().as_os_str().as_encoded_bytes()).map_err(unusable(&path))?;
            return Ok(Self::new(dir, Ownership::Numbered { number, lock }));
        }
        Err(Error::TooManyClusters { limit: NUMBER_MAX })
    }

    fn new(dir: TempDir, ownership: Ownership) -> Self {
        Self { dir: dir.keep(), ownership, own_devices: Mutex::default() }
    }

    /// Finds the sandboxes of this user, and removes those without an owner.
    pub fn all() -> Result<Vec<(u8, SandboxState)>, Error> {
        let locks = locks(Path::new(TMP))?;
        let mut all = Vec::new();
        for number in 1..=NUMBER_MAX {
            let path = locks.join(number.to_string());
            if !path.exists() {
                continue;
            }

            if let Attempt { lock, dir: Some(dir) } = try_take(&path)? {
                let found = if lock.is_some() {
                    SandboxState::Removed(dir)
                } else {
                    SandboxState::Owned(dir)
                };
                all.push((number, found));
            }
        }
        Ok(all)
    }

    /// Its directory, as an absolute path without links.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Opens its directory. Once a program has run, all changes of files go through this.
    pub(crate) fn open(&self) -> io::Result<Dir> {
        Ok(Dir::root(&self.dir)?.with_devices(self.own_devices.lock().clone()))
    }

    /// Opens a file in it for reading and appending, such as a log. Creates what is missing.
    pub(crate) fn append(&self, path: &Path) -> io::Result<File> {
        self.open()?.append(path)
    }

    /// Makes a file system that this program has just mounted a part of the sandbox.
    #[cfg(target_os = "linux")]
    pub(crate) fn adopt_mount(&self, dir: &Path) -> io::Result<()> {
        self.own_devices.lock().push(rustix::fs::stat(dir)?.st_dev);
        Ok(())
    }

    /// A number that no other sandbox of this user has, or 0 for a private one.
    pub fn number(&self) -> u8 {
        match self.ownership {
            Ownership::Numbered { number, .. } => number,
            Ownership::Private { .. } => 0,
        }
    }

    /// The first three bytes of loopback addresses that no other sandbox has.
    pub(crate) fn loopback(&self) -> [u8; 3] {
        // Each user has their own numbers, so the second byte depends on the user.
        [127, 77 + (getuid().as_raw() % 173) as u8, self.number()]
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        match (remove_root(&self.dir), &self.ownership) {
            (Ok(()), Ownership::Numbered { lock, .. }) => {
                let _ = lock.set_len(0); // Otherwise the next owner tries again.
            }
            (Err(_), Ownership::Private { .. }) => {
                let _ = Command::new("sh").args(["-c", &clean_up(&self.dir)]).output();
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_avoid_names_that_are_taken_and_then_stay_where_they_are() {
        let parent = tempfile::tempdir().unwrap();
        let usual = parent.path().join(format!("splitbrain-{}", getuid()));
        fs::write(&usual, "").unwrap();
        std::os::unix::fs::symlink(parent.path(), usual.with_extension("1")).unwrap();
        fs::create_dir(usual.with_extension("2")).unwrap();
        fs::set_permissions(usual.with_extension("2"), Permissions::from_mode(0o777)).unwrap();
        assert_eq!(locks(parent.path()).unwrap(), usual.with_extension("3"));

        fs::remove_file(&usual).unwrap();
        assert_eq!(locks(parent.path()).unwrap(), usual.with_extension("3"));
    }

    #[test]
    fn runs_that_claim_at_the_same_time_get_different_numbers_and_leave_nothing() {
        let parent = tempfile::tempdir().unwrap();
        let claim = || Sandbox::claim(Some(parent.path())).unwrap();
        let claimed: Vec<Sandbox> = std::thread::scope(|scope| {
            let claims: Vec<_> = (0..8).map(|_| scope.spawn(claim)).collect();
            claims.into_iter().map(|claim| claim.join().unwrap()).collect()
        });

        let numbers: std::collections::BTreeSet<u8> = claimed.iter().map(Sandbox::number).collect();
        assert_eq!(numbers.len(), 8, "{numbers:?}");

        drop(claimed);
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
    }
}
