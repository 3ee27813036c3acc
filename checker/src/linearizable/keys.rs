//! Searches the keys of a history in parallel.
//!
//! All keys go through the rounds of the search together. So a hard key does not hide the violation
//! of an easy one, and the same violation is reported whatever the number of threads.

use std::{
    mem,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::Instant,
};

use parking_lot::Mutex;

use super::{
    minimise,
    model::Model,
    problem::{Need, Problem},
    search::{Decision, Meter, Search, Stop},
};
use crate::{
    history::History,
    limits::{Limit, Limits},
    text::counted,
    verdict::Verdict,
};

/// With fewer entries than this, the first round is over before a thread has started.
const PARALLEL_ENTRIES_MIN: usize = 1_000;

/// A key that is not known to be linearizable.
struct Key<M: Model> {
    problem: Problem<M>,
    search: Search,
    /// Result of the latest round; `Ok(None)` while the search goes on.
    result: Result<Option<Decision>, Stop>,
}

impl<M: Model> Key<M> {
    /// How far the search has come.
    fn progress(&self, history: &History) -> String {
        let required = || self.problem.entries.iter().filter(|entry| entry.need == Need::Required);
        let ordered = required().filter(|entry| entry.deadline < self.search.reached).count();
        let all = counted(required().count(), "completed operation");
        let on = history.on(self.problem.key);
        let mut text = format!("an order for {ordered} of the {all}{on}");

        if let Some(next) = required().find(|entry| entry.deadline == self.search.reached)
            && let Some((_, operation)) = history.invoked_at(next.invoked)
        {
            text += &format!(", up to the one on line {}", operation.invocation.line);
        }
        text
    }
}

/// Decides all keys.
pub(super) fn decide<M: Model>(
    history: &History,
    problems: Vec<Problem<M>>,
    limits: &Limits,
) -> Verdict {
    let deadline = Instant::now().checked_add(limits.time);
    let entry_count: usize = problems.iter().map(|problem| problem.entries.len()).sum();
    let mut is_large = entry_count >= PARALLEL_ENTRIES_MIN;
    let mut keys: Vec<Key<M>> = problems
        .into_iter()
        .map(|problem| Key { problem, search: Search::new(), result: Ok(None) })
        .collect();

    loop {
        let undecided: Vec<&mut Key<M>> =
            keys.iter_mut().filter(|key| key.result.is_ok()).collect();
        let Some(first) = undecided.first() else { break };
        let left = counted(undecided.len(), "key");
        limits.progress.set(format!("searching {left}; found {}", first.progress(history)));

        let threads = if is_large && undecided.len() > 1 { limits.threads() } else { 1 };
        round(undecided, threads, deadline, limits);
        // A key that needs another round is hard, however few its entries.
        is_large = true;

        keys.retain(|key| !matches!(key.result, Ok(Some(Decision::Linearizable))));
        for key in &mut keys {
            if let Ok(Some(Decision::Refuted(core))) = &mut key.result {
                limits.progress.set("found a violation; reducing its evidence");
                let is_cancelled = || limits.reached.get().is_some();
                let mut meter = Meter::new(deadline, limits.memory, &is_cancelled);
                let evidence =
                    minimise::evidence(history, &key.problem, mem::take(core), &mut meter);
                return Verdict::Violated(evidence);
            }
        }
    }

    // Only the keys whose search has reached a limit are left.
    match keys.split_first() {
        None => Verdict::Holds,
        Some((first, others)) => limit_reached(history, first, others.len(), limits),
    }
}

/// The verdict `unknown`, with the limit and the progress of the first undecided key.
fn limit_reached<M: Model>(
    history: &History,
    first: &Key<M>,
    other_keys: usize,
    limits: &Limits,
) -> Verdict {
    let limit = match (&first.result, limits.reached.get()) {
        (Err(Stop::Memory), _) => Limit::Memory,
        (Err(Stop::Cancelled), Some(reached)) => *reached,
        _ => Limit::Time,
    };
    let others = match other_keys {
        0 => String::new(),
        more => format!(", and has not decided {}", counted(more, "other key")),
    };

    Verdict::unknown(format!(
        "the search reached its {}: it found {}{others}; raise the limit ({}), or record fewer \
         operations on each key",
        limits.describe(limit),
        first.progress(history),
        limit.flag(),
    ))
}

/// Runs the next round for each key. Keys after a refuted one may be left as they are.
fn round<M: Model>(
    keys: Vec<&mut Key<M>>,
    threads: usize,
    deadline: Option<Instant>,
    limits: &Limits,
) {
    let threads = threads.min(keys.len());
    let queue = Mutex::new(keys.into_iter().enumerate());
    let first_refuted = AtomicUsize::new(usize::MAX);

    let work = || {
        // In the condition of the loop itself, the guard would live until the end of the body.
        let next = || queue.lock().next();
        while let Some((index, key)) = next() {
            // Earlier keys go on, so that the race does not decide which violation is reported.
            let is_cancelled =
                || first_refuted.load(Ordering::Relaxed) < index || limits.reached.get().is_some();
            let mut meter = Meter::new(deadline, limits.memory / threads, &is_cancelled);

            key.result = key.search.round(&key.problem, &key.problem.entries, &mut meter);
            if matches!(key.result, Ok(Some(Decision::Refuted(_)))) {
                first_refuted.fetch_min(index, Ordering::Relaxed);
            }
        }
    };

    thread::scope(|scope| {
        for _ in 1..threads {
            scope.spawn(work);
        }
        work();
    });
}
