//! Excuses the symptoms for which the user's machine or the backend may be to blame. A failure that
//! says so takes their place, so such a run never passes.

use super::ledger::Ledger;
use super::verdicts::STUCK;
use crate::run::result::{Blame, Failure, Kind, RunResult, Span, Symptom};
use crate::spec::scenario::{Expectation, Scenario};

pub(super) fn weigh(ledger: &mut Ledger<'_>, result: &RunResult) {
    if let Some(shortage) = &result.shortage {
        // Even a pass is in doubt, since a log or the model of a disk may have lost something.
        let is_other = |symptom: &Symptom| !symptom.is_of_kind(Kind::Interrupted);
        ledger.excuse("this machine was out of resources", Span::ALL, is_other);
        ledger.report.verdicts.clear();
        return ledger.report.failures.push(Failure::new(Kind::OutOfResources, shortage));
    }

    // Most programs do without a denied call, but after an interference the run shows nothing.
    if let Some(why) = first_reason(ledger, accuses) {
        ledger.report.notes.extend(result.notes_on_virtual_time());
        if let Some(interference) = &result.interference {
            ledger.excuse(interference, Span::ALL, accuses);
            replace(ledger, Kind::OutOfReach, interference, &why);
        }
    }

    let scenario = ledger.scenario;
    let is_delay = |symptom: &Symptom| is_delay(symptom, scenario);
    if let Some((overload, why)) = result.overload.as_ref().zip(first_reason(ledger, is_delay)) {
        ledger.excuse(overload, Span::ALL, is_delay);
        let advice = format!("{overload}; run less on it at a time, or use virtual time");
        replace(ledger, Kind::Overloaded, &advice, &why);
    }
}

/// The sentence of the first symptom that is wanted.
fn first_reason(ledger: &Ledger<'_>, is_wanted: impl Fn(&Symptom) -> bool) -> Option<String> {
    ledger.symptoms().into_iter().find(is_wanted)?.why(&ledger.report)
}

fn replace(ledger: &mut Ledger<'_>, kind: Kind, cause: &str, why: &str) {
    let detail = format!("{cause}. That may be why: {why}");
    ledger.report.failures.insert(0, Failure::new(kind, detail));
}

fn accuses(symptom: &Symptom) -> bool {
    match symptom {
        Symptom::Violated(..) | Symptom::Asserted(..) => true,
        Symptom::Unknown(_) => false,
        Symptom::Failed(failure) => failure.kind.blame() == Blame::System,
    }
}

/// Whether it would fail the run, and a slow machine can explain it. Wrong answers and crashes
/// still count.
fn is_delay(symptom: &Symptom, scenario: &Scenario) -> bool {
    match symptom {
        _ if symptom.is_known(scenario) => false,
        Symptom::Violated(check, kind) => {
            let is_of_speed = check.depends_on_speed() || kind.as_deref() == Some(STUCK);
            is_of_speed && scenario.promises().expected(*check) == Expectation::Holds
        }
        Symptom::Failed(failure) => failure.depends_on_speed(),
        Symptom::Asserted(..) | Symptom::Unknown(_) => false,
    }
}
