//! What runs cost the clients and the cluster, compared with recorded runs.
//!
//! A mistake that the store heals after a while breaks no guarantee, but costs requests, messages
//! or time. A single run does not show it, since runs differ. So the mean of many runs is compared
//! with that of the recorded ones. `scenarios/tests/results.rs` records the numbers of every
//! scenario of the suite.

use std::collections::BTreeMap;

use checker::EventKind;
use kv_core::{Event, Fencing};

use crate::result::{RunResult, SeedReport};
use crate::scenario::{Scenario, suite};

/// Recorded numbers of the suite.
const RECORD: &str = include_str!("../effort.json");
/// Number of runs of each scenario that were recorded: the seeds from 1 on.
pub const RUNS_RECORDED: u64 = 100;
/// Fewer runs than this show nothing.
pub const RUNS_MIN: usize = 25;
/// Maximum difference of two means, in standard errors.
const ERRORS_MAX: f64 = 6.0;
/// Smaller differences, in percent, do not matter.
const PERCENT_MIN: f64 = 5.0;

/// The counted things. The fewer of them, the better.
const NAMES: [&str; 9] = [
    "requests of clients",
    "operations without success",
    "milliseconds of waiting clients",
    "messages between nodes",
    "messages to the coordination service",
    "elections",
    "rollbacks",
    "snapshots",
    "changes of slots",
];

/// Counts of one run, in the order of `NAMES`.
pub type Effort = [u64; NAMES.len()];

/// Mean and standard deviation of each count in the recorded runs of a scenario.
pub type Usual = [(f64, f64); NAMES.len()];

/// Counts what a run has cost.
#[must_use]
pub fn of_run(played: &RunResult) -> Effort {
    let (mut failed, mut waited) = (0, 0);
    for (begun, event) in played.operations() {
        waited += event.time - begun;
        failed += u64::from(event.kind != EventKind::Ok);
    }
    let count = |is_counted: fn(&Event) -> bool| {
        let events = played.events.iter().filter_map(|event| event.kind.node_event());
        events.filter(|event| is_counted(event)).count() as u64
    };
    let sent = played.messages.iter().filter(|it| it.sent.is_some());
    [
        played.requests,
        failed,
        waited / 1_000_000,
        sent.count() as u64,
        played.coordination_messages,
        count(|event| matches!(event, Event::Promoted(_))),
        count(|event| matches!(event, Event::RolledBack { .. })),
        count(|event| matches!(event, Event::Installed { .. })),
        count(|event| matches!(event, Event::Slots { .. })),
    ]
}

/// Mean and standard deviation of the counts of some runs.
#[must_use]
pub fn usual(efforts: &[Effort]) -> Usual {
    let count = efforts.len().max(1) as f64;
    std::array::from_fn(|index| {
        let values = efforts.iter().map(|effort| effort[index]);
        let mean = values.clone().sum::<u64>() as f64 / count;
        let squares = values.map(|value| (value as f64 - mean).powi(2));
        let deviation = (squares.sum::<f64>() / count).sqrt();
        let rounded = |number: f64| (number * 100.0).round() / 100.0;
        (rounded(mean), rounded(deviation))
    })
}

/// Recorded numbers of the suite under the fenced protocol, by scenario.
///
/// # Panics
/// If the record in the repository is malformed.
#[must_use]
pub fn recorded() -> BTreeMap<String, Usual> {
    serde_json::from_str(RECORD).expect("the tests write it")
}

/// Returns what runs of a scenario of the suite cost more than the recorded ones; `None` if
/// nothing, or if that cannot be known.
#[must_use]
pub fn excess(scenario: &Scenario, reports: &[SeedReport]) -> Option<String> {
    let efforts: Vec<Effort> = reports.iter().filter_map(|it| it.effort).collect();
    if efforts.len() < RUNS_MIN {
        return None;
    }
    let recorded = recorded();
    let usual = recorded.get(&scenario.id)?;
    let original = suite::find(&scenario.id).ok()?.under(Fencing::Epoch);
    if *scenario == original { exceeded(usual, &efforts) } else { None }
}

fn exceeded(usual: &Usual, efforts: &[Effort]) -> Option<String> {
    let count = efforts.len() as f64;
    NAMES.iter().enumerate().find_map(|(index, name)| {
        let (expected, deviation) = usual[index];
        let sum: u64 = efforts.iter().map(|effort| effort[index]).sum();
        let mean = sum as f64 / count;
        // Rare events vary more than the recorded runs show.
        let deviation = deviation.max((expected + 1.0).sqrt());
        let error = deviation * (1.0 / count + 1.0 / RUNS_RECORDED as f64).sqrt();
        let is_more = mean > expected + ERRORS_MAX * error;
        let is_much = mean > expected * (1.0 + PERCENT_MIN / 100.0);
        (is_more && is_much)
            .then(|| format!("more {name}: {mean:.1} in a run, and {expected:.1} in recorded ones"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mean_beyond_the_usual_spread_is_noticed() {
        let runs = |more: u64| -> Vec<Effort> {
            let run = |seed: u64| [1000 + seed % 10 * 20 + more; NAMES.len()];
            (0..50).map(run).collect()
        };
        let usual = usual(&runs(0));
        assert_eq!(usual[0], (1090.0, 57.45));
        assert_eq!(exceeded(&usual, &runs(0)), None);
        assert_eq!(exceeded(&usual, &runs(40)), None, "less than 5 %");
        let more = exceeded(&usual, &runs(100)).unwrap();
        assert!(more.starts_with("more requests of clients: 1190.0 in a run"), "{more}");
    }
}
