//! The questions that the table of faults answers.

use std::fmt;

use super::capability::{Capability, Need};
use super::read::{self, Field, WrittenFault};
use super::row::{Row, Targets, Tolerated};
use super::table::{DISK_FAULTS, FAULTS, needs_of_values};
use crate::name::Name;
use crate::problem::Located;
use crate::spec::scenario::change::ROLLBACK;
use crate::spec::scenario::{DiskFault, Fault, FaultKind, Scenario, Target};
use crate::spec::system::{Description, FaultNames, NESTING, PartSection};

/// Stands in `tolerates` for the faults that a system without that field tolerates.
pub const DEFAULT_FAULTS: &str = "default";

/// The names that `tolerates` may list besides actions, with their column.
fn tolerable() -> impl Iterator<Item = (String, Tolerated)> {
    let kinds = FAULTS.iter().map(|row| (row.kind.to_string(), row.tolerated));
    let of_disks = DISK_FAULTS.iter().map(|row| (row.fault.full_name(), row.tolerated));
    kinds
        .chain(of_disks)
        .chain([(ROLLBACK.to_owned(), Tolerated::IfListed)])
        .filter(|(_, when)| !matches!(when, Tolerated::Never | Tolerated::PerDiskFault))
}

/// The names against which a system file is checked.
pub(crate) fn fault_names() -> FaultNames {
    FaultNames {
        kinds: FaultKind::COMMON.iter().map(FaultKind::to_string).collect(),
        tolerable: tolerable().map(|(name, _)| name).chain([DEFAULT_FAULTS.to_owned()]).collect(),
    }
}

/// Whether a system with this `tolerates`, or without one, claims to survive a fault.
pub(in crate::spec::scenario) fn is_tolerated(
    fault: &str,
    listed: Option<&[toml::Spanned<String>]>,
) -> bool {
    let lists = |wanted: &str| listed.into_iter().flatten().any(|name| name.get_ref() == wanted);
    if lists(fault) {
        return true;
    }

    match tolerable().find(|(name, _)| name == fault) {
        Some((_, Tolerated::ByDefault)) => listed.is_none() || lists(DEFAULT_FAULTS),
        Some((_, Tolerated::With(other))) => is_tolerated(other.name(), listed),
        _ => false,
    }
}

/// Whether a fault hits the links of its target.
fn is_of_links(fault: &str) -> bool {
    match tolerable().find(|(name, _)| name == fault) {
        Some((_, Tolerated::With(other))) => is_of_links(other.name()),
        _ => [FaultKind::Partition, FaultKind::Network].iter().any(|kind| kind.name() == fault),
    }
}

/// What the files say about a fault of a service.
enum Tolerance {
    /// The service or its system decides.
    Stated(bool),
    /// It is tolerated if the nodes tolerate it.
    AsNodes,
}

impl Description {
    /// The service that a target names, if it names one.
    #[must_use]
    pub fn service(&self, target: Target) -> Option<&PartSection> {
        self.service_named(&target.service()?)
    }

    /// Whether the system claims to survive a fault of that name at a target. Only a service can
    /// differ from the other targets.
    #[must_use]
    pub fn tolerates(&self, fault: &str, target: Target) -> bool {
        match self.tolerance(fault, target) {
            Tolerance::Stated(is_tolerated) => is_tolerated,
            Tolerance::AsNodes => is_tolerated(fault, self.tolerates.as_deref()),
        }
    }

    /// Whether the target is a service that itself rules a fault out.
    pub fn rules_out(&self, fault: &str, target: Target) -> bool {
        matches!(self.tolerance(fault, target), Tolerance::Stated(false))
    }

    fn tolerance(&self, fault: &str, target: Target) -> Tolerance {
        let Some(path) = target.service() else { return Tolerance::AsNodes };
        let (name, within) = match path.split_once(NESTING) {
            Some((name, inner)) => (name, Target::whole_service(Name::new(inner))),
            None => (path.as_str(), Target::ALL),
        };
        let Some(service) = self.services.get(name) else { return Tolerance::AsNodes };

        // The service knows its actions by their own names.
        let fault = fault.trim_prefix(&format!("{name}."));
        let inner = service.included.as_ref().map(|inner| inner.variant().tolerates(fault, within));

        match (&service.tolerates, inner) {
            (_, Some(false)) if !within.is_node() => Tolerance::Stated(false),
            (Some(listed), _) => Tolerance::Stated(is_tolerated(fault, Some(listed))),
            // Its links end at the nodes, which may also read its clock.
            (None, Some(_)) if is_of_links(fault) => Tolerance::AsNodes,
            (None, Some(true)) if fault == FaultKind::Clock.name() => Tolerance::AsNodes,
            (None, Some(is_tolerated)) => Tolerance::Stated(is_tolerated),
            (None, None) => Tolerance::AsNodes,
        }
    }
}

impl FaultKind {
    /// The kinds that every system has, in the order of the table.
    pub const COMMON: [Self; FAULTS.len()] = {
        let mut kinds = [Self::Partition; FAULTS.len()];
        let mut index = 0;
        while index < kinds.len() {
            kinds[index] = FAULTS[index].kind;
            index += 1;
        }
        kinds
    };

    /// Its row. An action has none: its facts are in its system file.
    fn row(self) -> Option<&'static Row> {
        FAULTS.iter().find(|row| row.kind == self)
    }

    /// Name of the field in a scenario file.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Action(name) => name,
            common => common.into(),
        }
    }

    /// The common kinds that `random` can draw for a system file.
    pub fn drawable() -> impl Iterator<Item = Self> {
        FAULTS.iter().filter(|row| row.tolerated != Tolerated::Never).map(|row| row.kind)
    }

    /// What a backend lacks, if it can inject no fault of this kind at all.
    #[must_use]
    pub fn unmet_need(self, capabilities: &[Capability]) -> Option<Need> {
        if self == Self::Disk {
            let each = DISK_FAULTS.iter().map(|row| Need::first_unmet(row.needs, capabilities));
            return each.collect::<Option<Vec<_>>>()?.first().copied();
        }
        Need::first_unmet(self.row()?.needs, capabilities)
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DiskFault {
    /// One fault of each name, with its default values.
    pub fn all() -> impl Iterator<Item = Self> {
        DISK_FAULTS.iter().map(|row| row.fault)
    }

    /// The faults that `random` can draw.
    pub fn drawable() -> Vec<Self> {
        DISK_FAULTS.iter().filter(|row| row.is_drawn).map(|row| row.fault).collect()
    }

    /// What a backend lacks to inject it.
    pub fn unmet_need(self, capabilities: &[Capability]) -> Option<Need> {
        let row = DISK_FAULTS.iter().find(|row| row.fault.name() == self.name());
        Need::first_unmet(row.expect("each fault of a disk has a row").needs, capabilities)
    }
}

impl Fault {
    /// What a backend with these capabilities lacks to inject it.
    #[must_use]
    pub fn unmet_need(&self, capabilities: &[Capability]) -> Option<Need> {
        let of_row = match self {
            Self::Disk { fault, .. } => fault.unmet_need(capabilities),
            _ => self.kind().unmet_need(capabilities),
        };
        of_row.or_else(|| Need::first_unmet(&needs_of_values(self), capabilities))
    }

    /// Whether it can hit a target. In a simulator, only nodes have machines.
    pub(crate) fn can_hit(&self, target: Target, all_have_machines: bool) -> bool {
        if let Self::Action(action) = self
            && action.rule.service.is_some()
        {
            return target.service() == action.rule.service || target == Target::Caller;
        }

        let has_machine = target.is_node() || all_have_machines;
        match self.kind().row().map_or(Targets::Nodes, |row| row.targets) {
            // A ring is the one partition that arranges nodes.
            _ if matches!(self, Self::Ring(_)) => target.is_node(),
            Targets::Nodes => target.is_node(),
            Targets::Hosts => has_machine && target != Target::Clients,
            Targets::Machines => has_machine,
            Targets::Any => true,
        }
    }
}

impl Field<'_> {
    /// Reads the fault, and checks its values.
    pub(crate) fn read(self, scenario: &Scenario) -> Located<WrittenFault> {
        match self.kind.row() {
            Some(row) => (row.read)(self, scenario),
            None => read::action(self, scenario),
        }
    }
}
