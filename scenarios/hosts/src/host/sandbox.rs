//! Sandbox: the number and the directory of a running cluster.
//!
//! The owner of number N holds a lock on `/tmp/splitbrain-UID/N`, which ends with its process. That
//! file names the directory. So the next owner, or `down`, can remove what a killed one has left.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use checker::text::quoted;
use nix::unistd::getuid;

use crate::error::{Error, unusable};

/// Highest number of a sandbox.
const NUMBER_MAX: u8 = 250;

/// Sandbox of this process. Dropping it removes the directory.
#[derive(Debug)]
pub struct Sandbox {
    dir: PathBuf,
    number: u8,
    lock: File,
}

/// State of a number that is or was in use.
pub enum Found {
    /// A process owns the sandbox in this directory.
    Owned(PathBuf),
    /// Its owner is gone. The sandbox has been removed now.
    Removed(PathBuf),
}

/// Directory of the locks. It does not depend on `TMPDIR`, since the numbers stand for addresses.
fn locks() -> Result<PathBuf, Error> {
    let dir = PathBuf::from(format!("/tmp/splitbrain-{}", getuid()));
    DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(unusable(&dir))?;

    // These files name directories that we remove, so no other user may control them.
    if fs::symlink_metadata(&dir).map_err(unusable(&dir))?.uid() != getuid().as_raw() {
        return Err(Error::ForeignDir(dir));
    }
    Ok(dir)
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

    if let Some(dir) = &dir {
        let _ = fs::remove_dir_all(dir);
    }
    lock.set_len(0).map_err(unusable(path))?;
    Ok(Attempt { lock: Some(lock), dir })
}

impl Sandbox {
    /// Claims the first free number, with a directory in `parent`. The default is `TMPDIR`.
    pub(crate) fn claim(parent: Option<&Path>) -> Result<Self, Error> {
        // Commands contain the path without quotes.
        let is_plain = |dir: &PathBuf| dir.to_str().is_some_and(|path| quoted(path) == path);
        let parent = std::path::absolute(parent.map_or_else(std::env::temp_dir, Path::to_owned));
        let parent = parent.ok().filter(is_plain).unwrap_or_else(|| "/tmp".into());

        let locks = locks()?;
        let mut leftover = None;
        for number in 1..=NUMBER_MAX {
            let path = locks.join(number.to_string());
            let Some(mut lock) = try_take(&path)?.lock else { continue };

            let dir = parent.join(format!("splitbrain-{}-{number}", getuid()));
            match DirBuilder::new().mode(0o700).create(&dir) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                    leftover = Some(dir);
                    continue;
                }
                created => created.map_err(unusable(&dir))?,
            }

            lock.write_all(dir.as_os_str().as_encoded_bytes()).map_err(unusable(&path))?;
            return Ok(Self { dir, number, lock });
        }
        Err(Error::TooManyClusters { limit: NUMBER_MAX, leftover })
    }

    /// Finds the sandboxes of this user, and removes those without an owner.
    pub fn all() -> Result<Vec<(u8, Found)>, Error> {
        let locks = locks()?;
        let mut all = Vec::new();
        for number in 1..=NUMBER_MAX {
            let path = locks.join(number.to_string());
            if !path.exists() {
                continue;
            }

            if let Attempt { lock, dir: Some(dir) } = try_take(&path)? {
                let found = if lock.is_some() { Found::Removed(dir) } else { Found::Owned(dir) };
                all.push((number, found));
            }
        }
        Ok(all)
    }

    /// Its directory, as an absolute path.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// A number that no other sandbox of this user has.
    pub fn number(&self) -> u8 {
        self.number
    }

    /// The first three bytes of loopback addresses that no other sandbox has.
    pub(crate) fn loopback(&self) -> [u8; 3] {
        // Each user has their own numbers, so the second byte depends on the user.
        [127, 77 + (getuid().as_raw() % 173) as u8, self.number]
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        if fs::remove_dir_all(&self.dir).is_ok() {
            let _ = self.lock.set_len(0); // Otherwise the next owner tries again.
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
