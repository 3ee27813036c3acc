//! Which kinds of operations have yet to show that they work again, and at which nodes.
//!
//! A follower may refuse writes, so one answer at any node is usually enough. But if the nodes have
//! served a function side by side before the first fault, it needs no role, and each must serve it
//! again.

use std::collections::BTreeMap;

use checker::{History, Operation};

use crate::fault_event::FaultPeriods;
use crate::run::statistics::has_only_reads;
use crate::spec::scenario::{Expectation, Scenario};
use crate::spec::system::Serves;
use crate::workload::Function;
use crate::workload::limits::PROGRESS;

/// Number of failures in a row which show that a function of a user has run out of work.
const FAILURES_MIN: usize = 5;

/// A node serves a function if at most one in this many calls fails, as in a conflict.
const FAILS_ONE_IN: usize = 4;

/// A function that must get an answer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Duty {
    pub(super) function: String,
    /// The node that must answer. `None` if any will do.
    pub(super) node: Option<u64>,
    /// Whether `fail` counts as an answer.
    pub(super) may_fail: bool,
    /// Whether it has been tried in vain since the last fault.
    pub(super) is_suspect: bool,
}

/// The duties whose last call began before the last fault was over, or got no answer.
pub(super) fn open(scenario: &Scenario, history: &History, faults: &FaultPeriods) -> Vec<Duty> {
    // Without faults, `progress` decides about a function that has never worked. A soak and its
    // shrunk files often waive that check.
    let expects_progress = scenario.promises().expected(PROGRESS) != Expectation::Any;
    let is_baseline = faults.0.is_empty() && expects_progress;
    let calm_until = faults.0.values().map(|period| period.start).min().unwrap_or(u64::MAX);
    let healed_at = faults.end().unwrap_or(0);

    let mut by_function: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for call in history.operations() {
        by_function.entry(call.f().trim_start_matches("final-")).or_default().push(call);
    }

    let mut duties = Vec::new();
    for (function, mut all) in by_function {
        // A transaction that only reads says nothing about those that write.
        if function == Function::TXN.name() {
            all.retain(|call| !has_only_reads(call.input()));
        }
        if is_baseline && !all.iter().any(|call| is_answered(call)) {
            continue;
        }

        let calls = Calls { scenario, all, calm_until, healed_at };
        let may_fail = scenario.workload.kind.is_custom()
            && (is_baseline || calls.has_run_out().unwrap_or(expects_progress));

        let is_open = |last: &&Operation| {
            last.invocation().time < healed_at
                || !(is_answered(last) || (may_fail && last.is_failed()))
        };
        let is_suspect = calls
            .all
            .last()
            .is_some_and(|last| last.invocation().time >= healed_at && is_open(last));
        let duty = |node| Duty { function: function.to_owned(), node, may_fail, is_suspect };
        if calls.all.last().is_some_and(is_open) {
            duties.push(duty(None));
        }

        let by_node = calls.by_node(|_| true);
        let peers = calls.peers().into_iter();
        let silent = peers.filter(|node| by_node[node].last().is_some_and(is_open));
        duties.extend(silent.map(Some).map(duty));
    }
    duties
}

fn is_answered(call: &Operation) -> bool {
    call.is_ok() || call.refusal().is_some()
}

/// The calls of one function.
struct Calls<'a> {
    scenario: &'a Scenario,
    all: Vec<&'a Operation>,
    /// The start of the first fault, in nanoseconds.
    calm_until: u64,
    /// The end of the last one.
    healed_at: u64,
}

impl<'a> Calls<'a> {
    fn is_calm(&self, call: &Operation) -> bool {
        call.completion().is_some_and(|reply| reply.time < self.calm_until)
    }

    /// Groups the wanted calls by the node to which their client is bound.
    fn by_node(&self, is_wanted: impl Fn(&Operation) -> bool) -> BTreeMap<u64, Vec<&'a Operation>> {
        let mut by_node: BTreeMap<u64, Vec<_>> = BTreeMap::new();
        for &call in self.all.iter().filter(|call| is_wanted(call)) {
            by_node
                .entry(self.scenario.sessions().node_of_process(call.process()))
                .or_default()
                .push(call);
        }
        by_node
    }

    /// Whether the function has ceased to succeed while there was no fault, as when the last ticket
    /// is sold. `None` if it has never succeeded.
    fn has_run_out(&self) -> Option<bool> {
        let last_ok = self.all.iter().rposition(|call| call.is_ok())?;
        if self.all[last_ok].invocation().time >= self.healed_at {
            let by_node = self.by_node(|_| true);
            return Some(
                by_node.values().filter_map(|calls| calls.last()).all(|last| !last.is_ok()),
            );
        }

        let failed = self.all[last_ok..].iter().filter(|call| call.is_failed());
        Some(failed.filter(|call| self.is_calm(call)).count() >= FAILURES_MIN)
    }

    /// The nodes that were asked before the first fault, if all have served side by side.
    fn peers(&self) -> Vec<u64> {
        // Calls may fail until the first election is over.
        let Some(first) = self.all.iter().find(|call| is_answered(call)) else { return Vec::new() };
        let calm = self.by_node(|call| {
            call.invocation().time >= first.invocation().time && self.is_calm(call)
        });

        let system = self.scenario.variant();
        let shards = self.scenario.topology().scope().fixed_shard_count();
        if system.serves() != Serves::All || calm.len() <= usize::from(shards) {
            return Vec::new();
        }

        // Leaders that follow each other have no time in common.
        let mut common = 0..u64::MAX;
        for calls in calm.values() {
            let answered: Vec<_> = calls.iter().filter(|call| is_answered(call)).collect();
            let [first, .., last] = answered[..] else { return Vec::new() };
            if (calls.len() - answered.len()) * FAILS_ONE_IN > calls.len() {
                return Vec::new();
            }
            common.start = common.start.max(first.completion().map_or(0, |reply| reply.time));
            common.end = common.end.min(last.invocation().time);
        }
        if common.is_empty() { Vec::new() } else { calm.into_keys().collect() }
    }
}
