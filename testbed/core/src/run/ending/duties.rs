//! Which kinds of operations have yet to show that they work again, and at which nodes.
//!
//! A follower may refuse writes, so it is usually enough that any node serves a function. But if
//! the nodes have served it side by side before the first fault, it needs no role, and each must
//! serve it again. After faults, a node must also meet the [`Standard`] of the calm time.

use std::collections::BTreeMap;

use checker::{History, Operation};

use crate::fault_event::FaultPeriods;
use crate::run::standard::{SERIES_MAX, Standard, Trial, counts_as_answer, is_answered};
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
    /// Whether its last call has got no answer. Otherwise its answers may only have been luck.
    pub(super) lacks_answer: bool,
}

impl Duty {
    /// Whether a node can fulfil it.
    pub(super) fn is_of(&self, node: u64) -> bool {
        self.node.is_none_or(|own| own == node)
    }
}

/// What shows whether the functions work as well as before the faults.
#[derive(Default)]
pub(super) struct Trials {
    /// By function. One that has none needs only one answer.
    pub(super) standards: BTreeMap<String, Standard>,
    /// By function, and by node.
    of_nodes: BTreeMap<String, BTreeMap<u64, Trial>>,
}

impl Trials {
    /// Adds an attempt. Returns whether its function has relapsed at that node.
    pub(super) fn push(&mut self, function: &str, node: u64, is_answered: bool) -> bool {
        let trial = self.of_nodes.entry(function.to_owned()).or_default().entry(node).or_default();
        trial.push(is_answered);
        trial.has_relapsed() && self.standards.contains_key(function)
    }

    /// The trials at the nodes that can fulfil a duty.
    pub(super) fn of<'a>(&'a self, duty: &'a Duty) -> impl Iterator<Item = &'a Trial> {
        let all = self.of_nodes.get(&duty.function).into_iter().flatten();
        all.filter(|(node, _)| duty.is_of(**node)).map(|(_, trial)| trial)
    }

    /// Whether the answers so far rule out luck.
    pub(super) fn confirm(&self, duty: &Duty) -> bool {
        let standard = self.standards.get(&duty.function);
        standard.is_none_or(|standard| self.of(duty).any(|trial| trial.meets(*standard)))
    }

    /// Whether a node has had the longest series, so that a poor result is no bad luck.
    pub(super) fn are_complete(&self, duty: &Duty) -> bool {
        self.of(duty).any(|trial| trial.latest().attempts == SERIES_MAX)
    }

    /// Whether a node has answered without a relapse, although perhaps not often yet.
    pub(super) fn are_clean(&self, duty: &Duty) -> bool {
        self.of(duty).any(|trial| trial.has_answer() && !trial.has_relapsed())
    }
}

/// The duties whose last call began before the last fault was over, or got no answer. If the
/// cluster `is_whole` again, also those that have yet to meet their standard.
pub(super) fn open(
    scenario: &Scenario,
    history: &History,
    faults: &FaultPeriods,
    is_whole: bool,
) -> (Vec<Duty>, Trials) {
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
    let mut trials = Trials::default();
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
        let by_node = calls.by_node(|_| true);

        // The workload does not draw a function that only the final reads use.
        let is_drawn = |call: &&Operation| scenario.sessions().is_of_workload(call.process());
        if is_whole && !faults.0.is_empty() && !may_fail && calls.all.iter().any(is_drawn) {
            trials
                .standards
                .insert(function.to_owned(), Standard::of(scenario, &calls.all, calm_until));
        }
        for (node, calls) in &by_node {
            for call in calls.iter().filter(|call| call.invocation().time >= healed_at) {
                trials.push(function, *node, counts_as_answer(scenario, call));
            }
        }

        let peers = calls.peers().into_iter().map(|node| (Some(node), by_node[&node].last()));
        for (node, last) in [(None, calls.all.last())].into_iter().chain(peers) {
            let lacks_answer = last.is_some_and(is_open);
            let function = function.to_owned();
            let duty = Duty { function, node, may_fail, is_suspect, lacks_answer };
            if lacks_answer || !trials.confirm(&duty) {
                duties.push(duty);
            }
        }
    }
    (duties, trials)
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
