//! Checks the guarantees of a replicated register: those of sessions, of quorums, and
//! linearizability.

use std::cell::LazyCell;

use crate::{
    accepted_loss,
    check::certainty::SecondOpinion,
    guarantee::Guarantee,
    history::{History, Operation},
    limits::Limits,
    linearizable,
    node_events::NodeEvent,
    phantom,
    quorum::{
        availability::{self, Gap},
        connectivity, convergence, durability, lost_write, one_log,
        records::NodeEventIndex,
        recovery,
    },
    sessions::{monotonic_reads, read_your_writes, write_order},
    verdict::Verdict,
    versions::VersionIndex,
};

/// Checks `guarantees` on one history, and returns the verdicts in the same order. `events` are the
/// node events, and may be empty.
///
/// If the history has operations that are not register operations, the verdicts are `unknown`.
pub fn check_all(
    history: &History,
    events: &[NodeEvent],
    guarantees: &[Guarantee],
    limits: &Limits,
) -> Vec<(Guarantee, Verdict)> {
    if let Err(invalid) = history.validate_registers() {
        let unknown = Verdict::unknown(invalid.to_string());
        return guarantees.iter().map(|&guarantee| (guarantee, unknown.clone())).collect();
    }

    let mut verdicts = Vec::with_capacity(guarantees.len());
    let mut add = |guarantee, verdict| verdicts.push((guarantee, verdict));
    check_valid(history, events, guarantees, limits, &mut add);
    verdicts
}

/// As [`check_all`], for a history that is known to be one of registers. Each verdict is
/// passed to `on_verdict` as soon as it is reached.
pub(crate) fn check_valid(
    history: &History,
    events: &[NodeEvent],
    guarantees: &[Guarantee],
    limits: &Limits,
    on_verdict: &mut dyn FnMut(Guarantee, Verdict),
) {
    let again = |other: &History| {
        let mut results = Vec::new();
        let mut add = |_, verdict: Verdict| results.push(verdict.into());
        check_as_read(other, events, guarantees, limits, &mut add);
        results
    };
    let second_opinion = SecondOpinion::new(history, &again);

    let mut index = 0;
    check_as_read(history, events, guarantees, limits, &mut |guarantee, verdict| {
        on_verdict(guarantee, second_opinion.confirm(index, verdict.into()).verdict);
        index += 1;
    });
}

/// As [`check_valid`], but trusts all that was assumed in reading the history.
fn check_as_read(
    recorded: &History,
    events: &[NodeEvent],
    guarantees: &[Guarantee],
    limits: &Limits,
    on_verdict: &mut dyn FnMut(Guarantee, Verdict),
) {
    let registers = recorded.registers();
    let remains = accepted_loss::remains(&registers, events);
    let events = remains.as_ref().map_or(events, |remains| &remains.events);

    // Only linearizability covers scans.
    let with_scans = remains.as_ref().map_or(&*registers, |remains| &remains.history);
    let history = &*with_scans.without_scans();
    // A loss changes what was written, not when the store answered.
    let answered = &*registers.without_scans();

    let records = NodeEventIndex::new(events);
    let versions = VersionIndex::new(history);
    let linearizable = LazyCell::new(|| linearizable::register::check(with_scans, limits));

    // Without versions and weaker reads, linearizability implies the guarantees of sessions.
    let is_implied = LazyCell::new(|| {
        let is_plain =
            |operation: &Operation| operation.version().is_none() && operation.level().is_none();
        guarantees.contains(&Guarantee::Linearizable)
            && history.operations().iter().all(is_plain)
            && linearizable.holds()
    });

    let check = |guarantee| {
        if let Some(reason) = missing_input(history, events, guarantee) {
            return Verdict::unknown(reason);
        }
        match guarantee {
            Guarantee::ReadYourWrites | Guarantee::MonotonicReads if *is_implied => Verdict::Holds,
            Guarantee::ReadYourWrites => read_your_writes::check(history, &versions),
            Guarantee::ReadYourWritesStable => {
                read_your_writes::check_stable(history, &versions, events)
            }
            Guarantee::MonotonicReads => monotonic_reads::check(history, &versions),
            Guarantee::MonotonicWrites => write_order::monotonic_writes(history, &versions),
            Guarantee::WritesFollowReads => write_order::writes_follow_reads(history, &versions),
            Guarantee::QuorumDurability => durability::check(history, &versions, &records),
            Guarantee::NoQuorumNoAck => connectivity::check(history, &records),
            Guarantee::NoLostWrite => lost_write::check(history, &versions, &records, events),
            Guarantee::NoPhantom => phantom::check(history),
            Guarantee::OneLog => one_log::check(history, &records),
            Guarantee::Convergence => convergence::check(history, &records),
            Guarantee::Availability => availability::check(answered, &records),
            Guarantee::Recovery => recovery::check(history, &records),
            Guarantee::Linearizable => linearizable.clone(),
        }
    };

    for &guarantee in guarantees {
        limits.progress.set(format!("checking {guarantee}"));
        let verdict = check(guarantee);
        on_verdict(guarantee, recorded.overrule(&verdict).unwrap_or(verdict));
    }
}

/// The longest time that clients waited for an acknowledged write of a shard while enough of its
/// members were healthy.
///
/// `None` if the events do not show which members were healthy, or if no client waited for a write.
pub fn longest_gap(history: &History, events: &[NodeEvent]) -> Option<Gap> {
    gaps(history, events).into_iter().max_by_key(|gap| gap.waited_ns)
}

/// Returns all periods in which clients waited for a write of a shard while enough of its members
/// were healthy.
pub fn gaps(history: &History, events: &[NodeEvent]) -> Vec<Gap> {
    availability::gaps(&history.registers(), &NodeEventIndex::new(events))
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

    if needs_events && events.is_empty() {
        Some("there are no node events")
    } else if needs_order && !history.source.is_indexed {
        Some("the history has no field index, which orders it among the node events")
    } else {
        None
    }
}

/// The guarantees that a history of registers can show without node events.
pub(crate) fn shown_by(history: &History) -> Vec<Guarantee> {
    let operations = || history.operations().iter();
    let has_versions =
        operations().any(|operation| operation.is_ok() && operation.version().is_some());

    let is_shown = |guarantee: &Guarantee| match guarantee {
        Guarantee::ReadYourWrites | Guarantee::MonotonicReads | Guarantee::Linearizable => true,
        Guarantee::MonotonicWrites | Guarantee::WritesFollowReads => has_versions,
        // Whether later reads show the fate of each failed write is known only after the check.
        Guarantee::NoPhantom => {
            operations().filter(|operation| operation.is_failed()).any(Operation::is_write)
                && !phantom::check(&history.registers()).is_unknown()
        }
        _ => false,
    };
    Guarantee::ALL.into_iter().filter(is_shown).collect()
}
