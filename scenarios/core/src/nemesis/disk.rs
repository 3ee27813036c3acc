//! Disk faults. They take effect only when the node uses its disk.
//!
//! ```text
//!   start        the fault is armed          it fails          the fault's time passes         end
//! ────┼──────────────────┼──────────────────────┼─────────────────────────────────────────────┼──
//!                        "begin"                "hit", at each node; the node is down          healed
//! ```
//!
//! A disk fault that never hits counts as never fired. After a failed sync, or a write that found
//! no space, the node may stop by itself. With `stops_on_error` in the system file it must: the
//! nemesis does not stop it. Otherwise the node may keep serving, so the history records it as
//! having a slow disk, not as down. The node is not started again before the end of the fault. If a
//! disk is already full when another fault fills it, its node stays down until both are over.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use checker::NodeEventKind;
use futures::future::{Either, join_all, select};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{ActiveFaults, FaultResult, Nemesis, POLL_INTERVAL};
use crate::cluster::{Endpoint, ResolvedFault, Unsupported};
use crate::seed::stream;
use crate::spec::scenario::{BitFlipTarget, DiskFault, End};

/// Time within which a node must stop after its disk has failed.
const STOPS_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a full disk does not count.
const NOT_MET: &str = "no write met the full disk; write more with `value_bytes` or \
                       `ops_per_second`, or let the system preallocate less";

/// Disk of a node, with its fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Disk {
    /// Index of the scheduled fault.
    pub(super) index: usize,
    pub(super) node: u64,
    pub(super) fault: DiskFault,
}

impl Disk {
    pub(super) fn process(self) -> Endpoint {
        Endpoint::Node(self.node)
    }
}

impl ActiveFaults {
    /// Whether a node is down because an active fault has filled its disk.
    fn has_full_disk(&self, node: u64) -> bool {
        self.failed_disks.iter().any(|disk| disk.node == node && disk.fault == DiskFault::Full)
    }

    /// Lets the fault of a disk no longer keep its node down.
    fn release(&mut self, disk: Disk) {
        self.failed_disks.retain(|other| *other != disk);
        self.remove(disk.index, &ResolvedFault::Kill(disk.process()));
    }
}

impl Nemesis {
    /// Breaks the disks of some nodes, waits until all have failed, and repairs them.
    pub(super) async fn break_disks(
        &self,
        index: usize,
        fault: DiskFault,
        nodes: Vec<u64>,
    ) -> FaultResult {
        let scheduled = &self.scenario.faults[index];
        let disks = nodes.into_iter().map(|node| Disk { index, node, fault });
        let disks: Vec<Disk> = disks.collect();
        let start_timeout = self.start_timeout(index);
        let timeout = match scheduled.end {
            End::Until(_) => start_timeout.min(self.time_until(scheduled.end)),
            End::For(_) | End::WithTheWorkload => start_timeout,
        };
        let results = join_all(disks.iter().map(|disk| self.break_disk(*disk, timeout))).await;
        let mut unexpected = results.iter().find(|result| **result != FaultResult::Fired).cloned();
        if unexpected == Some(FaultResult::Never) {
            if self.may_miss(scheduled) {
                unexpected =
                    (!results.contains(&FaultResult::Fired)).then_some(FaultResult::Skipped);
            } else if let Some(why) = self.why_not_met(fault) {
                unexpected = Some(FaultResult::NoEffect(why.to_owned()));
            }
        }

        let disks = disks.into_iter().zip(results);
        let failed = disks.filter(|(_, result)| *result != FaultResult::Never);
        let failed: Vec<_> = failed.collect();
        if !failed.is_empty() {
            sleep(self.time_until(scheduled.end)).await;
        }
        for (disk, _) in failed {
            unexpected = unexpected.or(self.restart_after_failure(disk).await);
        }
        unexpected.unwrap_or(FaultResult::Fired)
    }

    /// Why a fault has not hit, if the user can do something about it.
    fn why_not_met(&self, fault: DiskFault) -> Option<&'static str> {
        match fault {
            DiskFault::BitFlipIn(_) => Some(
                "no file with content matches the pattern; look at the files with `replay --until`",
            ),
            _ => self.may_refuse_writes(fault).then_some(NOT_MET),
        }
    }

    /// Waits until the disk has failed, and ensures that the node is down then.
    async fn break_disk(&self, disk: Disk, wait_max: Duration) -> FaultResult {
        let Disk { index, node, fault } = disk;
        let mut active = self.active.lock().await;
        active.broken_disks.push(disk);
        if fault == DiskFault::Full && active.has_full_disk(node) {
            active.failed_disks.push(disk);
            let what = "the disk is full already, and the node is down";
            self.note_disk("hit", disk, what);
            return FaultResult::Fired;
        }
        drop(active);

        let failed = timeout(wait_max, self.failure_of(disk)).await;
        if let Ok(Err(error)) = failed {
            self.findings.refuse(format!("{}: {error}", fault.describe(&disk.process())));
        }
        let Ok(Ok(what)) = failed else {
            // At once: the next operation would still fail.
            self.repair(disk, &mut *self.active.lock().await).await;
            return FaultResult::Never;
        };
        self.note_disk("hit", disk, &what);
        let mut result = FaultResult::Fired;
        match fault {
            DiskFault::LostWrites | DiskFault::LowSpace => {} // The node keeps running.
            DiskFault::FailedFsync | DiskFault::Full => {
                self.active.lock().await.failed_disks.push(disk);
                if self.scenario.description().disk.stops_on_error
                    && timeout(STOPS_TIMEOUT, self.stops(node)).await.is_err()
                {
                    result = FaultResult::NodeKeptRunning(node);
                }
            }
            // If the power is off, this is a power loss.
            _ => self.inject(index, ResolvedFault::Kill(disk.process())).await,
        }
        self.note_links().await;
        result
    }

    /// Whether a node may meet this fault by refusing a write that it has not tried.
    pub(super) fn may_refuse_writes(&self, fault: DiskFault) -> bool {
        fault == DiskFault::Full && !self.scenario.description().disk.stops_on_error
    }

    /// Breaks a disk, and describes its failure once the backend or a client has seen it.
    async fn failure_of(&self, Disk { index, node, fault }: Disk) -> Result<String, Unsupported> {
        let rng = stream(self.seed, "disk", index as u64 * 1000 + node);
        let breaking = self.cluster.break_disk(node, fault, rng);
        if !self.may_refuse_writes(fault) {
            return breaking.await;
        }

        let due = self.record.now();
        let what = match select(breaking, pin!(self.clients.refusal_for_space(node))).await {
            Either::Left((what, _)) => what?,
            Either::Right(_) => format!("the disk of n{node} is full, and a write was refused"),
        };
        self.note_if_late(index, due, "no earlier write met the full disk");
        Ok(what)
    }

    /// Records an event of one disk.
    fn note_disk(&self, phase: &str, disk: Disk, what: &str) {
        let fields = [
            ("phase", json!(phase)),
            ("fault", json!(disk.index + 1)),
            ("kind", json!("disk")),
            ("what", json!(what)),
            ("roles", json!({})),
            ("target", json!(disk.node)),
        ];
        self.record.note(None, NodeEventKind::other("fault", fields));
    }

    /// Waits until a node has stopped. Returns `true` if it stopped by itself, and `false` if
    /// another fault killed it.
    async fn stops(&self, node: u64) -> bool {
        loop {
            if self.cluster.exited().await.contains_key(&node) {
                return true;
            }
            let active = self.active.lock().await;
            if active.killed.contains(&Endpoint::Node(node)) {
                return false;
            }
            drop(active);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Repairs a disk, unless another active fault needs it broken in the same way.
    async fn repair(&self, disk: Disk, active: &mut ActiveFaults) {
        active.broken_disks.retain(|other| *other != disk);
        let is_alike = |other: &Disk| other.node == disk.node && other.fault == disk.fault;
        if !active.broken_disks.iter().any(is_alike) {
            self.cluster.repair_disk(disk.node, disk.fault).await;
        }
    }

    /// Repairs a disk that has failed, and starts its node again. Returns a result if the node does
    /// not react as it must.
    async fn restart_after_failure(&self, disk: Disk) -> Option<FaultResult> {
        let Disk { index, node, fault } = disk;
        let process = disk.process();
        let mut active = self.active.lock().await;
        if fault == DiskFault::LostWrites {
            self.apply(&ResolvedFault::PowerLoss(node)).await;
            self.repair(disk, &mut active).await;
            if !active.is_down(process) {
                self.start(process, &mut active).await;
            }
            return None;
        }
        self.repair(disk, &mut active).await;
        if fault == DiskFault::LowSpace {
            return None;
        }
        let is_damaged = matches!(
            fault,
            DiskFault::BitFlip(BitFlipTarget::Sealed | BitFlipTarget::Engine)
                | DiskFault::BitFlipIn(_)
        );
        if is_damaged {
            active.damaged.insert(node);
        }
        if active.down(process).any(|other| other != index) {
            active.release(disk);
            return None; // Another fault keeps it down.
        }
        // This also ends the incarnation that stopped by itself.
        self.apply(&ResolvedFault::Kill(process)).await;
        self.start(process, &mut active).await;
        active.release(disk);
        if !is_damaged {
            return None;
        }
        active.failed_disks.push(disk);
        drop(active);
        let stopped = timeout(STOPS_TIMEOUT, self.stops(node)).await;
        if stopped == Ok(true) {
            // The node refuses to start, and stays down.
            let why = self.cluster.exited().await.remove(&node);
            self.note_disk("refusal", disk, &why.unwrap_or_default());
            return None;
        }
        self.active.lock().await.release(disk);
        // A bit in the engine's files may be unused. Every bit of a sealed log segment is needed.
        // If another fault has killed the process first, nothing is known.
        let kept_running = stopped.is_err() && fault == DiskFault::BitFlip(BitFlipTarget::Sealed);
        kept_running.then_some(FaultResult::NodeKeptRunning(node))
    }

    /// Nodes that may refuse to start, because a bit of their data has flipped.
    pub async fn damaged(&self) -> BTreeSet<u64> {
        self.active.lock().await.damaged.clone()
    }
}
