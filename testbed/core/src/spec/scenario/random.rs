//! `random = { faults = 8, quiet_period = "6s" }`: the limits within which each seed draws its own
//! faults. The crate `search` draws them.

use std::time::Duration;

use super::change::{ROLLBACK, UPGRADE};
use super::fault::lookup::is_tolerated;
use super::{Dimension, DiskFault, FaultKind, Scenario, StepFault};
use crate::name::Name;
use crate::problem::{Problem, choices};
use crate::spec::system::ArgumentKind;

/// What each seed draws.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Random {
    /// Maximum number of faults. A burst counts as one.
    pub faults: u32,
    /// Time without faults at the end of the workload.
    pub quiet_period: Duration,
    /// The settings that are drawn, too.
    pub vary: Vec<Dimension>,
    /// The names of the faults to draw from, in place of those that the system tolerates.
    pub kinds: Option<Vec<String>>,
    /// If set, each seed draws only this fault, for all steps of an application.
    pub at_steps: Option<StepFault>,
}

impl Random {
    /// The common faults, and the actions that take nodes. A simulator has its own way to draw
    /// commands.
    pub fn drawable_kinds(scenario: &Scenario) -> impl Iterator<Item = FaultKind> {
        let draws_commands = !scenario.profile().is_built_in;
        let actions = scenario
            .variant()
            .actions
            .entries()
            .filter(|(_, rule)| rule.takes != ArgumentKind::Argument && !rule.scripted_only)
            .filter(move |(_, rule)| draws_commands || !rule.is_command());
        FaultKind::drawable().chain(actions.map(|(name, _)| FaultKind::Action(Name::new(name))))
    }

    /// Checks the names for [`Random::kinds`].
    ///
    /// # Errors
    /// If one is not that of a fault that can be drawn.
    pub fn check_drawable(scenario: &Scenario, kinds: &[String]) -> Result<(), Problem> {
        if scenario.profile().is_built_in {
            let why = "the simulator draws faults that belong together; do not select any";
            return Err(Problem::Invalid(why.to_owned()));
        }

        let mut known = Self::names(Self::drawable_kinds(scenario), &DiskFault::drawable());
        if kinds.iter().any(|kind| kind == UPGRADE || kind == ROLLBACK) {
            scenario.upgrade().check()?;
        }
        known.extend([UPGRADE, ROLLBACK].map(str::to_owned));

        if let Some(unknown) = kinds.iter().find(|kind| !known.contains(kind)) {
            let allowed = choices(if unknown == "crash" { "kill" } else { unknown }, &known);
            let message =
                format!("cannot inject \"{unknown}\" at random; the faults are {allowed}");
            return Err(Problem::Invalid(message));
        }
        Ok(())
    }

    /// The name of a scenario's first fault that is not among these [`Random::kinds`], and does not
    /// come with one of them.
    #[must_use]
    pub fn excluded(kinds: &[String], scenario: &Scenario) -> Option<String> {
        let listed =
            Vec::from_iter(kinds.iter().map(|kind| toml::Spanned::new(0..0, kind.clone())));
        let mut names = scenario.faults.iter().map(|scheduled| scheduled.fault.name());
        names.find(|name| !is_tolerated(name, Some(&listed)))
    }

    /// Names of these kinds in `tolerates`, where each disk fault has its own.
    pub fn names(
        kinds: impl IntoIterator<Item = FaultKind>,
        of_disks: &[DiskFault],
    ) -> Vec<String> {
        let others = kinds.into_iter().filter(|kind| *kind != FaultKind::Disk);
        others
            .map(|kind| kind.to_string())
            .chain(of_disks.iter().copied().map(DiskFault::full_name))
            .collect()
    }
}

/// The faults of a scenario that a seed has drawn: all from some index on.
///
/// A file does not say where its faults come from. So all values are equal, and a drawn scenario
/// equals the one that is read from its file.
#[derive(Clone, Copy, Debug, Default)]
pub struct GeneratedFaults(Option<usize>);

impl GeneratedFaults {
    /// All faults that are added to this scenario.
    pub fn after(scenario: &Scenario) -> Self {
        Self(Some(scenario.faults.len()))
    }

    /// Index of the first drawn fault. If there is none, no fault has this index.
    pub fn first(self) -> usize {
        self.0.unwrap_or(usize::MAX)
    }

    /// Whether the fault of this index was drawn.
    pub fn contains(self, index: usize) -> bool {
        index >= self.first()
    }
}

impl PartialEq for GeneratedFaults {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl StepFault {
    /// The kind of the faults that it stands for.
    #[must_use]
    pub fn kind(self) -> FaultKind {
        match self {
            Self::LostReply | Self::ConnectionReset => FaultKind::Reset,
            Self::HeldRequest => FaultKind::Hold,
            Self::WorkerKilled => FaultKind::Kill,
        }
    }
}
