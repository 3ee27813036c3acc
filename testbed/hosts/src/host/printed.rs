//! The newest lines that the hosts of a run have printed, within a limit of memory.

use std::collections::{BTreeMap, VecDeque};

use testbed::cluster::Endpoint;
use testbed::cluster::messages::LogLine;

/// Bytes that are kept of all hosts together. Each line counts for some more than its text.
const BYTES_MAX: usize = 32 << 20;
const LINE_OVERHEAD: usize = 200;

/// Each host has an equal share, so that a noisy one does not push out the lines of the others.
#[derive(Default)]
pub(crate) struct Lines {
    shares: BTreeMap<Endpoint, Share>,
    count: u64,
}

#[derive(Default)]
struct Share {
    lines: VecDeque<NumberedLine>,
    bytes: usize,
}

/// A line with its position among those of all hosts.
struct NumberedLine {
    number: u64,
    line: LogLine,
}

impl Lines {
    /// Adds a line, and drops the oldest ones of its host that exceed its share.
    pub(crate) fn push(&mut self, host: Endpoint, line: LogLine) {
        let bytes_max = BYTES_MAX / self.shares.len().max(1);
        let share = self.shares.entry(host).or_default();

        self.count += 1;
        share.bytes += line.text.len() + LINE_OVERHEAD;
        share.lines.push_back(NumberedLine { number: self.count, line });

        while share.bytes > bytes_max
            && let Some(oldest) = share.lines.pop_front()
        {
            share.bytes -= oldest.line.text.len() + LINE_OVERHEAD;
        }
    }

    /// The hosts that have printed something.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = Endpoint> {
        self.shares.keys().copied()
    }

    /// The lines of one host.
    pub(crate) fn of(&self, host: Endpoint) -> impl Iterator<Item = &LogLine> {
        self.shares.get(&host).into_iter().flat_map(|share| &share.lines).map(|kept| &kept.line)
    }

    /// All lines, in the order in which they were printed.
    pub(crate) fn merged(self) -> Vec<LogLine> {
        let mut all: Vec<_> = self.shares.into_values().flat_map(|share| share.lines).collect();
        all.sort_unstable_by_key(|kept| kept.number);
        all.into_iter().map(|kept| kept.line).collect()
    }
}
