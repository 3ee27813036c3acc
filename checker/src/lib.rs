//! Checks recorded histories: session guarantees, quorum guarantees, linearizability.
//!
//! The checker is independent of the store. It reads a history in Jepsen's format ([`history`]),
//! and optionally the events that the nodes recorded ([`node_events`]). For each guarantee it
//! reports that it holds, that it is violated (with the few events that prove it), or that the
//! result is unknown ([`verdict`]). [`explain`] explains the guarantees. `FORMAT.md`, beside the
//! crate's manifest, describes both files field by field.

#![warn(missing_docs)]

mod accepted_loss;
pub mod error;
pub mod explain;
pub mod guarantee;
pub mod history;
pub mod limits;
pub mod linearizable;
pub mod node_events;
pub mod phantom;
pub mod quorum;
pub mod report;
pub mod sessions;
pub mod verdict;
mod versions;

pub use self::{
    error::Error,
    explain::Explanation,
    guarantee::Guarantee,
    history::{Event, EventKind, Function, History, Level, Version},
    limits::Limits,
    node_events::{NodeEvent, NodeEventKind},
    quorum::availability::Gap,
    verdict::{Evidence, Reason, Verdict, Witness},
};

use self::{
    quorum::{
        availability, connectivity, convergence, durability, lost_write, one_log,
        records::NodeEventIndex, recovery,
    },
    sessions::{monotonic_reads, read_your_writes, write_order},
    versions::VersionIndex,
};

/// Checks guarantees of one history, in the given order. `events` are the nodes' own, and may be
/// empty.
pub fn check_all(
    history: &History,
    events: &[NodeEvent],
    guarantees: &[Guarantee],
    limits: &Limits,
) -> Vec<(Guarantee, Verdict)> {
    // A loss changes what was written, not when the store answered.
    let (answered, remains) = (history, accepted_loss::remains(history, events));
    let (history, events) = remains.as_ref().map_or((history, events), |(it, of)| (it, of));
    let records = NodeEventIndex::new(events);
    let versions = VersionIndex::new(history);
    let check = |guarantee| {
        if let Some(reason) = missing_input(history, events, guarantee) {
            return Verdict::unknown(reason);
        }
        match guarantee {
            Guarantee::ReadYourWrites => read_your_writes::check(history, &versions),
            Guarantee::ReadYourWritesStable => {
                read_your_writes::check_stable(history, &versions, events)
            }
            Guarantee::MonotonicReads => monotonic_reads::check(history, &versions),
            Guarantee::MonotonicWrites => write_order::monotonic_writes(history, &versions),
            Guarantee::WritesFollowReads => write_order::writes_follow_reads(history, &versions),
            Guarantee::QuorumDurability => durability::check(history, &versions, &records),
            Guarantee::NoQuorumNoAck => connectivity::check(history, &records),
            Guarantee::NoLostWrite => lost_write::check(history, &versions, &records),
            Guarantee::NoPhantom => phantom::check(history),
            Guarantee::OneLog => one_log::check(history, &records),
            Guarantee::Convergence => convergence::check(history, &records),
            Guarantee::Availability => availability::check(answered, &records),
            Guarantee::Recovery => recovery::check(history, &records),
            Guarantee::Linearizable => linearizable::check(history, limits),
        }
    };
    let verdicts = guarantees.iter().map(|&guarantee| (guarantee, check(guarantee)));
    verdicts.collect()
}

/// The longest time that clients waited for an acknowledged write of a shard while enough of its
/// members were healthy.
///
/// `None` if the events do not show which members were healthy, or if no client waited for a write.
pub fn longest_gap(history: &History, events: &[NodeEvent]) -> Option<Gap> {
    availability::longest_gap(history, &NodeEventIndex::new(events))
}

/// The input that every check of a guarantee needs, if it is missing.
fn missing_input(
    history: &History,
    events: &[NodeEvent],
    guarantee: Guarantee,
) -> Option<&'static str> {
    let needs_events = matches!(
        guarantee,
        Guarantee::ReadYourWritesStable
            | Guarantee::QuorumDurability
            | Guarantee::NoQuorumNoAck
            | Guarantee::OneLog
            | Guarantee::Convergence
            | Guarantee::Availability
            | Guarantee::Recovery
    );
    let needs_order = needs_events && guarantee != Guarantee::OneLog;
    if history.operations().is_empty() {
        Some("the history has no operations")
    } else if needs_events && events.is_empty() {
        Some("there are no node events")
    } else if needs_order && !history.is_indexed() {
        Some("the history has no field index, which orders it among the node events")
    } else {
        None
    }
}
