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
        for excuse in excuses {
            let mut covered = self.symptoms();
            covered.retain(|symptom| symptom.is_covered_by(excuse));

            // The assertions share one verdict, so all are read before any is removed.
            for symptom in &covered {
                self.list(excuse, self.evidence(symptom));
            }
            for symptom in &covered {
                self.remove(symptom);
            }
        }
    }

    /// Gives an excuse of its own to each symptom that one reason explains.
    pub(super) fn excuse(&mut self, reason: &str, span: Span, explains: impl Fn(&Symptom) -> bool) {
        let explained = self.symptoms().into_iter().filter(explains);
        let excuses = Vec::from_iter(explained.map(|symptom| symptom.excuse(span, reason)));
        self.apply(&excuses);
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

    fn remove(&mut self, symptom: &Symptom) {
        let check = match symptom {
            Symptom::Failed(failure) => return self.report.failures.retain(|one| one != failure),
            Symptom::Violated(check, _) | Symptom::Unknown(check) => *check,
            Symptom::Asserted(..) => Check::ASSERTIONS,
        };
        self.report.verdicts.retain(|(other, _)| *other != check);
    }
}
