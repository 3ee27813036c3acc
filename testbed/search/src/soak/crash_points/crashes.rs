//! The crashes at one call.
//!
//! A kill keeps all that was written, and a power loss only what was synced. In between are the
//! crash states and the torn writes, which keep a part.

use std::collections::BTreeMap;
use std::time::Duration;

use super::steps::Step;
use testbed::spec::scenario::{
    Call, CrashState, DiskFault, End, Fault, Scenario, ScheduledFault, Side, Start, Target,
};
use testbed::spec::system::DiskModel;

/// Time before the end of the workload at which a crash of the start-up is repeated.
const REPEATED_BEFORE_END: Duration = Duration::from_millis(10);

/// The part of a server's life to which a step belongs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// The first start, before the workload.
    StartUp,
    /// The workload of the short run.
    Workload,
    /// The start after an earlier crash.
    Recovery,
    /// What only the long run reaches, such as a compaction.
    Rare,
}

/// The names of the faults that the nodes and each service may get.
pub(super) struct Tolerated(BTreeMap<Target, Vec<String>>);

impl Tolerated {
    pub(super) fn by(scenario: &Scenario) -> Self {
        let limits = scenario.random.clone().unwrap_or_default();
        let names = |target| (target, scenario.names_at(&limits, target));
        Self(scenario.drawn_targets().map(names).collect())
    }

    pub(super) fn allows(&self, crash: &Crash) -> bool {
        let names = self.0.get(&crash.step.made.host.with_peers());
        names.is_some_and(|names| names.contains(&crash.fault().name()))
    }
}

/// The way in which a host crashes.
#[derive(Clone, Copy)]
pub(super) enum Manner {
    Kill,
    /// Without a state, it has that of the scenario.
    PowerLoss(Option<CrashState>),
    TornWrite,
}

/// A crash at a step.
pub(super) struct Crash {
    pub(super) step: Step,
    pub(super) stage: Stage,
    pub(super) side: Side,
    pub(super) manner: Manner,
}

/// The crashes to try at a step of a run, the most telling first.
pub(super) fn at(step: &Step, stage: Stage, base: &Scenario, tolerated: &Tolerated) -> Vec<Crash> {
    let crash = |side, manner| Crash { step: step.clone(), stage, side, manner };
    let power_loss = crash(Side::After, Manner::PowerLoss(None));

    // A state applies to all power losses of a run, so another one would change a recovery.
    let chooses_state =
        stage != Stage::Recovery && base.crash_state.is_none() && tolerated.allows(&power_loss);

    let mut crashes = vec![power_loss, crash(Side::After, Manner::Kill)];
    if chooses_state {
        // Well-known engines rely on the write that creates their file to be atomic. To tear it
        // is left to the stricter models, so that it does not hide their other failures.
        let mut states = partial_states(base);
        if stage == Stage::StartUp && base.disk_model() == DiskModel::Journaled {
            states.retain(|state| *state != CrashState::Torn);
        }

        for state in states {
            let side = telling_side(step, state);
            crashes.extend(side.map(|side| crash(side, Manner::PowerLoss(Some(state)))));
        }
    } else if step.can_tear() && stage != Stage::StartUp {
        crashes.push(crash(Side::Before, Manner::TornWrite));
    }

    crashes.push(crash(Side::Before, Manner::PowerLoss(None)));
    crashes.push(crash(Side::Before, Manner::Kill));
    crashes.retain(|crash| tolerated.allows(crash));
    crashes
}

/// The side of a step on which a crash state may show something new, if there is one.
fn telling_side(step: &Step, state: CrashState) -> Option<Side> {
    match (step.made.kind.call, state) {
        (_, CrashState::Torn) => step.can_tear().then_some(Side::After),
        // Most is unsynced right before a sync, stores to mappings included.
        (Call::Sync, _) => Some(Side::Before),
        (Call::Send | Call::Log, _) | (Call::Write, CrashState::Subset) => None,
        (Call::Write | Call::Resize | Call::Rename | Call::Unlink, _) => Some(Side::After),
    }
}

/// The crash states of a scenario's disks in which something survives that was not synced.
pub(super) fn partial_states(scenario: &Scenario) -> Vec<CrashState> {
    let mut states = CrashState::all(scenario.disk_model());
    states.retain(|state| *state != CrashState::Nothing);
    states
}

impl Crash {
    fn fault(&self) -> Fault {
        let host = self.step.made.host;
        let caller = Target::from(host).into();
        match self.manner {
            Manner::Kill => Fault::Kill(caller),
            // Replicas would hide what one node loses.
            Manner::PowerLoss(_) => Fault::PowerLoss(host.with_peers().into()),
            Manner::TornWrite => Fault::Disk { node: caller, fault: DiskFault::TornTail },
        }
    }

    /// The scenario that has listed the step, with this crash as its last fault.
    pub(super) fn added_to(&self, base: &Scenario) -> Scenario {
        let mut scenario = base.clone();
        if let Manner::PowerLoss(Some(state)) = self.manner {
            scenario.crash_state = Some(state);
        }
        if self.stage == Stage::Rare {
            // All later operations would only fail.
            scenario.workload.duration = Duration::from_secs(self.step.made.time.as_secs() + 1);
        }

        // The crash may leave the other faults without a target.
        let duration = scenario.workload.duration;
        for fault in &mut scenario.faults {
            fault.start_by.get_or_insert(duration);
        }

        let start = if self.stage == Stage::StartUp {
            // A server may run on half-made files, and be unable to read them at its next start.
            let at = duration.saturating_sub(REPEATED_BEFORE_END);
            scenario.faults.push(ScheduledFault::within(self.fault(), at, duration));
            Start::StartUp
        } else {
            Start::At(Duration::ZERO)
        };

        // Within the workload, the hosts stay down until its end, so no later write covers a loss.
        scenario.faults.push(ScheduledFault {
            start,
            point: Some(self.step.point(self.side)),
            start_by: Some(duration),
            fault: self.fault(),
            change: None,
            end: End::WithTheWorkload,
        });
        scenario
    }
}
