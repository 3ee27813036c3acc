//! The summary of a batch of stdio nodes. Its readers may be beginners, so it explains what went
//! wrong.

use std::fmt::{Result, Write as _};

use checker::text::{counted, printable};

use super::{BatchSummary, FAILED_SHOWN_MAX};
use crate::problem::listed;
use crate::spec::scenario::Expected;

/// Maximum number of lines of evidence, and of seeds that are listed.
const EVIDENCE_MAX: usize = 8;
const SEEDS_MAX: usize = 8;

pub(super) fn write(batch: &BatchSummary, text: &mut String) -> Result {
    let BatchSummary { scenario, label, seeds, outcome, .. } = batch;
    let runs = batch.only_seed.map_or(counted(*seeds, "seed"), |seed| format!("seed {seed}"));
    let time = if batch.repeats { "virtual" } else { "real" };
    writeln!(text, "{scenario} on {label}, {runs} in {time} time: {}", outcome.text())?;
    let of = |seed: u64| if *seeds > 1 { format!("seed {seed}: ") } else { String::new() };
    for failed in batch.failed.iter().take(FAILED_SHOWN_MAX) {
        writeln!(text, "    {}{}", of(failed.seed), failed.why.join("\n").replace('\n', "\n    "))?;
    }
    if batch.failed.len() > FAILED_SHOWN_MAX {
        writeln!(text, "    and {} more seeds failed", batch.failed.len() - FAILED_SHOWN_MAX)?;
    }
    let mut reported = Vec::new();
    for tally in batch.guarantees.iter().filter(|it| it.is_worth_a_line()) {
        let verdict = match (tally.violated, tally.unknown) {
            (0, 1..) if *seeds == 1 => "is unknown".to_owned(),
            (0, unknown @ 1..) => format!("is unknown in {unknown} of {seeds} seeds"),
            (1, _) if *seeds == 1 => "is violated".to_owned(),
            (0, _) => format!("is violated in 0 of {seeds} seeds"),
            (violated, _) => {
                let more = if violated > SEEDS_MAX { ", …" } else { "" };
                format!(
                    "is violated in {violated} of {seeds} seeds: {}{more}",
                    listed(tally.violating.iter().take(SEEDS_MAX))
                )
            }
        };
        let remark = match tally.expected {
            it if it == Expected::Holds.word() => String::new(),
            it if it == Expected::Any.word() && tally.guarantee.is_strict() => {
                " (Maelstrom does not check this; it counts with --strict)".to_owned()
            }
            _ => format!(" ({})", tally.expectation()),
        };
        writeln!(text, "    {} {verdict}{remark}", tally.guarantee)?;
        let Some(why) = tally.why.as_ref().filter(|it| !reported.contains(it)) else { continue };
        reported.push(why);
        let seed = tally.first_violated.or(tally.first_unknown).unwrap_or(0);
        writeln!(text, "        {}{}", of(seed), printable(why))?;
        // The sentences of the other checks name their nodes and times.
        if matches!(tally.guarantee.name(), "linearizable" | "truthful_errors")
            || tally.guarantee.level().is_some()
        {
            let lines = tally.evidence.iter().flat_map(|it| it.lines().skip(1));
            lines.take(EVIDENCE_MAX).try_for_each(|line| writeln!(text, "      {line}"))?;
        }
    }
    batch.write_holding(text)?;
    if let Some((seed, statistics)) =
        batch.statistics.as_ref().filter(|_| batch.failed.len() < *seeds)
    {
        statistics.lines().iter().try_for_each(|line| writeln!(text, "    {}{line}", of(*seed)))?;
    }
    batch.write_replay(text)
}
