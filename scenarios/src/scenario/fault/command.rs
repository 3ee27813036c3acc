//! Commands of an operator that name no node: `reshard = "move 0..512 to 1"`, `admin = "withdraw"`.

use std::fmt;
use std::str::FromStr;

use kv_core::SlotRange;
use serde::Deserialize;

/// Change of the placement of slots. The nodes carry it out step by step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Resharding {
    /// Idle nodes form new shards, and the slots are spread evenly.
    AddShards,
    /// The shard gives up its slots, and ends.
    Remove(u16),
    /// Slots move to a shard.
    Move {
        /// The slots.
        slots: SlotRange,
        /// The shard that gets them.
        to: u16,
    },
}

/// Error: unknown text. Its message lists the allowed ones.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown resharding \"{0}\"; allowed: \"add shards\", \"remove SHARD\", \"move FIRST..END to SHARD\", such as \"move 0..512 to 1\""
)]
pub struct UnknownResharding(String);

impl FromStr for Resharding {
    type Err = UnknownResharding;

    fn from_str(text: &str) -> Result<Self, UnknownResharding> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let parse = || match words.as_slice() {
            ["add", "shards"] => Some(Self::AddShards),
            ["remove", shard] => Some(Self::Remove(shard.parse().ok()?)),
            ["move", slots, "to", to] => {
                let (start, end) = slots.split_once("..")?;
                let slots = SlotRange::new(start.parse().ok()?, end.parse().ok()?)?;
                let to = to.parse().ok()?;
                Some(Self::Move { slots, to })
            }
            _ => None,
        };
        parse().ok_or_else(|| UnknownResharding(text.to_owned()))
    }
}

impl TryFrom<String> for Resharding {
    type Error = UnknownResharding;

    fn try_from(text: String) -> Result<Self, UnknownResharding> {
        text.parse()
    }
}

impl fmt::Display for Resharding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddShards => f.write_str("add shards"),
            Self::Remove(shard) => write!(f, "remove {shard}"),
            Self::Move { slots, to } => write!(f, "move {slots} to {to}"),
        }
    }
}

/// Another command. The operator takes its nodes and numbers from the state of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum AdminAction {
    /// Adds a node without a role to this shard.
    AddReplica(u16),
    /// Changes the write quorum.
    SetQuorum {
        /// The shard.
        shard: u16,
        /// The new write quorum.
        quorum: usize,
    },
    /// Withdraws the newest pending request.
    Withdraw,
    /// Aborts the newest migration.
    Abort,
    /// Lets a drained node have roles again.
    Undrain,
    /// Turns the automatic placement on.
    Automate,
}

impl TryFrom<String> for AdminAction {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let parse = || match words.as_slice() {
            ["add", "replica", "to", shard] => Some(Self::AddReplica(shard.parse().ok()?)),
            ["set", "quorum", "of", shard, "to", quorum] => {
                Some(Self::SetQuorum { shard: shard.parse().ok()?, quorum: quorum.parse().ok()? })
            }
            ["withdraw"] => Some(Self::Withdraw),
            ["abort"] => Some(Self::Abort),
            ["undrain"] => Some(Self::Undrain),
            ["automate"] => Some(Self::Automate),
            _ => None,
        };
        parse().ok_or_else(|| {
            format!(
                "unknown command \"{text}\"; allowed: \"add replica to SHARD\", \"set quorum of SHARD to Q\", \"withdraw\", \
                 \"abort\", \"undrain\", \"automate\""
            )
        })
    }
}

impl fmt::Display for AdminAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddReplica(shard) => write!(f, "add replica to {shard}"),
            Self::SetQuorum { shard, quorum } => write!(f, "set quorum of {shard} to {quorum}"),
            Self::Withdraw => f.write_str("withdraw"),
            Self::Abort => f.write_str("abort"),
            Self::Undrain => f.write_str("undrain"),
            Self::Automate => f.write_str("automate"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_read_as_it_is_written() {
        for text in ["add shards", "remove 1", "move 0..512 to 1"] {
            assert_eq!(text.parse::<Resharding>().unwrap().to_string(), text);
        }
        for text in ["", "add", "remove x", "move 5..5 to 1", "move 0..1025 to 1"] {
            assert!(text.parse::<Resharding>().is_err(), "{text}");
        }
    }
}
