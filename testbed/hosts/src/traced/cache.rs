//! The cache of what `setup` makes, in `~/.cache/splitbrain/setup`.
//!
//! An entry is a copy of the sandbox, with the state of every other path that the setup has looked
//! at. It is used only while all of these are unchanged, as are this program and the kernel.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use testbed::paths::Cache;
use testbed::run::repeat::hash;
use tracer::Access;

use crate::error::Error;
use crate::fingerprint::fingerprint;
use crate::host::confined::remove_root;
use crate::host::data;

/// Number of entries that are kept, the newest.
const ENTRIES_MAX: usize = 16;
/// Maximum size of an entry in bytes.
const ENTRY_BYTES_MAX: u64 = 1 << 30;

/// The parts of an entry. The manifest is written last.
const FILES: &str = "files";
const MANIFEST: &str = "manifest.json";

/// The place of one setup in the cache.
pub(super) struct Entry<'a> {
    cache: PathBuf,
    dir: PathBuf,
    sandbox: &'a Path,
    /// The sandbox before the setup, for the time of its last change.
    before: Metadata,
}

/// What a setup has depended on, and what it has returned besides its files.
#[derive(Serialize, Deserialize)]
struct Manifest<T> {
    inputs: BTreeMap<PathBuf, Input>,
    /// The fingerprint of the entry's files.
    files: String,
    result: T,
}

/// The state of a path.
#[derive(PartialEq, Serialize, Deserialize)]
struct Input {
    /// Whether the entries of a directory matter.
    is_listed: bool,
    hash: String,
}

impl Input {
    fn of(path: &Path, is_listed: bool) -> Self {
        // Every change of a file moves its ctime, and nothing can set that back.
        let state = path.metadata().ok().map(|file| {
            let content = (is_listed || file.is_file()).then(|| (file.len(), changed_at(&file)));
            (file.ino(), file.mode(), content)
        });
        Self { is_listed, hash: hash((state, fs::read_link(path).ok())) }
    }
}

/// The ctime of a file in nanoseconds.
fn changed_at(file: &Metadata) -> i128 {
    i128::from(file.ctime()) * 1_000_000_000 + i128::from(file.ctime_nsec())
}

impl<'a> Entry<'a> {
    /// The entry for a key. `None` if the user has no directory for caches.
    pub(super) fn open(key: &str, sandbox: &'a Path) -> Option<Self> {
        let cache = Cache::Setup.dir()?;

        let program = Input::of(Path::new("/proc/self/exe"), false).hash;
        let boot = fs::read("/proc/sys/kernel/random/boot_id").ok()?;
        let dir = cache.join(hash((key, program, boot, nix::unistd::getuid().as_raw())));
        Some(Self { cache, dir, sandbox, before: sandbox.metadata().ok()? })
    }

    /// Fills the sandbox from the entry, if that exists and is valid.
    pub(super) fn restore<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        // Another run may be storing an entry, and removing others to make room.
        let Ok(lock) = File::open(&self.cache) else { return Ok(None) };
        if lock.lock_shared().is_err() {
            return Ok(None);
        }
        let Some(result) = self.valid_result() else { return Ok(None) };

        data::copy(&self.dir.join(FILES), self.sandbox)
            .map_err(|error| Error::Cache { cache: self.cache.clone(), error: Box::new(error) })?;
        Ok(Some(result))
    }

    /// The result in the manifest, if none of its inputs has changed, and its files are intact.
    fn valid_result<T: DeserializeOwned>(&self) -> Option<T> {
        let Manifest { inputs, files, result } =
            serde_json::from_slice(&fs::read(self.dir.join(MANIFEST)).ok()?).ok()?;
        let is_current = inputs.iter().all(|(path, then)| Input::of(path, then.is_listed) == *then);
        (is_current && fingerprint(&self.dir.join(FILES)).ok()? == files).then_some(result)
    }

    /// Copies the sandbox into the entry, which is valid while the `seen` paths are unchanged.
    pub(super) fn store(
        &self,
        seen: &BTreeMap<PathBuf, Access>,
        result: &impl Serialize,
    ) -> io::Result<()> {
        let mut inputs = BTreeMap::new();
        for (path, look) in seen {
            let is_listed = *look == Access::Listed;
            inputs.insert(path.clone(), Input::of(path, is_listed));

            // The recorded state must be the one that the setup has seen.
            let content = path.metadata().ok().filter(|file| is_listed || file.is_file());
            if content.is_some_and(|file| changed_at(&file) >= changed_at(&self.before)) {
                return Err(io::Error::other("an input has changed during the setup"));
            }
        }

        if size_of_copy(self.sandbox)? > ENTRY_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }

        DirBuilder::new().recursive(true).mode(0o700).create(&self.cache)?;
        let lock = File::open(&self.cache)?;
        lock.lock()?;

        self.make_room()?;
        data::copy(self.sandbox, &self.dir.join(FILES)).map_err(io::Error::other)?;
        let files = fingerprint(&self.dir.join(FILES))?;
        fs::write(self.dir.join(MANIFEST), serde_json::to_vec(&Manifest { inputs, files, result })?)
    }

    /// Removes an earlier version of this entry, and the oldest others.
    fn make_room(&self) -> io::Result<()> {
        let mut entries: Vec<_> =
            fs::read_dir(&self.cache)?.flatten().map(|entry| entry.path()).collect();

        // The cache may be a link to a directory that has other files of the user.
        entries.retain(|dir| is_entry(dir));
        entries.sort_by_cached_key(|dir| dir.metadata().ok().map(|dir| changed_at(&dir)));

        for (newer, dir) in entries.iter().rev().enumerate() {
            if *dir == self.dir || newer + 1 >= ENTRIES_MAX {
                // An entry that is half removed must not look valid.
                let _ = fs::remove_file(dir.join(MANIFEST));
                remove_root(dir)?;
            }
        }
        Ok(())
    }
}

/// Whether a path is a directory whose name is a hash.
fn is_entry(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    let is_hash = name.len() == hash(()).len() && name.iter().all(u8::is_ascii_hexdigit);
    is_hash && path.symlink_metadata().is_ok_and(|entry| entry.is_dir())
}

/// The bytes in a tree. Fails if a copy would differ from it, as with a pipe or a hard link.
fn size_of_copy(path: &Path) -> io::Result<u64> {
    let file = path.symlink_metadata()?;
    if has_extended_attributes(path) {
        Err(io::ErrorKind::Unsupported.into())
    } else if file.is_dir() {
        fs::read_dir(path)?.map(|entry| size_of_copy(&entry?.path())).sum()
    } else if (file.is_file() || file.is_symlink()) && file.nlink() == 1 {
        Ok(file.len())
    } else {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Whether a file has any but the labels that a security module gives to every file.
fn has_extended_attributes(path: &Path) -> bool {
    let mut names = vec![0_u8; 1 << 16]; // XATTR_LIST_MAX
    let length = rustix::fs::llistxattr(path, &mut names[..]).unwrap_or(0);
    names[..length].split_inclusive(|byte| *byte == 0).any(|name| !name.starts_with(b"security."))
}
