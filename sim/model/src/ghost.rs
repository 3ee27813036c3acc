//! Ghost state of the model: the replies to clients and the promises between members, against which
//! the properties are checked.
//!
//! The invariants between members are those of `kv_audit`. The replies to clients are
//! recorded here.

use std::str::FromStr;

use kv_audit::{Logs, Promises};
use kv_core::{NodeId, Offset};

use crate::interned::internable;
use crate::wal::{Item, length};

/// A property of the model, with the rules that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Property {
    /// At most one process writes in an epoch (R1, R11, R12).
    OneWriter,
    /// All members commit the same entry at an offset (R4, R6).
    OneLog,
    /// A committed entry is never removed, and every new writer has it (R5, R13 to R15).
    CommittedStays,
    /// A member's promised epoch never decreases (R3).
    PromisesStay,
    /// A reply to a writer or an elector reports only synced data (R3, R4, R13).
    ReportedIsSynced,
    /// Every acknowledged write is on Q disks (R6, R8).
    OnQuorum,
    /// The current writer has every acknowledged write.
    NoLostWrite,
    /// A write that completed as `fail` is never committed (R10).
    NoPhantom,
    /// A read at the writer reflects every write acknowledged before it began (R15, R16).
    Linearizable,
    /// A compare-and-set takes effect only on the expected value (R37).
    Conditions,
    /// The core's own assertions.
    Assertions,
}

impl Property {
    pub const ALL: [Self; 11] = [
        Self::OneWriter,
        Self::OneLog,
        Self::CommittedStays,
        Self::PromisesStay,
        Self::ReportedIsSynced,
        Self::OnQuorum,
        Self::NoLostWrite,
        Self::NoPhantom,
        Self::Linearizable,
        Self::Conditions,
        Self::Assertions,
    ];

    /// Name in tables and, with hyphens, on the command line.
    pub fn name(self) -> &'static str {
        self.texts().0
    }

    /// The property in one sentence.
    pub fn meaning(self) -> &'static str {
        self.texts().1
    }

    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::OneWriter => ("one writer per epoch", "no two processes write in one epoch"),
            Self::OneLog => ("one log", "at each offset all members commit the same entry"),
            Self::CommittedStays => (
                "committed stays",
                "no member removes a committed entry, and every new writer has it",
            ),
            Self::PromisesStay => ("promises stay", "a promise is never lowered"),
            Self::ReportedIsSynced => {
                ("replies are synced", "a reply to a writer or an elector reports only synced data")
            }
            Self::OnQuorum => {
                ("acknowledged on Q disks", "a write is on Q disks when it is acknowledged")
            }
            Self::NoLostWrite => (
                "no lost write",
                "a serving writer that the record names has every acknowledged write",
            ),
            Self::NoPhantom => ("no phantom", "a write that ended as fail is never committed"),
            Self::Linearizable => (
                "linearizable",
                "a read at the writer shows every write that was acknowledged before it began",
            ),
            Self::Conditions => (
                "conditions hold",
                "a compare-and-set succeeds only on the expected value, and fails only on a committed one",
            ),
            Self::Assertions => ("assertions of the core", "the assertions of kv_core hold"),
        }
    }
}

impl FromStr for Property {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let is_named = |known: &Self| known.name().replace(' ', "-").eq_ignore_ascii_case(name);
        Self::ALL.into_iter().find(is_named).ok_or_else(|| {
            let names = Self::ALL.map(|known| known.name().replace(' ', "-"));
            format!("the properties are {}", names.join(", "))
        })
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
pub struct Placed {
    pub offset: Offset,
    pub item: Item,
}

impl Placed {
    /// Whether the log contains the write at or below `upto`.
    pub fn is_in(self, log: &[Item], upto: Offset) -> bool {
        self.offset <= upto && log.get(length(self.offset.previous())) == Some(&self.item)
    }
}

/// History that only the checks read. The replicas cannot see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct GhostState {
    pub logs: Logs,
    pub promises: Promises,
    pub acknowledged: Vec<Placed>,
    /// The values of the writes that ended as `fail`.
    pub failed: Vec<u8>,
    /// Every value that any member has committed.
    pub committed: Vec<u8>,
    /// For each waiting `quorum` read, by member and request: the oldest write that it may return.
    pub reads: Vec<(NodeId, u64, Option<Placed>)>,
    /// For each failed compare-and-set without a reply, by request: the write that it saw.
    pub compared: Vec<(u64, Placed)>,
}

internable!(GhostState);

impl GhostState {
    /// The oldest write that a read starting now may return: the newest acknowledged write. Writes
    /// that earlier reads returned are committed, so [`Property::CommittedStays`] covers them.
    pub fn floor(&self) -> Option<Placed> {
        self.acknowledged.last().copied()
    }

    /// Records that a write ended as `fail`. Returns whether no member has committed its value.
    pub fn fail(&mut self, value: u8) -> bool {
        if !self.failed.contains(&value) {
            self.failed.push(value);
            self.failed.sort_unstable();
        }
        !self.committed.contains(&value)
    }

    /// Records that a member committed a value. Returns whether its write has not ended as `fail`.
    pub fn commit(&mut self, value: u8) -> bool {
        if value != 0 && !self.committed.contains(&value) {
            self.committed.push(value);
            self.committed.sort_unstable();
        }
        value == 0 || !self.failed.contains(&value)
    }
}
