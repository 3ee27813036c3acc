//! Faults that change a machine while they last: their values, their fields, and what they mean
//! for the health of the cluster. They reach a backend as they are.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::read::WrittenFault;
use super::written::{Names, inline};
use crate::problem::{Located, Problem};
use crate::spec::scenario::{Fault, FaultKind};
use crate::units::{HumanDuration, Offset};

/// Maximum time for which a thread is held back. A hold may outlast its fault.
const HOLD_MAX: Duration = Duration::from_secs(5);

/// A change of one machine.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum MachineFault {
    /// Stops the clock, as on a suspended machine whose clock does not count that time. The nemesis
    /// also pauses the processes, with a fault of its own.
    Suspend,
    /// Starts a copy of the machine, with its disk, alongside the original. Both have the same id.
    /// The copy is killed at the end.
    Clone,
    /// Steps the wall clock, and changes the rate of all clocks. The monotonic clock does not jump.
    Clock {
        /// Size of the step. It stays when the fault ends.
        offset: Offset,
        /// Change of the rate in parts per million, negative for slower. The rate is normal again
        /// at the end.
        drift_ppm: i64,
    },
    /// Adds this delay to every sync of the disk.
    SlowDisk(Duration),
    /// Holds single threads back at system calls, so that other threads overtake them. Each hold is
    /// a priority change point of PCT (Burckhardt, Kothari, Musuvathi, Nagarakatte, ASPLOS 2010).
    SlowThreads(Holds),
}

/// How threads are held back.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Holds {
    /// A thread is held at one in this many calls, on average.
    pub one_in: u32,
    /// Maximum time of a hold, drawn uniformly for each.
    pub delay: Duration,
}

impl MachineFault {
    pub(super) fn kind(self) -> FaultKind {
        match self {
            Self::Suspend => FaultKind::Suspend,
            Self::Clone => FaultKind::Clone,
            Self::Clock { .. } => FaultKind::Clock,
            Self::SlowDisk(_) => FaultKind::SlowDisk,
            Self::SlowThreads(_) => FaultKind::SlowThreads,
        }
    }

    /// Whether the processes of the machine are paused meanwhile.
    #[must_use]
    pub fn pauses(self) -> bool {
        self == Self::Suspend
    }

    /// Whether others cannot rely on the machine meanwhile, if they can bear this delay of a node.
    /// No bound says what they can bear of a service.
    pub(crate) fn degrades(self, is_service: bool, bearable: Duration) -> bool {
        match self {
            Self::Suspend | Self::Clone => false,
            Self::Clock { .. } => is_service,
            Self::SlowDisk(delay) => is_service || delay > bearable,
            Self::SlowThreads(_) => true, // Holds add up without a bound.
        }
    }

    /// What applies again when a later fault of the same kind has ended.
    pub(crate) fn resumed(self) -> Self {
        match self {
            // The clock jumped when this fault began.
            Self::Clock { drift_ppm, .. } => Self::Clock { offset: Offset::default(), drift_ppm },
            other => other,
        }
    }

    /// Value of the fault's field in a file.
    pub(crate) fn to_toml(self, node: Names) -> String {
        match self {
            Self::Suspend | Self::Clone => inline(&node),
            Self::Clock { offset, drift_ppm } => inline(&Clock { node, offset, drift_ppm }),
            Self::SlowDisk(delay) => inline(&SlowDisk { node, delay: HumanDuration(delay) }),
            Self::SlowThreads(Holds { one_in, delay }) => {
                inline(&SlowThreads { node, one_in, delay: HumanDuration(delay) })
            }
        }
    }
}

/// `clock = {…}`: at least one of `offset` and `drift_ppm`.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct Clock {
    /// The targets.
    node: Names,
    /// Jump of the wall clock, such as `-30s`.
    #[serde(default)]
    offset: Offset,
    /// How much faster the clocks run, in parts per million.
    #[serde(default)]
    drift_ppm: i64,
}

/// `slow_disk = {…}`.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct SlowDisk {
    /// The targets.
    node: Names,
    /// Delay of each sync.
    delay: HumanDuration,
}

/// `slow_threads = {…}`.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct SlowThreads {
    /// The targets.
    node: Names,
    /// A thread is held back at one in this many system calls.
    one_in: u32,
    /// How long it may be held back.
    delay: HumanDuration,
}

pub(super) fn read_clock(written: Spanned<Clock>) -> Located<WrittenFault> {
    let span = written.span();
    let Clock { node, offset, drift_ppm } = written.into_inner();

    if !(-900_000..=1_000_000).contains(&drift_ppm) {
        let allowed = "-900000 (a tenth of the speed) to 1000000 (twice the speed)";
        return Err((span, Problem::range("drift_ppm", drift_ppm, allowed)));
    }
    if offset.nanos == 0 && drift_ppm == 0 {
        let why = "changes nothing; give at least one of offset, drift_ppm";
        return Err((span, Problem::contradiction("clock", why)));
    }
    let fault = MachineFault::Clock { offset, drift_ppm };
    Ok(Spanned::new(span, Fault::Machine(node, fault)))
}

pub(super) fn read_slow_disk(written: Spanned<SlowDisk>) -> Located<WrittenFault> {
    let span = written.span();
    let SlowDisk { node, delay: HumanDuration(delay) } = written.into_inner();

    if delay.is_zero() {
        return Err((span, Problem::contradiction("slow_disk", "changes nothing; give a delay")));
    }
    Ok(Spanned::new(span, Fault::Machine(node, MachineFault::SlowDisk(delay))))
}

pub(super) fn read_slow_threads(written: Spanned<SlowThreads>) -> Located<WrittenFault> {
    let span = written.span();
    let SlowThreads { node, one_in, delay } = written.into_inner();

    if one_in == 0 {
        return Err((span, Problem::range("one_in", one_in, "1 or more")));
    }
    if delay.0.is_zero() || delay.0 > HOLD_MAX {
        let allowed = format!("more than 0, up to {}", HumanDuration(HOLD_MAX));
        return Err((span, Problem::range("delay", delay, allowed)));
    }
    let holds = Holds { one_in, delay: delay.0 };
    Ok(Spanned::new(span, Fault::Machine(node, MachineFault::SlowThreads(holds))))
}
