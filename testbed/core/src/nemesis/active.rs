//! The faults that are active at a moment, and the processes that they keep down or paused.

use std::collections::BTreeSet;

use checker::NodeEventKind;

use crate::cluster::{Endpoint, ResolvedFault};
use crate::spec::scenario::DiskFault;

/// An active fault of a single endpoint.
struct Injection {
    /// Index of the scheduled fault.
    index: usize,
    fault: ResolvedFault,
}

/// Disk of a host, with its fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Disk {
    /// Index of the scheduled fault.
    pub(super) index: usize,
    pub(super) host: Endpoint,
    pub(super) fault: DiskFault,
}

/// Active faults. The wanted state of each process and link follows from all faults on it: a link
/// heals, and a node starts again, when the last of them ends. If overlapping faults set different
/// values, such as two clock speeds, the fault that began last counts.
#[derive(Default)]
pub(super) struct ActiveFaults {
    /// Faults of single endpoints, in the order in which they began.
    injected: Vec<Injection>,
    /// Disks that are broken, whether or not their nodes have noticed.
    pub(super) broken_disks: Vec<Disk>,
    /// Disks that have failed. Their nodes may stop, and are not started again meanwhile.
    pub(super) failed_disks: Vec<Disk>,
    /// Services that have been started again, but do not answer yet.
    pub(super) starting: BTreeSet<Endpoint>,
    /// Hosts that have been asked to stop, and may still run.
    pub(super) stopping: BTreeSet<Endpoint>,
    /// Processes that a fault has killed, and that have not been started since.
    pub(super) killed: BTreeSet<Endpoint>,
    /// Hosts with a flipped bit in their data.
    pub(super) damaged: BTreeSet<Endpoint>,
    /// State of nodes and links that was recorded last.
    pub(super) recorded: Option<NodeEventKind>,
}

impl ActiveFaults {
    /// Adds a fault that begins, as part of the scheduled fault of that index.
    pub(super) fn add(&mut self, index: usize, fault: ResolvedFault) {
        self.injected.push(Injection { index, fault });
    }

    /// Removes a fault that ends. Returns whether it was active.
    pub(super) fn remove(&mut self, index: usize, fault: &ResolvedFault) -> bool {
        let is_same = |other: &Injection| other.index == index && other.fault == *fault;
        let Some(position) = self.injected.iter().position(is_same) else { return false };

        self.injected.remove(position);
        true
    }

    /// The faults of single endpoints, in the order in which they began.
    pub(super) fn faults(&self) -> impl DoubleEndedIterator<Item = &ResolvedFault> {
        self.injected.iter().map(|injected| &injected.fault)
    }

    /// Indexes of the scheduled faults that keep a process down.
    pub(super) fn down(&self, process: Endpoint) -> impl Iterator<Item = usize> {
        let kills =
            self.injected.iter().filter(move |kill| kill.fault.takes_down() == Some(process));
        let disks = self.failed_disks.iter().filter(move |disk| disk.host == process);
        kills.map(|kill| kill.index).chain(disks.map(|disk| disk.index))
    }

    pub(super) fn is_down(&self, process: Endpoint) -> bool {
        self.down(process).next().is_some()
    }

    pub(super) fn is_paused(&self, process: Endpoint) -> bool {
        self.faults().any(|fault| *fault == ResolvedFault::Pause(process))
    }

    /// Notes that a host is about to start. A service counts as down until it answers.
    pub(super) fn expect_answer(&mut self, host: Endpoint) {
        if let Endpoint::Service(_) = host {
            self.starting.insert(host);
        }
    }

    /// Whether a service has yet to answer, and no fault keeps it from doing so.
    pub(super) fn is_starting(&self, service: Endpoint) -> bool {
        self.starting.contains(&service) && !self.is_down(service) && !self.is_paused(service)
    }

    /// Last active fault of the same type and with the same targets.
    pub(super) fn last_like(&self, fault: &ResolvedFault) -> Option<ResolvedFault> {
        self.faults().rfind(|other| other.is_like(fault)).cloned()
    }

    /// Whether a node is down because an active fault has filled its disk.
    pub(super) fn has_full_disk(&self, host: Endpoint) -> bool {
        self.failed_disks.iter().any(|disk| disk.host == host && disk.fault == DiskFault::Full)
    }

    /// Lets the fault of a disk no longer keep its node down.
    pub(super) fn release(&mut self, disk: Disk) {
        self.failed_disks.retain(|other| *other != disk);
        self.remove(disk.index, &ResolvedFault::Kill(disk.host));
    }
}
