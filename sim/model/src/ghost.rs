//! Ghost state of the model: the replies to clients and the promises between members, against which
//! the properties are checked.
//!
//! The invariants between members are those of `kv_audit`. The replies to clients are
//! recorded here.

use std::str::FromStr;

use kv_audit::{Logs, Promises};
use kv_core::{NodeId, Offset};

use crate::interned::kept;
use crate::wal::{Item, length};

/// A property of the model, with the rules that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Property {
    /// R1, R11, R12.
    OneWriter,
    /// R4, R6.
    OneLog,
    /// R5, R13 to R15.
    CommittedStays,
    /// R3.
    PromisesStay,
    /// R3, R4, R13.
    ToldIsSynced,
    /// R6, R8.
    OnQuorum,
    NoLostWrite,
    /// R10.
    NoPhantom,
    /// R15, R16.
    Linearizable,
    /// R37.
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
        Self::ToldIsSynced,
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
            Self::ToldIsSynced => (
                "replies are synced",
                "a reply to a writer or an elector names only data that is on the disk",
            ),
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
                "a compare-and-set follows the value that it expected; a failed one waits for the entry that it saw",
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

kept!(GhostState);

impl GhostState {
    /// The oldest write that a read that begins now may return: the newest acknowledged write.
    /// Writes that earlier reads returned are committed, and another property covers that they
    /// stay.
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
