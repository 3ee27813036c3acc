//! Summary of the seeds of one scenario under one variant: the verdicts of each check, and the
//! runs to look at.

mod tally;
mod text;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::PathBuf;

use checker::Gap;
use serde::Serialize;

pub use self::tally::Tally;
use crate::installed;
use crate::judge::{Judge, Judgement};
use crate::name::Name;
use crate::output::run_dir::{self, Reproduction};
use crate::run::assertions::Assertions;
use crate::run::cost::CallCounts;
use crate::run::result::{Excused, Failure, SeedReport};
use crate::run::runner::Batch;
use crate::run::statistics::Statistics;
use crate::spec::scenario::{Cost, Scenario};
use crate::spec::system::DiskModel;
use crate::workload::Check;

/// Why the pass of a shrunk file with its own seed is inconclusive.
const WEAK_PASS: &str = "this file was saved because its seed failed, and nearly any change makes \
    that one seed pass; run the whole finding, or add --runs";

/// Summary of one scenario under one variant.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct BatchSummary {
    /// The scenario.
    pub scenario: String,
    /// The system.
    pub system: String,
    /// Its variant.
    pub variant: Name,
    /// Both, as reports name them.
    #[serde(skip)]
    pub label: String,
    /// Directory of the runs, from that of all runs.
    #[serde(skip)]
    pub dir: PathBuf,
    /// Whether the runs can be repeated.
    #[serde(skip)]
    pub repeats: bool,
    /// The model of the disks, if one was chosen or a run may have cut their power.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_model: Option<DiskModel>,
    /// Number of seeds that ran.
    pub seeds: usize,
    /// Minimum of the acknowledged operations of a seed.
    pub ok_min: u64,
    /// Mean of the acknowledged operations of a seed.
    pub ok_mean: f64,
    /// The outcome, and its causes.
    #[serde(flatten)]
    pub judgement: Judgement,
    /// Results of every guarantee.
    pub guarantees: Vec<Tally>,
    /// The promises of the system on which the workload gives no verdict.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<Check>,
    /// Longest time that clients waited for a write while enough members were healthy, over all
    /// seeds.
    pub longest_gap: Option<LongestGap>,
    /// Seeds whose run failed, with the reasons. The worst come first.
    pub failed: Vec<FailedSeed>,
    /// The symptoms that have not counted, in all seeds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excused: Vec<ExcusedInSeed>,
    /// The notes of one seed: the one to look at first, or else the first that has some.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Command that reproduces the seed to look at first.
    pub replay: Option<String>,
    /// Seeds whose runs have a page, the one to look at first in front. Together they show every
    /// violation and failure.
    pub pages: Vec<u64>,
    /// The seed to look at first, or else the first seed, and its statistics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub statistics: Option<(u64, Statistics)>,
    /// Where a second run of that seed has differed. There is no replay then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub divergence: Option<String>,
    /// Lines that say where the stacks and the cores of that seed are.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stacks: Vec<String>,
    #[serde(skip)]
    only_seed: Option<u64>,
    /// Cheap batches come by the hundred, so each is a row of a table, without explanations.
    #[serde(skip)]
    is_row: bool,
}

/// Longest gap of a batch.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct LongestGap {
    /// Seed of the run with the gap.
    pub seed: u64,
    /// The gap.
    #[serde(flatten)]
    pub gap: Gap,
}

/// A seed whose run failed, regardless of the guarantees.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct FailedSeed {
    /// The seed.
    pub seed: u64,
    /// Reasons, one for each failure.
    pub why: Vec<String>,
}

/// An excuse that a seed has needed.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ExcusedInSeed {
    /// The seed.
    pub seed: u64,
    /// The excuse, and what it covers.
    #[serde(flatten)]
    pub excused: Excused,
}

fn excused(reports: &[SeedReport]) -> Vec<ExcusedInSeed> {
    let of_seed = |report: &SeedReport| {
        let seed = report.seed;
        report.excused.clone().into_iter().map(move |excused| ExcusedInSeed { seed, excused })
    };
    reports.iter().flat_map(of_seed).collect()
}

/// The notes of the first report that has some, each with its seed.
fn notes<'a>(mut reports: impl Iterator<Item = &'a SeedReport>) -> Vec<String> {
    let Some(report) = reports.find(|report| !report.notes.is_empty()) else {
        return Vec::new();
    };
    report.notes.iter().map(|note| format!("{note} (seed {})", report.seed)).collect()
}

/// A note for each assertion that should be true in some run, and was in none.
fn unmet_assertions(reports: &[SeedReport]) -> Vec<String> {
    let mut all = Assertions::default();
    for report in reports {
        all.merge(&report.assertions);
    }
    all.unmet().map(|message| format!("never happened: \"{message}\"")).collect()
}

/// A note if the commands of probes and roles are much of the cost.
fn note_on_cost(reports: &[SeedReport]) -> Vec<String> {
    let cost = reports.iter().fold(CallCounts::default(), |sum, report| sum.plus(report.cost));
    Vec::from_iter(cost.note(reports.len() as u64))
}

impl BatchSummary {
    pub(super) fn new(batch: &Batch, reports: &[SeedReport], again: &Reproduction) -> Self {
        let scenario = &batch.file.scenario;
        let repeats = *again == Reproduction::Replayed;
        let is_row = scenario.profile().cost == Cost::Low;
        let only_seed = if let [only] = reports { Some(only.seed) } else { None };

        let mut guarantees = tallies(batch, reports);
        let judge = Judge::of_file(&batch.file);
        let failed = failed_seeds(judge, reports);

        let first = first_of_interest(judge, reports, &guarantees);
        let mut pages = representatives(reports, first);
        if !repeats || (!is_row && only_seed.is_some()) {
            // Such a run is too expensive to be left without a page, or is the only one.
            let others =
                reports.iter().map(|report| report.seed).filter(|seed| !pages.contains(seed));
            pages.extend(others.collect::<Vec<_>>());
        }
        for tally in &mut guarantees {
            tally.page = pages.iter().copied().find(|seed| tally.violating.contains(seed));
        }

        let shown = reports.iter().find(|report| first.is_none_or(|seed| report.seed == seed));
        let divergence = shown.and_then(|report| report.divergence.clone());
        let oks = reports.iter().map(SeedReport::ok);

        Self {
            scenario: scenario.id.clone(),
            system: scenario.system().name.clone(),
            variant: scenario.variant,
            label: scenario.label(),
            dir: run_dir::of_batch(scenario),
            repeats,
            disk_model: (repeats && depends_on_disk_model(scenario, reports))
                .then(|| scenario.disk_model()),
            seeds: reports.len(),
            ok_min: oks.clone().min().unwrap_or(0),
            ok_mean: oks.sum::<u64>() as f64 / reports.len().max(1) as f64,
            judgement: judge.batch(reports),
            replay: first
                .filter(|_| divergence.is_none())
                .map(|seed| again.command(scenario, seed)),
            statistics: shown.and_then(|report| Some((report.seed, report.statistics.clone()?))),
            divergence,
            stacks: shown.map(|report| report.stacks.clone()).unwrap_or_default(),
            notes: [
                notes(shown.into_iter().chain(reports)),
                Vec::from_iter(
                    reports
                        .iter()
                        .any(|report| report.upgrades)
                        .then(|| installed::describe_upgrade(scenario)),
                ),
                unmet_assertions(reports),
                note_on_cost(reports),
                Vec::from_iter(judge.is_weak_pass(reports).then(|| WEAK_PASS.to_owned())),
            ]
            .concat(),
            only_seed,
            is_row,
            pages,
            guarantees,
            not_checked: scenario.checks().unchecked_promises(),
            longest_gap: longest_gap(reports),
            failed,
            excused: excused(reports),
        }
    }

    /// Describes the first result that has kept the batch from succeeding.
    pub fn reason(&self) -> Option<String> {
        let outcome = self.judgement.outcome;
        if !outcome.is_success()
            && let Some(tally) = self.guarantees.iter().find(|tally| tally.outcome == outcome)
        {
            return Some(tally.reason());
        }

        let Some(failed) = self.failed.first() else {
            return self.notes.iter().find(|note| *note == WEAK_PASS).cloned();
        };
        Some(format!("seed {} failed: {}", failed.seed, failed.why.join("; ")))
    }
}

/// Whether a reader needs the disk model to understand the results of a batch in virtual time.
fn depends_on_disk_model(scenario: &Scenario, reports: &[SeedReport]) -> bool {
    !scenario.profile().is_built_in
        && (scenario.disk_model.is_some() || reports.iter().any(|report| report.cuts_power))
}

/// The results of each check of a scenario.
fn tallies(batch: &Batch, reports: &[SeedReport]) -> Vec<Tally> {
    let scenario = &batch.file.scenario;
    // Only a system that reports its leaders, or asserts something, gets a verdict on that.
    let optional = [Check::ONE_LEADER_PER_TERM, Check::ASSERTIONS];
    let applies = |check: &Check| {
        !optional.contains(check) || reports.iter().any(|report| report.verdict(*check).is_some())
    };

    let tally = |check| Tally::new(check, &batch.file, reports);
    scenario.checks().all().into_iter().filter(applies).map(tally).collect()
}

fn failed_seeds(judge: Judge<'_>, reports: &[SeedReport]) -> Vec<FailedSeed> {
    let mut failed = Vec::from_iter(reports.iter().filter(|report| !report.failures.is_empty()));
    failed.sort_by_cached_key(|report| Reverse(judge.run(report).outcome));
    failed
        .iter()
        .map(|report| FailedSeed {
            seed: report.seed,
            why: report.failures.iter().map(ToString::to_string).collect(),
        })
        .collect()
}

/// The longest gap of all runs. Of equal ones, it is the first.
fn longest_gap(reports: &[SeedReport]) -> Option<LongestGap> {
    reports
        .iter()
        .filter_map(|report| {
            Some(LongestGap { seed: report.seed, gap: report.longest_gap.clone()? })
        })
        .min_by_key(|longest| Reverse(longest.gap.waited_ns))
}

/// Returns the seed to look at first: of those with a failure or a violation, the first with the
/// worst outcome, and else one with an unknown verdict.
fn first_of_interest(
    judge: Judge<'_>,
    reports: &[SeedReport],
    guarantees: &[Tally],
) -> Option<u64> {
    let broken = reports.iter().filter(|report| !symptoms(report).is_empty());
    let worst = broken.min_by_key(|report| Reverse(judge.run(report).outcome));
    let first_unknown = guarantees.iter().filter_map(|tally| tally.first_unknown).min();

    worst.map(|report| report.seed).or(first_unknown)
}

/// The names of a run's violated guarantees, and of its failures.
fn symptoms(report: &SeedReport) -> BTreeSet<String> {
    let violated = report
        .verdicts
        .iter()
        .filter(|(_, verdict)| verdict.is_violated())
        .map(|(guarantee, _)| guarantee.to_string());
    let failures = report.failures.iter().map(Failure::name);
    violated.chain(failures).collect()
}

/// Selects few runs that together show every violation and every kind of failure, beginning with
/// `first`.
fn representatives(reports: &[SeedReport], first: Option<u64>) -> Vec<u64> {
    let mut left: Vec<(u64, BTreeSet<String>)> =
        reports.iter().map(|report| (report.seed, symptoms(report))).collect();

    let mut chosen = Vec::new();
    let mut next = first;
    while let Some(seed) = next {
        chosen.push(seed);
        if let Some(place) = left.iter().position(|(other, _)| *other == seed) {
            let (_, shown) = left.remove(place);
            for (_, symptoms) in &mut left {
                symptoms.retain(|symptom| !shown.contains(symptom));
            }
        }

        // The run with most new symptoms comes next. Of equal ones `max_by_key` takes the last, so
        // the order is reversed.
        let most = left.iter().rev().max_by_key(|(_, symptoms)| symptoms.len());
        next = most.filter(|(_, symptoms)| !symptoms.is_empty()).map(|(seed, _)| *seed);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use checker::{Guarantee, Verdict};

    use super::*;

    fn report(seed: u64, violated: &[Guarantee]) -> SeedReport {
        let evidence = checker::Evidence::default();
        let verdict =
            |guarantee: &Guarantee| ((*guarantee).into(), Verdict::Violated(evidence.clone()));
        SeedReport {
            seed,
            ok_reads: 1,
            ok_writes: 1,
            failures: Vec::new(),
            verdicts: violated.iter().map(verdict).collect(),
            ..SeedReport::default()
        }
    }

    #[test]
    fn few_runs_show_every_violation() {
        use Guarantee::{Linearizable, NoLostWrite, NoPhantom, OneLog};
        let reports = [
            report(1, &[]),
            report(2, &[OneLog]),
            report(3, &[OneLog, Linearizable]),
            report(4, &[NoPhantom]),
            report(5, &[NoLostWrite, Linearizable]),
        ];
        assert_eq!(representatives(&reports, Some(2)), [2, 5, 4]);
        assert_eq!(representatives(&reports, None), [0; 0]);
    }
}
