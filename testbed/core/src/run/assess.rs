//! From the record of a run to its symptoms. [`assess`] is pure: it reads no file and no clock, and
//! runs nothing. What takes further runs or programs is among the [`Facts`].
//!
//! ```text
//! record, facts ──▶ all symptoms ──▶ excuses ──▶ those that count ──▶ judge
//!                                       └──────▶ those that do not, each with its excuse
//! ```
//!
//! | file | content |
//! |---|---|
//! | `verdicts.rs` | the verdict of each check |
//! | `exits.rs` | which ends of processes a fault or the start-up explains |
//! | `effects.rs` | the symptoms that are only the effects of a failure |
//! | `doubts.rs` | the symptoms for which the backend or the user's machine may be to blame |
//! | `ledger.rs` | the one place where a symptom ceases to count |
//! | `notes.rs` | remarks that decide nothing |

mod doubts;
mod effects;
mod exits;
mod ledger;
mod notes;
#[cfg(test)]
mod tests;
mod verdicts;

use checker::History;

use self::ledger::Ledger;
use super::facts::Facts;
use super::result::{Cause, Kind, RunResult, SeedReport};
use super::{commands, traffic};
use crate::spec::scenario::Scenario;

/// The record of a run, with its operations paired up.
pub struct Record<'a> {
    /// What the backend has recorded.
    pub result: &'a RunResult,
    /// Its history, unless that contradicts itself.
    pub history: Result<History, checker::Error>,
}

impl<'a> Record<'a> {
    /// Reads the history of a result.
    #[must_use]
    pub fn of(result: &'a RunResult) -> Self {
        Self { result, history: History::from_events(&result.history) }
    }
}

/// Finds the symptoms of a run, and sets those aside that have an excuse.
#[must_use]
pub fn assess(scenario: &Scenario, seed: u64, record: &Record<'_>, facts: &Facts) -> SeedReport {
    let result = record.result;
    let mut report = SeedReport {
        seed,
        cuts_power: scenario.cuts_power(),
        upgrades: scenario.upgrades(),
        ok_reads: result.ok_reads,
        ok_writes: result.ok_writes,
        failures: [&facts.failures[..], &result.failures].concat(),
        notes: result.notes.clone(),
        assertions: result.assertions.clone(),
        cost: result.cost,
        ..SeedReport::default()
    };
    if result.stopped_at.is_some() {
        return report;
    }

    // If the server is not installed, that says more than its failure to start.
    if let Some(missing) = &facts.missing_program
        && let Some(failure) = report.failures.iter_mut().find(|one| one.kind == Kind::NotReady)
    {
        failure.detail.clone_from(missing);
        failure.cause = Cause::NotInstalled;
    }
    report.failures.extend(commands::doubt_skips(scenario, result, facts.usual_skips));

    let mut ledger = Ledger::new(scenario, report);
    ledger.apply(&result.excuses); // An excused failure must not decide a verdict.
    verdicts::add(&mut ledger, record, facts);
    traffic::check_contact(scenario, result, &mut ledger.report);
    ledger.apply(&result.excuses);

    // The exits come after the effects, since the run has gone on after them.
    effects::excuse(&mut ledger);
    exits::add(&mut ledger, result);
    notes::add_on_wait(&mut ledger, result);
    doubts::weigh(&mut ledger, result);
    notes::add_hints(&mut ledger, result);
    ledger.close()
}
