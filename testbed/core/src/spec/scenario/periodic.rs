//! `nemesis = { faults = ["partition"], interval = "10s" }`: faults come and go during the whole
//! run, as with the flag `--nemesis` of Jepsen and Maelstrom.

use clap::ValueEnum;

use super::fault::written::inline;
use super::file::WrittenPeriodic;
use super::{Action, DiskFault, FaultKind, Scenario, Target};
use crate::name::Name;
use crate::problem::{Problem, choices};
use crate::spec::system::{ArgumentKind, System};
use crate::units::HumanDuration;

/// Faults that recur.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Periodic {
    /// Their types.
    pub faults: Vec<PeriodicFault>,
    /// Mean time for which a fault lasts, and until the next.
    pub interval: HumanDuration,
}

impl WrittenPeriodic {
    /// Finds the faults by their names. An action can recur if it has a command and takes nodes.
    pub(super) fn read(self, system: &System) -> Result<Periodic, Problem> {
        let mut known = PeriodicFault::value_variants().to_vec();
        for (name, rule) in system.base().actions.entries() {
            if rule.run.is_some() && rule.takes != ArgumentKind::Argument {
                known.push(PeriodicFault::Action(Name::new(name)));
            }
        }

        let mut faults = Vec::new();
        for name in &self.faults {
            let Some(recurring) = known.iter().copied().find(|known| known.name() == *name) else {
                let allowed = choices(name, known.iter().map(|recurring| recurring.name()));
                let message = format!("the fault \"{name}\" cannot recur; allowed: {allowed}");
                return Err(Problem::Invalid(message));
            };
            faults.push(recurring);
        }
        Ok(Periodic { faults, interval: self.interval })
    }
}

/// A type of recurring fault. Seeds depend on the order of the variants, so append new ones.
///
/// The listed names are those of `tolerates`. The hidden ones are parts of `partition` or
/// `network`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum PeriodicFault {
    /// Cut off one node, a minority or half of the nodes, or leave only a ring
    Partition,
    /// Drop all messages from one node, or to it
    #[value(hide = true)]
    OneWay,
    /// Drop a share of the messages
    #[value(hide = true)]
    Loss,
    /// Deliver a share of the messages twice
    #[value(hide = true)]
    Duplicate,
    /// Hold back a share of the messages, so that others overtake them
    #[value(hide = true)]
    Reorder,
    /// Pause a node, and resume it later
    Pause,
    /// Kill a node, and start it again later
    Kill,
    /// Kill some nodes, or all, and start them again at once
    Restart,
    /// Set the wall clock of a node forward or back, and let its clocks drift (virtual time)
    Clock,
    /// Cut the power of some nodes, or all, so that they lose unsynced data (virtual time)
    #[value(name = "power_loss")]
    PowerLoss,
    /// Cut the power of a node in the middle of a write (virtual time)
    #[value(name = "disk-torn-tail")]
    TornTail,
    /// Delay the syncs of a node (virtual time)
    #[value(name = "slow_disk")]
    SlowDisk,
    /// Let a sync of a node fail, and restart the node later (virtual time)
    #[value(name = "disk-failed-fsync")]
    FailedFsync,
    /// Fill the disk of a node, and restart the node later
    DiskFull,
    /// Limit the bandwidth of the links
    #[value(hide = true)]
    Bandwidth,
    /// Drop, duplicate and reorder a share of the messages
    Network,
    /// The system's action of this name, at one node
    #[value(skip)]
    Action(Name),
}

impl PeriodicFault {
    /// Its name in a file.
    pub fn name(self) -> String {
        match self.to_possible_value() {
            Some(common) => common.get_name().to_owned(),
            None => self.kind().to_string(),
        }
    }

    /// The kind of the faults that it generates.
    #[must_use]
    pub fn kind(self) -> FaultKind {
        match self {
            Self::Partition | Self::OneWay => FaultKind::Partition,
            Self::Loss | Self::Duplicate | Self::Reorder | Self::Bandwidth | Self::Network => {
                FaultKind::Network
            }
            Self::Pause => FaultKind::Pause,
            Self::Kill => FaultKind::Kill,
            Self::Restart => FaultKind::Restart,
            Self::Clock => FaultKind::Clock,
            Self::PowerLoss => FaultKind::PowerLoss,
            Self::SlowDisk => FaultKind::SlowDisk,
            Self::TornTail | Self::FailedFsync | Self::DiskFull => FaultKind::Disk,
            Self::Action(name) => FaultKind::Action(name),
        }
    }

    /// The fault of a disk that it generates, if any.
    pub fn disk_fault(self) -> Option<DiskFault> {
        match self {
            Self::TornTail => Some(DiskFault::TornTail),
            Self::FailedFsync => Some(DiskFault::FailedFsync),
            Self::DiskFull => Some(DiskFault::Full),
            _ => None,
        }
    }
}

impl Periodic {
    /// The field of a scenario file.
    #[must_use]
    pub fn to_toml(&self) -> String {
        format!("nemesis = {}", inline(&self.written()))
    }

    pub(super) fn written(&self) -> WrittenPeriodic {
        let faults = self.faults.iter().map(|recurring| recurring.name()).collect();
        WrittenPeriodic { faults, interval: self.interval }
    }

    /// The actions of the system that recur, each with some target.
    pub fn actions(&self, scenario: &Scenario) -> Vec<Action> {
        let mut actions = Vec::new();
        for recurring in &self.faults {
            if let PeriodicFault::Action(name) = *recurring {
                let target = Some(Target::ANY.into());
                actions.push(Action { target, ..Action::of(scenario.system(), &name) });
            }
        }
        actions
    }
}
