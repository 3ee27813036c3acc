//! Disk faults: `disk = { node = "writer(0)", fault = "failed-fsync" }`.
//!
//! A disk fault takes effect at the first opportunity after its start. It counts as fired only when
//! the failure has happened: a sync failed, a write found no space, or power was lost during a
//! write. A node whose disk fails stops by itself and stays down until the fault ends. Then it is
//! started again on the same disk, as by an operator. If a bit flipped in an older file of the log,
//! the node must refuse to start and stays down: a restart does not restore lost data.
//!
//! | fault | effect | at its end |
//! |---|---|---|
//! | `failed-fsync` | the next sync fails, and its data is lost | the node starts again |
//! | `full` | no space is left, and the next write that needs some fails | there is space, and the node starts again |
//! | `low-space` | less than the node's reserve is free, and the disk reports that; the node must keep running | there is space |
//! | `lost-writes` | syncs report success and make nothing durable | power is lost and returns at once |
//! | `torn-tail` | power is lost during the next write to the log | the node starts again |
//! | `power-loss-in-checkpoint` | power is lost at an operation of the next checkpoints that is drawn from the seed | the node starts again |
//! | `power-loss-in-snapshot` | power is lost while a snapshot from a peer is written | the node starts again |
//! | `bit-flip` | power is lost, and a bit flips in the part that `where` names | the node starts again |
//! | `bit-flip` with `files` | the process dies, and a bit flips in a file that matches | the node starts again |
//! | `replaced` | the process dies, and its data directory is replaced by an empty one | the node starts |
//! | `old-copy` | the data directory is copied; `age` later the process dies, and the copy replaces the directory | the node starts |
//!
//! For a slow disk, use `slow_disk`.

use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use arrayvec::ArrayString;
use serde::{Deserialize, Serialize, Serializer};

use crate::problem::{did_you_mean, listed};

/// Default age of an `old-copy`.
pub(super) const COPY_AGE: Duration = Duration::from_secs(2);

/// Type of a disk fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(try_from = "String", into = "&'static str")]
#[strum(serialize_all = "kebab-case")]
pub enum DiskFault {
    /// The next sync fails, and the pages that it covered are lost.
    FailedFsync,
    /// There is no space left.
    Full,
    /// Less space is left than the node wants to keep free.
    LowSpace,
    /// Syncs report success and make nothing durable. Then power is lost.
    LostWrites,
    /// Power is lost during a write to the log.
    TornTail,
    /// Power is lost at some operation of a checkpoint.
    PowerLossInCheckpoint,
    /// Power is lost while a snapshot is received.
    PowerLossInSnapshot,
    /// A durable bit flips while the node is down.
    BitFlip(BitFlipTarget),
    /// The same in one of these files, for a system whose files have no known roles.
    #[strum(serialize = "bit-flip")]
    BitFlipIn(FilePattern),
    /// The data directory is replaced by an empty one.
    Replaced,
    /// The data directory is replaced by a copy of itself of that age, as after a restore from a
    /// backup.
    OldCopy(Duration),
}

/// Part of the data in which a bit flips.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum BitFlipTarget {
    /// A log file that is full: a later one exists.
    Sealed,
    /// The last synced bytes of the log.
    Tail,
    /// The engine's files.
    Engine,
}

/// Pattern of files, such as `wal/*.log`. It matches the end of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct FilePattern(ArrayString<80>);

impl FilePattern {
    /// Whether it matches a relative path, or a part of it that begins after a slash.
    #[must_use]
    pub fn matches(self, path: &Path) -> bool {
        let pattern = glob::Pattern::new(&self.0).expect("the text was validated");
        path.ancestors()
            .skip(1)
            .filter_map(|above| path.strip_prefix(above).ok())
            .any(|end| pattern.matches_path(end))
    }
}

/// Error: a text is not a [`FilePattern`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("\"{text}\" is no pattern of files: {why}; write one such as \"wal/*.log\"")]
pub struct InvalidFilePattern {
    text: String,
    why: &'static str,
}

impl TryFrom<String> for FilePattern {
    type Error = InvalidFilePattern;

    fn try_from(text: String) -> Result<Self, InvalidFilePattern> {
        let why = match glob::Pattern::new(&text) {
            Err(error) => error.msg,
            Ok(_) if text.is_empty() || text.starts_with(['/', '{']) || text.contains("./") => {
                "it must be a path within the node's directory"
            }
            Ok(_) => match ArrayString::from(&text) {
                Ok(pattern) => return Ok(Self(pattern)),
                Err(_) => "it is longer than 80 bytes",
            },
        };
        Err(InvalidFilePattern { text, why })
    }
}

impl fmt::Display for FilePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Serialize for FilePattern {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Error: unknown disk fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown disk fault \"{0}\"; allowed: {all} (a slow disk is \
     slow_disk = {{ node = \"writer(0)\", delay = \"50ms\" }}){advice}",
    all = listed(DiskFault::all().map(DiskFault::name)),
    advice = did_you_mean(.0, DiskFault::all().map(DiskFault::name))
)]
pub struct UnknownDiskFault(pub String);

impl FromStr for DiskFault {
    type Err = UnknownDiskFault;

    /// Finds a fault by its name. Its other fields have default values.
    fn from_str(text: &str) -> Result<Self, UnknownDiskFault> {
        Self::all()
            .find(|fault| fault.name() == text)
            .ok_or_else(|| UnknownDiskFault(text.to_owned()))
    }
}

impl TryFrom<String> for DiskFault {
    type Error = UnknownDiskFault;

    fn try_from(text: String) -> Result<Self, UnknownDiskFault> {
        text.parse()
    }
}

impl DiskFault {
    /// Name in `tolerates`, such as `disk-full`.
    pub fn full_name(self) -> String {
        format!("disk-{}", self.name())
    }

    /// Name in a file.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Age of the copy that replaces the data directory, for an `old-copy`.
    #[must_use]
    pub fn age(self) -> Option<Duration> {
        match self {
            Self::OldCopy(age) => Some(age),
            _ => None,
        }
    }

    /// Whether synced data is lost, which no system survives on several nodes at once.
    #[must_use]
    pub fn destroys_data(self) -> bool {
        self.replaces_data()
            || matches!(self, Self::LostWrites | Self::BitFlip(_) | Self::BitFlipIn(_))
    }

    /// Whether the node loses synced data and must restore it from its peers.
    #[must_use]
    pub fn replaces_data(self) -> bool {
        matches!(self, Self::Replaced | Self::OldCopy(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_matches_whole_names_at_the_end_of_a_path() {
        let pattern = |text: &str| FilePattern::try_from(text.to_owned());
        let matches = |text| pattern(text).unwrap().matches(Path::new("data/wal/01.log"));
        assert!(["*.log", "01.log", "wal/*", "data/**/0?.log"].into_iter().all(matches));
        assert!(!["1.log", "wal", "*.db"].into_iter().any(matches));
        assert!(["", "[", "/etc/*", "../*"].into_iter().all(|text| pattern(text).is_err()));
        assert!(pattern(&"x".repeat(81)).unwrap_err().to_string().contains("than 80 bytes"));
    }

    #[test]
    fn every_disk_fault_is_read_as_it_is_written() {
        for fault in DiskFault::all() {
            let read: DiskFault = fault.name().parse().unwrap();
            assert_eq!(read.name(), fault.name());
        }
        for text in ["", "slow", "failed_fsync", "full disk"] {
            let refused = text.parse::<DiskFault>().unwrap_err().to_string();
            assert!(refused.contains("full, torn-tail"), "{refused}");
        }
    }
}
