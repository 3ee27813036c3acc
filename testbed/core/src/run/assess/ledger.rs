//! The report of a run while it is assessed. Only here does a symptom cease to count, and only by
//! an excuse that the report then lists.

use crate::run::result::{Excuse, Excused, SeedReport, Span, Symptom};
use crate::spec::scenario::Scenario;
use crate::workload::Check;

/// The symptoms of a run that count so far, and those that are excused.
pub(super) struct Ledger<'a> {
    pub(super) scenario: &'a Scenario,
    pub(super) report: SeedReport,
}

impl<'a> Ledger<'a> {
    pub(super) fn new(scenario: &'a Scenario, report: SeedReport) -> Self {
        Self { scenario, report }
    }

    /// The symptoms that count so far.
    pub(super) fn symptoms(&self) -> Vec<Symptom> {
        Symptom::all(&self.report).collect()
    }

    /// Sets aside what some excuses cover.
    pub(super) fn apply(&mut self, excuses: &[Excuse]) {
        if !excuses.is_empty() {
            self.set_aside(|symptom| {
                excuses.iter().find(|one| symptom.is_covered_by(one)).cloned()
            });
        }
    }

    /// Gives an excuse of its own to each symptom that one reason explains.
    pub(super) fn excuse(&mut self, reason: &str, span: Span, explains: impl Fn(&Symptom) -> bool) {
        self.set_aside(|symptom| {
            let excuse = explains(symptom).then(|| symptom.excuse(span, reason));
            excuse.filter(|excuse| symptom.is_covered_by(excuse))
        });
    }

    fn set_aside(&mut self, excuse_of: impl Fn(&Symptom) -> Option<Excuse>) {
        let mut failures = Vec::new();
        let mut excused_checks = Vec::new();
        for symptom in self.symptoms() {
            let excuse = excuse_of(&symptom);
            if let Some(excuse) = &excuse {
                self.list(excuse, self.evidence(&symptom));
            }

            match (symptom, excuse) {
                (Symptom::Failed(failure), None) => failures.push(failure),
                (Symptom::Violated(check, _) | Symptom::Unknown(check), Some(_)) => {
                    excused_checks.push(check)
                }
                (Symptom::Asserted(..), Some(_)) => excused_checks.push(Check::ASSERTIONS),
                _ => {}
            }
        }

        self.report.failures = failures;
        self.report.verdicts.retain(|(check, _)| !excused_checks.contains(check));
    }

    /// Lists a symptom under its excuse.
    pub(super) fn list(&mut self, excuse: &Excuse, evidence: String) {
        match self.report.excused.iter_mut().rfind(|listed| listed.excuse == *excuse) {
            Some(listed) => listed.evidence.push(evidence),
            None => {
                let excused = Excused { excuse: excuse.clone(), evidence: vec![evidence] };
                self.report.excused.push(excused);
            }
        }
    }

    /// Lists the known failures, too. They stay among the symptoms, since a finding may seek them.
    pub(super) fn close(mut self) -> SeedReport {
        for symptom in self.symptoms() {
            let is_accusation = !matches!(symptom, Symptom::Unknown(_)) && !symptom.is_vacuous();
            if let Some(file) = symptom.listed_by(self.scenario).filter(|_| is_accusation) {
                let reason = format!("{file} lists it under known_failures");
                self.list(&symptom.excuse(Span::ALL, &reason), self.evidence(&symptom));
            }
        }
        self.report
    }

    fn evidence(&self, symptom: &Symptom) -> String {
        match symptom {
            Symptom::Failed(failure) => failure.reason(),
            _ => symptom.why(&self.report).unwrap_or_default(),
        }
    }
}
