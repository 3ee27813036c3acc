//! Sandbox: the number and the directory of a running cluster.
//!
//! The owner of number N holds a lock on `/tmp/splitbrain-UID/N`, which ends with its process. That
//! file names the directory. So the next owner, or `down`, can remove what a killed one has left.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::unistd::getuid;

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

/// Describes an error of a file.
pub fn unusable(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| {
        format!("cannot use {}: {error}; check the free space and the permissions", path.display())
    }
}

/// Directory of the locks. It does not depend on `TMPDIR`, since the numbers stand for addresses.
fn locks() -> Result<PathBuf, String> {
    let dir = PathBuf::from(format!("/tmp/splitbrain-{}", getuid()));
    DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(unusable(&dir))?;
    if fs::symlink_metadata(&dir).map_err(unusable(&dir))?.uid() != getuid().as_raw() {
        return Err(format!("{} belongs to another user; remove it", dir.display()));
    }
    Ok(dir)
}

/// Takes the lock of a number, if it is free, and removes the directory of its last owner.
fn take(path: &Path) -> Result<(Option<File>, Option<PathBuf>), String> {
    let lock = File::options().append(true).create(true).open(path).map_err(unusable(path))?;
    let is_free = lock.try_lock().is_ok();
    let dir = fs::read_to_string(path).ok().filter(|dir| !dir.is_empty()).map(PathBuf::from);
    if is_free {
        dir.iter().for_each(|dir| drop(fs::remove_dir_all(dir)));
        lock.set_len(0).map_err(unusable(path))?;
    }
    Ok((is_free.then_some(lock), dir))
}

impl Sandbox {
    /// Claims the first free number, with a directory in `parent`. The default is `TMPDIR`.
    pub(crate) fn claim(parent: Option<&Path>) -> Result<Self, String> {
        // Commands contain the path without quotes.
        let is_plain =
            |dir: &PathBuf| dir.to_str().is_some_and(|it| checker::text::quoted(it) == it);
        let parent = std::path::absolute(parent.map_or_else(std::env::temp_dir, Path::to_owned));
        let parent = parent.ok().filter(is_plain).unwrap_or_else(|| "/tmp".into());
        let (locks, mut taken) = (locks()?, String::new());
        for number in 1..=NUMBER_MAX {
            let path = locks.join(number.to_string());
            let (Some(mut lock), _) = take(&path)? else { continue };
            let dir = parent.join(format!("splitbrain-{}-{number}", getuid()));
            match DirBuilder::new().mode(0o700).create(&dir) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                    taken = format!(", and remove {}", dir.display());
                    continue;
                }
                created => created.map_err(unusable(&dir))?,
            }
            lock.write_all(dir.as_os_str().as_encoded_bytes()).map_err(unusable(&path))?;
            return Ok(Self { dir, number, lock });
        }
        Err(format!("{NUMBER_MAX} clusters exist already; run `splitbrain down`{taken}"))
    }

    /// Finds the sandboxes of this user, and removes those without an owner.
    pub fn all() -> Result<Vec<(u8, Found)>, String> {
        let (locks, mut all) = (locks()?, Vec::new());
        for number in (1..=NUMBER_MAX).filter(|it| locks.join(it.to_string()).exists()) {
            match take(&locks.join(number.to_string()))? {
                (Some(_), Some(dir)) => all.push((number, Found::Removed(dir))),
                (None, Some(dir)) => all.push((number, Found::Owned(dir))),
                (_, None) => {}
            }
        }
        Ok(all)
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// A number that no other sandbox of this user has.
    pub fn number(&self) -> u8 {
        self.number
    }

    /// The first three bytes of loopback addresses that no other sandbox has.
    pub(crate) fn loopback(&self) -> [u8; 3] {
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
