//! Validates the expected verdicts.
//!
//! `[expect]` is about the default variant, and `[expect.NAME]` about that variant. A file for
//! several systems writes `[expect."SYSTEM:NAME"]`, which the other systems ignore.

use toml::Spanned;
use toml::de::{DeString, DeValue};

use super::exercise;
use crate::name::Name;
use crate::problem::{Located, Problem, contradiction, did_you_mean, listed};
use crate::spec::scenario::{Expectation, Expectations, Scenario};
use crate::workload::{Check, WorkloadKind};

/// One line of `[expect]` or `[expect.NAME]`, such as `linearizable = "holds"`.
struct Line<'a> {
    variant: Name,
    name: &'a Spanned<DeString<'a>>,
    value: &'a Spanned<DeValue<'a>>,
}

/// Reads the expectations for all variants of the scenario's system.
pub(super) fn all(
    scenario: &Scenario,
    written: &Spanned<DeValue<'_>>,
    is_replaced: bool,
) -> Located<Expectations> {
    let mut all = Expectations::new();
    for line in lines(scenario, written)? {
        let (check, expected) = parse(scenario, &line)?;
        let at_line = |problem| (line.name.span(), problem);
        if !applies(scenario, check, expected, is_replaced).map_err(at_line)? {
            continue;
        }

        let stated = all.entry(line.variant).or_default();
        if stated.insert(check, expected).is_some() {
            return Err(contradiction(line.name, check.name(), "is named twice; remove one"));
        }
        if stated.keys().filter(|check| check.level().is_some()).count() > 1 {
            let why = "is a second isolation level, and a run checks only one; remove it";
            return Err(contradiction(line.name, check.name(), why));
        }
    }
    Ok(all)
}

/// The lines that are about the scenario's system, in the order of the file.
fn lines<'a>(scenario: &Scenario, written: &'a Spanned<DeValue<'a>>) -> Located<Vec<Line<'a>>> {
    let system = scenario.system();
    let Some(table) = written.get_ref().as_table() else {
        let message = "write a table [expect] with lines such as linearizable = \"holds\"";
        return Err((written.span(), Problem::invalid(message)));
    };

    let mut lines = Vec::new();
    for (name, value) in table {
        let Some(of_variant) = value.get_ref().as_table() else {
            lines.push(Line { variant: system.base().name, name, value });
            continue;
        };

        let variant: &str = match name.get_ref().split_once(':') {
            None => name.get_ref(),
            // A program of `--bin` is never meant, even if it has the name of a system.
            Some((owner, variant))
                if owner == system.name && scenario.profile().has_system_file =>
            {
                variant
            }
            Some(_) => continue,
        };
        let variant =
            system.variant(variant).map_err(|error| (name.span(), Problem::invalid(error)))?;
        for (name, value) in of_variant {
            lines.push(Line { variant: variant.name, name, value });
        }
    }

    lines.sort_by_key(|line| line.name.span().start);
    Ok(lines)
}

fn parse(scenario: &Scenario, line: &Line<'_>) -> Located<(Check, Expectation)> {
    let Line { name, value, .. } = line;
    let kind = &scenario.workload.kind;
    let check =
        kind.check(name.get_ref()).map_err(|error| (name.span(), Problem::invalid(error)))?;

    let word = value.get_ref().as_str().unwrap_or(value.get_ref().type_str());
    let Ok(expected) = word.parse() else {
        let message = format!(
            "{check} cannot be expected to be \"{word}\"; allowed: \"holds\", \"violated\", \"any\""
        );
        let advice =
            did_you_mean(word, [Expectation::Holds, Expectation::Violated, Expectation::Any]);
        return Err((value.span(), Problem::Invalid(message + &advice)));
    };
    Ok((check, expected))
}

/// Checks that a run can give a verdict on an expectation. Returns `false` if the expectation is
/// about the workload that `--workload` has replaced.
fn applies(
    scenario: &Scenario,
    check: Check,
    expected: Expectation,
    is_replaced: bool,
) -> Result<bool, Problem> {
    let kind = &scenario.workload.kind;
    let checks = scenario.checks().all();

    if *kind == WorkloadKind::REGISTER
        && let Some(guarantee) = check.guarantee()
    {
        if !checks.contains(&check) {
            return Err(Problem::Invalid(scenario.variant().needs_events(check)));
        }
        if expected != Expectation::Any
            && let Some(why) = exercise::why_not_exercised(&scenario.workload, guarantee)
        {
            return Err(Problem::contradiction(check.name(), why));
        }
        return Ok(true);
    }

    // A stated isolation level replaces the one that the run would check otherwise.
    let is_level = |check: &Check| check.level().is_some();
    if checks.contains(&check) || (is_level(&check) && checks.iter().any(is_level)) {
        return Ok(true);
    }
    if is_replaced {
        return Ok(false);
    }

    let why = format!("does not apply to the workload {kind}, which has: {}", listed(checks));
    Err(Problem::contradiction(check.name(), why))
}
