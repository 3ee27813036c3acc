//! The summary of a batch of stdio nodes. Its readers may be beginners, so it explains what went
//! wrong.

use std::fmt::{Result, Write as _};

use checker::text::{counted, printable};

use super::{BatchSummary, FAILED_SHOWN_MAX, Tally};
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

    for failed in batch.failed.iter().take(FAILED_SHOWN_MAX) {
        let why = failed.why.join("\n").replace('\n', "\n    ");
        writeln!(text, "    {}{why}", prefix(batch, failed.seed))?;
    }
    batch.write_more_failed(text)?;

    write_guarantees(batch, text)?;
    batch.write_holding(text)?;

    if batch.failed.len() < *seeds
        && let Some((seed, statistics)) = &batch.statistics
    {
        for line in statistics.lines() {
            writeln!(text, "    {}{line}", prefix(batch, *seed))?;
        }
    }
    batch.write_replay(text)
}

/// Writes each guarantee that does not simply hold, with its reason and its evidence.
fn write_guarantees(batch: &BatchSummary, text: &mut String) -> Result {
    let mut reported = Vec::new();
    for tally in batch.guarantees.iter().filter(|tally| tally.is_worth_a_line()) {
        writeln!(text, "    {} {}{}", tally.guarantee, verdict(tally, batch.seeds), remark(tally))?;

        // Several checks may give the same reason.
        let Some(why) = tally.why.as_ref().filter(|why| !reported.contains(why)) else { continue };
        reported.push(why);
        let seed = tally.first_violated.or(tally.first_unknown).unwrap_or(0);
        writeln!(text, "        {}{}", prefix(batch, seed), printable(why))?;

        // The sentences of the other checks name their nodes and times.
        let needs_evidence = matches!(tally.guarantee.name(), "linearizable" | "truthful_errors")
            || tally.guarantee.level().is_some();
        if needs_evidence && let Some(evidence) = &tally.evidence {
            for line in evidence.lines().skip(1).take(EVIDENCE_MAX) {
                writeln!(text, "      {line}")?;
            }
        }
    }
    Ok(())
}

/// The verdict, as the rest of a sentence that begins with the guarantee.
fn verdict(tally: &Tally, seeds: usize) -> String {
    match (tally.violated, tally.unknown) {
        (0, 1..) if seeds == 1 => "is unknown".to_owned(),
        (0, unknown @ 1..) => format!("is unknown in {unknown} of {seeds} seeds"),
        (1, _) if seeds == 1 => "is violated".to_owned(),
        (0, _) => format!("is violated in 0 of {seeds} seeds"),
        (violated, _) => {
            let more = if violated > SEEDS_MAX { ", …" } else { "" };
            format!(
                "is violated in {violated} of {seeds} seeds: {}{more}",
                listed(tally.violating.iter().take(SEEDS_MAX))
            )
        }
    }
}

/// A remark on a guarantee that need not hold.
fn remark(tally: &Tally) -> String {
    match tally.expected {
        Expected::Holds => String::new(),
        Expected::Any if tally.guarantee.is_strict() => {
            " (Maelstrom does not check this; it counts with --strict)".to_owned()
        }
        _ => format!(" ({})", tally.expectation()),
    }
}

/// Names the seed that a line is about, if the batch has several.
fn prefix(batch: &BatchSummary, seed: u64) -> String {
    if batch.seeds > 1 { format!("seed {seed}: ") } else { String::new() }
}
