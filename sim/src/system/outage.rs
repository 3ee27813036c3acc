//! How long each fault may keep a shard from acknowledging writes, although enough of its members
//! are healthy.
//!
//! The bounds follow from the config and from `docs/store/protocol.md`. Only a writer that falls
//! silent costs a session timeout. One that can tell the others costs an election.

use std::time::Duration;

use kv::config::Timing;
use testbed::spec::scenario::{Action, DiskFault, Fault, MachineFault, Scenario};

use super::action::LOST_MACHINE;
use super::{STEADY_TIMEOUT, Settings};

/// Longest wait for a write on machines without faults and without tail latency.
const CALM_TIMEOUT: Duration = Duration::from_millis(500);

/// Time for which the checker counts a failed write as still wanted.
const RETRY: Duration = Duration::from_secs(1);

/// Number of syncs for which a write may wait: one that is running and its own, after those of a
/// rollback.
const SYNCS_MAX: u32 = 6;

/// The longest wait that these faults explain. `None` if one of them has no bound of its own.
pub(super) fn longest(scenario: &Scenario, faults: &[&Fault]) -> Option<Duration> {
    let settings = Settings::of(scenario);
    let timing = Timing::for_session_timeout(settings.session_timeout);

    let healthy = if settings.tail_latency { STEADY_TIMEOUT } else { CALM_TIMEOUT };
    let retry = if faults.is_empty() { Duration::ZERO } else { RETRY };
    let costs = faults.iter().map(|fault| cost(fault, &timing, scenario.workload.deadline));
    Some(healthy + retry + costs.sum::<Option<Duration>>()?)
}

/// The wait that one fault adds.
fn cost(fault: &Fault, timing: &Timing, deadline: Duration) -> Option<Duration> {
    let election = timing.election_timeout;
    // A client whose write has reached the old writer waits for it until its deadline.
    let silence = timing.session_timeout + deadline;

    match fault {
        // At worst a lease ends early, and writes need none (R16).
        Fault::Machine(_, MachineFault::Clock { .. }) => Some(Duration::ZERO),
        // The writer releases its role (R17), or its session is closed.
        Fault::Stop(_) | Fault::Restart(_) => Some(election),
        Fault::Disk { fault: DiskFault::FailedFsync | DiskFault::Full, .. } => Some(election),
        Fault::Kill(_)
        | Fault::PowerLoss(_)
        | Fault::Pause(_)
        | Fault::Machine(_, MachineFault::Suspend) => Some(silence),
        Fault::Action(Action { name: LOST_MACHINE, .. }) => Some(silence),
        // A command moves the role, or freezes slots (R29).
        _ if fault.is_command() => Some(election.max(timing.freeze_timeout)),
        Fault::Machine(_, MachineFault::SlowDisk(delay)) => Some(*delay * SYNCS_MAX),
        _ => None,
    }
}
