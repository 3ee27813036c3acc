//! Selects the messages of a diagram, by the best that is known about them: the marks of the
//! runner, or else their log entries, or else their nodes and times.

use std::{collections::BTreeSet, ops::RangeInclusive};

use super::AFTER_NS;
use crate::run::RecordedOperation;
use checker::{history::Access, messages::Message};

/// Maximum number of messages of one kind in a diagram.
const MESSAGES_MAX: usize = 24;
/// Nanoseconds before the evidence from which marked messages are shown.
const BEFORE_NS: u64 = 1_000_000_000;
/// Text of a heartbeat.
const HEARTBEAT: &str = "Prepare";

/// Where only nodes and times are known: maximum numbers of messages for each operation, and of
/// lost ones.
const EACH_MAX: usize = 6;
const LOST_MAX: usize = 4;

/// The messages that explain the evidence, in their recorded order.
pub(super) fn select<'r>(
    all: &[&'r Message],
    evidence: &[&RecordedOperation],
    period: RangeInclusive<u64>,
) -> impl Iterator<Item = &'r Message> {
    // The period includes the faults before the evidence, which matter only for known elections.
    let first = evidence.iter().map(|operation| operation.start).min().unwrap_or(0);
    let of_evidence = first..=*period.end();

    let of_marks = first.saturating_sub(BEFORE_NS)..=*period.end();
    let mut chosen =
        find(all, &of_marks, MESSAGES_MAX, |message| message.evidence && has_ended(message));
    if chosen.is_empty() {
        chosen = if all.iter().any(|message| message.epoch > 0 || message.entries.is_some()) {
            by_entries(all, evidence, &period)
        } else {
            by_times(all, evidence, &of_evidence)
        };
    }
    chosen.into_iter().map(|index| all[index])
}

/// The indexes of the first wanted messages that were sent in a period.
fn find<'r>(
    all: &[&'r Message],
    period: &RangeInclusive<u64>,
    count_max: usize,
    mut is_wanted: impl FnMut(&'r Message) -> bool,
) -> BTreeSet<usize> {
    (0..all.len())
        .filter(|&index| all[index].sent.is_some_and(|sent| period.contains(&sent)))
        .filter(|&index| is_wanted(all[index]))
        .take(count_max)
        .collect()
}

/// The messages of the evidence's log entries, of elections and refusals, and the first lost one of
/// each link.
fn by_entries(
    all: &[&Message],
    evidence: &[&RecordedOperation],
    period: &RangeInclusive<u64>,
) -> BTreeSet<usize> {
    let mut chosen = BTreeSet::new();

    // Messages may be repeated. Of each kind, the first on a link is enough.
    for operation in evidence.iter().filter(|operation| operation.access != Access::Read) {
        let Some(version) = operation.last().version else {
            continue;
        };
        let mut kinds = BTreeSet::new();
        chosen.extend(find(all, &(operation.start..=operation.end), MESSAGES_MAX, |message| {
            let has_entry = message.epoch == version.epoch
                && message.entries.is_some_and(|(from, to)| (from..=to).contains(&version.offset));
            let kind = message.text.split(' ').next().unwrap_or_default();
            has_entry && kinds.insert((&message.from, &message.to, kind))
        }));
    }

    let mut known = BTreeSet::new();
    chosen.extend(find(all, period, MESSAGES_MAX, |message| {
        let content = (&message.from, &message.to, &message.text);
        message.entries.is_none() && message.text != HEARTBEAT && known.insert(content)
    }));

    let mut links = BTreeSet::new();
    chosen.extend(find(all, period, MESSAGES_MAX, |message| {
        message.received.is_none() && links.insert((&message.from, &message.to))
    }));
    chosen
}

/// The messages of each operation's node while it ran, and the first lost one of some links.
fn by_times(
    all: &[&Message],
    evidence: &[&RecordedOperation],
    period: &RangeInclusive<u64>,
) -> BTreeSet<usize> {
    let is_at = |message: &Message, operation: &RecordedOperation| {
        operation.last().node.is_some_and(|node| message.involves(node))
    };

    let mut chosen = BTreeSet::new();
    for operation in evidence {
        let during = operation.start..=operation.end.saturating_add(AFTER_NS);
        chosen.extend(find(all, &during, EACH_MAX, |message| {
            has_ended(message) && is_at(message, operation)
        }));
    }

    let mut links = BTreeSet::new();
    chosen.extend(find(all, period, LOST_MAX, |message| {
        let is_near = evidence.iter().any(|operation| is_at(message, operation));
        message.lost.is_some() && is_near && links.insert((&message.from, &message.to))
    }));
    chosen
}

/// Whether a message has arrived or was lost. Some are still on their way when the run ends.
fn has_ended(message: &Message) -> bool {
    message.received.is_some() || message.lost.is_some()
}
