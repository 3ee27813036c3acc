//! A summary as text. Its readers may be beginners, so it explains what went wrong.

use std::fmt::{self, Write as _};

use checker::text::{counted, printable};

use super::{BatchSummary, Outcome, Summary};
use crate::problem::listed;
use crate::workload::Check;

/// Maximum number of guarantees that hold and are listed by name.
const NAMED_MAX: usize = 12;
/// Maximum number of failed seeds that are listed for a batch.
const FAILED_SHOWN_MAX: usize = 3;
/// Maximum number of lines of evidence for a guarantee.
const EVIDENCE_MAX: usize = 8;

impl Summary {
    /// Whether the summary describes a single run in full, and so needs no total.
    pub fn is_one_run(&self) -> bool {
        matches!(&self.batches[..], [only] if !only.is_row && only.seeds == 1)
    }

    /// Returns the summary as text.
    #[must_use]
    pub fn text(&self) -> String {
        let text: String = self.batches.iter().map(BatchSummary::text).collect();
        if self.is_one_run() {
            return text;
        }

        let outcome = self.outcome.text();
        let good = self.batches.iter().filter(|batch| batch.outcome == Outcome::AsExpected).count();
        let all = counted(self.batches.len(), "result");
        let runs = counted(self.batches.iter().map(|batch| batch.seeds).sum(), "run");
        format!("{text}\nOverall: {outcome} ({good} of {all} as expected, {runs})\n")
    }
}

impl BatchSummary {
    /// Returns this batch's part of [`Summary::text`].
    pub fn text(&self) -> String {
        let mut text = String::new();
        self.write(&mut text).expect("writing to a string cannot fail");
        text
    }

    fn write(&self, text: &mut String) -> fmt::Result {
        self.write_headline(text)?;
        self.write_failed(text)?;
        self.write_guarantees(text)?;
        if !self.is_row {
            self.write_holding(text)?;
            self.write_statistics(text)?;
        }
        if let Some(model) = self.disk_model {
            writeln!(text, "    disk model: {model}")?;
        }

        self.write_replay(text)?;
        self.stacks.iter().try_for_each(|line| writeln!(text, "    {line}"))?;
        self.notes
            .iter()
            .try_for_each(|note| writeln!(text, "    note: {}", note.replace('\n', "\n      ")))
    }

    fn write_headline(&self, text: &mut String) -> fmt::Result {
        let Self { scenario, label, seeds, ok_min, ok_mean, outcome, longest_gap, .. } = self;
        let outcome = outcome.text();

        if self.is_row {
            let gap = longest_gap.as_ref().map_or(0, |longest| longest.gap.waited_ns) as f64 / 1e9;
            return writeln!(
                text,
                "{scenario:<30} {label:<6} {seeds:>5} seeds  ok min {ok_min:>4} mean \
                 {ok_mean:>6.1}  longest outage {gap:>5.2} s  {outcome}"
            );
        }

        let runs = self.only_seed.map_or(counted(*seeds, "seed"), |seed| format!("seed {seed}"));
        let time = if self.repeats { "virtual" } else { "real" };
        writeln!(text, "{scenario} on {label}, {runs} in {time} time: {outcome}")
    }

    fn write_failed(&self, text: &mut String) -> fmt::Result {
        for failed in self.failed.iter().take(FAILED_SHOWN_MAX) {
            let why = failed.why.join("\n").replace('\n', "\n    ");
            writeln!(text, "    {}{why}", self.prefix(failed.seed))?;
        }

        if self.failed.len() > FAILED_SHOWN_MAX {
            let more = counted(self.failed.len() - FAILED_SHOWN_MAX, "more seed");
            writeln!(text, "    and {more} failed")?;
        }
        Ok(())
    }

    /// Writes each guarantee that does not simply hold, with its reason and its evidence.
    fn write_guarantees(&self, text: &mut String) -> fmt::Result {
        let mut reported = Vec::new();
        for tally in self.guarantees.iter().filter(|tally| tally.is_worth_a_line()) {
            writeln!(text, "    {}", tally.sentence(self.seeds))?;

            // Several checks may give the same reason.
            let Some(why) = &tally.why else { continue };
            if self.is_row || reported.contains(&why) {
                continue;
            }
            reported.push(why);
            let seed = tally.first_violated.or(tally.first_unknown).unwrap_or(0);
            writeln!(text, "        {}{}", self.prefix(seed), printable(why))?;

            // The sentences of the other checks name their nodes and times.
            let needs_evidence =
                matches!(tally.guarantee.name(), "linearizable" | "truthful_errors")
                    || tally.guarantee.level().is_some();
            if needs_evidence && let Some(evidence) = &tally.evidence {
                for line in evidence.lines().skip(1).take(EVIDENCE_MAX) {
                    writeln!(text, "      {line}")?;
                }
            }
        }
        Ok(())
    }

    /// Lists what holds in every run, and the promises on which the runs say nothing.
    fn write_holding(&self, text: &mut String) -> fmt::Result {
        let holding: Vec<Check> = self
            .guarantees
            .iter()
            .filter(|tally| tally.holds == self.seeds)
            .map(|tally| tally.guarantee)
            .collect();
        if holding.len() > NAMED_MAX {
            writeln!(text, "    holds: {} guarantees", holding.len())?;
        } else if !holding.is_empty() {
            writeln!(text, "    holds: {}", listed(holding))?;
        }

        if !self.not_checked.is_empty() {
            writeln!(text, "    not checked by this workload: {}", listed(&self.not_checked))?;
        }
        Ok(())
    }

    fn write_statistics(&self, text: &mut String) -> fmt::Result {
        if self.failed.len() < self.seeds
            && let Some((seed, statistics)) = &self.statistics
        {
            for line in statistics.lines() {
                writeln!(text, "    {}{line}", self.prefix(*seed))?;
            }
        }
        Ok(())
    }

    /// Gives the command that shows the seed to look at first, or the reason why there is none.
    fn write_replay(&self, text: &mut String) -> fmt::Result {
        match (&self.divergence, &self.replay) {
            (Some(divergence), _) => {
                let divergence = divergence.replace('\n', "\n    ");
                writeln!(text, "    no replay: a second run of the seed {divergence}")
            }
            (None, Some(replay)) if self.repeats => writeln!(text, "    replay: {replay}"),
            (None, Some(check)) if self.failed.is_empty() => {
                writeln!(text, "    evidence: {check}")
            }
            (None, _) => Ok(()),
        }
    }

    /// Names the seed that a line is about, if the batch has several.
    fn prefix(&self, seed: u64) -> String {
        if self.seeds > 1 { format!("seed {seed}: ") } else { String::new() }
    }
}
