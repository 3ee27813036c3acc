//! Ghost state of the model: the replies to clients and the promises between members, against which
//! the properties are checked.
//!
//! The invariants between members are those of `kv_audit`. The replies to clients are
//! recorded here.

use std::str::FromStr;

use kv_audit::{Logs, Promises};
use kv_core::{NodeId, Offset};
use strum::{IntoStaticStr, VariantArray};

use crate::interned::internable;
use crate::wal::{Item, length};

/// A property of the model, with the rules that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr, VariantArray)]
pub enum Property {
    /// At most one process writes in an epoch (R1, R11, R12).
    #[strum(serialize = "one writer per epoch")]
    OneWriter,
    /// All members commit the same entry at an offset (R4, R6).
    #[strum(serialize = "one log")]
    OneLog,
    /// A committed entry is never removed, and every new writer has it (R5, R13 to R15).
    #[strum(serialize = "committed stays")]
    CommittedStays,
    /// A member's promised epoch never decreases (R3).
    #[strum(serialize = "promises stay")]
    PromisesStay,
    /// A reply to a writer or an elector reports only synced data (R3, R4, R13).
    #[strum(serialize = "replies are synced")]
    ReportedIsSynced,
    /// Every acknowledged write is on Q disks (R6, R8).
    #[strum(serialize = "acknowledged on Q disks")]
    OnQuorum,
    /// The current writer has every acknowledged write.
    #[strum(serialize = "no lost write")]
    NoLostWrite,
    /// A write that completed as `fail` is never committed (R10).
    #[strum(serialize = "no phantom")]
    NoPhantom,
    /// A read at the writer reflects every write acknowledged before it began (R15, R16).
    #[strum(serialize = "linearizable")]
    Linearizable,
    /// A compare-and-set takes effect only on the expected value (R37).
    #[strum(serialize = "conditions hold")]
    Conditions,
    /// The core's own assertions.
    #[strum(serialize = "assertions of the core")]
    Assertions,
}

impl Property {
    /// All properties, in the order of their declaration.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Name in tables.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Name on the command line.
    fn argument(&self) -> String {
        self.name().replace(' ', "-")
    }

    /// The property in one sentence.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::OneWriter => "no two processes write in one epoch",
            Self::OneLog => "at each offset all members commit the same entry",
            Self::CommittedStays => {
                "no member removes a committed entry, and every new writer has it"
            }
            Self::PromisesStay => "a promise is never lowered",
            Self::ReportedIsSynced => "a reply to a writer or an elector reports only synced data",
            Self::OnQuorum => "a write is on Q disks when it is acknowledged",
            Self::NoLostWrite => {
                "a serving writer that the record names has every acknowledged write"
            }
            Self::NoPhantom => "a write that ended as fail is never committed",
            Self::Linearizable => {
                "a read at the writer shows every write that was acknowledged before it began"
            }
            Self::Conditions => {
                "a compare-and-set succeeds only on the expected value, and fails only on a \
                 committed one"
            }
            Self::Assertions => "the assertions of kv_core hold",
        }
    }
}

/// Parse error: unknown name of a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the properties are {}", all_arguments().join(", "))]
pub struct UnknownProperty;

fn all_arguments() -> Vec<String> {
    Property::ALL.iter().map(Property::argument).collect()
}

impl FromStr for Property {
    type Err = UnknownProperty;

    fn from_str(name: &str) -> Result<Self, UnknownProperty> {
        Self::ALL
            .iter()
            .copied()
            .find(|property| property.argument().eq_ignore_ascii_case(name))
            .ok_or(UnknownProperty)
    }
}

/// A set of properties.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ViolatedProperties(u16);

impl ViolatedProperties {
    pub fn insert(&mut self, property: Property) {
        self.0 |= 1 << property as u16;
    }

    pub fn has(self, property: Property) -> bool {
        self.0 & (1 << property as u16) != 0
    }
}

/// A write and its offset in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LoggedWrite {
    pub offset: Offset,
    pub item: Item,
}

impl LoggedWrite {
    /// Whether the log contains the write at or below `upto`.
    pub fn is_in(self, log: &[Item], upto: Offset) -> bool {
        self.offset <= upto && log.get(length(self.offset.previous())) == Some(&self.item)
    }
}

/// A read that has begun and is not answered yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WaitingRead {
    /// The member that has the request.
    pub node: NodeId,
    pub request: u64,
    /// The oldest write that it may return.
    pub floor: Option<LoggedWrite>,
}

/// History that only the checks read. The replicas cannot see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct GhostState {
    pub logs: Logs,
    pub promises: Promises,
    /// The writes that ended as `ok`, sorted by offset.
    pub acknowledged: Vec<LoggedWrite>,
    /// The values of the writes that ended as `fail`.
    pub failed: Vec<u8>,
    /// Every value that any member has committed.
    pub committed: Vec<u8>,
    /// The `quorum` reads, and those of failed compare-and-sets.
    pub reads: Vec<WaitingRead>,
    /// For each failed compare-and-set without a reply, by request: the write that it saw.
    pub compared: Vec<(u64, LoggedWrite)>,
}

internable!(GhostState);

impl GhostState {
    /// The oldest write that a read starting now may return: the newest acknowledged write. Writes
    /// that earlier reads returned are committed, so [`Property::CommittedStays`] covers them.
    pub fn floor(&self) -> Option<LoggedWrite> {
        self.acknowledged.last().copied()
    }

    /// Records that a read begins now.
    pub fn begin_read(&mut self, node: NodeId, request: u64) {
        self.reads.push(WaitingRead { node, request, floor: self.floor() });
    }

    /// Records that a write ended as `fail`. Returns whether no member has committed its value.
    pub fn fail(&mut self, value: u8) -> bool {
        if !self.failed.contains(&value) {
            self.failed.push(value);
            // Sorted, so that states do not differ merely in the order of events.
            self.failed.sort_unstable();
        }
        !self.committed.contains(&value)
    }

    /// Records that a member committed a value. Returns whether its write has not ended as `fail`.
    pub fn commit(&mut self, value: u8) -> bool {
        if value == 0 {
            return true; // An `EpochStart`, which no client has written.
        }

        if !self.committed.contains(&value) {
            self.committed.push(value);
            self.committed.sort_unstable();
        }
        !self.failed.contains(&value)
    }
}
