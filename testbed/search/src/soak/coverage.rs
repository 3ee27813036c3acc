//! What a soak has reached, what it has not, and how a user can change that.

use std::collections::{BTreeMap, BTreeSet};

use checker::text::counted;
use serde::{Deserialize, Serialize};
use testbed::cluster::Endpoint;
use testbed::fault_event::{FaultEvent, Phase};
use testbed::problem::listed;
use testbed::run::result::RunResult;
use testbed::spec::scenario::{
    Call, CallKind, DEFAULT_FAULTS, Pick, Scenario, ScheduledFault, Target,
};

use super::Trial;
use crate::draw::Intent;
use crate::draw::episode::{Aftermath, Purpose, State, Subject};
use crate::planner::Planner;
use crate::survey::{Activity, Survey};
use crate::victims;

/// An action that has failed so often, and has never worked, is probably broken. Other faults may
/// explain a few failures.
const REFUSALS_MIN: u64 = 3;

/// The part of a tally from which the summary says so.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Coverage {
    /// Number of the runs with a strike in each state that can be drawn.
    states: BTreeMap<String, u64>,
    /// Number of the runs with each aftermath.
    aftermaths: BTreeMap<String, u64>,
    /// What no number of runs would reach, each with its remedy.
    gaps: BTreeSet<String>,
    /// The calls of the compactions that the survey of the nodes has seen.
    compaction_steps: BTreeSet<CallKind>,
    /// The faults that the system tolerates or defines, whether or not they can be drawn.
    declared: BTreeSet<String>,
    /// How often the command of each action has failed.
    refused: BTreeMap<String, u64>,
    /// The faults that have fired in a survey.
    surveyed: BTreeSet<String>,
    /// The nodes, roles and services at which faults can aim.
    targets: BTreeSet<String>,
    /// Those at which one has.
    hit: BTreeSet<String>,
    /// Number of runs that have lost nodes for good.
    runs_with_losses: u64,
    /// The nodes that a run could lose, and whether one has.
    was_lost: BTreeMap<String, bool>,
}

impl Coverage {
    /// Adds what the seeds of a file could draw.
    pub(super) fn expect(&mut self, planner: &Planner<'_>, survey: &Survey) {
        let scenario = &planner.file.scenario;
        self.expect_faults_and_targets(scenario);
        self.surveyed.extend(survey.fired.iter().cloned());
        if scenario.command().is_some() || planner.repertoire.limits.at_steps.is_some() {
            return;
        }

        for hosts in victims::all(scenario) {
            let subject = Subject::new(scenario, &planner.repertoire, survey, hosts);
            for state in State::possible(&subject) {
                // Without system calls nothing shows a compaction, and an application has none.
                let is_visible = !survey.calls.is_empty() && !victims::is_application(scenario);
                if state != State::Compaction || is_visible {
                    self.states.entry(state.to_string()).or_default();
                }
            }
            for (aftermath, weight) in Aftermath::deck(&subject) {
                if weight > 0 && aftermath != Aftermath::Nothing {
                    self.aftermaths.entry(aftermath.to_string()).or_default();
                }
            }
        }
        let steps = survey.landmarks(Activity::Compaction);
        self.compaction_steps.extend(steps.iter().map(|step| step.kind.clone()));

        let is_store = !victims::is_application(scenario);
        let has_replicas = is_store && scenario.topology().members() > 1;
        let has_file = scenario.profile().has_system_file;
        let hides_leader = has_replicas && !survey.knows_leaders;
        for (applies, gap) in [
            (
                has_replicas && scenario.can_lose() > 0 && !survey.any_majority_serves,
                "a node lost right after other faults; script that, if it must survive it",
            ),
            (hides_leader && has_file, "the leader, if there is one; add it to [roles]"),
            (
                hides_leader && !has_file,
                "the leader, if there is one; let it report itself (docs/testbed/workloads.md)",
            ),
            (
                has_replicas && scenario.can_lose() == 0,
                "nodes that never return; set can_lose, if it must survive that",
            ),
            (
                is_store && has_file && scenario.variant().actions.is_empty(),
                "what an operator does, such as a backup; add [actions]",
            ),
        ] {
            self.gaps.extend(applies.then(|| gap.to_owned()));
        }
    }

    fn expect_faults_and_targets(&mut self, scenario: &Scenario) {
        let system = scenario.variant();
        let of_services = system.services.entries().flat_map(|(_, service)| &service.tolerates);
        let tolerated = system.tolerates.iter().chain(of_services).flatten();
        self.declared.extend(tolerated.map(|name| name.get_ref().clone()));
        self.declared.remove(DEFAULT_FAULTS);
        if scenario.profile().has_system_file {
            self.declared.extend(system.actions.names().map(str::to_owned));
        }

        self.targets.extend(victims::services(scenario).filter_map(name));
        self.targets.extend(victims::roles(scenario).iter().map(ToString::to_string));
        for id in scenario.topology().nodes().filter(|_| scenario.can_lose() > 0) {
            self.was_lost.entry(Endpoint::Node(id).to_string()).or_default();
        }
        if scenario.topology().members() > 1 {
            self.targets
                .extend(scenario.topology().nodes().map(|id| Endpoint::Node(id).to_string()));
            if system.always_shows_leader() {
                self.targets.extend(
                    [Target::shard(0, Pick::Leader), Target::shard(0, Pick::Follower(0))]
                        .into_iter()
                        .filter_map(name),
                );
            }
        }
    }

    /// Adds a run in which these faults have fired.
    pub(super) fn add(&mut self, trial: &Trial, result: &RunResult, fired: &[&ScheduledFault]) {
        let scenario = &trial.plan.scenario;
        let events = &result.events;
        for intent in &trial.intents {
            let faults =
                intent.faults.iter().filter(|(_, index)| fired.contains(&&scenario.faults[*index]));
            self.add_episode(intent, &faults.map(|(purpose, _)| *purpose).collect(), result);
        }

        self.runs_with_losses += u64::from(fired.iter().any(|scheduled| scheduled.is_loss()));

        for event in events.iter().filter_map(FaultEvent::of) {
            let lost = event.nodes().into_iter().filter(|_| event.phase == Phase::Stays);
            self.was_lost.extend(lost.map(|id| (Endpoint::Node(id).to_string(), true)));

            if event.phase == Phase::Missed
                && let Some(action) = scenario.faults.get(event.index)
            {
                *self.refused.entry(action.fault.name()).or_default() += 1;
            }
        }

        let groups = fired.iter().flat_map(|scheduled| scheduled.fault.targets());
        self.hit.extend(groups.flat_map(|group| group.0).filter_map(name));

        // A fault of all nodes does not show that the others can do without one.
        for event in events.iter().filter_map(FaultEvent::beginning) {
            let targets = event.targets().filter(|target| *target != "all");
            let nodes = targets.filter_map(|target| event.nodes_of(target)).flatten();
            self.hit.extend(nodes.map(|id| Endpoint::Node(id).to_string()));
        }
    }

    /// Counts the state and the aftermath of a run, if faults with these purposes have fired.
    fn add_episode(&mut self, intent: &Intent, fired: &BTreeSet<Purpose>, result: &RunResult) {
        let has_entered = match intent.recipe.state {
            State::Serving | State::Contention | State::Idle => true,
            State::Compaction => {
                result.calls.kinds().any(|kind| self.compaction_steps.contains(kind))
                    || replaces_files(intent.hosts, result)
            }
            _ => fired.contains(&Purpose::State),
        };

        if let Some(runs) = self.states.get_mut(&intent.recipe.state.to_string()) {
            *runs += u64::from(has_entered && fired.contains(&Purpose::Strike));
        }
        if let Some(runs) = self.aftermaths.get_mut(&intent.recipe.aftermath.to_string()) {
            *runs += u64::from(fired.contains(&Purpose::Aftermath));
        }
    }

    /// The actions whose commands have only ever failed, and how often they have. `faults` counts
    /// how often each of those that the soak could draw has fired.
    pub(super) fn broken_actions(&self, faults: &BTreeMap<String, u64>) -> BTreeMap<String, u64> {
        let mut broken = self.refused.clone();
        broken.retain(|name, times| {
            *times >= REFUSALS_MIN && faults.get(name) == Some(&0) && !self.surveyed.contains(name)
        });
        broken
    }

    /// The titles and the texts of its rows in the summary, given the same counts.
    pub(super) fn rows(
        &self,
        faults: &BTreeMap<String, u64>,
        writes_files: bool,
    ) -> Vec<(&'static str, String)> {
        let reached = |counts: &BTreeMap<String, u64>| {
            let some = counts.iter().filter(|(_, runs)| **runs > 0);
            Vec::from_iter(some.map(|(name, runs)| format!("{name} ({runs})")))
        };
        let mut rows = in_lines("struck in", reached(&self.states));
        rows.extend(in_lines("followed by", reached(&self.aftermaths)));
        if self.runs_with_losses > 0 {
            let runs = counted(self.runs_with_losses as usize, "run");
            rows.push(("nodes lost", format!("for good in {runs}")));
        }

        let mut missing = BTreeSet::new();
        for name in unreached(&self.states).chain(unreached(&self.aftermaths)) {
            match faults.get(name) {
                None => _ = missing.insert(name.clone()),
                Some(0) => {} // The action itself is missing.
                Some(_) => _ = missing.insert(format!("a fault during {name}")),
            }
        }

        let mut gaps = Vec::from_iter(self.gaps.iter().cloned());
        let broken_actions = self.broken_actions(faults);
        for name in unreached(faults) {
            if let Some(times) = broken_actions.get(name) {
                gaps.push(format!(
                    "{name}, whose command has failed {times} times; script it to see why"
                ));
            } else if writes_files || !name.starts_with("disk-") {
                missing.insert(name.clone());
            }
        }
        if self.compaction_steps.is_empty() && missing.remove(&State::Compaction.to_string()) {
            gaps.push("compactions and snapshots; let them come after about 100 writes".to_owned());
        }
        if !faults.contains_key("power_loss") {
            gaps.push("a missing fsync; that needs power_loss, in virtual time".to_owned());
        }
        let left_out =
            Vec::from_iter(self.declared.iter().filter(|name| !faults.contains_key(*name)));
        if !left_out.is_empty() {
            let left_out = listed(left_out);
            gaps.push(format!(
                "{left_out}; see --faults and `tolerates`, or script them (docs/testbed/soak.md)"
            ));
        }

        let mut missing = Vec::from_iter(missing);
        missing.extend(
            self.targets.difference(&self.hit).map(|name| format!("a fault of {name} alone")),
        );
        let spared = self.was_lost.iter().filter(|(_, lost)| !**lost);
        missing.extend(spared.map(|(name, _)| format!("the loss of {name}")));
        if let Some(last) = missing.last_mut() {
            *last += "; soak longer";
        }
        rows.extend(in_lines("not yet", missing));
        rows.extend(titled("not tested", gaps));
        rows
    }
}

/// The names whose count is zero.
fn unreached(counts: &BTreeMap<String, u64>) -> impl Iterator<Item = &String> {
    counts.iter().filter(|(_, count)| **count == 0).map(|(name, _)| name)
}

/// Rows that list some items, as many in each as fit on a screen.
pub(super) fn in_lines(title: &'static str, items: Vec<String>) -> Vec<(&'static str, String)> {
    let mut lines: Vec<String> = Vec::new();
    for item in items {
        match lines.last_mut() {
            Some(line) if line.len() + item.len() < 78 => *line += &format!(", {item}"),
            _ => lines.push(item),
        }
    }
    titled(title, lines)
}

/// Rows of which only the first has the title.
fn titled(title: &'static str, lines: Vec<String>) -> Vec<(&'static str, String)> {
    [title].into_iter().chain(std::iter::repeat("")).zip(lines).collect()
}

/// Whether some hosts have renamed or removed a file while no fault had made them.
fn replaces_files(hosts: Target, result: &RunResult) -> bool {
    let first_fault =
        result.events.iter().find_map(FaultEvent::beginning).map_or(0, |fault| fault.time);
    result.calls.made.iter().any(|made| {
        made.host.with_peers() == hosts
            && matches!(made.kind.call, Call::Rename | Call::Unlink)
            && made.time.as_nanos() <= first_fault.into()
    })
}

/// The name of a role in any shard, or of a service.
fn name(target: Target) -> Option<String> {
    let role = match target {
        Target::Of(_, Pick::First(0)) => Pick::Leader,
        Target::Of(_, Pick::First(_)) => Pick::Follower(0),
        Target::Of(_, pick) => pick,
        _ => return None,
    };
    let service = target.service().map(|name| name.to_string());
    service.or_else(|| role.is_role().then(|| role.to_string()))
}
