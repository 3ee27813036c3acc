//! Isolation of transactions: Adya, *Weak consistency* (1999), checked as in Kingsbury and Alvaro,
//! *Elle: inferring isolation anomalies from experimental observations* (VLDB 2020).
//!
//! ```text
//! steps ──▶ anomalies of single reads ──▶ known dependencies ──▶ cycles ──▶ an order, or a proof
//!                                                                           that there is none
//! ```
//!
//! A transaction is an operation `txn` whose value is a list of steps, each `[f, key, value]`. Each
//! value is written to a key at most once, so that a read shows which transaction it has seen. A
//! transaction with an unknown outcome counts as committed if one of its writes was read; its own
//! reads are unknown.
//!
//! The first stages take linear time, and name the anomalies that they find. For `read-uncommitted`
//! and `read-committed`, with their strong variants, they are complete. If they find nothing that a
//! stronger level forbids, `visibility.rs` decides the levels up to `causal`, and `order.rs` all
//! others.

mod analysis;
mod anomaly;
mod cycles;
mod explanation;
mod flow;
mod graph;
mod level;
mod list_append;
mod order;
mod rw_register;
pub(crate) mod transaction;
mod undecided;
mod visibility;

use std::collections::BTreeSet;

use clap::ValueEnum;

pub use self::level::{Consistency, LevelParser};
use self::{
    analysis::Analysis,
    anomaly::{Cycle, Kind, Order},
    flow::Flow,
    graph::Graph,
    level::Isolation,
    order::{Outcome, Rules},
    transaction::Datatype,
    undecided::UnknownReason,
    visibility::Scope,
};
use crate::{
    check::{Anomaly, Check, CheckResult},
    error::Invalid,
    history::History,
    limits::Limits,
    verdict::{Dependency, Evidence, Verdict},
};

/// Checks transactions over lists, with the steps `["append", key, element]` and
/// `["r", key, list]`.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListAppend(pub Consistency);

/// Checks transactions over registers, with the steps `["w", key, value]` and `["r", key, value]`.
#[derive(Clone, Copy, Debug, Default)]
pub struct RwRegister(pub Consistency);

impl Check for ListAppend {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn examine(&self, history: &History, limits: &Limits) -> Result<CheckResult, Invalid> {
        let mut analysis = Analysis::new(history, Datatype::List)?;
        list_append::infer(&mut analysis);
        Ok(conclude(analysis, self.0, limits))
    }
}

impl Check for RwRegister {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn examine(&self, history: &History, limits: &Limits) -> Result<CheckResult, Invalid> {
        let mut analysis = Analysis::new(history, Datatype::Register)?;
        rw_register::infer(&mut analysis);
        Ok(conclude(analysis, self.0, limits))
    }
}

/// Runs the stages that lists and registers share, once the dependencies of the data are known.
fn conclude(mut analysis: Analysis<'_>, level: Consistency, limits: &Limits) -> CheckResult {
    limits.progress.set("searching the dependency graph for cycles");
    analysis.add_client_orders();

    let mut found = std::mem::take(&mut analysis.found);
    let is_forbidden = |order, cycle| level.forbids(Kind::Cycle(order, cycle));
    for ((order, cycle), links) in
        cycles::find(&analysis.graph, is_forbidden, !limits.is_verdict_enough)
    {
        found.insert(Kind::Cycle(order, cycle), explanation::evidence(&analysis, cycle, &links));
    }
    analysis.graph = Graph::new(0); // The next stage needs its memory.

    let mut unknown = None;
    if !found.keys().any(|kind| level.forbids(*kind)) {
        limits.progress.set("searching for an order of the transactions");
        match prove(&analysis, level, limits) {
            Ok(violation) => found.extend(violation),
            Err(reason) => unknown = Some(Verdict::unknown(reason.to_string())),
        }
    }

    let ruled_out = Consistency::value_variants()
        .iter()
        .filter(|other| found.keys().any(|kind| other.forbids(*kind)))
        .map(Consistency::to_string)
        .collect();

    // A cycle can have two names, of which the level forbids only one: a fractured read is also a
    // G-single.
    let forbidden: Vec<Evidence> = found
        .iter()
        .filter(|(kind, _)| level.forbids(**kind))
        .map(|(_, evidence)| evidence.clone())
        .collect();
    found.retain(|kind, evidence| {
        level.forbids(*kind) || !forbidden.iter().any(|other| is_same_cycle(evidence, other))
    });

    let anomalies: Vec<_> = found
        .into_iter()
        .map(|(kind, evidence)| Anomaly::new(&kind.to_string(), level.forbids(kind), evidence))
        .collect();
    let mut checked = CheckResult { ruled_out, ..anomalies.into() };
    checked.verdict = unknown.unwrap_or(checked.verdict);
    if !analysis.history.source.has_invocations {
        checked.notes.push("the history has no invocations, so it has no real-time order".into());
    }
    checked
}

/// Whether two cycles have the same dependencies between the same transactions.
fn is_same_cycle(one: &Evidence, other: &Evidence) -> bool {
    let edges = |evidence: &Evidence| -> BTreeSet<_> {
        let positions: Vec<u32> = evidence.positions().collect();
        let edge = |Dependency { from, to, kind, .. }: &Dependency| {
            // The order of a session is also one in real time.
            let kind = if kind == "session" { "realtime" } else { kind };
            (positions[*from], positions[*to], kind.to_owned())
        };
        evidence.cycle.iter().map(edge).collect()
    };
    !one.cycle.is_empty() && edges(one) == edges(other)
}

/// Decides a level for a history in which the first stages have found nothing that it forbids.
/// Returns the anomaly that violates it, or the reason why there is no result.
fn prove(
    analysis: &Analysis<'_>,
    level: Consistency,
    limits: &Limits,
) -> Result<Option<(Kind, Evidence)>, UnknownReason> {
    let (isolation, order) = level.definition();
    let mildest = match isolation {
        Isolation::Uncommitted | Isolation::Committed => return Ok(None),
        Isolation::MonotonicView => {
            return prove_visibility(analysis, &[(Kind::Vanished, Scope::Earlier)], order, limits);
        }
        Isolation::Atomic | Isolation::Causal => {
            // The milder level comes first, so that a violation of both gets the name of the worse
            // anomaly.
            let mut scopes = vec![
                (Kind::FracturedRead(order), Scope::Direct),
                (Kind::Causality(order), Scope::Causal),
            ];
            scopes.retain(|(kind, _)| level.forbids(*kind));
            return prove_visibility(analysis, &scopes, order, limits);
        }
        Isolation::Snapshot => Cycle::GNonadjacent,
        Isolation::Serial => Cycle::G2,
    };

    let rules = Rules { has_snapshots: mildest < Cycle::G2, order };
    match order::check(analysis, rules, limits)? {
        Outcome::Ordered => Ok(None),
        Outcome::Refuted { ids, cases: Some(refutation) } => {
            // Whatever the order of the writes is, there is a cycle of this kind or of a worse one.
            let kinds: Vec<_> = refutation.cycles().into_iter().map(cycles::classify).collect();
            let order = kinds.iter().map(|(order, _)| *order).max().unwrap_or(order);
            let cycle = kinds.iter().map(|(_, cycle)| *cycle).max().unwrap_or(mildest);
            let kind = Kind::Cycle(order, cycle.clamp(Cycle::GSingle, mildest));
            Ok(Some((kind, explanation::of_refutation(analysis, &refutation, &ids))))
        }
        Outcome::Refuted { ids, cases: None } => {
            let why = format!(
                "each order of the writes of these {} transactions gives a cycle of this kind, or \
                 of a worse one; there are too many cases to list",
                ids.len()
            );
            let evidence =
                analysis.history.evidence(why, ids.iter().map(|id| analysis.operation(*id)));
            Ok(Some((Kind::Cycle(order, mildest), evidence)))
        }
    }
}

/// Finds the first of these anomalies, each of which is a missed write within its scope.
fn prove_visibility(
    analysis: &Analysis<'_>,
    scopes: &[(Kind, Scope)],
    order: Order,
    limits: &Limits,
) -> Result<Option<(Kind, Evidence)>, UnknownReason> {
    let flow = Flow::new(analysis);
    for &(kind, scope) in scopes {
        if let Some(violation) = visibility::check(analysis, &flow, scope, order, limits)? {
            return Ok(Some((kind, explanation::of_visibility(analysis, violation))));
        }
    }
    Ok(None)
}
