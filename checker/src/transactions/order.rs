//! The complete check of serializability and snapshot isolation: finds an order of the transactions
//! that explains every read, or proves that there is none.
//!
//! A history of registers does not show in which order the writes of a key took effect, and one of
//! lists does not show it for appends that nobody read. The question is NP-complete (Papadimitriou
//! 1979). The method is that of Cobra (Tan, Zhao, Mu and Walfish, OSDI 2020) and PolySI (Huang et
//! al., VLDB 2023):
//!
//! | file | step |
//! |---|---|
//! | `polygraph.rs` | the known dependencies, and the choices between the writes of each key |
//! | `prune.rs` | make each choice whose opposite closes a cycle, to a fixed point |
//! | `search.rs` | search the other choices |
//! | `replay.rs` | verify an order by executing the transactions, without any of the above |
//! | `refutation.rs` | reduce a failure to a few transactions, and go through their cases |
//!
//! An order that respects real time or the sessions is also one for the weaker levels, and is much
//! easier to find. So these are tried first.

mod digraph;
mod polygraph;
mod prune;
mod refutation;
mod replay;
mod search;

use std::{sync::OnceLock, time::Instant};

pub(super) use self::refutation::Refutation;
use self::{
    polygraph::{Core, Polygraph},
    prune::Pruning,
    search::search,
};
use super::{
    analysis::Analysis, anomaly::Order, flow::Flow, transaction::TransactionId,
    undecided::UnknownReason,
};
use crate::limits::{Limit, Limits};

/// Number of dead ends after which a short search gives up.
const FEW_CONFLICTS: u64 = 1_000;

/// A round of pruning that adds at most this share of the forced choices has found few.
const FEW_CHOICES: f64 = 0.1;

/// What a level asks of an order.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    /// Whether a transaction reads at its begin and writes at its commit. Otherwise it does both at
    /// one point.
    pub(super) has_snapshots: bool,
    /// The order of the clients that it must respect.
    pub(super) order: Order,
}

/// The result of the check.
pub(super) enum Outcome {
    /// An order was found, and the replay has confirmed it.
    Ordered,
    /// These transactions have no order. The cases are missing if there are too many.
    Refuted { ids: Vec<TransactionId>, cases: Option<Refutation> },
}

/// A point in an order.
#[derive(Clone, Copy, Debug)]
enum Point {
    Begin(TransactionId),
    Commit(TransactionId),
}

/// The resources of one attempt.
#[derive(Clone, Copy)]
struct Budget<'l> {
    /// `None` if it is too far away to count.
    deadline: Option<Instant>,
    /// Bytes for the table of `prune.rs`.
    memory: usize,
    /// Number of dead ends after which the search gives up.
    conflicts: u64,
    /// See [`Limits::reached`].
    reached: &'l OnceLock<Limit>,
}

impl Budget<'_> {
    fn must_stop(&self) -> bool {
        self.reached.get().is_some()
            || self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }
}

/// Why an attempt has found no order.
enum Failure {
    /// There is none, for reasons among these edges and choices.
    Impossible(Box<Core>),
    OutOfBudget,
}

/// Checks a history in which no read is wrong by itself: each returns the initial state, or the
/// last write of a committed transaction, and agrees with the other steps of its own.
pub(super) fn check(
    analysis: &Analysis<'_>,
    rules: Rules,
    limits: &Limits,
) -> Result<Outcome, UnknownReason> {
    let now = Instant::now();
    let budget = Budget {
        deadline: now.checked_add(limits.time),
        memory: limits.memory / 4,
        conflicts: u64::MAX,
        reached: &limits.reached,
    };
    let flow = Flow::new(analysis);

    let strongest =
        if analysis.history.source.has_invocations { Order::Realtime } else { Order::Session };
    let rules = Rules { order: rules.order.min(strongest), ..rules };

    // A failure under a stronger order proves nothing, so these attempts get a small budget.
    let stronger = [Order::Realtime, Order::Session].into_iter();
    for order in stronger.filter(|order| rules.order < *order && *order <= strongest) {
        let deadline = Instant::now().checked_add(limits.time / 4);
        let budget = Budget { deadline, conflicts: FEW_CONFLICTS, ..budget };
        let mut polygraph = Polygraph::new(analysis, &flow, Rules { order, ..rules });
        if let Ok(points) = solve(&mut polygraph, budget) {
            drop((polygraph, flow));
            return verified(analysis, &points, rules);
        }
        if limits.reached.get().is_some() {
            return Err(stopped(limits));
        }
    }

    let mut polygraph = Polygraph::new(analysis, &flow, rules);
    match solve(&mut polygraph, budget) {
        Ok(points) => {
            drop((polygraph, flow));
            verified(analysis, &points, rules)
        }
        Err(Failure::Impossible(core)) => {
            limits.progress.set("reducing the evidence");
            let suspects = polygraph.transactions_of(*core, &flow);
            drop(polygraph);
            let smallest = refutation::minimize(analysis, flow.among(&suspects), rules, budget);
            let cases = Refutation::find(analysis, &smallest, rules, budget);

            Ok(Outcome::Refuted { ids: smallest.transactions, cases })
        }
        Err(Failure::OutOfBudget) => Err(stopped(limits)),
    }
}

/// Names the limit that has stopped a search.
fn stopped(limits: &Limits) -> UnknownReason {
    let limit = limits.reached.get().copied().unwrap_or(Limit::Time);
    UnknownReason::SearchStopped { limit, description: limits.describe(limit) }
}

/// Finds an order of the polygraph, with the cheapest method first.
fn solve(polygraph: &mut Polygraph, budget: Budget<'_>) -> Result<Vec<Point>, Failure> {
    polygraph.sort_by_hints()?;
    if !polygraph.has_overlaps() {
        return Ok(polygraph.points());
    }

    // Real time leaves each transaction so little room that the search needs no help.
    if polygraph.order == Order::Realtime {
        let conflicts = FEW_CONFLICTS + polygraph.chains.len() as u64 / 4;
        match search(polygraph, Budget { conflicts, ..budget }) {
            Err(Failure::OutOfBudget) => polygraph.sort_by_hints()?,
            result => return result.map(|()| polygraph.points()),
        }
    }

    // The first rounds of pruning find nearly all forced choices, and the last ones cost as much.
    // So a short search comes between them. Mostly it succeeds.
    let mut pruning = Pruning::new(polygraph, budget);
    pruning.run(polygraph, FEW_CHOICES, budget)?;
    match search(polygraph, Budget { conflicts: budget.conflicts.min(FEW_CONFLICTS), ..budget }) {
        Err(Failure::OutOfBudget) if budget.conflicts > FEW_CONFLICTS => {
            pruning.run(polygraph, 0.0, budget)?;
            search(polygraph, budget)?;
        }
        result => result?,
    }
    Ok(polygraph.points())
}

/// Accepts an order only if its replay explains every read.
fn verified(
    analysis: &Analysis<'_>,
    points: &[Point],
    rules: Rules,
) -> Result<Outcome, UnknownReason> {
    replay::replay(analysis, points, rules.order).map_err(|(id, mismatch)| {
        UnknownReason::ReplayFailed { line: analysis.operation(id).invocation.line, mismatch }
    })?;
    Ok(Outcome::Ordered)
}
