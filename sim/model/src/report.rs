//! Reports of an exploration, as text and as JSON.

use serde_json::{Value, json};

use crate::bounds::Bounds;
use crate::exploration::{Counts, Ending, Findings};
use crate::ghost::Property;
use crate::trace::Trace;

/// Overall result, with a name and an exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// Every property holds, every state was visited, and every required milestone was reached.
    Holds,
    /// No property is violated in the visited part of the states.
    Unknown,
    /// No property is violated, but a required milestone was not reached, so the properties may
    /// hold vacuously.
    Vacuous,
    Violated,
}

impl Outcome {
    /// Classifies the findings. With `demands_all`, every milestone must have been reached. Only
    /// unchanged presets of the fenced protocol set it, since smaller bounds cannot reach them all.
    pub fn of(findings: &Findings, demands_all: bool) -> Self {
        let is_complete = findings.ending == Ending::Complete;
        let all_reached = findings
            .reached
            .iter()
            .all(|(milestone, count)| *count > 0 || !milestone.is_within(&findings.bounds));

        if findings.violated().next().is_some() {
            Self::Violated
        } else if !is_complete {
            Self::Unknown
        } else if demands_all && !all_reached {
            Self::Vacuous
        } else {
            Self::Holds
        }
    }

    /// Exit code of `cargo model`.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Holds => 0,
            Self::Vacuous | Self::Violated => 1,
            Self::Unknown => 3,
        }
    }

    /// Name in the JSON output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Holds => "holds",
            Self::Vacuous => "vacuous",
            Self::Violated => "violated",
            Self::Unknown => "unknown",
        }
    }
}

/// Renders a table of the properties, with the bounds above it and the counts below.
pub fn text(findings: &Findings) -> String {
    let mut lines = vec![headline(&findings.bounds), String::new()];

    lines.push("always".to_owned());
    for (property, trace) in &findings.properties {
        let verdict = match trace {
            Some(trace) => format!("VIOLATED at step {}", trace.steps.len()),
            None if findings.ending == Ending::Complete => "holds".to_owned(),
            None => "no violation so far".to_owned(),
        };
        lines.push(format!("  {:<WIDTH$} {verdict}", property.name()));
    }

    lines.push("sometimes".to_owned());
    for (milestone, count) in &findings.reached {
        let reached = match count {
            0 if !milestone.is_within(&findings.bounds) => "not within these bounds".to_owned(),
            0 => "NEVER".to_owned(),
            count => format!("reached {} times", grouped(*count)),
        };
        lines.push(format!("  {:<WIDTH$} {reached}", milestone.name()));
    }

    lines.push(String::new());
    lines.push(format!("{}: {}", ending(findings.ending), counts(&findings.counts)));
    lines.push(String::new());
    lines.join("\n")
}

const WIDTH: usize = 43;

/// Renders the bounds in two lines.
pub fn headline(bounds: &Bounds) -> String {
    let election_quorum = bounds.election_quorum().unwrap_or_default();
    let clocks = if bounds.bad_clocks { "bad clocks" } else { "good clocks" };
    let reductions = match (bounds.reduces, bounds.symmetric) {
        (true, true) => "",
        (true, false) => ", no symmetry",
        (false, true) => ", no reductions",
        (false, false) => ", no reductions, no symmetry",
    };

    format!(
        "{} voters, Q = {}, E = {election_quorum}, fencing = {}\nbounds: epochs = {}, {}, {clocks}{reductions}",
        bounds.voters,
        bounds.quorum,
        bounds.fencing.name(),
        bounds.epochs,
        bounds.budget,
    )
}

fn ending(ending: Ending) -> &'static str {
    match ending {
        Ending::Complete => "complete",
        Ending::Found => "stopped at a violation",
        Ending::TimedOut => "INCOMPLETE, stopped by --timeout",
    }
}

/// Renders the counts in one line.
pub fn counts(counts: &Counts) -> String {
    format!(
        "{} states, {} unique, depth {}, {:.1} s ({} per CPU-second)",
        grouped(counts.states as u64),
        grouped(counts.unique as u64),
        counts.depth,
        counts.elapsed.as_secs_f64(),
        grouped(counts.rate()),
    )
}

/// Formats a number with a comma between groups of three digits.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Renders the findings for `--json`.
pub fn as_json(findings: &Findings, outcome: Outcome) -> Value {
    let is_complete = findings.ending == Ending::Complete;
    let always = findings.properties.iter().map(|(property, trace)| {
        let name = property.name();
        match trace {
            None if is_complete => json!({ "property": name, "verdict": "holds" }),
            None => json!({ "property": name, "verdict": "unknown" }),
            Some(trace) => json!({
                "property": name,
                "verdict": "violated",
                "steps": trace.steps.len(),
                "trace": trace.as_json(),
            }),
        }
    });

    let sometimes = findings
        .reached
        .iter()
        .map(|(milestone, count)| json!({ "property": milestone.name(), "reached": count }));

    let bounds = &findings.bounds;
    let counts = &findings.counts;
    let mut bounds_json = json!(bounds);
    bounds_json["election_quorum"] = bounds.election_quorum().unwrap_or_default().into();

    json!({
        "outcome": outcome.name(),
        "complete": is_complete,
        "bounds": bounds_json,
        "always": always.collect::<Vec<_>>(),
        "sometimes": sometimes.collect::<Vec<_>>(),
        "states": counts.states,
        "unique": counts.unique,
        "depth": counts.depth,
        "seconds": counts.elapsed.as_secs_f64(),
        "cpu_seconds": counts.processor.as_secs_f64(),
        "states_per_cpu_second": counts.rate(),
    })
}

/// The violation whose trace is printed: the first one of `wanted`, otherwise the one with the
/// shortest trace.
pub fn main_violation<'a>(
    findings: &'a Findings,
    wanted: &[Property],
) -> Option<(Property, &'a Trace)> {
    let of_wanted = |property: &Property| Some((*property, findings.counterexample(*property)?));
    let shortest = || findings.violated().min_by_key(|(_, trace)| trace.steps.len());
    wanted.iter().find_map(of_wanted).or_else(shortest)
}

#[cfg(test)]
mod tests {
    use strum::VariantArray as _;

    use super::*;
    use crate::bounds::Budget;
    use crate::milestones::Milestone;

    #[test]
    fn only_milestones_within_the_bounds_are_required() {
        let outcome = |crashes, demands_all| {
            let count = |milestone: &Milestone| u64::from(*milestone != Milestone::Restarted);
            let findings = Findings {
                bounds: Bounds::QUICK.with(Budget { crashes, ..Bounds::QUICK.budget }),
                properties: Vec::new(),
                reached: Milestone::VARIANTS
                    .iter()
                    .map(|milestone| (*milestone, count(milestone)))
                    .collect(),
                ending: Ending::Complete,
                counts: Counts::default(),
            };
            Outcome::of(&findings, demands_all)
        };
        assert_eq!(outcome(1, true), Outcome::Vacuous);
        assert_eq!(outcome(0, true), Outcome::Holds);
        assert_eq!(outcome(1, false), Outcome::Holds);
    }

    #[test]
    fn long_numbers_are_grouped() {
        assert_eq!(grouped(7), "7");
        assert_eq!(grouped(123), "123");
        assert_eq!(grouped(1234), "1,234");
        assert_eq!(grouped(1_234_567), "1,234,567");
    }
}
