//! Schedule of a fault: its start and its end.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::Deserialize;

use super::fault::Fault;

/// One `[[fault]]` of a scenario.
#[derive(Clone, Debug, PartialEq)]
pub struct ScheduledFault {
    /// Start condition.
    pub start: Start,
    /// Latest start. Until then, the fault waits for its event or for a node in the role that it
    /// targets. After that it is skipped, and the run is still valid. Without `start_by`, a fault
    /// that never fires fails the run.
    pub start_by: Option<Duration>,
    /// Fault to inject.
    pub fault: Fault,
    /// End condition. A fault that is still active when the workload ends is healed then.
    pub end: End,
}

/// Start condition of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// At this time.
    At(Duration),
    /// At the first occurrence of this event since the start of the workload.
    When(Trigger),
    /// As soon as the clients have completed this number of operations.
    After(Count),
}

/// End condition of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// At this time.
    Until(Duration),
    /// After this time since the start of the fault.
    For(Duration),
    /// At the end of the workload. An instantaneous fault ends at once.
    WithTheWorkload,
}

/// Event inside the cluster: `writer(0) elected`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Trigger {
    /// Shard of the writer or the election.
    pub shard: u16,
    /// Type of the event.
    pub turn: WriterEvent,
}

/// Event of a writer or an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriterEvent {
    /// A node became the writer of a new epoch.
    Elected,
    /// A writer noticed that it has lost the role.
    Demoted,
    /// A writer stepped down by itself (R17).
    Released,
    /// A writer rolled back entries (R9).
    RolledBack,
    /// A node holds the election lock of the shard.
    ElectionStarted,
    /// A writer began to copy slots that another shard owns.
    SlotsImporting,
    /// A writer stopped to serve slots, so that another shard can take them.
    SlotsFrozen,
    /// A writer has all data of slots that another shard has frozen.
    SlotsImported,
    /// A writer serves slots that it got from another shard.
    SlotsAdopted,
    /// A writer has published other voters or another write quorum.
    MembersChanged,
    /// A member has found that its disk lacks data.
    RepairStarted,
    /// A member has installed a snapshot.
    SnapshotInstalled,
}

impl WriterEvent {
    pub(super) const ALL: [(Self, &'static str, &'static str); 12] = [
        (Self::Elected, "writer", "elected"),
        (Self::Demoted, "writer", "demoted"),
        (Self::Released, "writer", "released"),
        (Self::RolledBack, "writer", "rolled back"),
        (Self::ElectionStarted, "election", "started"),
        (Self::SlotsImporting, "slots", "importing"),
        (Self::SlotsFrozen, "slots", "frozen"),
        (Self::SlotsImported, "slots", "imported"),
        (Self::SlotsAdopted, "slots", "adopted"),
        (Self::MembersChanged, "members", "changed"),
        (Self::RepairStarted, "repair", "started"),
        (Self::SnapshotInstalled, "snapshot", "installed"),
    ];
}

/// Number of completed operations: `100 ok writes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Count {
    /// Number of operations.
    pub count: u64,
    /// Operations to count.
    pub what: Counted,
}

/// Operations that a [`Count`] counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// Acknowledged sets and deletes.
    Writes,
    /// Completed reads.
    Reads,
    /// Both.
    Operations,
}

impl Counted {
    pub(super) const ALL: [(Self, &'static str); 3] =
        [(Self::Writes, "writes"), (Self::Reads, "reads"), (Self::Operations, "operations")];
}

/// Error: the text is not a valid start condition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownTrigger {
    /// Invalid value of `when`.
    #[error(
        "unknown trigger \"{0}\"; allowed: \"writer(SHARD) elected\", \"writer(SHARD) demoted\", \
         \"writer(SHARD) released\", \"writer(SHARD) rolled back\", \"election(SHARD) started\", \
         \"slots(SHARD) importing\", \"slots(SHARD) frozen\", \"slots(SHARD) imported\", \"slots(SHARD) adopted\", \
         \"members(SHARD) changed\", \"repair(SHARD) started\", \"snapshot(SHARD) installed\""
    )]
    When(String),
    /// Invalid value of `after`.
    #[error(
        "unknown count \"{0}\"; allowed: \"N ok writes\", \"N ok reads\", \"N ok operations\", such as \"100 ok writes\""
    )]
    After(String),
}

impl FromStr for Trigger {
    type Err = UnknownTrigger;

    fn from_str(text: &str) -> Result<Self, UnknownTrigger> {
        let parse = || {
            let (whose, rest) = text.trim().split_once('(')?;
            let (shard, turn) = rest.split_once(')')?;
            let named = (whose.trim(), turn.trim());
            let (turn, ..) =
                WriterEvent::ALL.into_iter().find(|(_, whose, name)| (*whose, *name) == named)?;
            let shard = shard.trim().parse().ok()?;
            Some(Self { shard, turn })
        };
        parse().ok_or_else(|| UnknownTrigger::When(text.to_owned()))
    }
}

impl TryFrom<String> for Trigger {
    type Error = UnknownTrigger;

    fn try_from(text: String) -> Result<Self, UnknownTrigger> {
        text.parse()
    }
}

impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = WriterEvent::ALL.iter().find(|(turn, ..)| *turn == self.turn);
        let (_, whose, name) = named.expect("every turn has a name");
        write!(f, "{whose}({}) {name}", self.shard)
    }
}

impl FromStr for Count {
    type Err = UnknownTrigger;

    fn from_str(text: &str) -> Result<Self, UnknownTrigger> {
        let parse = || {
            let words: Vec<&str> = text.split_whitespace().collect();
            let [count, "ok", what] = words.as_slice() else {
                return None;
            };
            let (what, _) = Counted::ALL.into_iter().find(|(_, name)| name == what)?;
            let count = count.parse().ok().filter(|count| *count > 0)?;
            Some(Self { count, what })
        };
        parse().ok_or_else(|| UnknownTrigger::After(text.to_owned()))
    }
}

impl TryFrom<String> for Count {
    type Error = UnknownTrigger;

    fn try_from(text: String) -> Result<Self, UnknownTrigger> {
        text.parse()
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Counted::ALL.iter().find(|(what, _)| *what == self.what);
        let (_, name) = name.expect("everything that is counted has a name");
        write!(f, "{} ok {name}", self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn triggers_are_read_as_they_are_written() {
        for text in [
            "writer(0) elected",
            "writer(1) demoted",
            "writer(0) released",
            "writer(0) rolled back",
            "election(1) started",
            "slots(0) frozen",
        ] {
            assert_eq!(text.parse::<Trigger>().unwrap().to_string(), text);
        }
        for text in ["100 ok writes", "1 ok reads", "7 ok operations"] {
            assert_eq!(text.parse::<Count>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn what_is_no_trigger_is_refused() {
        for text in [
            "writer(0)",
            "writer(0) dies",
            "writer(0) started",
            "election(0) elected",
            "replica(0, 1) elected",
            "writer(x) elected",
        ] {
            assert!(text.parse::<Trigger>().is_err(), "{text}");
        }
        for text in ["ok writes", "0 ok writes", "ten ok writes", "100 writes", "100 ok tries"] {
            assert!(text.parse::<Count>().is_err(), "{text}");
        }
    }
}
