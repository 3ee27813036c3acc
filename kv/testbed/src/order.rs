//! Operator actions in a scenario, such as `drain = "any"` or `reshard = "move 0..512 to 1"`. The
//! operator turns each into a command, depending on the state of the cluster.

use std::fmt;
use std::str::FromStr;

use kv_core::SlotRange;

/// An order to the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Replaces the member by an idle node (R39).
    ReplaceMember(u64),
    /// Drains the node: an idle one takes its place, and it gets no other role.
    Drain(u64),
    /// Removes the member from its shard.
    RemoveMember(u64),
    /// Moves slots, or adds or removes a shard.
    Reshard(Resharding),
    /// Runs another command.
    Admin(AdminAction),
}

impl Order {
    /// Parses an order from the name of its action and its value, which is a node id or a text.
    ///
    /// # Errors
    /// If the action or its value is invalid. The message lists the allowed ones.
    pub fn parse(action: &str, value: &str) -> Result<Self, String> {
        let node = || value.parse().map_err(|_| format!("{action} needs the id of a node"));

        match action {
            "replace_member" => node().map(Self::ReplaceMember),
            "drain" => node().map(Self::Drain),
            "remove_member" => node().map(Self::RemoveMember),
            "reshard" => value.parse().map(Self::Reshard).map_err(|error| error.to_string()),
            "admin" => value.parse().map(Self::Admin),
            _ => Err(format!(
                "unknown order {action}; allowed: replace_member, drain, remove_member, \
                 reshard, admin"
            )),
        }
    }
}

/// Change of the placement of slots. The nodes carry it out step by step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resharding {
    /// Idle nodes form new shards, and the slots are spread evenly.
    AddShards,
    /// The slots of this shard move to the others, and the shard is removed.
    Remove(u16),
    /// Slots move to a shard.
    Move {
        /// The slots.
        slots: SlotRange,
        /// The shard that gets them.
        to: u16,
    },
}

/// Error: a text that describes no [`Resharding`]. The message lists the allowed forms.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown resharding \"{0}\"; allowed: \"add shards\", \"remove SHARD\", \
     \"move FIRST..END to SHARD\", such as \"move 0..512 to 1\""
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

impl fmt::Display for Resharding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddShards => f.write_str("add shards"),
            Self::Remove(shard) => write!(f, "remove {shard}"),
            Self::Move { slots, to } => write!(f, "move {slots} to {to}"),
        }
    }
}

/// Any other command. The operator chooses its arguments from the state of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

impl FromStr for AdminAction {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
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
                "unknown command \"{text}\"; allowed: \"add replica to SHARD\", \
                 \"set quorum of SHARD to Q\", \"withdraw\", \"abort\", \"undrain\", \"automate\""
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
    fn resharding_round_trips_and_rejects_invalid_text() {
        for text in ["add shards", "remove 1", "move 0..512 to 1"] {
            assert_eq!(text.parse::<Resharding>().unwrap().to_string(), text);
        }
        for text in ["", "add", "remove x", "move 5..5 to 1", "move 0..1025 to 1"] {
            assert!(text.parse::<Resharding>().is_err(), "{text}");
        }
    }
}
