//! Searches the keys of a history in parallel.
//!
//! All keys go through the rounds of the search together. So a hard key does not hide the violation
//! of an easy one, and the same violation is reported whatever the number of threads.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Instant,
};

use super::{
    minimise,
    model::Model,
    problem::{Entry, Need, Problem},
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
    result: Result<Option<Decision>, Stop>,
}

impl<M: Model> Key<M> {
    /// How far the search has come.
    fn progress(&self, history: &History) -> String {
        let required = || self.problem.entries.iter().filter(|it| it.need == Need::Required);
        let is_ordered = |entry: &&Entry| entry.deadline < self.search.reached;
        let (ordered, on) = (required().filter(is_ordered).count(), history.on(self.problem.key));
        let all = counted(required().count(), "completed operation");
        let next = required().find(|entry| entry.deadline == self.search.reached);
        let next = next.and_then(|entry| history.invoked_at(entry.invoked));
        let line = next.map(|(_, it)| format!(", up to the one on line {}", it.invocation.line));
        format!("an order for {ordered} of the {all}{on}{}", line.unwrap_or_default())
    }
}

/// Decides all keys.
pub(super) fn decide<M: Model>(
    history: &History,
    problems: Vec<Problem<M>>,
    limits: &Limits,
) -> Verdict {
    let deadline = Instant::now().checked_add(limits.time);
    let mut is_large =
        problems.iter().map(|it| it.entries.len()).sum::<usize>() >= PARALLEL_ENTRIES_MIN;
    let key = |problem| Key { problem, search: Search::new(), result: Ok(None) };
    let mut keys: Vec<Key<M>> = problems.into_iter().map(key).collect();
    loop {
        let undecided: Vec<&mut Key<M>> =
            keys.iter_mut().filter(|key| key.result.is_ok()).collect();
        let Some(first) = undecided.first() else { break };
        let left = counted(undecided.len(), "key");
        limits.progress.set(format!("searching {left}; found {}", first.progress(history)));
        let threads = if is_large && undecided.len() > 1 { limits.threads() } else { 1 };
        round(undecided, threads, deadline, limits);
        is_large = true;
        keys.retain(|key| !matches!(key.result, Ok(Some(Decision::Linearizable))));
        for key in &mut keys {
            if let Ok(Some(Decision::Refuted(refuted))) = &mut key.result {
                limits.progress.set("found a violation; reducing its evidence");
                let is_cancelled = || limits.reached.get().is_some();
                let mut meter = Meter::new(deadline, limits.memory, &is_cancelled);
                let refuted = std::mem::take(refuted);
                return Verdict::Violated(minimise::evidence(
                    history,
                    &key.problem,
                    refuted,
                    &mut meter,
                ));
            }
        }
    }
    let Some(first) = keys.first() else { return Verdict::Holds };
    let limit = match (&first.result, limits.reached.get()) {
        (Err(Stop::Memory), _) => Limit::Memory,
        (Err(Stop::Cancelled), Some(reached)) => *reached,
        _ => Limit::Time,
    };
    let others = match keys.len() - 1 {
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
        let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
        while let Some((index, key)) = next() {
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
