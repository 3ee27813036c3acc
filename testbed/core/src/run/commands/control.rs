//! What runs without faults show of a command.
//!
//! A test that a fault has interrupted may leave a row behind, and then fail for ever. To tell that
//! from a system that stays broken, a **control** run interrupts the command at its requests, but
//! has no faults. The tests that fail after that are excused.
//!
//! But a server may also leak something whenever a client goes away. A restart cures that, and
//! keeps a row. If it cures a test, either may be the cause, and the run is inconclusive. So is a
//! run in which such a test fails without reaching a server that it reaches in the control.

use std::collections::BTreeSet;

use checker::EventKind;
use checker::text::counted;
use serde::{Deserialize, Serialize};

use super::{file_name, shown};
use crate::cluster::Upstream;
use crate::plan::{Goal, Plan};
use crate::problem::listed;
use crate::run::backend::Backend;
use crate::run::observer::Observer;
use crate::run::result::{Failure, Kind, RunResult};
use crate::spec::scenario::Scenario;
use crate::workload::Judged;

/// The control interrupts a command at each of its first requests, and then at ever fewer.
pub(super) const EACH_REQUEST_UP_TO: u32 = 12;

/// The result of the control. Tests are known by their names.
#[derive(Serialize, Deserialize)]
pub(super) struct Control {
    /// The tests that fail on a new system.
    broken: BTreeSet<String>,
    /// The others that fail once the command has been interrupted, or has run before.
    fragile: BTreeSet<String>,
    /// Those of them that pass again after a restart of all hosts.
    cured: BTreeSet<String>,
    /// Whether the command was interrupted at every one of its requests.
    is_complete: bool,
    /// The upstreams that reply while the fragile tests fail.
    answered: BTreeSet<Upstream>,
}

/// Who is to blame for the tests that fail after the faults.
pub(super) enum Conclusion {
    /// The system, for all tests but these.
    Blame { excused: BTreeSet<String> },
    /// The tests themselves.
    Excuse,
    /// Either may be, for this reason.
    Doubt(String),
}

impl Control {
    /// Makes the runs without faults, which are the same for all seeds.
    pub(super) fn of(backend: &dyn Backend, scenario: &Scenario) -> Option<Self> {
        let plain = Plan::new(scenario.without_faults()?, 0);
        let program = &scenario.command()?.words[0];

        Observer::cached(backend, "control", &plain.scenario, |observer| {
            let mut run = |goal| {
                let result = observer.run(&Plan { goal, ..plain.clone() });
                let is_void =
                    |one: &Failure| matches!(one.kind, Kind::Panicked | Kind::Interrupted);
                (!result.failures.iter().any(is_void) && result.shortage.is_none())
                    .then_some(result)
            };
            let broken = failed_in(&run(Goal::Verdict)?, program);

            let result = run(Goal::Leftovers)?;
            let stops = result.history.iter().filter(|event| event.kind == EventKind::Info);
            let is_complete = stops.count() <= EACH_REQUEST_UP_TO as usize;
            let fragile = &failed_in(&result, program) - &broken;
            let answered = result.last_command.answered;

            let mut cured = fragile.clone();
            if !cured.is_empty() {
                cured = &cured - &failed_in(&run(Goal::LeftoversOnDisk)?, program);
            }
            Some(Self { broken, fragile, cured, is_complete, answered })
        })
    }

    /// Decides who is to blame for some failed tests. `None` if another attempt may tell more.
    pub(super) fn conclude(
        &self,
        failed: &BTreeSet<String>,
        interrupted: &BTreeSet<String>,
        silent: Option<Upstream>,
        is_last_attempt: bool,
    ) -> Option<Conclusion> {
        let excused = self.excused(failed, interrupted);
        if excused != *failed {
            let is_final = is_last_attempt || !failed.is_disjoint(&self.broken);
            return is_final.then_some(Conclusion::Blame { excused });
        }
        if !failed.is_disjoint(&self.cured) {
            return Some(Conclusion::Doubt(describe_leak(&(failed & &self.cured))));
        }

        let Some(silent) = silent else { return Some(Conclusion::Excuse) };
        is_last_attempt.then(|| Conclusion::Doubt(describe_silence(failed, silent)))
    }

    /// Those of some failed tests for which the system may not be to blame.
    fn excused(
        &self,
        failed: &BTreeSet<String>,
        interrupted: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        // In a suite that leaves things behind, a fault may have found a place that the control has
        // skipped.
        let may_lack_some = !self.is_complete && !self.fragile.is_empty();
        let is_excused = |test: &&String| {
            self.fragile.contains(*test)
                || (may_lack_some && interrupted.contains(*test) && !self.broken.contains(*test))
        };
        failed.iter().filter(is_excused).cloned().collect()
    }

    /// An upstream that replies in the control, but is not among those that have `answered` in a
    /// run. Leftovers do not explain that. Any replica will do, and `lost` nodes ask nobody.
    pub(super) fn silent_upstream(
        &self,
        answered: &BTreeSet<Upstream>,
        lost: &BTreeSet<u64>,
    ) -> Option<Upstream> {
        self.answered.iter().copied().find(|usual| {
            let is_lost = usual.client.node().is_some_and(|node| lost.contains(&node));
            !is_lost && !answered.iter().any(|one| one.is_like(*usual))
        })
    }
}

/// The number of tests that a command skips without faults. One that fails there has none.
pub(super) fn skips(backend: &dyn Backend, scenario: &Scenario) -> Option<usize> {
    let plain = Plan::new(scenario.without_faults()?, 0);
    Observer::cached(backend, "skips", &plain.scenario, |observer| {
        let result = observer.run(&plain);
        let has_failed = result.failures.iter().any(Failure::is_of_command);
        (!has_failed).then_some(result.last_command.skipped)
    })
}

/// The same after a run in real time, which cannot wait for that. `None` unless it matters.
pub(in crate::run) fn usual_skips(
    backend: &dyn Backend,
    scenario: &Scenario,
    result: &RunResult,
) -> Option<usize> {
    let matters = scenario.judged() == Some(Judged::AfterRecovery)
        && !scenario.faults.is_empty()
        && result.last_command.skipped > 0;
    matters.then(|| skips(backend, scenario))?
}

/// Doubts the pass of a command that has skipped more tests after the recovery than usual.
pub(in crate::run) fn doubt_skips(
    scenario: &Scenario,
    result: &RunResult,
    usual: Option<usize>,
) -> Option<Failure> {
    let count = result.last_command.skipped.checked_sub(usual?).filter(|count| *count > 0)?;
    Some(Failure::new(Kind::UnclearRecovery, describe_skips(&scenario.command()?.words, count)))
}

/// The tests that have failed in a run. If the command names none, its program stands for them.
fn failed_in(result: &RunResult, program: &str) -> BTreeSet<String> {
    let of_command = result.failures.iter().filter(|failure| failure.is_of_command());
    of_command.map(|failure| failure.label.clone().unwrap_or_else(|| file_name(program))).collect()
}

pub(super) fn describe_skips(words: &[String], count: usize) -> String {
    format!(
        "after the faults, {} skips {} that it runs without faults, so the system may not have \
         recovered; let a test fail if the system is unavailable",
        shown(words),
        counted(count, "test")
    )
}

fn describe_leak(cured: &BTreeSet<String>) -> String {
    format!(
        "after an interrupted run of the command, {} fails until the servers are restarted; either \
         a server leaks something when a client goes away, or it keeps the data of a test in \
         memory; mend the server, or let each test use data of its own",
        listed(cured)
    )
}

fn describe_silence(
    failed: &BTreeSet<String>,
    Upstream { client, server, .. }: Upstream,
) -> String {
    format!(
        "{} can fail for what earlier runs of the command have left behind, but {server} has not \
         replied to {client} since the faults, so the system may not have recovered; let each test \
         use data of its own",
        listed(failed)
    )
}
