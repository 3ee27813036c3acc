//! The crashes at one call.
//!
//! A kill keeps all that was written, and a power loss only what was synced. In between are the
//! crash states and the torn writes, which keep a part.

use std::time::Duration;

use testbed::cluster::calls::CallRecord;
use testbed::spec::scenario::{Call, CrashState, Scenario, ScheduledFault, Side, Start};
use testbed::spec::system::DiskModel;

use super::steps::Step;
use crate::draw::partial_states;
use crate::draw::points::{PointFault, PointGenerator, Strike};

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

/// A crash at a step.
pub(super) struct Crash {
    strike: Strike,
    /// What a power loss leaves, if that differs from the scenario.
    state: Option<CrashState>,
    stage: Stage,
    pub(super) call: CallRecord,
}

/// The crashes to try at a step of a run, the most telling first.
pub(super) fn at(
    step: &Step,
    stage: Stage,
    base: &Scenario,
    points: &PointGenerator,
) -> Vec<Crash> {
    let crash = |side, fault| Crash::new(step, stage, side, fault, points);
    let power_loss = crash(Side::After, PointFault::PowerLoss);

    // A state applies to all power losses of a run, so another one would change a recovery.
    let chooses_state =
        stage != Stage::Recovery && base.crash_state.is_none() && power_loss.is_some();

    let mut crashes = vec![power_loss, crash(Side::After, PointFault::Kill)];
    if chooses_state {
        // Well-known engines rely on the write that creates their file to be atomic. To tear it
        // is left to the stricter models, so that it does not hide their other failures.
        let mut states = partial_states(base);
        if stage == Stage::StartUp && base.disk_model() == DiskModel::Journaled {
            states.retain(|state| *state != CrashState::Torn);
        }

        for state in states {
            let side = telling_side(step, state);
            crashes.push(
                side.and_then(|side| Some(crash(side, PointFault::PowerLoss)?.leaving(state))),
            );
        }
    } else if step.can_tear() && stage != Stage::StartUp {
        crashes.push(crash(Side::Before, PointFault::TornWrite));
    }

    crashes.push(crash(Side::Before, PointFault::PowerLoss));
    crashes.push(crash(Side::Before, PointFault::Kill));
    crashes.into_iter().flatten().collect()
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

impl Crash {
    /// `None` if the host of the step may not get this fault.
    pub(super) fn new(
        step: &Step,
        stage: Stage,
        side: Side,
        fault: PointFault,
        points: &PointGenerator,
    ) -> Option<Self> {
        let strike = points.strike(fault, step.point(side))?;
        Some(Self { strike, state: None, stage, call: step.made.clone() })
    }

    pub(super) fn leaving(self, state: CrashState) -> Self {
        Self { state: Some(state), ..self }
    }

    /// The scenario that has listed the step, with this crash as its last fault.
    pub(super) fn added_to(&self, base: &Scenario) -> Scenario {
        let mut scenario = base.clone();
        scenario.crash_state = self.state.or(base.crash_state);
        if self.stage == Stage::Rare {
            // All later operations would only fail.
            scenario.workload.duration = Duration::from_secs(self.call.time.as_secs() + 1);
        }

        // The crash may leave the other faults without a target.
        let duration = scenario.workload.duration;
        for fault in &mut scenario.faults {
            fault.start_by.get_or_insert(duration);
        }

        let start = if self.stage == Stage::StartUp {
            // A server may run on half-made files, and be unable to read them at its next start.
            let at = duration.saturating_sub(REPEATED_BEFORE_END);
            scenario.faults.push(ScheduledFault::within(self.strike.fault.clone(), at, duration));
            Start::StartUp
        } else {
            Start::At(Duration::ZERO)
        };

        // Within the workload, the hosts stay down until its end, so no later write covers a loss.
        scenario.faults.push(self.strike.clone().until_the_end(start, duration));
        scenario
    }
}
