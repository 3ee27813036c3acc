//! The result of a command: of runs, a replay, a soak or findings.
//!
//! The text, the JSON, the JUnit file and the exit code all come from one [`Report`], so they
//! agree.

mod junit;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use checker::text::counted;
use serde::Serialize;

use super::run_dir::Reproduction;
use super::summary::BatchSummary;
use crate::error::Error;
use crate::judge::{Judgement, Outcome};
use crate::problem::listed;
use crate::run::redaction::Redaction;
use crate::run::result::SeedReport;
use crate::run::runner::Batch;

/// What a command has found and tested. `Display` gives the text for a terminal.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// How the command has ended.
    pub outcome: Outcome,
    /// The checks and the kinds of failure that have made it a failure, or a known one.
    pub failed_checks: BTreeSet<String>,
    /// The result in a sentence. `None` if the only case says all.
    pub headline: Option<String>,
    /// The single results.
    pub cases: Vec<Case>,
    /// Remarks on the whole.
    pub notes: Vec<String>,
    /// Of soaks: what each has tested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tested: Vec<Table>,
}

/// One result: a scenario on a system, a finding, or the runs of a soak that have ended alike.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Case {
    /// The system, or `finding`.
    pub class: String,
    /// The scenario, the finding or the failure.
    pub name: String,
    /// `None` if the case was left out, or does not decide the outcome by itself.
    #[serde(flatten)]
    pub judgement: Option<Judgement>,
    /// Why it has ended so. Dashboards show the first line.
    pub reason: String,
    /// Number of its runs.
    pub runs: u64,
    /// Its first line in the text.
    #[serde(skip)]
    pub title: String,
    /// The lines below that: the evidence, and how to see it again.
    pub details: Vec<String>,
    /// The directory of its finding, if it has one.
    #[serde(skip)]
    pub finding: Option<PathBuf>,
    /// Of a scenario that has run: the verdicts of each check.
    #[serde(skip)]
    pub batch: Option<BatchSummary>,
}

/// Facts under a heading.
#[derive(Clone, Debug, Serialize)]
pub struct Table {
    /// What they are about.
    pub name: String,
    /// The heading.
    pub title: String,
    /// Labels and values. A row without a label continues the one before.
    pub rows: Vec<(&'static str, String)>,
}

impl Report {
    /// A report that has only an outcome and a sentence.
    #[must_use]
    pub fn new(judgement: impl Into<Judgement>, headline: impl Into<String>) -> Self {
        let Judgement { outcome, failed_checks } = judgement.into();
        Self {
            outcome,
            failed_checks,
            headline: Some(headline.into()),
            cases: Vec::new(),
            notes: Vec::new(),
            tested: Vec::new(),
        }
    }

    /// The report of independent cases. It ends as the worst of them.
    #[must_use]
    pub fn of_cases(cases: Vec<Case>) -> Self {
        let mut counts: BTreeMap<Outcome, usize> = BTreeMap::new();
        for outcome in cases.iter().filter_map(Case::outcome) {
            *counts.entry(outcome).or_default() += 1;
        }
        let headline = format!(
            "{} in {}: {}",
            counted(cases.len(), "result"),
            counted(cases.iter().map(|case| case.runs as usize).sum(), "run"),
            listed(counts.iter().map(|(outcome, count)| format!("{count} {outcome}")))
        );

        let worst = Judgement::worst(cases.iter().filter_map(|case| case.judgement.clone()));
        Self { headline: (cases.len() > 1).then_some(headline), cases, ..Self::new(worst, "") }
    }

    /// The report of batches, given the runs of each.
    #[must_use]
    pub fn of_runs(batches: &[Batch], runs: &[Vec<SeedReport>], again: &Reproduction) -> Self {
        let summaries =
            batches.iter().zip(runs).map(|(batch, runs)| BatchSummary::new(batch, runs, again));
        Self::of_cases(summaries.map(Case::from).collect())
    }

    /// The same for runs that an error may have ended early.
    ///
    /// # Errors
    /// That error, unless it would hide a failure.
    pub fn of_runs_until(
        error: Option<Error>,
        batches: &[Batch],
        runs: &[Vec<SeedReport>],
        again: &Reproduction,
    ) -> Result<Self, Error> {
        let Some(error) = error else { return Ok(Self::of_runs(batches, runs, again)) };

        let begun = runs.iter().take_while(|runs| !runs.is_empty()).count();
        let mut report = Self::of_runs(&batches[..begun], runs, again);
        if !report.outcome.outweighs_error() {
            return Err(error);
        }
        report.notes.push(format!("an error has ended the remaining runs: {error}"));
        Ok(report)
    }

    /// The summaries of those cases that are scenarios, in the order of their batches.
    pub fn batches(&self) -> impl Iterator<Item = &BatchSummary> {
        self.cases.iter().filter_map(|case| case.batch.as_ref())
    }

    /// The end of the text, for a command that has printed its cases one by one.
    #[must_use]
    pub fn conclusion(&self) -> String {
        let notes = self.notes.iter().map(|note| format!("\nnote: {note}\n"));
        let overall = |headline| format!("\nOverall: {}. {headline}.\n", self.outcome);
        notes.chain(self.headline.iter().map(overall)).collect()
    }

    /// The report as one JSON object. It always has a headline, and the same cases as the XML.
    #[must_use]
    pub fn json(&self) -> String {
        let mut report = self.clone();
        report.cases.extend(self.overall_case());
        report.headline.get_or_insert_with(|| report.cases[0].title.clone());

        let mut json = serde_json::json!(report);
        if self.batches().next().is_some() {
            json["batches"] = serde_json::json!(Vec::from_iter(self.batches()));
        }
        Redaction::of_secrets().json(&mut json);
        format!("{json:#}\n")
    }
}

impl Case {
    /// Its outcome, if it has one.
    #[must_use]
    pub fn outcome(&self) -> Option<Outcome> {
        self.judgement.as_ref().map(|judgement| judgement.outcome)
    }
}

impl From<BatchSummary> for Case {
    fn from(batch: BatchSummary) -> Self {
        Self {
            class: batch.label.clone(),
            name: batch.scenario.clone(),
            judgement: Some(batch.judgement.clone()),
            reason: batch.reason().unwrap_or_default(),
            runs: batch.seeds as u64,
            title: batch.title(),
            details: batch.details(),
            finding: None,
            batch: Some(batch),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Table { title, rows, .. } in &self.tested {
            writeln!(f, "\n{title}")?;
            rows.iter().try_for_each(|(label, value)| writeln!(f, "  {label:<15}{value}"))?;
        }

        // Batches may come by the hundred, and then form a table.
        let gap = if self.batches().next().is_none() { "\n" } else { "" };
        self.cases.iter().try_for_each(|case| write!(f, "{gap}{case}"))?;
        f.write_str(&self.conclusion())
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.title)?;
        let mut lines = self.details.iter().flat_map(|detail| detail.lines());
        lines.try_for_each(|line| writeln!(f, "    {line}"))
    }
}
