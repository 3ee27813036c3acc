//! A summary as text. Its readers may be beginners, so it explains what went wrong.

use checker::text::{counted, printable};

use super::{BatchSummary, ExcusedInSeed, Tally};
use crate::judge::Outcome;
use crate::problem::listed;
use crate::workload::Check;

/// Maximum number of guarantees that hold and are listed by name.
const NAMED_MAX: usize = 12;
/// Maximum number of failed seeds that are listed for a batch.
const FAILED_SHOWN_MAX: usize = 3;
/// Maximum number of excuses that are listed for a batch.
const EXCUSED_SHOWN_MAX: usize = 5;
/// Maximum number of reasons that are shown for one seed. Each of its faults may have one.
const REASONS_SHOWN_MAX: usize = 20;
/// Maximum number of lines of evidence for a guarantee.
const EVIDENCE_MAX: usize = 8;

impl BatchSummary {
    /// The first line of its text.
    pub(in crate::output) fn title(&self) -> String {
        let Self { scenario, label, seeds, ok_min, ok_mean, longest_gap, .. } = self;
        let outcome = self.judgement.outcome;

        if self.is_row {
            let gap = longest_gap.as_ref().map_or(0, |longest| longest.gap.waited_ns) as f64 / 1e9;
            return format!(
                "{scenario:<30} {label:<6} {seeds:>5} seeds  ok min {ok_min:>4} mean \
                 {ok_mean:>6.1}  longest outage {gap:>5.2} s  {outcome}"
            );
        }

        let runs = self.only_seed.map_or(counted(*seeds, "seed"), |seed| format!("seed {seed}"));
        let time = if self.repeats { "virtual" } else { "real" };
        format!("{scenario} on {label}, {runs} in {time} time: {outcome}")
    }

    /// The lines below that.
    pub(in crate::output) fn details(&self) -> Vec<String> {
        let mut lines = Vec::new();
        self.add_failed(&mut lines);
        self.add_guarantees(&mut lines);
        if !self.is_row {
            self.add_holding(&mut lines);
            self.add_statistics(&mut lines);
            self.add_excused(&mut lines);
        }

        lines.extend(self.disk_model.map(|model| format!("disk model: {model}")));
        lines.extend(self.next_step());
        lines.extend(self.stacks.iter().cloned());
        lines.extend(self.notes.iter().map(|note| format!("note: {}", note.replace('\n', "\n  "))));
        lines
    }

    fn add_failed(&self, lines: &mut Vec<String>) {
        for failed in self.failed.iter().take(FAILED_SHOWN_MAX) {
            let (shown, others) = failed.why.split_at(failed.why.len().min(REASONS_SHOWN_MAX));
            lines.push(format!("{}{}", self.prefix(failed.seed), shown.join("\n")));
            if !others.is_empty() {
                lines.push(format!("and {}", counted(others.len(), "more reason")));
            }
        }

        if self.failed.len() > FAILED_SHOWN_MAX {
            let more = counted(self.failed.len() - FAILED_SHOWN_MAX, "more seed");
            lines.push(format!("and {more} failed"));
        }
    }

    /// Adds each guarantee that does not simply hold, with its reason and its evidence.
    fn add_guarantees(&self, lines: &mut Vec<String>) {
        let mut reported = Vec::new();
        for tally in self.guarantees.iter().filter(|tally| tally.is_worth_a_line()) {
            if self.repeats_a_loss(tally) {
                continue;
            }
            lines.push(tally.sentence(self.seeds));

            // Several checks may give the same reason.
            let Some(why) = &tally.why else { continue };
            if self.is_row || reported.contains(&why) {
                continue;
            }
            reported.push(why);
            let seed = tally.first_violated.or(tally.first_unknown).unwrap_or(0);
            lines.push(format!("    {}{}", self.prefix(seed), printable(why)));

            // The sentences of the other checks name their nodes and times.
            let needs_evidence =
                matches!(tally.guarantee.name(), "linearizable" | "truthful_errors")
                    || tally.guarantee.level().is_some();
            if needs_evidence && let Some(evidence) = &tally.evidence {
                for line in evidence.lines().skip(1).take(EVIDENCE_MAX) {
                    lines.push(format!("  {line}"));
                }
            }
        }
    }

    /// Whether the check `set` would only say again what `no_lost_write` says.
    fn repeats_a_loss(&self, tally: &Tally) -> bool {
        let is_loss = tally.guarantee.name() == "set"
            && tally.why.as_ref().is_some_and(|why| why.starts_with("lost:"));
        is_loss
            && self.guarantees.iter().any(|other| {
                other.guarantee.name() == "no_lost_write"
                    && (&other.violating, other.expected) == (&tally.violating, tally.expected)
            })
    }

    /// Lists what holds in every run, and the promises on which the runs say nothing.
    fn add_holding(&self, lines: &mut Vec<String>) {
        let holding: Vec<Check> = self
            .guarantees
            .iter()
            .filter(|tally| tally.holds == self.seeds && tally.outcome.is_success())
            .map(|tally| tally.guarantee)
            .collect();
        if holding.len() > NAMED_MAX {
            lines.push(format!("holds: {} checks", holding.len()));
        } else if !holding.is_empty() {
            lines.push(format!("holds: {}", listed(holding)));
        }

        if !self.not_checked.is_empty() {
            lines.push(format!("not checked by this workload: {}", listed(&self.not_checked)));
        }
    }

    /// Lists the excuses. Beside a failure they would only distract, so the report has them.
    fn add_excused(&self, lines: &mut Vec<String>) {
        if self.judgement.outcome > Outcome::Inconclusive {
            return;
        }

        for ExcusedInSeed { seed, excused } in self.excused.iter().take(EXCUSED_SHOWN_MAX) {
            lines.push(format!(
                "{}excused: {}",
                self.prefix(*seed),
                printable(&excused.to_string())
            ));
        }
        if self.excused.len() > EXCUSED_SHOWN_MAX {
            let more = counted(self.excused.len() - EXCUSED_SHOWN_MAX, "more excuse");
            lines.push(format!("and {more} in report.json"));
        }
    }

    fn add_statistics(&self, lines: &mut Vec<String>) {
        if self.failed.len() < self.seeds
            && let Some((seed, statistics)) = &self.statistics
        {
            for line in statistics.lines() {
                lines.push(format!("{}{line}", self.prefix(*seed)));
            }
        }
    }

    /// The command that shows the seed to look at first, or the reason why there is none.
    fn next_step(&self) -> Option<String> {
        match (&self.divergence, &self.replay) {
            (Some(how), _) => Some(format!("no replay: a second run of the seed {how}")),
            (None, Some(replay)) if self.repeats => Some(format!("replay: {replay}")),
            (None, Some(check)) if self.failed.is_empty() => Some(format!("evidence: {check}")),
            (None, _) => None,
        }
    }

    /// Names the seed that a line is about, if the batch has several.
    fn prefix(&self, seed: u64) -> String {
        if self.seeds > 1 { format!("seed {seed}: ") } else { String::new() }
    }
}
