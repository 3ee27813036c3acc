//! Isolation of transactions: Adya, *Weak consistency* (1999), checked as in Kingsbury and Alvaro,
//! *Elle: inferring isolation anomalies from experimental observations* (VLDB 2020).
//!
//! ```text
//! transactions ──▶ order of each key's versions ──▶ dependency graph ──▶ cycles ──▶ levels ruled out
//!                   └─▶ anomalies without a cycle ───────────────────────────────────┘
//! ```
//!
//! A transaction is an operation `txn` whose value is a list of steps, each `[f, key, value]`. Each
//! value is written to a key at most once, so that a read shows which transaction it has seen. A
//! transaction with an unknown outcome counts as committed if one of its writes was read; its own
//! reads are unknown.
//!
//! Every reported anomaly is real. With lists, a read shows the whole order of the earlier
//! versions, so few anomalies can hide. With registers the order is known only in part.

mod analysis;
mod anomaly;
mod cycles;
mod explanation;
mod graph;
mod list_append;
mod rw_register;
pub(crate) mod transaction;

use clap::ValueEnum;

pub use self::anomaly::Consistency;
use self::{analysis::Analysis, anomaly::Kind, transaction::Datatype};
use crate::{
    check::{Anomaly, Check, Checked},
    error::Invalid,
    history::History,
    limits::Limits,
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

    fn examine(&self, history: &History, limits: &Limits) -> Result<Checked, Invalid> {
        let mut analysis = Analysis::new(history, Datatype::List)?;
        list_append::infer(&mut analysis);
        Ok(conclude(analysis, self.0, limits))
    }
}

impl Check for RwRegister {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn examine(&self, history: &History, limits: &Limits) -> Result<Checked, Invalid> {
        let mut analysis = Analysis::new(history, Datatype::Register)?;
        rw_register::infer(&mut analysis);
        let mut checked = conclude(analysis, self.0, limits);
        if checked.verdict.holds() {
            let note = "the verdict rests on the inferred version order; registers reveal only \
                        part of that order, so list-append may find anomalies that this check \
                        misses";
            checked.notes.push(note.to_owned());
        }
        Ok(checked)
    }
}

fn conclude(mut analysis: Analysis<'_>, level: Consistency, limits: &Limits) -> Checked {
    limits.progress.set("searching the dependency graph for cycles");
    analysis.add_client_orders();
    let has_invocations = analysis.history.source.has_invocations;
    let mut found = std::mem::take(&mut analysis.found);
    let is_wanted =
        |order, cycle| !limits.is_verdict_enough || level.forbids(Kind::Cycle(order, cycle));
    for ((order, cycle), links) in cycles::find(&analysis.graph, is_wanted) {
        found.insert(Kind::Cycle(order, cycle), explanation::evidence(&analysis, cycle, links));
    }
    // Without a cycle there is a serial order, which also orders those appends.
    let may_hide = analysis.has_unordered_appends
        && level.forbids(Kind::LostUpdate)
        && found.keys().any(|kind| matches!(kind, Kind::Cycle(..)));
    let is_ruled_out = |level: &&Consistency| found.keys().any(|kind| level.forbids(*kind));
    let ruled_out = Consistency::value_variants().iter().filter(is_ruled_out);
    let ruled_out = ruled_out.map(Consistency::to_string).collect();
    let anomalies = found.into_iter();
    let anomalies =
        anomalies.map(|(kind, it)| Anomaly::new(&kind.to_string(), level.forbids(kind), it));
    let mut checked = Checked { ruled_out, ..anomalies.collect::<Vec<_>>().into() };
    if may_hide && checked.verdict.holds() {
        let note = "the verdict rests on the inferred version order; some appends were never \
                    read, so read each key at the end to reveal their order";
        checked.notes.push(note.to_owned());
    }
    if !has_invocations {
        checked.notes.push("the history has no invocations, so it has no real-time order".into());
    }
    checked
}
