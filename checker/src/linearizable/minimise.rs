//! Reduces a key without a linearization to the few operations that contradict each other.
//!
//! Leaving operations out would prove nothing: without its write, any read is illegal. So an
//! operation is made *optional* instead: it may have taken effect during its time, or not at all.
//! The *core* is a set of operations that has no linearization whatever the others did, and has one
//! as soon as any of its own becomes optional. The evidence adds the operations that those
//! linearizations need, such as the write of a value that a read of the core returned.
//!
//! Both sets are found by delta debugging (Zeller and Hildebrandt 2002).

use super::{
    model::Model,
    problem::{Entry, Problem, relaxed, window},
    search::{Decision, Meter, Search, Stop},
};
use crate::{
    history::{History, Operation},
    text::counted,
    verdict::Evidence,
};

/// Budgets in steps. A small proof is worth a second or two, not minutes.
const CORE_STEPS: u64 = 40_000_000;
const SUPPORT_STEPS: u64 = 4_000_000;
const ATTEMPT_STEPS: u64 = 4_000_000;

/// More supporting operations than this explain nothing, and are left out.
const SUPPORT_MAX: usize = 8;

/// Explains why these required entries have no linearization.
pub(super) fn evidence<M: Model>(
    history: &History,
    problem: &Problem<M>,
    refuted: Vec<Entry>,
    meter: &mut Meter<'_>,
) -> Evidence {
    let operations = |entries: &[Entry]| -> Vec<&Operation> {
        entries.iter().filter_map(|entry| Some(history.invoked_at(entry.invoked)?.1)).collect()
    };
    let last = |entries: &[Entry]| {
        let last = operations(entries).into_iter().max_by_key(|operation| operation.completed);
        let last = last.expect("no operations have a linearization");
        (last, format!("`{}` of process {}", history.describe(last), last.process))
    };
    let on = history.on(problem.key);
    let Ok(Some(core)) = meter.limited(CORE_STEPS, |meter| core(problem, refuted.clone(), meter))
    else {
        let (last, name) = last(&refuted);
        let why = format!(
            "no order explains the {}{on} that end with {name}; a smaller proof was not found, so \
             these are the ones that overlap it",
            counted(refuted.len(), "operation"),
        );
        let overlapping = operations(&refuted).into_iter().filter(|it| it.completed > last.invoked);
        return history.evidence(why, overlapping);
    };
    let support = meter.limited(SUPPORT_STEPS, |meter| support(problem, &core, meter));
    let support = support.ok().flatten().filter(|it| it.len() <= SUPPORT_MAX).unwrap_or_default();
    let (_, name) = last(&core);
    let why = match core.len() + support.len() {
        1 => format!("{name} has a result that no order of the other operations{on} explains"),
        count => format!(
            "no order of these {count} operations{on} explains all their results, whatever the other \
             operations did; the contradiction is complete with {name}"
        ),
    };
    history.evidence(why, operations(&[core, support].concat()))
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

fn core<M: Model>(
    problem: &Problem<M>,
    mut core: Vec<Entry>,
    meter: &mut Meter<'_>,
) -> Result<Vec<Entry>, Stop> {
    let mut is_refuted = |required: &[Entry]| {
        let decision = attempt(problem, &problem.entries, required, meter)?;
        Ok(matches!(decision, Some(Decision::Refuted(_))))
    };
    let end = core.iter().map(|entry| entry.deadline).max().unwrap_or(0);
    for count in (0..).map(|power| 1 << (2 * power)) {
        let (recent, is_all) = window(&core, end, count);
        if is_all || is_refuted(&recent)? {
            core = recent;
            break;
        }
    }
    shrink(core, is_refuted)
}

/// The fewest other operations with which the core is legal as soon as one of its own is optional.
fn support<M: Model>(
    problem: &Problem<M>,
    core: &[Entry],
    meter: &mut Meter<'_>,
) -> Result<Vec<Entry>, Stop> {
    let end = core.iter().map(|entry| entry.deadline).max().unwrap_or(0);
    let is_other =
        |entry: &&Entry| core.binary_search_by_key(&entry.invoked, |it| it.invoked).is_err();
    let others = problem.entries.iter().take_while(|entry| entry.invoked < end).filter(is_other);
    shrink(others.copied().collect(), |others| {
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
    })
}

/// Removes ever smaller groups of entries, the earliest first, as long as the rest is `enough`.
fn shrink(
    mut entries: Vec<Entry>,
    mut enough: impl FnMut(&[Entry]) -> Result<bool, Stop>,
) -> Result<Vec<Entry>, Stop> {
    let mut size = entries.len();
    while size > 0 {
        let mut at = 0;
        while at < entries.len() {
            let rest = [&entries[..at], &entries[entries.len().min(at + size)..]].concat();
            if enough(&rest)? { entries = rest } else { at += size }
        }
        size = if size == 1 { 0 } else { size.min(entries.len()).div_ceil(2) };
    }
    Ok(entries)
}
