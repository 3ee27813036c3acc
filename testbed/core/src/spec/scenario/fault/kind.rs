//! The kinds of fault. Each has a row in `table.rs`.

use crate::name::Name;

/// Type of a fault, by the name of its field in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[cfg_attr(test, derive(strum::EnumMessage))]
#[strum(serialize_all = "snake_case")]
pub enum FaultKind {
    /// Cuts links.
    Partition,
    /// Changes link conditions.
    Network,
    /// Cuts the power.
    PowerLoss,
    /// Kills a process.
    Kill,
    /// Kills a process and starts it again.
    Restart,
    /// Stops a process gracefully.
    Stop,
    /// Pauses a process.
    Pause,
    /// Pauses a process and its clock.
    Suspend,
    /// Runs a copy of a node.
    Clone,
    /// Changes a clock.
    Clock,
    /// Delays the syncs of a disk.
    SlowDisk,
    /// Holds threads back.
    SlowThreads,
    /// Makes a disk fail.
    Disk,
    /// Resets connections.
    Reset,
    /// Holds up connections.
    Hold,
    /// The system's action of this name.
    Action(Name),
}
