//! Text form of messages and log entries, shared by the model checker's traces and the transcripts
//! of the tests.
//!
//! The model checker's trace files identify a message by this text, so a change invalidates saved
//! traces.

use std::fmt;

use crate::{Body, Entry, Operation};

impl fmt::Display for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Prepare { prev, entries, committed } => {
                let entries: Vec<_> = entries.iter().map(Entry::to_string).collect();
                write!(f, "Prepare after {prev} [{}], committed {committed}", entries.join(", "))
            }
            Self::Prepared { upto, committed } => {
                write!(f, "Prepared up to {upto}, committed {committed}")
            }
            Self::PrepareRejected { prev, hint } => {
                write!(f, "PrepareRejected {prev}, holds {hint}")
            }
            Self::Stale { promised } => write!(f, "Stale, promised {promised}"),
            Self::Commit { upto } => write!(f, "Commit up to {upto}"),
            Self::Committed { upto } => write!(f, "Committed up to {upto}"),
            Self::Seal => f.write_str("Seal"),
            Self::Sealed { end, session } => write!(f, "Sealed at {end} in {session}"),
            Self::Confirm { round } => write!(f, "Confirm {round}"),
            Self::Confirmed { round } => write!(f, "Confirmed {round}"),
            Self::Rollback { after } => write!(f, "Rollback to {after}"),
            Self::RepairRequest { session } => write!(f, "RepairRequest of {session}"),
            Self::RepairTarget { session, end } => write!(f, "RepairTarget {end} for {session}"),
            Self::SnapshotOffer { at, .. } => write!(f, "SnapshotOffer at {at}"),
        }
    }
}

/// Shows the version and, for a write, the whole value but not the key: `e1.o2=7`.
impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = self.version;
        match &self.operation {
            Operation::EpochStart => write!(f, "{version} EpochStart"),
            Operation::Set { value, .. } => {
                write!(f, "{version}={}", String::from_utf8_lossy(value))
            }
            Operation::Delete { .. } => write!(f, "{version} delete"),
            Operation::Slots(_) => write!(f, "{version} slots"),
        }
    }
}
