//! The verdicts on one guarantee over all seeds of a batch, compared with the expected result.

use checker::Verdict;
use serde::{Serialize, Serializer};

use crate::judge::{Judge, Outcome};
use crate::problem::listed;
use crate::run::result::SeedReport;
use crate::spec::scenario::{Expectation, SEEDS_TO_SHOW_VIOLATION, ScenarioFile};
use crate::workload::Check;

/// Maximum number of violating seeds that are listed.
const SEEDS_MAX: usize = 8;

/// Results of one guarantee over all seeds.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Tally {
    /// Guarantee.
    pub guarantee: Check,
    /// Expected result.
    #[serde(serialize_with = "as_word")]
    pub expected: Expectation,
    /// Number of seeds in which the guarantee holds.
    pub holds: usize,
    /// Number of seeds in which it is violated.
    pub violated: usize,
    /// Number of seeds in which the verdict is unknown.
    pub unknown: usize,
    /// First seed in which it is violated.
    pub first_violated: Option<u64>,
    /// First seed in which the verdict is unknown.
    pub first_unknown: Option<u64>,
    /// Seed of a run with a page in which the guarantee is violated.
    pub page: Option<u64>,
    /// The sentence of the first violation, or else of the first unknown verdict.
    pub why: Option<String>,
    /// The whole evidence of the first violation, as text.
    #[serde(skip)]
    pub(super) evidence: Option<String>,
    /// All seeds in which the guarantee is violated.
    #[serde(skip)]
    pub(super) violating: Vec<u64>,
    /// Whether `--strict` makes it count. For other systems, their file decides that.
    #[serde(skip)]
    needs_strict: bool,
    /// The outcome of this check alone.
    pub outcome: Outcome,
}

fn as_word<S: Serializer>(expected: &Expectation, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(expected)
}

impl Tally {
    pub(super) fn new(guarantee: Check, file: &ScenarioFile, reports: &[SeedReport]) -> Self {
        let mut holds = 0;
        let mut violated = Vec::new();
        let mut unknown = Vec::new();
        for report in reports {
            match report.verdict(guarantee) {
                Some(Verdict::Holds) => holds += 1,
                Some(Verdict::Violated(_)) => violated.push(report),
                Some(Verdict::Unknown(_)) => unknown.push(report),
                None => {} // The run failed, which its report lists.
            }
        }

        let scenario = &file.scenario;
        let judge = Judge::of_file(file);
        if judge.waives_unknown(guarantee, reports) {
            unknown.clear();
        }

        let example =
            violated.first().or(unknown.first()).and_then(|report| report.verdict(guarantee));
        let why = match example {
            Some(Verdict::Violated(evidence)) => Some(evidence.why.clone()),
            Some(Verdict::Unknown(reason)) => Some(reason.to_string()),
            _ => None,
        };

        Self {
            guarantee,
            expected: scenario.promises().expected(guarantee),
            holds,
            violated: violated.len(),
            unknown: unknown.len(),
            first_violated: violated.first().map(|report| report.seed),
            first_unknown: unknown.first().map(|report| report.seed),
            page: None,
            evidence: example.filter(|verdict| verdict.is_violated()).map(ToString::to_string),
            violating: violated.iter().map(|report| report.seed).collect(),
            needs_strict: guarantee.is_strict() && !scenario.profile().has_system_file,
            why,
            outcome: judge.check(guarantee, reports),
        }
    }

    /// Whether the guarantee gets a line in the summary. It needs none if it simply holds, as
    /// expected.
    pub(super) fn is_worth_a_line(&self) -> bool {
        self.violated + self.unknown > 0
            || (self.holds > 0 && self.expected == Expectation::Violated)
    }

    /// Describes a result that has failed or is inconclusive.
    pub(super) fn reason(&self) -> String {
        let guarantee = self.guarantee;
        let why = self.why.as_deref().unwrap_or_default();
        match (self.outcome, self.violated) {
            (Outcome::Inconclusive, _) => format!("{guarantee} unknown: {why}"),
            (_, 0) => format!("{guarantee} was expected to be violated, and was not"),
            _ => format!("{guarantee} violated: {why}"),
        }
    }

    /// The line of the guarantee, for a batch of this many seeds.
    pub(super) fn sentence(&self, seeds: usize) -> String {
        let verdict = format!("{} is {}", self.guarantee, self.verdict(seeds));
        match self.expected {
            Expectation::Holds => verdict,
            Expectation::Any if self.needs_strict => {
                format!("{verdict} (not promised; in `test`, it counts with --strict)")
            }
            Expectation::Any => format!("{verdict} (not promised)"),
            Expectation::Violated if self.violated == 0 && seeds < SEEDS_TO_SHOW_VIOLATION => {
                format!("{verdict} (expected: violated, within {SEEDS_TO_SHOW_VIOLATION} seeds)")
            }
            Expectation::Violated => format!("{verdict} (expected: violated)"),
        }
    }

    fn verdict(&self, seeds: usize) -> String {
        match (self.violated, self.unknown) {
            (0, 0) => "not violated".to_owned(),
            (0, _) if seeds == 1 => "unknown".to_owned(),
            (0, unknown) => format!("unknown in {unknown} of {seeds} seeds"),
            _ if seeds == 1 => "violated".to_owned(),
            (violated, unknown) => {
                let first = listed(self.violating.iter().take(SEEDS_MAX));
                let mut text = format!("violated in {violated} of {seeds} seeds: {first}");
                if violated > SEEDS_MAX {
                    text += ", …";
                }
                if unknown > 0 {
                    text += &format!("; unknown in {unknown}");
                }
                text
            }
        }
    }
}
