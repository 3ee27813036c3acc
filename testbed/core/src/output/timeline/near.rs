//! All that a run has recorded in a short period, with the logs and the disks of its servers.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use checker::text::shortened;
use report::bisection::{RiseEvent, most_telling, with_margin};

use super::{TEXT_MAX, lines};
use crate::cluster::calls::CallRecord;
use crate::cluster::wire;
use crate::run::result::RunResult;
use crate::spec::scenario::{Call, Scenario};
use crate::units::nanoseconds;

const EVENTS_MAX: usize = 200;

/// The events in and next to a period of nanoseconds, in order.
pub fn events_near(
    scenario: &Scenario,
    result: &RunResult,
    period: RangeInclusive<u64>,
) -> Vec<RiseEvent> {
    let shown = with_margin(&period);
    let mut events = Vec::new();
    let mut add = |time: u64, actor: String, text: &str| {
        if shown.contains(&time) {
            events.push(RiseEvent { time, actor, text: shortened(text, TEXT_MAX) });
        }
    };

    for call in &result.calls.made {
        if let Some(text) = use_of_disk(call) {
            add(nanoseconds(call.time), format!("{} disk", call.host), &text);
        }
    }
    for line in result.printed.iter().filter(|line| line.source.is_some() && line.before == 0) {
        add(line.time, line.origin(), &line.text);
    }

    let mut traffic = result.wire.messages();
    wire::rename_clients(&mut traffic, &result.history, scenario.sessions().count());
    let messages = if result.messages.is_empty() { &traffic } else { &result.messages };
    for line in lines::of_run(result, messages, &BTreeSet::new()) {
        add(line.time, line.actor, &line.what);
    }

    events.sort_by_key(|event| event.time);
    most_telling(&events, period, EVENTS_MAX).into_iter().cloned().collect()
}

/// Describes a call that changes a file. Of its path, only the words are recorded, and the
/// rest is shown as `*`.
fn use_of_disk(call: &CallRecord) -> Option<String> {
    let verb = match call.kind.call {
        Call::Write if !call.is_resize => "writes to",
        Call::Write | Call::Resize => "resizes",
        Call::Sync => "syncs",
        Call::Rename => "renames",
        Call::Unlink => "removes",
        Call::Send | Call::Log => return None,
    };
    Some(match call.kind.pattern.as_str() {
        "" => format!("{verb} a file"),
        words => format!("{verb} {}", words.replace(".*", "*")),
    })
}
