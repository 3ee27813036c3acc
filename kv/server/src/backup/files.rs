//! The files of a backup.
//!
//! | File | Content |
//! |---|---|
//! | `keys` | blocks: length (u32), CRC-32 (u32), rows; a row is a key and a value, each after its length (u32) |
//! | `manifest.json` | the cluster's id, the number of keys, the size and the CRC-32 of `keys`, and a CRC-32 of itself |
//!
//! Integers are little-endian. Rows are ordered by slot and key. The manifest gets its name when
//! everything else is durable, so a directory with one has a complete backup.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, BufReader, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::{Buf as _, BufMut as _, Bytes};
use kv::wire::{MESSAGE_BYTES_MAX, check_key, check_value};
use serde::{Deserialize, Serialize};

use super::BackupError;

const KEYS: &str = "keys";
const MANIFEST: &str = "manifest.json";
const UNFINISHED_MANIFEST: &str = "manifest.json.new";
const FORMAT: u32 = 1;
/// The length and the CRC-32 of a block.
const BLOCK_HEAD_BYTES: usize = 8;

/// Description of a complete backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    format: u32,
    /// Id of the cluster, in hexadecimal. Backups of version 0.2 have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Start of the backup, in seconds since 1970.
    pub began: u64,
    /// End of the backup, in seconds since 1970.
    pub ended: u64,
    /// Number of keys.
    pub keys: u64,
    /// Size of the file of the keys, in bytes.
    pub bytes: u64,
    keys_crc32: u32,
    /// The CRC-32 of this manifest as compact JSON, with 0 in this field.
    crc32: u32,
}

impl Manifest {
    fn checksum(&self) -> u32 {
        let json = serde_json::to_vec(&Self { crc32: 0, ..self.clone() });
        crc32fast::hash(&json.expect("numbers are JSON"))
    }
}

fn now() -> u64 {
    time::UtcDateTime::now().unix_timestamp().unsigned_abs()
}

/// A backup that is being written. Dropping it before [`Writer::finish`] removes it.
pub(super) struct Writer {
    dir: PathBuf,
    keys: File,
    manifest: Manifest,
    crc: crc32fast::Hasher,
    cleanup: Cleanup,
}

/// Removes the files and directories of an unfinished backup when it is dropped.
struct Cleanup {
    /// In the order of their creation.
    paths: Vec<PathBuf>,
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        for path in self.paths.iter().rev() {
            // What stays behind has no manifest, and does no harm.
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
    }
}

impl Cleanup {
    /// Creates a file that only this user can read. Of two backups into one directory, one fails
    /// here.
    fn create(&mut self, path: PathBuf) -> io::Result<File> {
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        self.paths.push(path);
        Ok(file)
    }
}

fn unwritable(path: &Path) -> impl Fn(io::Error) -> BackupError {
    move |why| BackupError::Unwritable { path: path.to_owned(), why }
}

impl Writer {
    pub(super) fn create(dir: &Path) -> Result<Self, BackupError> {
        let dir = std::path::absolute(dir).map_err(unwritable(dir))?;
        if dir.is_file() {
            return Err(BackupError::NotEmpty(dir));
        }

        let mut new_dirs: Vec<_> =
            dir.ancestors().take_while(|ancestor| !ancestor.exists()).map(Path::to_owned).collect();
        new_dirs.reverse();
        let mut cleanup = Cleanup { paths: new_dirs };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(unwritable(&dir))?;

        // A new file system has this directory.
        let is_other = |entry: io::Result<fs::DirEntry>| {
            !entry.is_ok_and(|entry| entry.file_name() == "lost+found")
        };
        if fs::read_dir(&dir).map_err(unwritable(&dir))?.any(is_other) {
            return Err(BackupError::NotEmpty(dir));
        }

        let keys = cleanup.create(dir.join(KEYS)).map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => BackupError::NotEmpty(dir.clone()),
            _ => unwritable(&dir)(error),
        })?;
        let manifest = Manifest { format: FORMAT, began: now(), ..Manifest::default() };
        Ok(Self { dir, keys, manifest, crc: crc32fast::Hasher::new(), cleanup })
    }

    /// Appends the rows of a page as one block.
    pub(super) fn add(&mut self, rows: &[(Bytes, Bytes)]) -> Result<(), BackupError> {
        if rows.is_empty() {
            return Ok(());
        }

        let mut body = Vec::new();
        for bytes in rows.iter().flat_map(|(key, value)| [key, value]) {
            body.put_u32_le(bytes.len() as u32);
            body.put_slice(bytes);
        }
        let head = [body.len() as u32, crc32fast::hash(&body)].map(u32::to_le_bytes);
        let block = [head.as_flattened(), &body].concat();

        self.keys.write_all(&block).map_err(unwritable(&self.dir.join(KEYS)))?;
        self.crc.update(&block);
        self.manifest.keys += rows.len() as u64;
        self.manifest.bytes += block.len() as u64;
        Ok(())
    }

    /// Makes the backup durable and complete.
    pub(super) fn finish(mut self, cluster: Option<String>) -> Result<Manifest, BackupError> {
        self.manifest.cluster = cluster;
        let Self { dir, keys, manifest, crc, mut cleanup } = self;
        let mut manifest = Manifest { ended: now(), keys_crc32: crc.finalize(), ..manifest };
        manifest.crc32 = manifest.checksum();

        let mut write = || {
            keys.sync_all()?;

            // The rename is atomic, so no crash leaves a part of a manifest.
            let mut file = cleanup.create(dir.join(UNFINISHED_MANIFEST))?;
            writeln!(file, "{}", serde_json::to_string_pretty(&manifest)?)?;
            file.sync_all()?;
            fs::rename(dir.join(UNFINISHED_MANIFEST), dir.join(MANIFEST))?;
            cleanup.paths.push(dir.join(MANIFEST));

            // A new name is durable only once its directory is synced.
            cleanup
                .paths
                .iter()
                .filter_map(|path| path.parent())
                .try_for_each(|parent| File::open(parent)?.sync_all())
        };
        write().map_err(unwritable(&dir))?;

        cleanup.paths.clear();
        Ok(manifest)
    }
}

/// The rows of a backup. The last item is an error unless all of it is intact.
pub(super) struct Reader {
    pub(super) manifest: Manifest,
    path: PathBuf,
    file: BufReader<File>,
    /// Rows of the current block that have not been returned yet.
    rows: VecDeque<(Bytes, Bytes)>,
    /// Number of keys, number of bytes and checksum of what has been read so far.
    keys: u64,
    bytes: u64,
    crc: crc32fast::Hasher,
    is_over: bool,
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> BackupError {
    move |why| BackupError::Unreadable { path: path.to_owned(), why }
}

fn damaged(path: &Path, what: impl Into<String>) -> BackupError {
    BackupError::Damaged { path: path.to_owned(), what: what.into() }
}

impl Reader {
    pub(super) fn open(dir: &Path) -> Result<Self, BackupError> {
        // A missing directory must not be reported as an incomplete backup.
        fs::read_dir(dir).map_err(unreadable(dir))?;

        let path = dir.join(MANIFEST);
        let file = File::open(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => BackupError::Incomplete(dir.to_owned()),
            _ => unreadable(&path)(error),
        })?;
        let manifest: Manifest = serde_json::from_reader(BufReader::new(file))
            .map_err(|error| damaged(&path, error.to_string()))?;
        if manifest.crc32 != manifest.checksum() {
            return Err(damaged(&path, "its checksum is wrong"));
        }

        if manifest.format != FORMAT {
            let why =
                format!("it has format {}; use the version of kv that wrote it", manifest.format);
            return Err(unreadable(dir)(io::Error::other(why)));
        }

        let path = dir.join(KEYS);
        let file = File::open(&path).map_err(unreadable(&path))?;
        let bytes = file.metadata().map_err(unreadable(&path))?.len();
        if bytes != manifest.bytes {
            return Err(damaged(&path, format!("it has {bytes} bytes, not {}", manifest.bytes)));
        }

        Ok(Self {
            manifest,
            path,
            file: BufReader::new(file),
            rows: VecDeque::new(),
            keys: 0,
            bytes: 0,
            crc: crc32fast::Hasher::new(),
            is_over: false,
        })
    }

    /// Reads the next block. At the end of the file, compares the totals with the manifest.
    fn read_block(&mut self) -> Result<(), BackupError> {
        if self.bytes == self.manifest.bytes {
            self.is_over = true;
            let is_intact = self.keys == self.manifest.keys
                && self.crc.clone().finalize() == self.manifest.keys_crc32;
            if !is_intact {
                return Err(damaged(&self.path, "it does not match the manifest"));
            }
            return Ok(());
        }

        let invalid = damaged(&self.path, format!("the block at byte {} is invalid", self.bytes));
        let Some(mut head) = self.read(BLOCK_HEAD_BYTES)? else { return Err(invalid) };
        let length = head.get_u32_le() as usize;
        let crc = head.get_u32_le();

        let body = self.read(length)?.filter(|body| crc32fast::hash(body) == crc);
        self.rows = body.and_then(decode).ok_or(invalid)?;
        self.keys += self.rows.len() as u64;
        Ok(())
    }

    /// Reads bytes. Returns `None` if the length is too large for a block or for the file.
    fn read(&mut self, length: usize) -> Result<Option<Bytes>, BackupError> {
        if length > MESSAGE_BYTES_MAX || self.bytes + length as u64 > self.manifest.bytes {
            return Ok(None);
        }

        let mut bytes = vec![0; length];
        self.file.read_exact(&mut bytes).map_err(unreadable(&self.path))?;
        self.crc.update(&bytes);
        self.bytes += length as u64;
        Ok(Some(bytes.into()))
    }
}

fn decode(mut body: Bytes) -> Option<VecDeque<(Bytes, Bytes)>> {
    let take = |body: &mut Bytes| {
        let length = body.try_get_u32_le().ok()? as usize;
        (length <= body.len()).then(|| body.split_to(length))
    };

    let mut rows = VecDeque::new();
    while !body.is_empty() {
        let key = take(&mut body)?;
        let value = take(&mut body)?;
        check_key(&key).and(check_value(&value)).ok()?;
        rows.push_back((key, value));
    }
    Some(rows)
}

impl Iterator for Reader {
    type Item = Result<(Bytes, Bytes), BackupError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.rows.is_empty() && !self.is_over {
            if let Err(error) = self.read_block() {
                self.is_over = true;
                return Some(Err(error));
            }
        }
        self.rows.pop_front().map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(dir: &Path) -> Result<Vec<(Bytes, Bytes)>, BackupError> {
        Reader::open(dir)?.collect()
    }

    #[test]
    fn no_damage_goes_unnoticed() {
        let dir = tempfile::tempdir().unwrap();
        let rows = [("a".into(), "1".into()), ("b".into(), "".into()), ("c".into(), "3".into())];

        let mut writer = Writer::create(dir.path()).unwrap();
        rows.chunks(2).for_each(|block| writer.add(block).unwrap());
        assert!(matches!(read(dir.path()), Err(BackupError::Incomplete(_))));
        writer.finish(None).unwrap();
        assert_eq!(read(dir.path()).unwrap(), rows);

        for name in [KEYS, MANIFEST] {
            let path = dir.path().join(name);
            let intact = fs::read(&path).unwrap();
            for at in 0..intact.len() - 1 {
                let mut flipped = intact.clone();
                flipped[at] ^= 4;
                for changed in [&flipped[..], &intact[..at]] {
                    fs::write(&path, changed).unwrap();
                    assert!(read(dir.path()).is_err(), "{name}, byte {at}");
                }
            }
            fs::write(&path, intact).unwrap();
        }
    }

    #[test]
    fn a_backup_that_does_not_finish_leaves_nothing() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("new/backup");
        let writer = Writer::create(&dir).unwrap();
        assert!(matches!(Writer::create(&dir), Err(BackupError::NotEmpty(_))));
        assert!(dir.join(KEYS).exists());

        drop(writer);
        assert_eq!(fs::read_dir(top.path()).unwrap().count(), 0);
    }
}
