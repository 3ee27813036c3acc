//! What a soak could have tested: the faults that it leaves out, and the targets that it has hit.

use std::collections::{BTreeMap, BTreeSet};

use checker::NodeEvent;
use checker::text::counted;
use serde::{Deserialize, Serialize};
use testbed::cluster::Endpoint;
use testbed::fault_event::{FaultEvent, Phase};
use testbed::problem::listed;
use testbed::spec::scenario::{DEFAULT_FAULTS, Pick, Scenario, ScheduledFault, Target};

use crate::victims;

/// The part of a tally from which the summary says what was never drawn.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Coverage {
    /// The faults that the system tolerates or defines, whether or not they can be drawn.
    declared: BTreeSet<String>,
    /// The nodes, roles and services at which faults can aim.
    targets: BTreeSet<String>,
    /// Those at which one has.
    hit: BTreeSet<String>,
    /// `can_lose`, if there are several nodes.
    can_lose: Option<u16>,
    /// Number of runs that have lost nodes for good.
    runs_with_losses: u64,
    /// The nodes that a run could lose, and whether one has.
    was_lost: BTreeMap<String, bool>,
}

impl Coverage {
    /// Adds what the seeds of a scenario could draw.
    pub(super) fn expect(&mut self, scenario: &Scenario) {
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
            self.can_lose = Some(scenario.can_lose());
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

    /// Adds a run, with the faults that have fired in it.
    pub(super) fn add(&mut self, fired: &[&ScheduledFault], events: &[NodeEvent]) {
        self.runs_with_losses += u64::from(fired.iter().any(|scheduled| scheduled.is_loss()));

        for event in events.iter().filter_map(FaultEvent::of) {
            let lost = event.nodes().into_iter().filter(|_| event.phase == Phase::Stays);
            self.was_lost.extend(lost.map(|id| (Endpoint::Node(id).to_string(), true)));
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

    /// The titles and the texts of its rows in the summary. `faults` counts how often each of those
    /// that the soak could draw has fired.
    pub(super) fn rows(&self, faults: &BTreeMap<String, u64>) -> Vec<(&'static str, String)> {
        let mut rows = Vec::new();
        if let Some(can_lose) = self.can_lose {
            let runs = counted(self.runs_with_losses as usize, "run");
            rows.push(("nodes lost", format!("for good in {runs}; can_lose is {can_lose}")));
        }

        let unfired = faults.iter().filter(|(_, count)| **count == 0).map(|(name, _)| name);
        let left_out = self.declared.iter().filter(|name| !faults.contains_key(*name));
        let spared = self.was_lost.iter().filter(|(_, lost)| !**lost).map(|(name, _)| name);
        for (title, names, why) in [
            ("never fired", Vec::from_iter(unfired), ""),
            ("never drawn", left_out.collect(), " (not possible in this soak)"),
            ("never hit", self.targets.difference(&self.hit).collect(), ""),
            ("never lost", spared.collect(), ""),
        ] {
            if !names.is_empty() {
                rows.push((title, listed(names) + why));
            }
        }
        rows
    }
}

/// The name of a role in any shard, or of a service.
fn name(target: Target) -> Option<String> {
    let Target::Of(_, pick) = target else { return None };
    let service = target.service().map(|name| name.to_string());
    service.or_else(|| pick.is_role().then(|| pick.to_string()))
}
