//! A snapshot: the content of a store as one file. A member sends it to another one that is too far
//! behind for the log.
//!
//! ```text
//!  | magic   | version | epoch, offset | frame ... | frame of no pairs | pairs u64 | crc32 of 0..here |
//!  | 8 bytes | u8      | u64, u64      |
//!
//!  frame:  | length u32 | crc32 of the rest | pairs, as changes: `engine/changes.rs` |
//! ```
//!
//! The pairs are all pairs of the engine in order: rows, tombstone index and position. An engine
//! changes only at a checkpoint, so a file that is written between two of them has the state at one
//! position. Each frame has a checksum, and so has the whole file, so a reader detects parts of
//! another file. Reading never panics, and the size of the file bounds its allocations.

use std::io;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kv_core::{Epoch, Offset, Version};

use super::generation::{self, Generation};
use super::loading::Loader;
use super::rows::{self, Position};
use super::{Reserve, StoreError};
use crate::engine::{self, Change, Engine, changes};
use crate::fs::{Context as _, File, FileSystem};

const MAGIC: &[u8; 8] = b"splitsnp";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 25;
const FRAME_HEAD_BYTES: usize = 8;
/// Maximum size of a frame in bytes. It is enough for one scan, one larger pair, and the lengths.
const FRAME_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A snapshot in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The last entry that it covers.
    pub at: Version,
    /// The name of the file.
    pub name: String,
    /// The size of the file.
    pub bytes: u64,
}

/// The part of a snapshot for one message: up to `bytes_max` bytes of its file from `position` on.
/// It is empty at the end of the file.
///
/// # Errors
/// Fails if the file system fails.
pub fn chunk(file: &dyn File, position: u64, bytes_max: usize) -> io::Result<Bytes> {
    let mut bytes = vec![0; bytes_max];
    let count = file.read_at(position, &mut bytes)?;
    bytes.truncate(count);
    Ok(bytes.into())
}

/// Writes the content of an engine to a file. The file is durable afterwards, but its name is not.
/// No thread may write to the engine meanwhile.
///
/// # Errors
/// Fails if the file system or the engine fails, the stored data is damaged, or the file would use
/// up the reserve.
pub fn write(
    engine: &dyn Engine,
    file_system: &dyn FileSystem,
    name_of: impl Fn(Version) -> String,
    reserve: Reserve,
) -> Result<Snapshot, StoreError> {
    let doing = "write a snapshot";
    let at = rows::position(engine)?.names.end();
    let name = name_of(at);

    let file = file_system.open(&name).context(doing)?;
    file.set_len(0).context(doing)?;
    let mut out = Writer { file, end: 0, crc: crc32fast::Hasher::new() };

    let mut header = BytesMut::with_capacity(HEADER_BYTES);
    header.put_slice(MAGIC);
    header.put_u8(VERSION);
    header.put_u64_le(at.epoch.0);
    header.put_u64_le(at.offset.0);
    out.put(&header)?;

    let mut pairs = 0_u64;
    for found in rows::scan(engine, rows::ALL) {
        let found = found?;
        pairs += found.len() as u64;
        let frame = encode_frame(&found);

        if let Err(error) = reserve.check(file_system, frame.len() as u64) {
            file_system.remove(&name).context(doing)?;
            return Err(error);
        }
        out.put(&frame)?;
    }

    out.put(&encode_frame(&[]))?;
    out.put(&pairs.to_le_bytes())?;
    let crc = out.crc.clone().finalize();
    out.put(&crc.to_le_bytes())?;
    out.file.sync_now().context(doing)?;
    Ok(Snapshot { at, name, bytes: out.end })
}

/// Whether the file of a snapshot still has what was written. It reads all of it.
#[must_use]
pub fn is_intact(file: Arc<dyn File>) -> bool {
    let Ok(mut reader) = Reader::open(file, "") else { return false };
    std::iter::from_fn(|| reader.next_frame().transpose()).all(|frame| frame.is_ok())
}

/// Appends to a file, and computes the checksum of all bytes.
struct Writer {
    file: Arc<dyn File>,
    end: u64,
    crc: crc32fast::Hasher,
}

impl Writer {
    fn put(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.file.write_at(self.end, bytes).context("write a snapshot")?;
        self.crc.update(bytes);
        self.end += bytes.len() as u64;
        Ok(())
    }
}

fn encode_frame(pairs: &[engine::Pair]) -> Vec<u8> {
    let mut frame = vec![0; FRAME_HEAD_BYTES];
    for (key, value) in pairs {
        changes::encode(key, Some(value), &mut frame);
    }

    let length = u32::try_from(frame.len() - FRAME_HEAD_BYTES).unwrap_or(u32::MAX);
    let crc = crc32fast::hash(&frame[FRAME_HEAD_BYTES..]);
    frame[..4].copy_from_slice(&length.to_le_bytes());
    frame[4..8].copy_from_slice(&crc.to_le_bytes());
    frame
}

/// Reads a snapshot from its file, frame by frame.
pub struct Reader {
    file: Arc<dyn File>,
    name: String,
    length: u64,
    position: u64,
    crc: crc32fast::Hasher,
    pairs: u64,
    at: Version,
}

impl Reader {
    /// Opens a snapshot.
    ///
    /// # Errors
    /// Fails if the file is unreadable, damaged, or not a snapshot.
    pub fn open(file: Arc<dyn File>, name: &str) -> Result<Self, StoreError> {
        let length = file.len().context("read a snapshot")?;
        let mut reader = Self {
            file,
            name: name.to_owned(),
            length,
            position: 0,
            crc: crc32fast::Hasher::new(),
            pairs: 0,
            at: Version::ZERO,
        };

        let mut header = reader.take(HEADER_BYTES)?;
        if header.split_to(MAGIC.len()) != MAGIC[..] || header.get_u8() != VERSION {
            reader.position = 0;
            return Err(reader.damaged());
        }

        reader.at = Version::new(Epoch(header.get_u64_le()), Offset(header.get_u64_le()));
        Ok(reader)
    }

    /// The last entry that it covers, according to its header.
    #[must_use]
    pub fn at(&self) -> Version {
        self.at
    }

    /// The next pairs. After the last ones it verifies the checksum of the whole file, and returns
    /// `None`.
    ///
    /// # Errors
    /// Fails if the file is unreadable, damaged, or not a snapshot.
    pub fn next_frame(&mut self) -> Result<Option<Vec<Change>>, StoreError> {
        let mut head = self.take(FRAME_HEAD_BYTES)?;
        let length = head.get_u32_le() as usize;
        let crc = head.get_u32_le();
        if length == 0 {
            return self.finish().map(|()| None);
        }

        if length > FRAME_BYTES_MAX {
            return Err(self.damaged());
        }
        let frame = self.take(length)?;
        if crc32fast::hash(&frame) != crc {
            return Err(self.damaged());
        }

        // A snapshot has no removals.
        let pairs = changes::decode(frame)
            .filter(|pairs| pairs.iter().all(|pair| pair.value.is_some()))
            .ok_or_else(|| self.damaged())?;
        self.pairs += pairs.len() as u64;
        Ok(Some(pairs))
    }

    fn read_into(&mut self, mut loader: Loader<'_>) -> Result<u64, StoreError> {
        while let Some(pairs) = self.next_frame()? {
            loader.add(pairs)?;
        }
        loader.finish()
    }

    /// Checks the end of the file: the number of pairs, the checksum, and that nothing follows.
    fn finish(&mut self) -> Result<(), StoreError> {
        let pairs = self.take(8)?.get_u64_le();
        let expected = self.crc.clone().finalize();
        let crc = self.take(4)?.get_u32_le();

        let is_right = pairs == self.pairs && crc == expected;
        if is_right && self.position == self.length { Ok(()) } else { Err(self.damaged()) }
    }

    /// Reads the next `count` bytes of the file. Fails if there are fewer.
    fn take(&mut self, count: usize) -> Result<Bytes, StoreError> {
        if self.length - self.position < count as u64 {
            return Err(self.damaged());
        }

        let mut bytes = vec![0; count];
        let read = self.file.read_at(self.position, &mut bytes).context("read a snapshot")?;
        if read < count {
            return Err(self.damaged());
        }

        self.crc.update(&bytes);
        self.position += count as u64;
        Ok(bytes.into())
    }

    fn damaged(&self) -> StoreError {
        StoreError::Snapshot { file: self.name.clone(), byte: self.position }
    }
}

/// A snapshot in a new engine. The engine stays open, because opening it would read it all again.
pub struct Loaded {
    pub generation: Generation,
    pub position: Position,
    pub(super) engine: Arc<dyn Engine>,
}

impl Loaded {
    /// Closes the engine, and removes its files.
    pub(crate) fn discard(self, file_system: &Arc<dyn FileSystem>) -> Result<(), StoreError> {
        drop(self.engine);
        generation::discard(file_system, self.generation)
    }
}

/// Loads a snapshot into a new engine, which is not the current one yet. The engine is durable when
/// the function returns.
///
/// # Errors
/// Fails if the snapshot is damaged, the file system or the engine fails, or the engine would use
/// up the reserve.
pub fn load(
    file_system: &Arc<dyn FileSystem>,
    snapshot: &Snapshot,
    into: Generation,
    config: engine::EngineConfig,
    reserve: Reserve,
) -> Result<Loaded, StoreError> {
    let file = file_system.open(&snapshot.name).context("read a snapshot")?;
    let mut reader = Reader::open(file, &snapshot.name)?;
    if reader.at() != snapshot.at {
        return Err(reader.damaged());
    }

    let engine = into.begin(file_system, config)?;
    let loaded = reader.read_into(Loader::new(engine.as_ref(), file_system.as_ref(), reserve));
    if let Err(error @ StoreError::NoSpace { .. }) = loaded {
        drop(engine);
        generation::discard(file_system, into)?;
        return Err(error);
    }
    loaded?;

    let position = rows::position(engine.as_ref())?;
    if position.names.end() != snapshot.at {
        return Err(reader.damaged());
    }
    Ok(Loaded { generation: into, position, engine })
}
