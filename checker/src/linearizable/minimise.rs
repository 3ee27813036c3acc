//! Reduces a key without a linearization to the few operations that contradict each other.
//!
//! Leaving operations out would prove nothing: without its write, any read is illegal. So an
//! operation is made *optional* instead: it may have taken effect during its time, or not at all.
//! The *core* is a set of operations that has no linearization while all others are optional, and
//! has one as soon as any of its own becomes optional. The evidence adds the operations that those
//! linearizations need, such as the write of a value that a read of the core returned.
//!
//! Both sets are found by delta debugging (Zeller and Hildebrandt 2002).

use super::{
    model::Model,
    problem::{Entry, Need, Problem, last_deadline, relaxed, window},
    search::{Decision, Meter, Search, Stop},
};
use crate::{history::History, text::shortened, verdict::Evidence};

/// Budgets in steps. A small proof is worth a second or two, not minutes.
const CORE_STEPS: u64 = 40_000_000;
const SUPPORT_STEPS: u64 = 4_000_000;
const ATTEMPT_STEPS: u64 = 4_000_000;

/// More supporting operations than this explain nothing, and are left out.
const SUPPORT_MAX: usize = 8;

/// Maximum number of characters of an operation in the sentence.
const CALL_MAX: usize = 60;

/// Of a proof that could not be reduced, at most this many operations are shown.
const SHOWN_MAX: usize = 200;

/// Explains why these required entries have no linearization.
pub(super) fn evidence<M: Model>(
    history: &History,
    problem: &Problem<M>,
    mut core: Vec<Entry>,
    meter: &mut Meter<'_>,
) -> Evidence {
    let mut support = Vec::new();
    let reduced =
        meter.limited(CORE_STEPS, |meter| reduce(problem, &mut core, &mut support, meter));
    let is_minimal = matches!(reduced, Ok(Some(())));
    let hidden = if is_minimal { 0 } else { core.len().saturating_sub(SHOWN_MAX) };

    let operation =
        |entry: &Entry| history.invoked_at(entry.invoked).map(|(_, operation)| operation);
    let last = core
        .iter()
        .max_by_key(|entry| entry.deadline)
        .and_then(operation)
        .expect("no operations have a linearization");
    let last = format!("`{}` by {}", shortened(&history.describe(last), CALL_MAX), last.session());

    let on = history.on(problem.key);
    let count = core.len() + support.len();
    let which = if hidden == 0 { "these" } else { "some" };
    let claim = format!(
        "no order of {which} {count} operations{on} explains all their results, whether or not \
         the others took effect"
    );
    let why = if count == 1 {
        format!("{last} has a result that no order of the other operations{on} explains")
    } else if is_minimal {
        format!("{claim}; the last to complete is {last}")
    } else if hidden == 0 {
        format!("{claim}; the last to complete is {last}, and no smaller counterexample was found")
    } else {
        format!(
            "{claim}; no smaller counterexample was found, so these are the last {SHOWN_MAX}, up \
             to {last}"
        )
    };

    history.evidence(why, core[hidden..].iter().chain(&support).filter_map(operation))
}

/// Decides some entries. `None` if that is too expensive.
fn attempt<M: Model>(
    problem: &Problem<M>,
    entries: &[Entry],
    required: &[Entry],
    meter: &mut Meter<'_>,
) -> Result<Option<Decision>, Stop> {
    meter.tick(entries.len() as u64 / 8)?;
    let entries = relaxed(entries, required);
    meter.limited(ATTEMPT_STEPS, |meter| Search::decide(problem, &entries, meter))
}

/// Whether a short search proves that these entries have no linearization while all others are
/// optional.
fn is_refuted<M: Model>(
    problem: &Problem<M>,
    required: &[Entry],
    meter: &mut Meter<'_>,
) -> Result<bool, Stop> {
    Ok(matches!(attempt(problem, &problem.entries, required, meter)?, Some(Decision::Refuted(_))))
}

/// Reduces the core, and finds its support. The core stays a proof when the meter stops.
fn reduce<M: Model>(
    problem: &Problem<M>,
    core: &mut Vec<Entry>,
    support: &mut Vec<Entry>,
    meter: &mut Meter<'_>,
) -> Result<(), Stop> {
    // A violation is usually local, so a short window at the end often contains all of it.
    let end = last_deadline(core);
    for count in (0..).map(|power| 1 << (2 * power)) {
        let recent = window(core, end, count);
        if recent.is_all || is_refuted(problem, &recent.entries, meter)? {
            *core = recent.entries;
            break;
        }
    }

    shrink(core, usize::MAX, |rest| is_refuted(problem, rest, meter))?;
    *support = small_support(problem, core, meter);

    if let Some(other_core) = without_redundant_reads(problem, core, support, meter)? {
        let other_support = small_support(problem, &other_core, meter);
        if other_core.len() + other_support.len() < core.len() + support.len() {
            *core = other_core;
            *support = other_support;
        }
    }
    Ok(())
}

/// Another core, if an acknowledged write of the support makes a read of this one redundant.
fn without_redundant_reads<M: Model>(
    problem: &Problem<M>,
    core: &[Entry],
    support: &[Entry],
    meter: &mut Meter<'_>,
) -> Result<Option<Vec<Entry>>, Stop> {
    let mut required = merged(core, support);
    required.retain(|entry| entry.need == Need::Required);
    let count = required.len();
    if count <= core.len() {
        return Ok(None);
    }

    for read in core.iter().filter(|entry| !entry.effect.is_always_possible()) {
        let rest: Vec<Entry> =
            required.iter().copied().filter(|entry| entry.invoked != read.invoked).collect();
        if is_refuted(problem, &rest, meter)? {
            required = rest;
        }
    }
    if required.len() == count {
        return Ok(None);
    }

    shrink(&mut required, usize::MAX, |rest| is_refuted(problem, rest, meter))?;
    Ok(Some(required))
}

/// The support of a core. It is empty if it is too large, or too expensive to find: the core is a
/// proof without it.
fn small_support<M: Model>(
    problem: &Problem<M>,
    core: &[Entry],
    meter: &mut Meter<'_>,
) -> Vec<Entry> {
    match meter.limited(SUPPORT_STEPS, |meter| support_of(problem, core, meter)) {
        Ok(Some(support)) if support.len() <= SUPPORT_MAX => support,
        _ => Vec::new(),
    }
}

/// The fewest other operations with which the core is legal as soon as one of its own is optional.
fn support_of<M: Model>(
    problem: &Problem<M>,
    core: &[Entry],
    meter: &mut Meter<'_>,
) -> Result<Vec<Entry>, Stop> {
    let end = last_deadline(core);
    let is_in_core = |invoked| core.binary_search_by_key(&invoked, |entry| entry.invoked).is_ok();
    let mut others: Vec<Entry> = problem
        .entries
        .iter()
        .take_while(|entry| entry.invoked < end)
        .filter(|entry| !is_in_core(entry.invoked))
        .copied()
        .collect();

    shrink(&mut others, SUPPORT_MAX, |others| {
        let entries = merged(others, core);
        for optional in 0..core.len() {
            let required = [&core[..optional], &core[optional + 1..]].concat();
            let decision = attempt(problem, &entries, &required, meter)?;
            if !matches!(decision, Some(Decision::Linearizable)) {
                return Ok(false);
            }
        }
        Ok(true)
    })?;
    Ok(others)
}

/// The entries of both lists, by invocation.
fn merged(first: &[Entry], second: &[Entry]) -> Vec<Entry> {
    let mut entries = [first, second].concat();
    entries.sort_by_key(|entry| entry.invoked);
    entries
}

/// Removes ever smaller groups of entries, the earliest first, as long as the rest is `enough`.
/// Ends early if more than `count_max` will remain.
fn shrink(
    entries: &mut Vec<Entry>,
    count_max: usize,
    mut enough: impl FnMut(&[Entry]) -> Result<bool, Stop>,
) -> Result<(), Stop> {
    let mut size = entries.len();
    while size > 0 {
        let mut at = 0;
        while at < entries.len() {
            let rest = [&entries[..at], &entries[entries.len().min(at + size)..]].concat();
            if enough(&rest)? {
                *entries = rest;
            } else {
                at += size;
            }
        }

        // Each group that is left has an entry that is needed.
        if size == 1 || entries.len().div_ceil(size) > count_max {
            break;
        }
        size = size.min(entries.len()).div_ceil(2);
    }
    Ok(())
}
