//! Excuses the symptoms that are only the effects of a failure. That failure itself stays, so such
//! a run never passes.

use std::collections::BTreeSet;

use checker::maelstrom::Promise;

use super::ledger::Ledger;
use crate::run::result::{Blame, Failure, Kind, Span, Symptom, Trait};
use crate::spec::scenario::Scenario;
use crate::workload::Check;

pub(super) fn excuse(ledger: &mut Ledger<'_>) {
    let scenario = ledger.scenario;

    // Each fault may have a failure, and those of one name have the same effects.
    let mut names = BTreeSet::new();
    let mut failures = ledger.report.failures.clone();
    failures.retain(|failure| names.insert(failure.name()));

    // The failures of a command are the violation of this check, in more detail.
    if failures.iter().any(Failure::is_of_command) {
        ledger.report.verdicts.retain(|(check, _)| *check != Check::EXIT_CODE);
    }

    for failure in &failures {
        let reason = format!("it follows from another failure ({})", failure.name());
        ledger.excuse(&reason, Span::ALL, |symptom| is_effect(symptom, failure, scenario));
    }

    // A history in which the test did not take place as planned shows no guarantee.
    let shows_nothing =
        |failure: &Failure| !scenario.profile().checks_node_state || says_all(failure, scenario);
    if failures.iter().any(shows_nothing) {
        ledger.report.verdicts.retain(|(_, verdict)| !verdict.holds());
    }
}

fn is_effect(symptom: &Symptom, failure: &Failure, scenario: &Scenario) -> bool {
    // The nodes of the simulator are checked in every step, whatever becomes of the history.
    let needs_history = !scenario.profile().checks_node_state;
    let is_answers_again = |check: &Check| *check == Check::from(Promise::AnswersAgain);

    match symptom {
        Symptom::Asserted(..) => false,
        Symptom::Failed(other) => other.kind.blame() == Blame::TooLittle && ends_run(failure),
        _ if says_all(failure, scenario) => true,
        Symptom::Unknown(_) => needs_history,
        Symptom::Violated(check, _) if is_answers_again(check) => prevents_answers(failure),
        Symptom::Violated(check, _) => {
            check.is_limit() && needs_history && !failure.kind.has(Trait::OfLimits)
        }
    }
}

/// Whether a process has ended the run before it could test enough.
fn ends_run(failure: &Failure) -> bool {
    matches!(failure.kind, Kind::NodeStopped | Kind::Misbehaved)
}

/// Whether any verdict on the history may be only its effect. A known failure hides no other.
fn says_all(failure: &Failure, scenario: &Scenario) -> bool {
    let is_known = || Symptom::Failed(failure.clone()).is_known(scenario);
    failure.kind.has(Trait::SaysAll) || (failure.kind == Kind::Misbehaved && !is_known())
}

/// Whether it explains why the final requests got no answers: a crash or a broken client has ended
/// the run, or a fault was not healed.
fn prevents_answers(failure: &Failure) -> bool {
    failure.crash().is_some() || failure.kind.blame() == Blame::SetUp
}
