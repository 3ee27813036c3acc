//! Who has recently sent how much to whom.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

/// Messages are counted in periods of this length. The last complete one still counts as recent.
const PERIOD: Duration = Duration::from_millis(500);

/// The recent messages from one party to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flow {
    /// The name of the sender.
    pub from: String,
    /// That of the receiver.
    pub to: String,
    /// Their mean rate.
    pub per_second: u64,
}

/// Counts messages by the addresses of their sender and their receiver.
#[derive(Debug)]
pub struct Flows<A> {
    previous: Period<A>,
    current: Period<A>,
}

#[derive(Debug)]
struct Period<A> {
    start: Duration,
    counts: BTreeMap<(A, A), u64>,
}

impl<A> Period<A> {
    fn starting_at(start: Duration) -> Self {
        Self { start, counts: BTreeMap::new() }
    }
}

impl<A> Default for Flows<A> {
    fn default() -> Self {
        Self {
            previous: Period::starting_at(Duration::ZERO),
            current: Period::starting_at(Duration::ZERO),
        }
    }
}

impl<A: Copy + Ord> Flows<A> {
    /// Counts a message.
    pub fn count(&mut self, from: A, to: A, now: Duration) {
        if now >= self.current.start + PERIOD {
            self.previous = mem::replace(&mut self.current, Period::starting_at(now));
        }
        *self.current.counts.entry((from, to)).or_default() += 1;
    }

    /// The flows of about the last second, the busiest first. Addresses with the same name count as
    /// one.
    pub fn recent(&self, now: Duration, name: impl Fn(A) -> String) -> Vec<Flow> {
        let mut counts = BTreeMap::<_, u64>::new();
        for ((from, to), count) in self.previous.counts.iter().chain(&self.current.counts) {
            *counts.entry((name(*from), name(*to))).or_default() += count;
        }

        let seconds = now.saturating_sub(self.previous.start).max(PERIOD).as_secs_f64();
        let mut flows = Vec::new();
        for ((from, to), count) in counts {
            let per_second = (count as f64 / seconds).round() as u64;
            flows.push(Flow { from, to, per_second });
        }
        flows.sort_by_key(|flow| Reverse(flow.per_second));
        flows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: each client had a flow of its own, all of them named "clients".
    #[test]
    fn addresses_with_one_name_share_a_flow() {
        let mut flows = Flows::default();
        for client in 1..=3 {
            flows.count(client, 0, Duration::ZERO);
        }

        let name = |address| if address == 0 { "n1" } else { "clients" }.to_owned();
        let recent = flows.recent(Duration::from_secs(1), name);
        assert_eq!(Vec::from_iter(recent.iter().map(|flow| flow.per_second)), [3]);
    }
}
