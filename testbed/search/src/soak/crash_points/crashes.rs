//! The crashes at one call.
//!
//! A kill keeps all that was written, and a power loss only what was synced. In between are the
//! crash states and the torn writes, which keep a part.

use std::time::Duration;

use testbed::cluster::calls::CallRecord;
use testbed::spec::scenario::{Call, CrashState, Scenario, ScheduledFault, Side, Start};
use testbed::spec::system::DiskModel;
use testbed::units::millis;

use super::steps::Step;
use crate::draw::episode::State;
use crate::draw::points::{PointFault, PointGenerator, Strike};
use crate::soak::stricter;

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
    /// A state such as catching up, or an action.
    In(State),
    /// What only the long run reaches, such as a periodic snapshot.
    Rare,
}

/// A crash at a step.
pub(super) struct Crash {
    strike: Strike,
    /// What a power loss leaves, if that differs from the scenario.
    pub(super) state: Option<CrashState>,
    /// Whether it is meant for a stricter disk model than the chosen one.
    pub(super) is_strict: bool,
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
    let has_cut_power = matches!(stage, Stage::In(_)) && base.cuts_power();
    let chooses_state = stage != Stage::Recovery
        && !has_cut_power
        && base.crash_state.is_none()
        && power_loss.is_some();

    let mut crashes = vec![power_loss, crash(Side::After, PointFault::Kill)];
    if matches!(stage, Stage::In(_)) && !step.is_on_file() {
        crashes.reverse(); // The peer must stay, with what it believes about the sender.
    }

    if chooses_state {
        // Well-known engines rely on the write that creates their file to be atomic. To tear it
        // is left to the stricter models, so that it does not hide their other failures.
        let mut states = CrashState::PARTIAL.to_vec();
        if stage == Stage::StartUp && base.disk_model() == DiskModel::Journaled {
            states.retain(|state| *state != CrashState::Torn);
        }

        for state in states {
            let side = telling_side(step, state);
            let partial =
                side.and_then(|side| Some(crash(side, PointFault::PowerLoss)?.leaving(state)));

            // A write of which nothing is left gives the same disk as the step before it.
            let is_most_telling = state == CrashState::Sizes
                && matches!(step.made.kind.call, Call::Write | Call::Resize);
            crashes.insert(if is_most_telling { 0 } else { crashes.len() }, partial);
        }
    } else if step.can_tear() && stage != Stage::StartUp {
        crashes.push(crash(Side::Before, PointFault::TornWrite));
    }

    if chooses_state && stricter::is_possible(base) {
        let strict = |side, state| {
            Some(Crash { is_strict: true, ..crash(side, PointFault::PowerLoss)?.leaving(state) })
        };
        crashes.push(strict(Side::After, CrashState::Nothing));
        if base.disk_model() == DiskModel::Journaled {
            let torn = (stage == Stage::StartUp).then_some(CrashState::Torn);
            for state in torn.into_iter().chain([CrashState::Sizes]) {
                crashes.push(telling_side(step, state).and_then(|side| strict(side, state)));
            }
        }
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
        Some(Self { strike, state: None, is_strict: false, stage, call: step.made.clone() })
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

        // A later write, or the snapshot that it leads to, could repair the host.
        if let Stage::In(_) = self.stage {
            scenario.workload.load.set(Duration::from_millis(millis(self.call.time) + 10), 0.0);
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
            scenario.old_disks = false;
            Start::StartUp
        } else {
            Start::At(Duration::ZERO)
        };

        // Within the workload, the hosts stay down until its end, so no later write covers a loss.
        scenario.faults.push(self.strike.clone().until_the_end(start, duration));
        scenario
    }
}
