//! The result of the whole suite, in plain words.

use std::fmt;

use checker::Guarantee;
use checker::text::counted;
use kv_core::Fencing;
use testbed::output::report::Report;
use testbed::output::summary::BatchSummary;

/// Maximum number of unexpected results that are listed. The page of the runs has all.
const SURPRISES_MAX: usize = 4;

#[derive(Default)]
pub(super) struct Tally {
    fenced_runs: usize,
    /// Scenarios that allow a violation even with fencing, and have had one. All of them break a
    /// clock, as a test of the suite checks.
    with_broken_clocks: Vec<String>,

    unfenced_scenarios: usize,
    /// Number of those in which any guarantee was violated.
    violating: usize,
    /// Number of those in which an acknowledged write was lost.
    losing: usize,

    /// The results that are not as their scenario expects.
    surprises: Vec<BatchSummary>,
}

impl Tally {
    pub(super) fn of(report: &Report) -> Self {
        let mut tally = Self::default();
        for batch in report.batches() {
            tally.add(batch);
        }
        tally
    }

    /// Adds the runs of one scenario under one protocol.
    fn add(&mut self, batch: &BatchSummary) {
        if !batch.judgement.outcome.is_success() {
            self.surprises.push(batch.clone());
        }

        let violated: Vec<_> = batch.guarantees.iter().filter(|check| check.violated > 0).collect();
        if batch.variant == Fencing::Epoch.name() {
            self.fenced_runs += batch.seeds;
            if !violated.is_empty() {
                self.with_broken_clocks.push(batch.scenario.clone());
            }
        } else {
            let has_lost = violated.iter().any(|check| check.guarantee == Guarantee::NoLostWrite);
            self.unfenced_scenarios += 1;
            self.violating += usize::from(!violated.is_empty());
            self.losing += usize::from(has_lost);
        }
    }

    fn write_surprises(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "FAILED: {} did not pass.", counted(self.surprises.len(), "result"))?;

        for batch in self.surprises.iter().take(SURPRISES_MAX) {
            let reason = batch.reason().unwrap_or_default();
            writeln!(f, "  {} with --fencing {}: {reason}", batch.scenario, batch.variant)?;
            if let Some(replay) = &batch.replay {
                writeln!(f, "    {replay}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.surprises.is_empty() {
            return self.write_surprises(f);
        }

        let Self { fenced_runs, unfenced_scenarios, violating, losing, .. } = self;
        writeln!(
            f,
            "With fencing, the store kept its promises in all {fenced_runs} runs.\n\
             Without fencing, it broke them in {violating} of {unfenced_scenarios} scenarios, and \
             lost acknowledged writes in {losing}.\n\
             These are known failures. Fencing makes the replicas refuse a writer that was \
             replaced."
        )?;

        if !self.with_broken_clocks.is_empty() {
            writeln!(
                f,
                "\nReads under a lease are fresh only while clocks keep time. Where a scenario \
                 breaks a clock on\npurpose, such reads were stale even with fencing: {}.",
                self.with_broken_clocks.join(", ")
            )?;
        }
        Ok(())
    }
}
