//! The directories of the cache of images. Several processes use them at once, and any of these may
//! be killed.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;
use testbed::paths::Cache;
use testbed::run::repeat::hash;

use super::source::Source;
use crate::error::ImageError;

const SOURCES: &str = "sources";
const UNFINISHED: &str = "unfinished-";

/// Number of hexadecimal digits in the name of an image's directory, a SHA-256.
const DIGEST_DIGITS: usize = 64;

/// Each build makes a new image. Beyond this number, those go that no run has used for this time.
const IMAGES_KEPT: usize = 12;
const UNUSED_AFTER: Duration = Duration::from_hours(1);

pub(super) struct ImageCache(PathBuf);

/// A temporary directory in the cache. It is locked for as long as its process lives.
pub(super) struct Work {
    dir: TempDir,
    _lock: File,
}

impl Work {
    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }
}

impl ImageCache {
    /// Creates the cache if it is missing, and removes what interrupted processes have left.
    pub(super) fn open() -> Result<Self, ImageError> {
        let dir = Cache::Images.dir().ok_or(ImageError::NoCache)?;
        DirBuilder::new().recursive(true).mode(0o700).create(dir.join(SOURCES))?;
        let cache = Self(dir.canonicalize()?);

        let _lock = cache.lock()?;
        for dir in cache.entries(|name| name.starts_with(UNFINISHED)) {
            if File::open(&dir).is_ok_and(|work| is_abandoned(&work, &dir)) {
                let _ = fs::remove_dir_all(dir); // The next process tries again.
            }
        }
        Ok(cache)
    }

    /// Keeps other processes from adding and removing directories, until the file is dropped.
    pub(super) fn lock(&self) -> io::Result<File> {
        locked(&self.0)
    }

    /// The directory of the image with a digest.
    pub(super) fn dir(&self, digest: &str) -> PathBuf {
        self.0.join(digest)
    }

    /// The directory of the image that a source has given before.
    pub(super) fn dir_of(&self, source: &Source) -> Option<PathBuf> {
        Some(self.dir(&fs::read_to_string(self.note_of(source)).ok()?))
    }

    /// Notes that a source has given the image in `dir`.
    pub(super) fn remember(&self, source: &Source, dir: &Path) -> io::Result<()> {
        fs::write(self.note_of(source), dir.file_name().unwrap_or_default().as_encoded_bytes())
    }

    pub(super) fn begin_work(&self) -> io::Result<Work> {
        let _lock = self.lock()?; // The new directory looks abandoned until it is locked.
        let dir = tempfile::Builder::new().prefix(UNFINISHED).tempdir_in(&self.0)?;
        Ok(Work { _lock: locked(dir.path())?, dir })
    }

    /// Removes the images that are out of use.
    pub(super) fn make_room(&self) {
        let is_digest = |name: &str| {
            name.len() == DIGEST_DIGITS && name.bytes().all(|digit| digit.is_ascii_hexdigit())
        };
        let mut images = self.entries(is_digest);
        images.sort_by_cached_key(|dir| age(dir));

        for dir in images.iter().skip(IMAGES_KEPT).filter(|dir| age(dir) > UNUSED_AFTER) {
            // An image that is half removed must not keep its name.
            let _ = self.begin_work().and_then(|work| fs::rename(dir, work.path().join("unused")));
        }
    }

    fn note_of(&self, source: &Source) -> PathBuf {
        self.0.join(SOURCES).join(hash(source))
    }

    fn entries(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let wanted = entries.filter(|entry| is_wanted(&entry.file_name().to_string_lossy()));
        wanted.map(|entry| entry.path()).collect()
    }
}

fn locked(dir: &Path) -> io::Result<File> {
    let file = File::open(dir)?;
    let _ = file.lock(); // Some file systems have no locks.
    Ok(file)
}

/// Whether the process of a [`Work`] has ended. Without locks, only its age can tell.
fn is_abandoned(work: &File, dir: &Path) -> bool {
    match work.try_lock() {
        Ok(()) => true,
        Err(TryLockError::WouldBlock) => false,
        Err(TryLockError::Error(_)) => age(dir) > UNUSED_AFTER,
    }
}

/// Time since a directory was last changed or used.
fn age(dir: &Path) -> Duration {
    let used = dir.metadata().and_then(|dir| dir.modified());
    used.ok().and_then(|used| used.elapsed().ok()).unwrap_or_default()
}
