//! Bounds of the exploration. Each bound limits how often a kind of event may occur in a run. The
//! model checker explores every run within the bounds.

use kv_core::{Fencing, election_quorum};
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// Maximum number of voters. With more, no exploration finishes in reasonable time.
pub const VOTERS_MAX: usize = 5;

/// Maximum of every other bound, so that the value of a write has one digit.
pub const BOUND_MAX: u8 = 9;

/// Number of times that each kind of event may happen in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Budget {
    /// Client writes, each with a distinct value.
    pub writes: u8,
    /// Members that crash and restart; data that was not synced is lost.
    pub crashes: u8,
    /// Members that crash and restart on an empty disk, or on an older copy (R40).
    pub replaced_disks: u8,
    /// Sessions that the coordination service expires.
    pub lost_sessions: u8,
    /// Rollbacks that a writer proposes after its commit timeout (R9).
    pub rollbacks: u8,
    /// Times that a writer steps down after its quorum timeout (R17).
    pub releases: u8,
    /// Election retries after a backoff (`Timer::Backoff`), which may act on stale observations.
    pub retries: u8,
    /// Steps whose disk writes are synced in a later step.
    pub slow_syncs: u8,
    /// `quorum` reads, which span several steps. Instantaneous `lease` reads are checked in every
    /// state, and need no budget.
    pub reads: u8,
    /// How many of the writes may be compare-and-sets (R37).
    #[serde(default)]
    pub conditions: u8,
}

impl Budget {
    /// All bounds, with the names of their flags.
    pub fn named(&self) -> [(&'static str, u8); 10] {
        [
            ("writes", self.writes),
            ("crashes", self.crashes),
            ("replaced-disks", self.replaced_disks),
            ("lost-sessions", self.lost_sessions),
            ("rollbacks", self.rollbacks),
            ("releases", self.releases),
            ("retries", self.retries),
            ("slow-syncs", self.slow_syncs),
            ("reads", self.reads),
            ("conditions", self.conditions),
        ]
    }
}

impl std::fmt::Display for Budget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let counts = self.named().map(|(name, count)| format!("{name} = {count}"));
        f.write_str(&counts.join(", ").replace('-', " "))
    }
}

/// The configuration of the shard, and the limits of an exploration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bounds {
    /// Number of voters (N).
    pub voters: u8,
    /// Write quorum (Q).
    pub quorum: u8,
    #[serde(with = "fencing_name")]
    pub fencing: Fencing,
    /// The highest epoch. The first writer has epoch 1; each election or rollback uses one more.
    pub epochs: u8,
    #[serde(flatten)]
    pub budget: Budget,
    /// Whether equivalent states are merged (`reduction.rs`).
    #[serde(rename = "reduction")]
    pub reduces: bool,
    /// Whether only one of several states that differ in member names is explored (`symmetry.rs`).
    #[serde(rename = "symmetry")]
    pub symmetric: bool,
    /// Whether a session may end before its lease. That happens when clocks drift beyond the
    /// allowed bound.
    pub bad_clocks: bool,
}

impl Bounds {
    /// Preset that CI explores completely: three voters, two values, three epochs, a lost session,
    /// a crash and a rollback.
    pub const QUICK: Self = Self {
        voters: 3,
        quorum: 2,
        fencing: Fencing::Epoch,
        epochs: 3,
        budget: Budget {
            writes: 2,
            crashes: 1,
            replaced_disks: 0,
            lost_sessions: 1,
            rollbacks: 1,
            releases: 0,
            retries: 0,
            slow_syncs: 0,
            reads: 0,
            conditions: 0,
        },
        reduces: true,
        symmetric: true,
        bad_clocks: false,
    };

    /// Presets for a developer's machine, explored in sequence: `QUICK` with a second lost session,
    /// `QUICK` with a second crash, and four voters with either a rollback or a crash. Combining
    /// these takes too much time and memory.
    pub const DEEP: [Self; 6] = {
        let quick = Self::QUICK.budget;
        let rollback = Budget { crashes: 0, ..quick };
        let crash = Budget { writes: 1, rollbacks: 0, ..quick };
        [
            Self::QUICK.with(Budget { lost_sessions: 2, ..quick }),
            Self::QUICK.with(Budget { crashes: 2, ..quick }),
            Self::four_voters(2).with(rollback),
            Self::four_voters(3).with(rollback),
            Self::four_voters(2).with(crash),
            Self::four_voters(3).with(crash),
        ]
    };

    const fn four_voters(quorum: u8) -> Self {
        Self { voters: 4, quorum, ..Self::QUICK }
    }

    pub const fn with(self, budget: Budget) -> Self {
        Self { budget, ..self }
    }

    /// Checks that every bound is in range and has an effect.
    ///
    /// # Errors
    /// Names the first bound that is out of range or has no effect, or an invalid quorum.
    pub fn check(&self) -> Result<(), Error> {
        let ranges = [
            ("voters", self.voters, 1, VOTERS_MAX as u8),
            ("quorum", self.quorum, 1, self.voters),
            ("epochs", self.epochs, 1, BOUND_MAX),
        ];
        let budget = self.budget.named().map(|(bound, given)| (bound, given, 0, BOUND_MAX));
        for (bound, given, least, most) in ranges.into_iter().chain(budget) {
            if !(least..=most).contains(&given) {
                return Err(Error::OutOfRange { bound, given, least, most });
            }
        }

        if self.budget.rollbacks > 0 && self.epochs < 2 {
            return Err(Error::Idle { bound: "rollbacks", needs: "a second epoch (--epochs 2)" });
        }

        if self.bad_clocks && self.budget.lost_sessions == 0 {
            return Err(Error::Idle {
                bound: "bad-clocks",
                needs: "a lost session (--lost-sessions 1)",
            });
        }

        self.election_quorum().map(|_| ())
    }

    /// Whether messages that their receivers will ignore are pruned. This relies on promises, so it
    /// does not apply to the unfenced protocol.
    pub fn prunes(&self) -> bool {
        self.reduces && self.fencing == Fencing::Epoch
    }

    /// The election quorum (E).
    ///
    /// # Errors
    /// If the write quorum is invalid for the number of voters.
    pub fn election_quorum(&self) -> Result<usize, Error> {
        Ok(election_quorum(usize::from(self.voters), usize::from(self.quorum), None)?)
    }
}

/// Parses a fencing mode: `epoch` or `none`.
pub fn fencing_named(name: &str) -> Option<Fencing> {
    [Fencing::Epoch, Fencing::None].into_iter().find(|mode| mode.name() == name)
}

/// Serializes a fencing mode by its name.
mod fencing_name {
    use kv_core::Fencing;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(
        fencing: &Fencing,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(fencing.name())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Fencing, D::Error> {
        let name = String::deserialize(deserializer)?;
        let unknown = || D::Error::custom("`fencing` must be `epoch` or `none`");
        super::fencing_named(&name).ok_or_else(unknown)
    }
}
