//! The table of faults. Scenario files, `tolerates`, the refusals of backends and the drawn kinds
//! all follow from it. `row.rs` explains the columns, and `docs/code.md` how to add a fault.
//!
//! Messages list the faults in the order of the rows, and seeds depend on it, so append new ones.

use super::capability::{Capability, Need};
use super::connection::ConnectionFault;
use super::disk::{BitFlipTarget, COPY_AGE, DiskFault};
use super::kind::FaultKind;
use super::machine::{self, MachineFault};
use super::row::{DiskRow, Row, Targets, Tolerated};
use super::{Fault, read};
use crate::spec::scenario::Target;

const USE_VIRTUAL: &str = "use virtual time (for servers, the backend virtual)";
const USE_LOCAL: &str = "for servers, use the backend local; or use virtual time";

const CUTS: Need = Capability::Cuts
    .or("use the backend local, or docker as root after `apt-get install iptables util-linux`");
const CONNECTIONS: Need =
    Capability::Connections.or("use `partition`, or servers on the backend virtual");
const FAILING_DISK: Need = Capability::DiskModel
    .or("use virtual time (the backend virtual); servers also have `full`, `replaced`, `old-copy`");

/// The kinds that every system has.
pub(super) const FAULTS: &[Row] = &[
    Row {
        kind: FaultKind::Partition,
        needs: &[CUTS],
        targets: Targets::Any,
        tolerated: Tolerated::ByDefault,
        read: |field, _| read::partition(field.parse()?),
    },
    Row {
        kind: FaultKind::Network,
        needs: &[Capability::LinkConditions.or("use the backend local")],
        targets: Targets::Machines,
        tolerated: Tolerated::ByDefault,
        read: |field, _| read::network(field.parse()?),
    },
    Row {
        kind: FaultKind::PowerLoss,
        needs: &[Capability::DiskModel.or("use `kill`, or virtual time (the backend virtual)")],
        targets: Targets::Hosts,
        tolerated: Tolerated::ByDefault,
        read: |field, _| field.targets(Fault::PowerLoss),
    },
    Row {
        kind: FaultKind::Kill,
        needs: &[],
        targets: Targets::Any,
        tolerated: Tolerated::ByDefault,
        read: |field, _| field.targets(Fault::Kill),
    },
    Row {
        kind: FaultKind::Restart,
        needs: &[],
        targets: Targets::Hosts,
        tolerated: Tolerated::ByDefault,
        read: |field, _| field.targets(Fault::Restart),
    },
    Row {
        kind: FaultKind::Stop,
        needs: &[],
        targets: Targets::Hosts,
        tolerated: Tolerated::ByDefault,
        read: |field, _| field.targets(Fault::Stop),
    },
    Row {
        kind: FaultKind::Pause,
        needs: &[],
        targets: Targets::Any,
        tolerated: Tolerated::ByDefault,
        read: |field, _| field.targets(Fault::Pause),
    },
    Row {
        kind: FaultKind::Suspend,
        needs: &[Capability::Clocks.or("use `pause`, or virtual time")],
        targets: Targets::Hosts,
        tolerated: Tolerated::IfListed,
        read: |field, _| field.targets(|node| Fault::Machine(node, MachineFault::Suspend)),
    },
    Row {
        kind: FaultKind::Clone,
        needs: &[Capability::Clones.or("use `pause`, or `disk` with `old-copy`")],
        targets: Targets::Nodes,
        tolerated: Tolerated::Never,
        read: |field, _| field.targets(|node| Fault::Machine(node, MachineFault::Clone)),
    },
    Row {
        kind: FaultKind::Clock,
        needs: &[Capability::Clocks.or(USE_VIRTUAL)],
        targets: Targets::Hosts,
        tolerated: Tolerated::IfListed,
        read: |field, _| machine::read_clock(field.parse()?),
    },
    Row {
        kind: FaultKind::SlowDisk,
        needs: &[Capability::DiskModel.or(USE_VIRTUAL)],
        targets: Targets::Hosts,
        tolerated: Tolerated::IfListed,
        read: |field, _| machine::read_slow_disk(field.parse()?),
    },
    Row {
        kind: FaultKind::Disk,
        needs: &[],
        targets: Targets::Hosts,
        tolerated: Tolerated::PerDiskFault,
        read: |field, scenario| read::disk(scenario, field.parse()?),
    },
    Row {
        kind: FaultKind::SlowThreads,
        needs: &[Capability::SystemCalls.or(USE_VIRTUAL)],
        targets: Targets::Hosts,
        // What may happen to all threads at once may happen to one.
        tolerated: Tolerated::With(FaultKind::Pause),
        read: |field, _| machine::read_slow_threads(field.parse()?),
    },
    // A partition, too, delays the messages of a connection, and ends it if it lasts.
    Row {
        kind: FaultKind::Reset,
        needs: &[CONNECTIONS],
        targets: Targets::Machines,
        tolerated: Tolerated::With(FaultKind::Partition),
        read: |field, scenario| ConnectionFault::Reset.read(field, scenario),
    },
    Row {
        kind: FaultKind::Hold,
        needs: &[CONNECTIONS],
        targets: Targets::Machines,
        tolerated: Tolerated::With(FaultKind::Partition),
        read: |field, scenario| ConnectionFault::Hold.read(field, scenario),
    },
];

/// The values of `fault` in `disk`.
pub(super) const DISK_FAULTS: &[DiskRow] = &[
    DiskRow {
        fault: DiskFault::Full,
        needs: &[Capability::FullDisks.or(USE_LOCAL)],
        tolerated: Tolerated::IfListed,
        is_drawn: true,
    },
    DiskRow {
        fault: DiskFault::TornTail,
        needs: &[FAILING_DISK],
        tolerated: Tolerated::IfListed,
        is_drawn: true,
    },
    DiskRow {
        fault: DiskFault::FailedFsync,
        needs: &[FAILING_DISK],
        tolerated: Tolerated::IfListed,
        is_drawn: true,
    },
    DiskRow {
        fault: DiskFault::LostWrites,
        needs: &[FAILING_DISK],
        tolerated: Tolerated::IfListed,
        is_drawn: true,
    },
    DiskRow {
        fault: DiskFault::BitFlip(BitFlipTarget::Sealed),
        needs: &[FAILING_DISK],
        tolerated: Tolerated::IfListed,
        is_drawn: false,
    },
    DiskRow {
        fault: DiskFault::Replaced,
        needs: &[Capability::DataDirectories.or(USE_LOCAL)],
        tolerated: Tolerated::IfListed,
        is_drawn: true,
    },
    DiskRow {
        fault: DiskFault::OldCopy(COPY_AGE),
        needs: &[Capability::DataDirectories.or(USE_LOCAL)],
        tolerated: Tolerated::IfListed,
        is_drawn: true,
    },
    DiskRow {
        fault: DiskFault::LowSpace,
        needs: &[Capability::StoreInternals.or("use `full`")],
        tolerated: Tolerated::Never,
        is_drawn: false,
    },
    DiskRow {
        fault: DiskFault::PowerLossInCheckpoint,
        needs: &[Capability::StoreInternals.or("use `torn-tail`")],
        tolerated: Tolerated::Never,
        is_drawn: false,
    },
    DiskRow {
        fault: DiskFault::PowerLossInSnapshot,
        needs: &[Capability::StoreInternals.or("use `torn-tail`")],
        tolerated: Tolerated::Never,
        is_drawn: false,
    },
];

/// What the values of a fault need, beyond its row.
pub(super) fn needs_of_values(fault: &Fault) -> Vec<Need> {
    let mut needs = Vec::new();
    match fault {
        Fault::Network { conditions, .. } => {
            if conditions.reorder_delay.is_some() {
                needs.push(Capability::ReorderDelay.or("remove reorder_delay"));
            }
            if conditions.late_copy.is_some() {
                needs.push(Capability::LateCopies.or("remove late_copy"));
            }
        }
        Fault::Kill(group) | Fault::Pause(group) if group.0.contains(&Target::Clients) => {
            needs.push(Capability::ClientProcesses.or("cut them off with `partition`"));
        }
        Fault::Disk { fault: DiskFault::BitFlip(_), .. } => {
            let remedy = "use a pattern such as files = \"*.wal\" in place of `where`";
            needs.push(Capability::StoreInternals.or(remedy));
        }
        Fault::Disk { fault: DiskFault::BitFlipIn(_), .. } => {
            needs.push(Capability::FilePatterns.or("replace `files` by `where`"));
        }
        Fault::Action(action) => {
            if action.rule.run.is_none() {
                needs.push(Capability::BuiltInActions.or("add `run` to it"));
            }
            if action.rule.isolates.is_some() {
                needs.push(CUTS);
            }
        }
        _ => {}
    }
    needs
}
