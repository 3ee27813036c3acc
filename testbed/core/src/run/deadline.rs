//! Holds a system to a stated `recovery_timeout`, which counts from the end of the last fault.
//!
//! The workload goes on after that fault, and the end of a run waits anew at each step. So a system
//! may have recovered by the final reads, and still have missed its deadline.

use std::collections::{BTreeMap, BTreeSet};

use checker::maelstrom::Promise;
use checker::outcome::{self, Data};
use checker::{Event, EventKind, Evidence, Guarantee, History, Operation, Value, Verdict};

use super::result::{RunResult, SeedReport};
use super::standard::{Standard, counts_as_answer};
use super::statistics::has_only_reads;
use crate::fault_event::FaultPeriods;
use crate::spec::scenario::{Expectation, Scenario};
use crate::units::{HumanDuration, nanoseconds};
use crate::workload::check::{Recovery, end_of};
use crate::workload::{Check, Function, Judged};

/// Number of the first calls of a node after the deadline that show how well it serves by then.
const SAMPLE: usize = 40;

/// Violates `answers_again` if the system has recovered, but too late.
pub(super) fn check(
    scenario: &Scenario,
    result: &RunResult,
    history: &History,
    report: &mut SeedReport,
) {
    let Some(timeout) = scenario.workload.recovery_timeout else { return };
    let faults = FaultPeriods::of(&result.events);
    let Some(healed_at) = faults.end() else { return };
    let calm_until = faults.0.values().map(|period| period.start).min().unwrap_or(0);
    if scenario.command().is_some() && scenario.variant().recovery_timeout().is_some() {
        let note = if scenario.judged() == Some(Judged::AfterRecovery) {
            "recovery_timeout counts from the command's first attempt after the faults"
        } else {
            "recovery_timeout is not checked, since only the command sees its requests"
        };
        return report.notes.push(note.to_owned());
    }

    let due_at = healed_at + nanoseconds(timeout + scenario.variant().settle_time());
    let recovery = Recovery { healed_at, due_at };

    // Data that never comes is lost, which says more.
    let is_data_due = report.verdict(Guarantee::NoLostWrite).is_some_and(Verdict::holds)
        && scenario.promises().expected(Guarantee::NoLostWrite) == Expectation::Holds
        && scenario.promises().may_be_stale();
    let data = if is_data_due { scenario.workload.kind.data() } else { Data::Nothing };

    for (check, verdict) in &mut report.verdicts {
        if *check == Check::from(Promise::AnswersAgain)
            && verdict.holds()
            && let Some(mut evidence) = recovery
                .outage(scenario, history)
                .or_else(|| recovery.relapses(scenario, history, calm_until))
                .or_else(|| recovery.late_data(data, &result.history, history))
                .or_else(|| scenario.workload.kind.late_answer(history, recovery))
        {
            evidence.kind = Some("late".to_owned());
            evidence.why += &format!(", but recovery_timeout is {}", HumanDuration(timeout));
            *verdict = Verdict::Violated(evidence);
        }
    }
}

impl Recovery {
    /// Finds a function that has got its first answer after the faults too late.
    fn outage(self, scenario: &Scenario, history: &History) -> Option<Evidence> {
        by_function(history).into_iter().find_map(|(function, mut calls)| {
            calls.retain(|call| end_of(call) > self.healed_at);
            let last = self.last_failure(scenario, calls)?;
            let why = format!("{function} still failed {}", self.after_faults(last));
            Some(history.evidence(why, [last]))
        })
    }

    /// Finds a function that has got answers in time, but only by luck: right after the deadline,
    /// it is less than half as good as before the faults at every node.
    fn relapses(self, scenario: &Scenario, history: &History, calm_until: u64) -> Option<Evidence> {
        by_function(history).into_iter().find_map(|(function, calls)| {
            let standard = Standard::of(scenario, &calls, calm_until);
            let mut by_node: BTreeMap<u64, Vec<&Operation>> = BTreeMap::new();
            for call in calls.into_iter().filter(|call| call.invocation().time > self.due_at) {
                let node = scenario.sessions().node_of_process(call.process());
                by_node.entry(node).or_default().push(call);
            }
            by_node.values_mut().for_each(|calls| calls.truncate(SAMPLE));

            let works = |call: &Operation| counts_as_answer(scenario, call);
            let is_poor = |calls: &Vec<&Operation>| {
                let answered = calls.iter().filter(|call| works(call)).count();
                (answered as f64) < standard.share() / 2.0 * calls.len() as f64
            };
            if !standard.is_measured() || !by_node.values().all(is_poor) {
                return None;
            }

            // A node that fails from some time on may only have ceased to lead.
            let recovers_again = |calls: &&Vec<&Operation>| {
                calls.windows(2).filter(|pair| !works(pair[0]) && works(pair[1])).count() > 1
            };
            let sample =
                by_node.values().filter(|calls| calls.len() == SAMPLE).find(recovers_again)?;
            let last = *sample.iter().rfind(|call| !works(call))?;
            let why =
                format!("most attempts of {function} still failed {}", self.after_faults(last));
            Some(history.evidence(why, [last]))
        })
    }

    /// The last of the failures with which some calls begin, if they go on beyond the deadline.
    fn last_failure<'h>(
        self,
        scenario: &Scenario,
        mut calls: Vec<&'h Operation>,
    ) -> Option<&'h Operation> {
        let is_answered = |call: &&Operation| counts_as_answer(scenario, call);
        calls.sort_by_key(|call| end_of(call));
        let (failed, rest) =
            calls.split_at(calls.iter().position(is_answered).unwrap_or(calls.len()));

        let node_of = |call: &Operation| scenario.sessions().node_of_process(call.process());
        let at_node =
            |node| self.overdue(failed.iter().copied().filter(|call| node_of(call) == node));

        // Followers may refuse, so it takes the node that has answered in the end, or else all.
        if let Some(answer) = rest.first() {
            return at_node(node_of(answer));
        }
        let topology = scenario.topology();
        let serving = topology.nodes().take(topology.serving_nodes().into());
        serving.map(at_node).collect::<Option<Vec<_>>>()?.pop()
    }

    /// Finds out whether a read after the deadline lacks a write from the time of the faults.
    fn late_data(self, data: Data, events: &[Event], history: &History) -> Option<Evidence> {
        let mut seen = BTreeSet::new();
        let mut first_reads = Vec::from_iter(history.operations());
        first_reads.retain(|read| {
            let seen_before = seen.len();
            if read.is_ok() && read.invocation().time > self.due_at {
                seen.extend(keys_read(history, read).into_iter().map(|key| (read.node(), key)));
            }
            seen.len() > seen_before
        });

        // A read of several keys would replace the earlier reads of some, so it is checked apart.
        while !first_reads.is_empty() {
            seen.clear();
            let apart = first_reads.extract_if(.., |read| {
                keys_read(history, read).into_iter().all(|key| seen.insert((read.node(), key)))
            });
            if let Some(evidence) = self.missing_in(&Vec::from_iter(apart), data, events, history) {
                return Some(evidence);
            }
        }
        None
    }

    /// Checks for lost writes, with some reads in place of the final ones.
    fn missing_in(
        self,
        reads: &[&Operation],
        data: Data,
        events: &[Event],
        history: &History,
    ) -> Option<Evidence> {
        let chosen =
            BTreeSet::from_iter(reads.iter().map(|read| (read.process(), read.invocation().time)));

        // Later writes need not show in them, like those with an unknown outcome. Such an outcome
        // ends its process, so each operation gets one of its own.
        let mut open = BTreeMap::new();
        let mut edited = events.to_vec();
        for (line, event) in (0..).zip(&mut edited) {
            if event.kind == EventKind::Invoke {
                open.insert(event.process, (line, chosen.contains(&(event.process, event.time))));
            }
            (event.process, event.is_final) = open[&event.process];
            event.session = None;
            if event.kind == EventKind::Ok && event.time > self.healed_at && !event.is_final {
                event.kind = EventKind::Info;
            }
        }

        let edited = History::from_events(&edited).ok()?;
        let Verdict::Violated(loss) = outcome::no_lost_write(data, &edited, &[]).ok()? else {
            return None;
        };
        let why = format!("data was still missing {}", self.after_faults(reads.first()?));
        let witnesses = loss.positions().filter_map(|position| history.invoked_at(position));
        Some(history.evidence(why, witnesses.map(|(_, operation)| operation)))
    }
}

fn by_function(history: &History) -> BTreeMap<&str, Vec<&Operation>> {
    let mut by_function: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for call in history.operations() {
        // A transaction that only reads says nothing about those that write.
        if call.f() != Function::TXN.name() || !has_only_reads(call.input()) {
            by_function.entry(function_of(call)).or_default().push(call);
        }
    }
    by_function
}

/// The keys that an operation shows, if it changes none.
fn keys_read<'h>(history: &'h History, call: &'h Operation) -> BTreeSet<&'h Value> {
    let input = call.input();
    match function_of(call) {
        "read" => [history.key(call)].into(),
        "poll" => input.as_map().into_iter().flatten().map(|(key, _)| key).collect(),
        "txn" if has_only_reads(input) => input
            .as_list()
            .into_iter()
            .flatten()
            .filter_map(|step| step.as_list()?.get(1))
            .collect(),
        _ => BTreeSet::new(),
    }
}

fn function_of(call: &Operation) -> &str {
    call.f().trim_start_matches("final-")
}
