//! Reads the records of a log file in order from a position, through a bounded buffer, and removes
//! the noise.

use std::io;

use super::record::{HEAD_BYTES, Record, Refusal, length_of};
use super::whitening;
use crate::fs::File;

/// A position in a file, with the bytes behind it that were already read.
pub(super) struct Scanner<'file> {
    file: &'file dyn File,
    chunk_bytes: usize,
    /// Start of the next record in the file.
    position: u64,
    /// Start of the next record in the buffer.
    at: usize,
    buffer: Vec<u8>,
    file_end: u64,
}

/// What a [`Scanner`] finds at its position.
pub(super) enum ScanResult<'buffer> {
    /// A record, and its end.
    Record { record: Record<'buffer>, end: u64 },
    /// No valid record. The scanner does not advance.
    Refused(Refusal),
    /// The end of the file, right behind a record.
    End,
}

impl<'file> Scanner<'file> {
    /// Creates a scanner from `position` to the current end of the file that reads `chunk_bytes` at
    /// once.
    pub(super) fn new(
        file: &'file dyn File,
        position: u64,
        chunk_bytes: usize,
    ) -> io::Result<Self> {
        Ok(Self { file, chunk_bytes, position, at: 0, buffer: Vec::new(), file_end: file.len()? })
    }

    pub(super) fn next(&mut self) -> io::Result<ScanResult<'_>> {
        self.fill(HEAD_BYTES)?;
        if self.at == self.buffer.len() {
            return Ok(ScanResult::End);
        }

        // The length is already checked, so the limits and the size of the file bound the
        // allocation.
        if let Ok(needed) = length_of(&self.buffer[self.at..]) {
            self.fill(needed)?;
        }

        Ok(match Record::decode(self.position, &self.buffer[self.at..]) {
            Ok((record, taken)) => {
                self.at += taken;
                self.position += taken as u64;
                ScanResult::Record { record, end: self.position }
            }
            Err(refusal) => ScanResult::Refused(refusal),
        })
    }

    /// Fills the buffer with at least `needed` bytes, or with all that the file has.
    fn fill(&mut self, needed: usize) -> io::Result<()> {
        let present = self.buffer.len() - self.at;
        if present >= needed {
            return Ok(());
        }

        self.buffer.drain(..self.at);
        self.at = 0;

        let from = self.position + present as u64;
        let left = usize::try_from(self.file_end.saturating_sub(from)).unwrap_or(usize::MAX);
        let more = (needed - present).max(self.chunk_bytes).min(left);

        self.buffer.resize(present + more, 0);
        let count = self.file.read_at(from, &mut self.buffer[present..])?;
        self.buffer.truncate(present + count);
        whitening::apply(from, &mut self.buffer[present..]);
        Ok(())
    }
}
