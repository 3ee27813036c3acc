//! The segment files of a log: their names, their headers, and their creation.
//!
//! ```text
//!  0       8         9      10      16         24         32         40
//!  | magic | version | kind | zeros | sequence | end of   | promised | offset of the   |
//!  | 8 byte| u8      | u8   |       | u64      | previous | u64      | last entry: u64 |
//!
//!  48        56        64       72       76          80                                  80 + 16 n
//!  | suspect | suspect | runs:  | crc of | crc of    | n runs of the log before:         | records…
//!  | file    | byte    | n, u64 | runs   | all before| epoch u64, first offset u64       |
//! ```
//!
//! The header has the state of the log before the file, and the versions of all earlier entries. So
//! a file can be read without its predecessors. The header also has the byte at which the records
//! of the previous file end. There are two kinds:
//! 0. the file continues the previous one, which must agree with its header;
//! 1. the log is **restarted**: its state is the one in the header, whatever earlier files contain.
//!    They are to be removed.
//!
//! A file is written under a temporary name, synced and then renamed, so a file with a final name
//! has a complete header. The next one is created only when all of the previous one is durable.

use std::io;
use std::sync::Arc;

use bytes::Buf as _;
use kv_core::{Epoch, Offset};

use super::log_state::{LogState, RUN_BYTES, decode_runs, encode_runs};
use super::{LogPosition, WalError};
use crate::fs::files::{self, UNFINISHED};
use crate::fs::{Context as _, File, FileSystem};

/// The log's directory in the data directory.
pub(super) const DIR: &str = "wal";
/// Size in bytes of the header without the runs.
const HEADER_BYTES: usize = 80;
/// Size in bytes of the header without the checksum at its end.
const CHECKED_BYTES: usize = HEADER_BYTES - 4;

const MAGIC: &[u8; 8] = b"splitwal";
const VERSION: u8 = 2;
/// Prefix of the names of files in format 1, which were directly in the data directory.
const OLD_PREFIX: &str = "wal-";
/// The number of the first file of a log.
pub(super) const FIRST: u64 = 1;

const _: () = assert!(HEADER_BYTES.is_multiple_of(super::record::ALIGN_BYTES));
const _: () = assert!(RUN_BYTES.is_multiple_of(super::record::ALIGN_BYTES));

/// Header of a file, without the runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) sequence: u64,
    /// Whether earlier files are ignored.
    pub(super) is_restart: bool,
    /// End of the records in the previous file.
    pub(super) previous_end: u64,
    promised: Epoch,
    /// The last entry before this file.
    pub(super) end: Offset,
    pub(super) suspect: Option<LogPosition>,
    runs: u64,
    runs_crc: u32,
}

impl Header {
    fn new(sequence: u64, kind: Kind, log_state: &LogState, runs: &[u8]) -> Self {
        let (is_restart, previous_end) = match kind {
            Kind::Next { previous_end } => (false, previous_end),
            Kind::Restart => (true, 0),
        };

        Self {
            sequence,
            is_restart,
            previous_end,
            promised: log_state.promised,
            end: log_state.versions.end().offset,
            suspect: log_state.suspect,
            runs: (runs.len() / RUN_BYTES) as u64,
            runs_crc: crc32fast::hash(runs),
        }
    }

    /// Start of the records.
    pub(super) fn records_from(&self) -> u64 {
        HEADER_BYTES as u64 + self.runs * RUN_BYTES as u64
    }

    /// Whether the header describes a log in this state.
    pub(super) fn agrees(&self, log_state: &LogState) -> bool {
        let kind = Kind::Next { previous_end: self.previous_end };
        let mut expected =
            Self::new(self.sequence, kind, log_state, &encode_runs(&log_state.versions));
        if self.follows_damage() {
            expected.suspect = self.suspect;
        }
        expected == *self
    }

    /// Whether the previous file ends where its tail was found damaged.
    pub(super) fn follows_damage(&self) -> bool {
        let end = LogPosition { file: self.sequence - 1, byte: self.previous_end };
        self.suspect == Some(end)
    }

    fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[8] = VERSION;
        bytes[9] = u8::from(self.is_restart);

        let suspect = self.suspect.unwrap_or_default();
        let numbers = [
            self.sequence,
            self.previous_end,
            self.promised.0,
            self.end.0,
            suspect.file,
            suspect.byte,
            self.runs,
        ];
        for (number, place) in numbers.iter().zip(bytes[16..72].as_chunks_mut().0) {
            *place = number.to_le_bytes();
        }
        bytes[72..76].copy_from_slice(&self.runs_crc.to_le_bytes());

        let crc = crc32fast::hash(&bytes[..CHECKED_BYTES]);
        bytes[CHECKED_BYTES..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8; HEADER_BYTES]) -> Option<Self> {
        let mut numbers = &bytes[16..CHECKED_BYTES];
        let header = Self {
            sequence: numbers.get_u64_le(),
            is_restart: bytes[9] == 1,
            previous_end: numbers.get_u64_le(),
            promised: Epoch(numbers.get_u64_le()),
            end: Offset(numbers.get_u64_le()),
            suspect: Some(LogPosition { file: numbers.get_u64_le(), byte: numbers.get_u64_le() })
                .filter(|position| position.file > 0),
            runs: numbers.get_u64_le(),
            runs_crc: numbers.get_u32_le(),
        };

        // Encoding it again checks the magic, the version, the zeros and the checksum at once.
        (header.encode() == *bytes).then_some(header)
    }
}

/// Relation of a file to the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Continues at the end of the previous file's records.
    Next { previous_end: u64 },
    /// Restarts the log.
    Restart,
}

/// An open file of the log.
#[derive(Clone)]
pub(super) struct Segment {
    pub(super) header: Header,
    pub(super) name: String,
    pub(super) file: Arc<dyn File>,
}

/// Reads a file's header, and the state of the log before the file.
fn read_header(name: &str, sequence: u64, file: &dyn File) -> Result<(Header, LogState), WalError> {
    let damaged = || WalError::Header { file: name.to_owned() };

    let mut bytes = [0; HEADER_BYTES];
    let count = file.read_at(0, &mut bytes).context("read the log")?;
    if let Some(version) = other_version(&bytes) {
        return Err(WalError::Version { file: name.to_owned(), version });
    }
    let header = Header::decode(&bytes)
        .filter(|header| header.sequence == sequence && count == HEADER_BYTES)
        .ok_or_else(damaged)?;

    // The size of the file bounds the allocation.
    let len = file.len().context("read the log")?;
    if header.runs > (len - HEADER_BYTES as u64) / RUN_BYTES as u64 {
        return Err(damaged());
    }
    let mut runs = vec![0; header.runs as usize * RUN_BYTES];
    file.read_at(HEADER_BYTES as u64, &mut runs).context("read the log")?;
    if crc32fast::hash(&runs) != header.runs_crc {
        return Err(damaged());
    }

    let versions = decode_runs(&runs, header.end).ok_or_else(damaged)?;
    let log_state = LogState { promised: header.promised, versions, suspect: header.suspect };
    Ok((header, log_state))
}

/// The version of an intact header that another version of this program wrote.
fn other_version(bytes: &[u8; HEADER_BYTES]) -> Option<u8> {
    // The header of format 1 was shorter.
    let checked = if bytes[8] == 1 { 60 } else { CHECKED_BYTES };
    let crc = crc32fast::hash(&bytes[..checked]).to_le_bytes();
    let is_whole = bytes[..8] == *MAGIC && bytes[checked..checked + 4] == crc;
    (is_whole && bytes[8] != VERSION).then_some(bytes[8])
}

/// The files of a log in a directory.
#[derive(Default)]
pub(super) struct LogFiles {
    /// The files to replay, in order.
    pub(super) segments: Vec<Segment>,
    /// State of the log before the first of them.
    pub(super) log_state: LogState,
    /// The names of files from before the log was restarted, in order.
    pub(super) outdated: Vec<String>,
    pub(super) unfinished: Vec<String>,
}

/// Finds the files of a log. Changes nothing.
pub(super) fn find(file_system: &dyn FileSystem) -> Result<LogFiles, WalError> {
    let top = file_system.list("").context("find the log")?;
    if let Some(file) = top.into_iter().find(|name| name.starts_with(OLD_PREFIX)) {
        return Err(WalError::UnknownFile { file });
    }

    let mut found = LogFiles::default();
    let mut sequences = Vec::new();
    for file in file_system.list(DIR).context("find the log")? {
        let name = format!("{DIR}/{file}");
        match sequence_of(&file) {
            Some(sequence) => sequences.push(sequence),
            None if file.ends_with(UNFINISHED) => found.unfinished.push(name),
            None => return Err(WalError::UnknownFile { file: name }),
        }
    }

    // From the last file back to the first, or to the one that restarted the log.
    let mut successor = None;
    while let Some(sequence) = sequences.pop() {
        if let Some(successor) = successor
            && sequence + 1 < successor
        {
            return Err(WalError::Missing { file: name_of(successor - 1) });
        }

        let name = name_of(sequence);
        let file = file_system.open(&name).context("open the log")?;
        let (header, log_state) = read_header(&name, sequence, file.as_ref())?;
        found.log_state = log_state;
        found.segments.push(Segment { header, name, file });

        if header.is_restart {
            break;
        }
        successor = Some(sequence);
    }

    found.segments.reverse();
    found.outdated = sequences.into_iter().map(name_of).collect();
    Ok(found)
}

/// Creates the first file of a log.
pub(super) async fn begin_first(file_system: &dyn FileSystem) -> Result<Segment, WalError> {
    let kind = Kind::Next { previous_end: 0 };
    Ok(begin(file_system, FIRST, kind, &LogState::default()).await.context("create the log")?)
}

/// Creates a file. It and its name are durable afterwards.
pub(super) async fn begin(
    file_system: &dyn FileSystem,
    sequence: u64,
    kind: Kind,
    log_state: &LogState,
) -> io::Result<Segment> {
    let runs = encode_runs(&log_state.versions);
    let header = Header::new(sequence, kind, log_state, &runs);
    let name = name_of(sequence);

    write_whole(file_system, &name, |file| {
        file.write_at(0, &header.encode())?;
        file.write_at(HEADER_BYTES as u64, &runs)
    })
    .await?;

    let file = file_system.open(&name)?;
    Ok(Segment { header, name, file })
}

/// Writes a file atomically. It and its name are durable afterwards.
pub(super) async fn write_whole(
    file_system: &dyn FileSystem,
    name: &str,
    write: impl FnOnce(&dyn File) -> io::Result<()>,
) -> io::Result<()> {
    files::replace(file_system, name, write).await?;
    file_system.sync_names().await
}

/// Removes files in order, and makes each removal durable before the next one, so that a crash
/// leaves no gap.
pub(super) async fn remove(file_system: &dyn FileSystem, names: &[String]) -> io::Result<()> {
    for name in names {
        file_system.remove(name)?;
        file_system.sync_names().await?;
    }
    Ok(())
}

/// The name of a file. Names sort in the order of their numbers.
pub(super) fn name_of(sequence: u64) -> String {
    format!("{DIR}/{sequence:010}")
}

/// A position with the name of its file.
pub(super) fn named(position: LogPosition) -> (String, u64) {
    (name_of(position.file), position.byte)
}

/// The number of a file, if its name is exactly that of a log file.
pub(super) fn sequence_of(file: &str) -> Option<u64> {
    let sequence = file.parse().ok().filter(|sequence| *sequence >= FIRST)?;
    (format!("{sequence:010}") == file).then_some(sequence)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use kv_core::LogEpochs;

    use super::*;
    use crate::fs::memory::MemoryFileSystem;

    const NEXT: Kind = Kind::Next { previous_end: 80 };

    /// A log of two runs.
    fn log_state() -> LogState {
        let run = |epoch, first, last| (Epoch(epoch), Offset(first), Offset(last));
        LogState {
            promised: Epoch(4),
            versions: LogEpochs::from_runs(&[run(1, 1, 3), run(3, 4, 5)]),
            suspect: Some(LogPosition { file: 1, byte: 80 }),
        }
    }

    /// A directory with files of these numbers.
    async fn dir(sequences: &[u64]) -> MemoryFileSystem {
        let dir = MemoryFileSystem::default();
        for &sequence in sequences {
            begin(&dir, sequence, NEXT, &log_state()).await.unwrap();
        }
        dir
    }

    fn refusal(dir: &MemoryFileSystem) -> WalError {
        find(dir).map(|_| ()).unwrap_err()
    }

    fn content(dir: &MemoryFileSystem, name: &str) -> Vec<u8> {
        let file = dir.open(name).unwrap();
        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read_at(0, &mut bytes).unwrap();
        bytes
    }

    #[tokio::test]
    async fn segment_header_has_the_log_state() {
        let dir = dir(&[7]).await;
        let found = find(&dir).unwrap();
        assert_eq!(found.log_state, log_state());

        let header = found.segments[0].header;
        assert!(header.agrees(&log_state()));
        assert_eq!((header.sequence, header.previous_end), (7, 80));
        assert_eq!(header.records_from(), content(&dir, "wal/0000000007").len() as u64);

        for other in [
            LogState { promised: Epoch(5), ..log_state() },
            LogState { versions: LogEpochs::default(), ..log_state() },
            LogState { suspect: None, ..log_state() },
        ] {
            assert!(!header.agrees(&other));
        }
    }

    #[tokio::test]
    async fn files_from_before_a_restart_do_not_matter() {
        let dir = dir(&[1, 2, 5]).await;
        begin(&dir, 6, Kind::Restart, &log_state()).await.unwrap();
        begin(&dir, 7, NEXT, &log_state()).await.unwrap();
        // Not even if they are damaged.
        dir.open("wal/0000000005").unwrap().set_len(10).unwrap();

        let found = find(&dir).unwrap();
        let names: Vec<_> = found.segments.iter().map(|segment| &segment.name).collect();
        assert_eq!(names, ["wal/0000000006", "wal/0000000007"]);
        assert_eq!(found.outdated, [1, 2, 5].map(name_of));
    }

    #[tokio::test]
    async fn leading_files_may_be_gone_and_others_may_not() {
        let found = find(&dir(&[3, 4, 5]).await).unwrap();
        assert_eq!(found.segments.len(), 3);

        for sequences in [&[3, 5][..], &[1, 3, 5, 6], &[1, 2, 5, 6]] {
            let error = refusal(&dir(sequences).await);
            assert!(matches!(error, WalError::Missing { .. }), "{error}");
            assert!(error.to_string().contains("wal/0000000004"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_file_of_another_version_is_refused_as_such() {
        for (version, checked) in [(1, 60), (3, 76)] {
            let dir = dir(&[1]).await;
            let mut header = content(&dir, "wal/0000000001");
            header[8] = version;
            let crc = crc32fast::hash(&header[..checked]);
            header[checked..checked + 4].copy_from_slice(&crc.to_le_bytes());
            let file = dir.open("wal/0000000001").unwrap();
            file.write_at(0, &header).unwrap();

            let error = refusal(&dir);
            let is_named = |named: u8| named == version;
            assert_matches!(error, WalError::Version { version, .. } if is_named(version));
        }
    }

    #[tokio::test]
    async fn a_damaged_header_is_named_whichever_bit_it_is() {
        let dir = dir(&[1]).await;
        let whole = content(&dir, "wal/0000000001");
        let file = dir.open("wal/0000000001").unwrap();

        for bit in 0..whole.len() * 8 {
            let mut header = whole.clone();
            header[bit / 8] ^= 1 << (bit % 8);
            file.write_at(0, &header).unwrap();
            let error = refusal(&dir);
            assert!(matches!(error, WalError::Header { .. }), "{error}");
            assert!(error.to_string().contains("wal/0000000001"));
        }

        for len in 0..whole.len() {
            file.write_at(0, &whole).unwrap();
            file.set_len(len as u64).unwrap();
            let error = refusal(&dir);
            assert!(matches!(error, WalError::Header { .. }), "{error}");
        }
    }

    #[tokio::test]
    async fn a_file_under_the_name_of_another_is_refused() {
        let dir = dir(&[1]).await;
        let header = content(&dir, "wal/0000000001");
        let file = dir.open("wal/0000000002").unwrap();
        file.write_at(0, &header).unwrap();

        let error = refusal(&dir);
        assert!(matches!(error, WalError::Header { .. }), "{error}");
    }

    #[tokio::test]
    async fn a_log_file_that_is_not_known_is_named() {
        for name in ["wal/2", "wal/0000000002.bak", "wal/x", "wal/0000000000", "wal-0000000001"] {
            let dir = dir(&[1]).await;
            dir.open(name).unwrap();
            let error = refusal(&dir);
            assert!(error.to_string().contains(name), "{error}");
        }
    }

    #[tokio::test]
    async fn a_log_of_very_many_epochs_goes_into_a_header() {
        let runs = (1..=1_000_000).map(|number| (Epoch(number), Offset(number), Offset(number)));
        let versions = LogEpochs::from_runs(&runs.collect::<Vec<_>>());
        let dir = MemoryFileSystem::default();
        let log_state = LogState { versions, ..LogState::default() };
        begin(&dir, 1, Kind::Restart, &log_state).await.unwrap();

        assert!(find(&dir).unwrap().log_state == log_state);

        // A header with more runs than the file has causes no allocation.
        let file = dir.open("wal/0000000001").unwrap();
        file.set_len(1000).unwrap();
        assert_matches!(refusal(&dir), WalError::Header { .. });
    }
}
