//! Selects from traffic whose protocol is unknown. Most of it is heartbeats, so what is rare in a
//! run is the most likely to matter.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use super::{AFTER_NS, words};
use crate::run::RecordedOperation;
use checker::messages::{Message, Party};

/// Maximum numbers of messages: during an operation, before a change of roles, that a fault has
/// hit, and of a period about which nothing else is known.
const OF_OPERATION_MAX: usize = 6;
const OF_CHANGE_MAX: usize = 5;
const LOST_MAX: usize = 4;
const OF_PERIOD_MAX: usize = 30;

/// A message is late if it takes this multiple of the median delay, and this many nanoseconds.
const LATE_FACTOR: u64 = 20;
const LATE_MIN_NS: u64 = 10_000_000;
/// Maximum number of late messages.
const LATE_MAX: usize = 2;

/// Nanoseconds before a change of roles in which its cause is sought.
const BEFORE_CHANGE_NS: u64 = 300_000_000;

/// Number of letters by which the kinds of messages are told apart.
const KIND_LETTERS: usize = 20;

/// The messages of a run, and a choice among them.
pub(super) struct Sample<'r> {
    all: &'r [Message],
    kinds: Vec<String>,
    /// The number of messages of each kind.
    counts: BTreeMap<String, usize>,
    chosen: BTreeSet<usize>,
}

impl<'r> Sample<'r> {
    pub(super) fn new(all: &'r [Message]) -> Self {
        let kinds: Vec<String> = all.iter().map(kind).collect();
        let mut counts = BTreeMap::new();
        for kind in &kinds {
            *counts.entry(kind.clone()).or_default() += 1;
        }
        Self { all, kinds, counts, chosen: BTreeSet::new() }
    }

    /// Adds what the node of an operation has exchanged meanwhile with other hosts, and the way of
    /// the client to that node.
    pub(super) fn add_operation(&mut self, operation: &RecordedOperation) {
        let client = operation.invoke.session.map(|client| Party::Client { client });
        let period = operation.start..=operation.end.saturating_add(AFTER_NS);

        self.add_rarest(&period, OF_OPERATION_MAX, |message| {
            let is_at_node = operation.last().node.is_some_and(|node| message.involves(node));
            if is_at_node {
                return is_between_hosts(message);
            }
            client.as_ref().is_some_and(|client| [&message.from, &message.to].contains(&client))
                && message.sent < Some(operation.end)
        });
    }

    /// Adds what may have made a node change its role.
    pub(super) fn add_change(&mut self, node: u64, time: u64) {
        self.add_rarest(
            &(time.saturating_sub(BEFORE_CHANGE_NS)..=time),
            OF_CHANGE_MAX,
            |message| {
                let has_arrived = message.received.is_some_and(|received| received <= time);
                has_arrived && message.involves(node) && is_between_hosts(message)
            },
        );
    }

    /// Adds the first message that a fault has hit on each of some links.
    pub(super) fn add_losses(&mut self, period: &RangeInclusive<u64>) {
        let all = self.all;
        let mut links = BTreeSet::new();
        let lost = sent_in(all, period).filter(|&index| {
            all[index].lost.is_some() && links.insert((&all[index].from, &all[index].to))
        });
        self.chosen.extend(lost.take(LOST_MAX));
    }

    /// Adds the slowest messages, if they took far longer than most. Others have overtaken them.
    pub(super) fn add_late(&mut self, period: &RangeInclusive<u64>) {
        let delay = |message: &Message| message.received?.checked_sub(message.sent?);
        let mut delays = Vec::from_iter(self.all.iter().filter_map(delay));
        delays.sort_unstable();
        let Some(median) = delays.get(delays.len() / 2) else { return };
        let late_min = median.saturating_mul(LATE_FACTOR).max(LATE_MIN_NS);

        let mut late = Vec::from_iter(sent_in(self.all, period).filter(|&index| {
            let message = &self.all[index];
            message.lost.is_none() && delay(message) > Some(late_min)
        }));
        late.sort_by_key(|&index| Reverse(delay(&self.all[index])));
        self.chosen.extend(late.into_iter().take(LATE_MAX));
    }

    /// Adds the traffic between the hosts in a period, or else that of the clients.
    pub(super) fn add_period(&mut self, period: &RangeInclusive<u64>) {
        self.add_rarest(period, OF_PERIOD_MAX, is_between_hosts);
        if self.chosen.is_empty() {
            self.add_rarest(period, OF_OPERATION_MAX, |_| true);
        }
    }

    /// Adds the rarest of the wanted messages. One that repeats the kind of an earlier one on its
    /// link comes last.
    fn add_rarest(
        &mut self,
        period: &RangeInclusive<u64>,
        count_max: usize,
        is_wanted: impl Fn(&Message) -> bool,
    ) {
        let mut seen: BTreeMap<_, usize> = BTreeMap::new();
        let mut ranked = Vec::new();
        for index in sent_in(self.all, period).filter(|&index| is_wanted(&self.all[index])) {
            let Message { from, to, control, lost, .. } = &self.all[index];
            let kind = &self.kinds[index];
            let repeats = seen.entry((from, to, kind)).or_default();
            ranked.push((*repeats, control, self.counts[kind], index));

            // One loss says as much as several.
            *repeats += if lost.is_some() { count_max } else { 1 };
        }

        ranked.sort_unstable();
        self.chosen.extend(ranked.into_iter().take(count_max).map(|(.., index)| index));
    }

    /// The chosen messages, in their recorded order.
    pub(super) fn messages(self) -> impl Iterator<Item = &'r Message> {
        self.chosen.into_iter().map(|index| &self.all[index])
    }
}

fn sent_in(all: &[Message], period: &RangeInclusive<u64>) -> impl Iterator<Item = usize> {
    (0..all.len()).filter(|&index| all[index].sent.is_some_and(|sent| period.contains(&sent)))
}

fn is_between_hosts(message: &Message) -> bool {
    [&message.from, &message.to].iter().all(|party| !matches!(party, Party::Client { .. }))
}

/// What messages of one kind have in common: the size of binary ones, or else the first letters.
fn kind(message: &Message) -> String {
    if let Some((size, content)) = message.text.split_once(" B: ") {
        // The first of several numbers is usually the type.
        return match content.split(' ').collect::<Vec<_>>()[..] {
            ["protobuf" | "u64" | "i32", first, ..] => format!("{size} {first}"),
            _ => size.to_owned(),
        };
    }
    words(&message.text).chars().filter(char::is_ascii_alphabetic).take(KIND_LETTERS).collect()
}
