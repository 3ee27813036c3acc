//! What one run cannot show by itself, since it takes further runs or other programs.
//!
//! It is gathered here, so that [`assess`](super::assess::assess) can be pure. What further runs
//! show is the same for all seeds, and is kept in [one cache](super::observer).

use std::collections::BTreeMap;

use checker::{History, NodeEvent, Verdict};
use serde::{Deserialize, Serialize};

use super::backend::Backend;
use super::commands;
use super::observer::Observer;
use super::result::{Failure, Kind, RunResult};
use crate::installed;
use crate::plan::Plan;
use crate::spec::scenario::Scenario;
use crate::workload::check::{RunRecord, UnknownReason};

/// What is known about a run besides its record.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Facts {
    /// The verdicts of the workload's checks by their names, or why there are none. A check may
    /// search until its time is over, or run a program of the user.
    pub verdicts: Result<BTreeMap<String, Verdict>, Failure>,
    /// The failures of the same seed without its faults, if they show that the user is to blame.
    pub failures: Vec<Failure>,
    /// If the cluster has not started: which of its programs this machine lacks.
    pub missing_program: Option<String>,
    /// If the run could not ask: the number of tests that its command skips without faults.
    pub usual_skips: Option<usize>,
}

impl Default for Facts {
    fn default() -> Self {
        Self {
            verdicts: Ok(BTreeMap::new()),
            failures: Vec::new(),
            missing_program: None,
            usual_skips: None,
        }
    }
}

impl Facts {
    /// Gathers the facts that a result calls for. `history` is its history, if that is valid.
    pub(super) fn gather(
        backend: &dyn Backend,
        &Plan { ref scenario, seed, .. }: &Plan,
        result: &RunResult,
        history: Option<&History>,
    ) -> Self {
        let mut facts = Self::default();
        if result.stopped_at.is_some() {
            return facts;
        }

        let has_not_started = result.failures.iter().any(|failure| failure.kind == Kind::NotReady);
        if has_not_started && backend.uses_installed_servers() {
            let version = installed::version(scenario.topology());
            facts.missing_program = version.and_then(Result::err).map(|why| why.to_string());
        }

        if result.needs_control {
            facts.failures.extend(control(backend, scenario, seed));
        }
        if backend.is_real_time() && result.failures.is_empty() && facts.failures.is_empty() {
            facts.usual_skips = commands::usual_skips(backend, scenario, result);
        }

        if let Some(history) = history {
            facts.verdicts = verdicts(scenario, history, &result.events);
        }
        facts
    }
}

/// Runs a seed without its faults. If the workload does not work even then, the user is to blame
/// and not the system.
fn control(backend: &dyn Backend, scenario: &Scenario, seed: u64) -> Option<Failure> {
    let plan = Plan::new(Scenario { faults: Vec::new(), ..scenario.clone() }, seed);
    let mut failures = Observer::new(backend).run(&plan).failures.into_iter();
    failures.find(|failure| matches!(failure.kind, Kind::BadWorkload | Kind::Interrupted))
}

/// Applies the checks of the workload.
fn verdicts(
    scenario: &Scenario,
    history: &History,
    events: &[NodeEvent],
) -> Result<BTreeMap<String, Verdict>, Failure> {
    let checkers = scenario.checks().checkers();
    let recorded = RunRecord::new(history, events, &checkers);

    let mut verdicts = BTreeMap::new();
    for check in scenario.checks().all() {
        let Some(checker) = checkers.iter().find(|checker| checker.check == check) else {
            continue;
        };
        let verdict = checker.decide(&recorded).map_err(|undecided| match undecided {
            UnknownReason::BadHistory(why) => Failure::new(Kind::BadHistory, why.to_string()),
            UnknownReason::Broken(breakdown) => Failure::from(&breakdown),
        })?;
        verdicts.insert(check.name().to_owned(), verdict);
    }
    Ok(verdicts)
}
