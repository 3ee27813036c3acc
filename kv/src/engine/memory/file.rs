//! The file of the memory engine: its batches in order, and the end of the durable ones.
//!
//! ```text
//!  0         8        16               28               40
//!  | magic   | format | sealed | crc32 | sealed | crc32 | frame | frame | ...
//!  | 8 bytes | u64    | u64    | u32   | u64    | u32   |
//! ```
//!
//! A torn write and a flipped bit look alike, so the bytes alone do not show whether an invalid
//! frame was once durable. So a batch takes two syncs: one for its frame, and one for the *seal*,
//! the position up to which all batches are durable. An invalid frame behind the seal was never
//! acknowledged, and is cut. One before the seal is damage, which is an error. There are two copies
//! of the seal, which are written alternately. If one is torn, the other seals one batch less,
//! whose frame is intact.
//!
//! A file is written under a temporary name, synced and renamed, so a file with its final name has
//! a complete header and complete first batches.

use std::io;
use std::sync::Arc;

use bytes::Buf as _;

use super::super::{Change, EngineError};
use super::frame;
use crate::fs::files::{UNFINISHED, copy, exists};
use crate::fs::{Context as _, File, FileSystem};

const MAGIC: &[u8; 8] = b"splitmem";
const FORMAT: u64 = 1;
/// Positions of the two seals.
const SEALS: [u64; 2] = [16, 28];
const SEAL_BYTES: usize = 12;
/// Position of the first frame.
const FRAMES: u64 = 40;

/// The file, open for appending.
pub(super) struct BatchFile {
    file: Arc<dyn File>,
    len: u64,
    /// Index of the seal that is written next.
    next_seal: usize,
}

impl BatchFile {
    /// Writes a new file with these batches, and replaces the old one by it.
    pub(super) fn create(
        file_system: &dyn FileSystem,
        name: &str,
        batches: impl Iterator<Item = Vec<Change>>,
    ) -> Result<Self, EngineError> {
        Ok(Self::create_io(file_system, name, batches).context("write the engine's file")?)
    }

    fn create_io(
        file_system: &dyn FileSystem,
        name: &str,
        batches: impl Iterator<Item = Vec<Change>>,
    ) -> io::Result<Self> {
        let unfinished = format!("{name}{UNFINISHED}");
        let file = file_system.open(&unfinished)?;
        file.set_len(0)?;

        let mut len = FRAMES;
        for batch in batches {
            let frame = frame::encode(&batch);
            file.write_at(len, &frame)?;
            len += frame.len() as u64;
        }

        let mut header = Vec::with_capacity(FRAMES as usize);
        header.extend_from_slice(MAGIC);
        header.extend_from_slice(&FORMAT.to_le_bytes());
        header.extend_from_slice(&seal(len));
        header.extend_from_slice(&seal(len));
        file.write_at(0, &header)?;
        file.sync_now()?;

        file_system.rename(&unfinished, name)?;
        file_system.sync_names_now()?;
        Ok(Self { file, len, next_seal: 0 })
    }

    /// Opens the file and calls `each` for all changes in order. Returns `None` if there is no
    /// file.
    pub(super) fn open(
        file_system: &dyn FileSystem,
        name: &str,
        each: &mut dyn FnMut(Change),
    ) -> Result<Option<Self>, EngineError> {
        if !exists(file_system, name).context("find the engine's file")? {
            return Ok(None);
        }

        // A process that was killed may have renamed the file before the name was durable.
        file_system.sync_names_now().context("sync the name of the engine's file")?;

        let file = file_system.open(name).context("open the engine's file")?;
        let reader = Reader {
            file: file.as_ref(),
            name,
            len: file.len().context("read the engine's file")?,
        };

        let Seal { sealed, next_seal } = reader.newest_seal()?;
        let mut end = FRAMES;
        while let Some((changes, next)) = reader.frame(end)? {
            changes.into_iter().for_each(&mut *each);
            end = next;
        }
        if end < sealed {
            return Err(reader.damaged(end, "a batch does not match its checksum"));
        }

        let mut opened = Self { file: Arc::clone(&file), len: end, next_seal };
        if reader.len > end || end > sealed {
            opened.settle(sealed).context("truncate the torn tail of the engine's file")?;
        }
        Ok(Some(opened))
    }

    /// Cuts the bytes behind the last intact batch, and makes the batches behind the seal durable.
    /// These are rewritten: after a failed sync the kernel may treat their pages as clean although
    /// the disk lacks them.
    fn settle(&mut self, sealed: u64) -> io::Result<()> {
        self.file.set_len(self.len)?;
        let file = self.file.as_ref();
        copy(file, sealed..self.len, file, sealed)?;
        self.file.sync_now()?;
        self.seal()
    }

    /// Appends a batch, and seals it. Both are durable afterwards.
    pub(super) fn append(&mut self, changes: &[Change]) -> Result<(), EngineError> {
        let frame = frame::encode(changes);
        let written = self.file.write_at(self.len, &frame);
        let synced = written.and_then(|()| self.file.sync_now());
        synced.context("write a batch to the engine's file")?;

        self.len += frame.len() as u64;
        Ok(self.seal().context("seal a batch in the engine's file")?)
    }

    fn seal(&mut self) -> io::Result<()> {
        self.file.write_at(SEALS[self.next_seal], &seal(self.len))?;
        self.next_seal = 1 - self.next_seal;
        self.file.sync_now()
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }
}

fn seal(sealed: u64) -> [u8; SEAL_BYTES] {
    let mut bytes = [0; SEAL_BYTES];
    bytes[..8].copy_from_slice(&sealed.to_le_bytes());
    let crc = crc32fast::hash(&bytes[..8]);
    bytes[8..].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// The newer of the two seals of a file.
struct Seal {
    /// The position up to which the file was certainly durable.
    sealed: u64,
    /// Index of the other seal, which is written next.
    next_seal: usize,
}

/// Reads and checks a file.
struct Reader<'a> {
    file: &'a dyn File,
    name: &'a str,
    len: u64,
}

impl Reader<'_> {
    fn damaged(&self, byte: u64, why: &'static str) -> EngineError {
        EngineError::Damaged { file: self.name.to_owned(), found: format!("at byte {byte}, {why}") }
    }

    fn read(&self, position: u64, buffer: &mut [u8]) -> Result<(), EngineError> {
        let count = self.file.read_at(position, buffer).context("read the engine's file")?;
        if count < buffer.len() {
            Err(self.damaged(position + count as u64, "the file ends in its header"))
        } else {
            Ok(())
        }
    }

    /// Checks the header, and returns the newer of its intact seals.
    fn newest_seal(&self) -> Result<Seal, EngineError> {
        let mut head = [0; SEALS[0] as usize];
        self.read(0, &mut head)?;
        let (magic, mut format) = head.split_at(MAGIC.len());
        if magic != MAGIC {
            return Err(self.damaged(0, "the header is not that of the memory engine"));
        }

        let format = format.get_u64_le();
        if format != FORMAT {
            return Err(EngineError::Newer { file: self.name.to_owned(), format, known: FORMAT });
        }

        let mut seals = [None; 2];
        for (found, position) in seals.iter_mut().zip(SEALS) {
            let mut bytes = [0; SEAL_BYTES];
            self.read(position, &mut bytes)?;
            let sealed = (&bytes[..]).get_u64_le();
            *found = (seal(sealed) == bytes).then_some(sealed);
        }

        let newest = usize::from(seals[1] > seals[0]);
        let sealed =
            seals[newest].ok_or_else(|| self.damaged(SEALS[0], "both seals are invalid"))?;
        if sealed > self.len {
            Err(self.damaged(self.len, "the file ends before its last durable batch"))
        } else {
            Ok(Seal { sealed, next_seal: 1 - newest })
        }
    }

    /// The batch at a position, and the position of the next one; `None` if there is no intact
    /// batch.
    fn frame(&self, position: u64) -> Result<Option<(Vec<Change>, u64)>, EngineError> {
        let body_at = position + frame::HEADER_BYTES as u64;
        if body_at > self.len {
            return Ok(None);
        }

        let mut header = [0; frame::HEADER_BYTES];
        self.read(position, &mut header)?;
        let (body_bytes, crc) = frame::header(&header);

        // The size of the file bounds the allocation, even if the length is invalid.
        if body_bytes > self.len - body_at {
            return Ok(None);
        }
        let mut body = vec![0; body_bytes as usize];
        self.read(body_at, &mut body)?;
        let changes = frame::decode(body.into(), crc);
        Ok(changes.map(|changes| (changes, body_at + body_bytes)))
    }
}
