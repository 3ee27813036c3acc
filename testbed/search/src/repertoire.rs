//! Which faults may be drawn: those that the file asks for or else the system tolerates, as far as
//! the backend supports them.

use testbed::run::backend::Backend;
use testbed::spec::scenario::{
    Action, Capability, DiskFault, Endpoint, FaultKind, Need, ROLLBACK, Random, Scenario,
    ScenarioFile, Target, UPGRADE,
};
use testbed::spec::system::Source;

use crate::victims;

/// The limits of a file on a backend. The answers also depend on the scenario, whose cluster a seed
/// may have changed.
#[derive(Clone)]
pub(crate) struct Repertoire {
    pub(crate) limits: Random,
    pub(crate) capabilities: Vec<Capability>,
}

impl Repertoire {
    /// A file without `random` sets no limits of its own.
    pub(crate) fn new(backend: &dyn Backend, file: &ScenarioFile) -> Self {
        Self {
            limits: file.random().cloned().unwrap_or_default(),
            capabilities: backend.capabilities(),
        }
    }

    /// Whether a fault is among the stated `kinds`, or else among those that the system tolerates.
    fn may_draw(&self, scenario: &Scenario, name: &str, target: Target) -> bool {
        match &self.limits.kinds {
            // A service whose own `tolerates` lacks a fault is spared even then.
            Some(kinds) => {
                kinds.iter().any(|kind| kind == name) && !scenario.variant().rules_out(name, target)
            }
            None => scenario.variant().tolerates(name, target),
        }
    }

    /// The faults of disks that `random` may draw for the nodes, or for a service.
    pub(crate) fn disk_faults_at(&self, scenario: &Scenario, target: Target) -> Vec<DiskFault> {
        let mut faults = DiskFault::drawable();
        faults.retain(|&fault| {
            // The faults of a command are independent, and two losses of data would be too many.
            self.may_draw(scenario, &fault.full_name(), target)
                && !(fault.destroys_data() && scenario.command().is_some())
                && fault.unmet_need(&self.capabilities).is_none()
        });
        faults
    }

    /// The types of faults that `random` may draw for the nodes, or for a service.
    pub(crate) fn kinds_at(&self, scenario: &Scenario, target: Target) -> Vec<FaultKind> {
        let is_alone =
            target.is_node() && scenario.cluster.nodes < 2 && scenario.command().is_none();
        let is_named = |kind: &FaultKind| {
            let mut listed = scenario.variant().tolerates.iter().flatten();
            self.limits.kinds.is_some() || listed.any(|name| name.get_ref() == kind.name())
        };
        let is_possible = |kind: &FaultKind| match kind {
            _ if scenario.system().source == Source::Absent && *kind != FaultKind::SlowThreads => {
                false
            }
            FaultKind::Disk => !self.disk_faults_at(scenario, target).is_empty(),
            FaultKind::Partition | FaultKind::Network if is_alone => false,
            // A command ends at its first error, so that of a store gets them only by name.
            FaultKind::Reset | FaultKind::Hold
                if scenario.command().is_some()
                    && !victims::is_application(scenario)
                    && !is_named(kind) =>
            {
                false
            }
            FaultKind::Action(name) if !victims::has_action_at(scenario, name, target) => false,
            FaultKind::Action(name)
                if !<Action>::of(scenario.system(), name).exists_in(&scenario.variant) =>
            {
                false
            }
            _ => self.may_draw(scenario, kind.name(), target),
        };

        Random::drawable_kinds(scenario)
            .filter(is_possible)
            .filter(|kind| kind.unmet_need(&self.capabilities).is_none())
            .collect()
    }

    /// The names of both, as `tolerates` has them.
    pub(crate) fn names_at(&self, scenario: &Scenario, target: Target) -> Vec<String> {
        Random::names(self.kinds_at(scenario, target), &self.disk_faults_at(scenario, target))
    }

    /// The faults of disks that `random` may draw for some target.
    pub(crate) fn disk_faults(&self, scenario: &Scenario) -> Vec<DiskFault> {
        let drawn: Vec<_> = victims::all(scenario)
            .flat_map(|target| self.disk_faults_at(scenario, target))
            .collect();
        DiskFault::drawable()
            .into_iter()
            .filter(|fault| drawn.contains(fault) && self.limits.at_steps.is_none())
            .collect()
    }

    /// The types of faults that `random` may draw for some target.
    pub(crate) fn kinds(&self, scenario: &Scenario) -> Vec<FaultKind> {
        let drawn: Vec<_> =
            victims::all(scenario).flat_map(|target| self.kinds_at(scenario, target)).collect();
        let is_wanted = |kind: &_| self.limits.at_steps.is_none_or(|fault| fault.kind() == *kind);
        Random::drawable_kinds(scenario)
            .filter(|kind| drawn.contains(kind) && is_wanted(kind))
            .collect()
    }

    /// The names of all that `random` may draw, as `tolerates` has them.
    pub(crate) fn names(&self, scenario: &Scenario) -> Vec<String> {
        let mut names = Random::names(self.kinds(scenario), &self.disk_faults(scenario));
        names.extend(self.changes(scenario).into_iter().map(str::to_owned));
        names
    }

    /// The names of the changes that `random` may draw.
    pub(crate) fn changes(&self, scenario: &Scenario) -> Vec<&'static str> {
        let is_listed = |name| Some(self.limits.kinds.as_ref()?.iter().any(|kind| kind == name));
        let is_wanted = scenario.upgrade().is_required()
            || is_listed(UPGRADE) != Some(false)
            || is_listed(ROLLBACK) == Some(true);
        let hosts = scenario.upgrade().hosts();
        if hosts.is_empty() || !is_wanted || Need::of_upgrades(&self.capabilities).is_some() {
            return Vec::new();
        }

        // Many systems cannot read what a newer version has written.
        let tolerates = |host: &Endpoint| scenario.variant().tolerates(ROLLBACK, (*host).into());
        if is_listed(ROLLBACK).unwrap_or_else(|| hosts.iter().all(tolerates)) {
            vec![UPGRADE, ROLLBACK]
        } else {
            vec![UPGRADE]
        }
    }
}
