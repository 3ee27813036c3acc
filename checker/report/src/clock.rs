//! Times of a report: one axis for operations and node events, and their text.

use serde::Serialize;

use checker::{
    history::{History, Mark},
    node_events::NodeEvent,
    text::counted,
};

/// Time axis of a run. Without recorded times, it is the order of the events.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Clock {
    /// Unit of the texts.
    pub(crate) unit: &'static str,
    /// Length of the unit on the axis.
    pub(crate) unit_length: u64,
    /// Whether the axis is time, and not the order of the events.
    pub(crate) is_time: bool,
    /// Recorded time at which the axis begins.
    #[serde(skip)]
    origin: u64,
    /// Whether the order of the events is the one that they share with node events.
    #[serde(skip)]
    is_shared: bool,
}

impl Clock {
    /// Selects the axis and a unit for the events of a history.
    pub(crate) fn new(history: &History, has_events: bool) -> Self {
        let mut first = u64::MAX;
        let mut last = 0;
        for operation in history.operations() {
            for mark in operation.completion().into_iter().chain([operation.invocation()]) {
                first = first.min(mark.time);
                last = last.max(mark.time);
            }
        }
        let length = last.saturating_sub(first);
        let is_time = length > 0 && history.has_ordered_times();
        let is_shared = has_events && history.is_indexed();

        // Times since 1970, or since the machine started, are hard to read.
        let is_of_runner = is_shared && first < 60_000_000_000;
        let origin = if is_time && first > length && !is_of_runner { first } else { 0 };

        let (unit, unit_length) = match length {
            _ if !is_time => ("event", 1),
            0..10_000 => ("ns", 1),
            10_000..1_000_000_000 => ("ms", 1_000_000),
            _ => ("s", 1_000_000_000),
        };
        Self { unit, unit_length, is_time, origin, is_shared }
    }

    /// Position of an event of the history.
    pub(crate) fn of(self, mark: Mark) -> u64 {
        match mark.index {
            _ if self.is_time => mark.time.saturating_sub(self.origin),
            Some(index) if self.is_shared => index,
            _ => u64::from(mark.position) + 1,
        }
    }

    /// Position of an event of a node.
    pub(crate) fn of_node(self, event: &NodeEvent) -> u64 {
        if self.is_time { event.time.saturating_sub(self.origin) } else { event.index }
    }

    /// A distance on the axis, worded so that it cannot be mistaken for a position: "1.9 s later".
    pub(crate) fn gap_text(self, length: u64) -> String {
        if !self.is_time {
            return format!("{} later", counted(length as usize, "event"));
        }

        let units = [(1e9, "s"), (1e6, "ms"), (1e3, "µs")];
        let (size, unit) =
            units.into_iter().find(|(size, _)| length as f64 >= *size).unwrap_or((1.0, "ns"));
        format!("{} {unit} later", (length as f64 / size * 10.0).round() / 10.0)
    }

    /// The position as text with its unit.
    pub(crate) fn text(self, at: u64) -> String {
        if !self.is_time {
            format!("event {at}")
        } else if self.unit_length == 1 {
            format!("{at} ns")
        } else {
            format!("{:.3} {}", at as f64 / self.unit_length as f64, self.unit)
        }
    }
}
