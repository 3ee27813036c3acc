//! Changes of the placement of slots: `reshard = "move 0..512 to 1"`.

use std::fmt;
use std::str::FromStr;

use kv::operator::placement::Request;
use kv_core::{ShardId, SlotRange};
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

impl Resharding {
    /// The request of the operator.
    #[must_use]
    pub fn request(self) -> Request {
        let shard = |shard: u16| ShardId(shard.into());
        match self {
            Self::AddShards => Request::Rebalance,
            Self::Remove(removed) => Request::RemoveShard(shard(removed)),
            Self::Move { slots, to } => Request::Move { slots: vec![slots], to: shard(to) },
        }
    }
}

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
