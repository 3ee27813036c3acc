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
    problem::{Entry, Need, Problem, relaxed, window},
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
    let operation =
        |entry: &Entry| history.invoked_at(entry.invoked).map(|(_, operation)| operation);
    let last = core.iter().max_by_key(|entry| entry.deadline).and_then(operation);
    let last = last.expect("no operations have a linearization");
    let last = format!("`{}` of {}", shortened(&history.describe(last), CALL_MAX), last.session());
    let (on, count) = (history.on(problem.key), core.len() + support.len());
    let is_minimal = matches!(reduced, Ok(Some(())));
    let hidden = if is_minimal { 0 } else { core.len().saturating_sub(SHOWN_MAX) };
    let claim = |which| {
        format!(
            "no order of {which}{count} operations{on} explains all their results, whether or not the others took effect"
        )
    };
    let why = match (count, hidden) {
        (1, _) => format!("{last} has a result that no order of the other operations{on} explains"),
        _ if is_minimal => format!("{}; the last to complete is {last}", claim("these ")),
        (_, 0) => format!(
            "{}; the last to complete is {last}, and no smaller counterexample was found",
            claim("these ")
        ),
        _ => format!(
            "{}; no smaller counterexample was found, so these are the last {SHOWN_MAX}, up to \
             {last}",
            claim("some ")
        ),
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
    let end = core.iter().map(|entry| entry.deadline).max().unwrap_or(0);
    for count in (0..).map(|power| 1 << (2 * power)) {
        let (recent, is_all) = window(core, end, count);
        if is_all || is_refuted(problem, &recent, meter)? {
            *core = recent;
            break;
        }
    }
    shrink(core, usize::MAX, |rest| is_refuted(problem, rest, meter))?;
    let find_support = |core: &[Entry], meter: &mut Meter<'_>| {
        let found = meter.limited(SUPPORT_STEPS, |meter| support_of(problem, core, meter));
        found.ok().flatten().filter(|it| it.len() <= SUPPORT_MAX).unwrap_or_default()
    };
    *support = find_support(core, meter);
    // A supporting write that is acknowledged may make a read of the core redundant.
    let mut all: Vec<Entry> = core.iter().chain(&*support).copied().collect();
    all.sort_by_key(|entry| entry.invoked);
    all.retain(|entry| entry.need == Need::Required);
    let count = all.len();
    for read in core.iter().filter(|it| count > core.len() && !it.effect.is_always_possible()) {
        let rest: Vec<Entry> =
            all.iter().copied().filter(|it| it.invoked != read.invoked).collect();
        if is_refuted(problem, &rest, meter)? {
            all = rest;
        }
    }
    if all.len() < count {
        shrink(&mut all, usize::MAX, |rest| is_refuted(problem, rest, meter))?;
        let new_support = find_support(&all, meter);
        if all.len() + new_support.len() < core.len() + support.len() {
            (*core, *support) = (all, new_support);
        }
    }
    Ok(())
}

/// The fewest other operations with which the core is legal as soon as one of its own is optional.
fn support_of<M: Model>(
    problem: &Problem<M>,
    core: &[Entry],
    meter: &mut Meter<'_>,
) -> Result<Vec<Entry>, Stop> {
    let end = core.iter().map(|entry| entry.deadline).max().unwrap_or(0);
    let is_other =
        |entry: &&Entry| core.binary_search_by_key(&entry.invoked, |it| it.invoked).is_err();
    let others = problem.entries.iter().take_while(|entry| entry.invoked < end).filter(is_other);
    let mut others: Vec<Entry> = others.copied().collect();
    shrink(&mut others, SUPPORT_MAX, |others| {
        let mut entries = [others, core].concat();
        entries.sort_by_key(|entry| entry.invoked);
        for optional in 0..core.len() {
            let required = [&core[..optional], &core[optional + 1..]].concat();
            if !matches!(
                attempt(problem, &entries, &required, meter)?,
                Some(Decision::Linearizable)
            ) {
                return Ok(false);
            }
        }
        Ok(true)
    })?;
    Ok(others)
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
            if enough(&rest)? { *entries = rest } else { at += size }
        }
        // Each group that is left has an entry that is needed.
        size = if size == 1 || entries.len().div_ceil(size) > count_max {
            0
        } else {
            size.min(entries.len()).div_ceil(2)
        };
    }
    Ok(())
}
