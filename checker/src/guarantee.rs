//! The guarantees of registers, with the names that scenario files and the command line use.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use strum::{Display, IntoStaticStr, VariantArray};

/// A guarantee. The module that checks it documents the exact rule.
#[derive(
    Clone,
    Copy,
    Debug,
    Eq,
    Hash,
    Ord,
    PartialEq,
    PartialOrd,
    Serialize,
    Deserialize,
    Display,
    IntoStaticStr,
    VariantArray,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Guarantee {
    /// After its own write, a session reads nothing older ([`crate::sessions::read_your_writes`]).
    ReadYourWrites,
    /// Like `ReadYourWrites`, but only while one node stays the writer
    /// ([`crate::sessions::read_your_writes`]).
    ReadYourWritesStable,
    /// A session's later reads return nothing older than its earlier ones
    /// ([`crate::sessions::monotonic_reads`]).
    MonotonicReads,
    /// A session's writes of a key take effect in its order ([`crate::sessions::write_order`]).
    MonotonicWrites,
    /// A session's write comes after the writes that the session has read
    /// ([`crate::sessions::write_order`]).
    WritesFollowReads,
    /// A quorum has synced and committed each write before its `ok`
    /// ([`crate::quorum::durability`]).
    QuorumDurability,
    /// No write is acknowledged while no quorum is connected ([`crate::quorum::connectivity`]).
    NoQuorumNoAck,
    /// After healing, every acknowledged write is still there ([`crate::quorum::lost_write`]).
    NoLostWrite,
    /// A failed write is never read or committed ([`crate::phantom`]).
    NoPhantom,
    /// All members commit the same entries, and an epoch has one writer
    /// ([`crate::quorum::one_log`]).
    OneLog,
    /// After a period without writes all live members hold the same data
    /// ([`crate::quorum::convergence`]).
    Convergence,
    /// While enough members are healthy, clients do not wait too long for a write
    /// ([`crate::quorum::availability`]).
    Availability,
    /// After the last fault each shard accepts writes again in time ([`crate::quorum::recovery`]).
    Recovery,
    /// For each key, some order of the operations explains every result ([`crate::linearizable`]).
    Linearizable,
}

impl Guarantee {
    /// Every guarantee, in the order in which they are reported.
    pub const ALL: [Self; Self::VARIANTS.len()] =
        *Self::VARIANTS.first_chunk().expect("the lengths are equal");

    /// Name in scenario files, in verdicts and on the command line.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Error for an unknown guarantee. Its message lists the known ones.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "unknown check \"{name}\"; the checks of registers are {}",
    Guarantee::ALL.map(Guarantee::name).join(", ")
)]
pub struct UnknownGuarantee {
    /// The name as given.
    pub name: String,
}

impl FromStr for Guarantee {
    type Err = UnknownGuarantee;

    /// Accepts the name in snake_case or kebab-case.
    fn from_str(name: &str) -> Result<Self, UnknownGuarantee> {
        let snake = name.replace('-', "_");
        Self::ALL
            .into_iter()
            .find(|guarantee| guarantee.name() == snake)
            .ok_or_else(|| UnknownGuarantee { name: name.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_reads_back_in_both_spellings() {
        for guarantee in Guarantee::ALL {
            assert_eq!(guarantee.name().parse(), Ok(guarantee));
            assert_eq!(guarantee.name().replace('_', "-").parse(), Ok(guarantee));
            assert_eq!(serde_json::to_string(&guarantee).unwrap(), format!("\"{guarantee}\""));
        }
    }

    #[test]
    fn an_unknown_name_is_answered_with_the_allowed_ones() {
        let message = "serializable".parse::<Guarantee>().unwrap_err().to_string();
        assert!(
            message.contains("\"serializable\"") && message.contains("no_lost_write"),
            "{message}"
        );
    }
}
