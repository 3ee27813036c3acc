//! Disk faults. They take effect only when the node uses its disk. A service is treated alike.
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

use super::active::{ActiveFaults, Disk};
use super::{FaultResult, Nemesis, POLL_INTERVAL};
use crate::cluster::{Endpoint, ResolvedFault, Unsupported};
use crate::fault_event::Phase;
use crate::spec::scenario::{BitFlipTarget, DiskFault, End, Fault, ScheduledFault};

/// Time within which a node must stop after its disk has failed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a full disk does not count.
const NOT_MET: &str = "no write met the full disk; write more with `value_bytes` or \
                       `ops_per_second`, or let the system preallocate less";

/// Reason why a node has stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Exit {
    ByItself,
    /// Another fault has killed it.
    Killed,
}

impl Nemesis {
    /// Breaks the disks of some nodes, waits until all have failed, and repairs them.
    pub(super) async fn break_disks(
        &self,
        index: usize,
        fault: DiskFault,
        hosts: Vec<Endpoint>,
    ) -> FaultResult {
        let scheduled = &self.plan.scenario.faults[index];
        let disks: Vec<Disk> = hosts.into_iter().map(|host| Disk { index, host, fault }).collect();

        let start_timeout = self.start_timeout(index);
        let wait_max = match scheduled.end {
            End::Until(_) => start_timeout.min(self.time_until(scheduled.end)),
            End::For(_) | End::WithTheWorkload | End::Never => start_timeout,
        };
        let results = join_all(disks.iter().map(|disk| self.break_disk(*disk, wait_max))).await;
        let mut overall = self.overall_result(scheduled, fault, &results);

        // The disks that never failed are repaired already.
        let failed: Vec<Disk> = disks
            .into_iter()
            .zip(results)
            .filter(|(_, result)| *result != FaultResult::Never)
            .map(|(disk, _)| disk)
            .collect();
        if !failed.is_empty() {
            self.record.sleep_in_workload(self.time_until(scheduled.end)).await;
        }

        for disk in failed {
            let result = self.restart_after_failure(disk).await;
            if overall == FaultResult::Fired {
                overall = result;
            }
        }
        overall
    }

    /// Combines the results of the single disks. The first one that is not `Fired` decides.
    fn overall_result(
        &self,
        scheduled: &ScheduledFault,
        fault: DiskFault,
        results: &[FaultResult],
    ) -> FaultResult {
        let has_fired = results.contains(&FaultResult::Fired);

        match results.iter().find(|result| **result != FaultResult::Fired) {
            None => FaultResult::Fired,
            Some(FaultResult::Never) if self.may_miss(scheduled) => {
                if has_fired {
                    FaultResult::Fired
                } else {
                    FaultResult::Skipped
                }
            }
            Some(FaultResult::Never) if let Some(why) = self.why_not_met(fault) => {
                FaultResult::NoEffect(why.to_owned())
            }
            Some(result) => result.clone(),
        }
    }

    /// Why a fault has not hit, if the user can do something about it.
    fn why_not_met(&self, fault: DiskFault) -> Option<&'static str> {
        match fault {
            DiskFault::BitFlipIn(_) => Some(
                "no file with content matches the pattern; look at the files with `replay --until`",
            ),
            DiskFault::OldCopy(_) => {
                Some("no data was replaced; let the fault last longer than the age of its copy")
            }
            DiskFault::Full if !self.plan.scenario.variant().disk.stops_on_error => Some(NOT_MET),
            _ => None,
        }
    }

    /// Waits until the disk has failed, and ensures that the node is down then.
    async fn break_disk(&self, disk: Disk, wait_max: Duration) -> FaultResult {
        let Disk { index, host, fault } = disk;
        let mut active = self.active.lock().await;
        active.broken_disks.push(disk);
        if fault == DiskFault::Full && active.has_full_disk(host) {
            active.failed_disks.push(disk);
            let what = "the disk is full already, and the node is down";
            self.note_disk(Phase::Hit, disk, what);
            return FaultResult::Fired;
        }
        drop(active);

        let failure = self.record.timeout_in_workload(wait_max, self.failure_of(disk));
        let failed = self.record.until_quiet(failure).await.flatten();
        if let Some(Err(error)) = failed {
            self.findings.refuse(format!("{}: {error}", Fault::Disk { node: host, fault }));
        }
        let Some(Ok(what)) = failed else {
            // Repair the disk at once, or its next operation would still fail.
            self.repair(disk, &mut *self.active.lock().await).await;
            return FaultResult::Never;
        };
        self.note_disk(Phase::Hit, disk, &what);

        let mut result = FaultResult::Fired;
        match fault {
            DiskFault::LostWrites | DiskFault::LowSpace => {} // The host keeps running.
            DiskFault::FailedFsync | DiskFault::Full => {
                self.active.lock().await.failed_disks.push(disk);
                if self.stops_on_error(host)
                    && timeout(EXIT_TIMEOUT, self.wait_for_exit(host)).await.is_err()
                {
                    result = FaultResult::NodeKeptRunning(host);
                }
            }
            // If the power is off, this is a power loss.
            _ => self.inject(index, ResolvedFault::Kill(host)).await,
        }

        self.note_links().await;
        result
    }

    /// Whether a host must exit after a failed write or sync. Only nodes can promise that.
    pub(super) fn stops_on_error(&self, host: Endpoint) -> bool {
        host.node().is_some() && self.plan.scenario.variant().disk.stops_on_error
    }

    /// Breaks a disk, and describes its failure once the backend or a client has seen it.
    async fn failure_of(&self, Disk { index, host, fault }: Disk) -> Result<String, Unsupported> {
        let rng = host.stream(self.seed(), "disk", index as u64);
        let breaking = self.cluster.break_disk(host, fault, rng);
        if fault != DiskFault::Full || self.stops_on_error(host) {
            return breaking.await;
        }

        // A host may meet this fault by refusing a write that it has not tried.
        let due = self.record.now();
        let what = match select(breaking, pin!(self.clients.refusal_for_space(host))).await {
            Either::Left((what, _)) => what?,
            Either::Right(_) => format!("the disk of {host} is full, and a write was refused"),
        };
        self.note_if_late(index, due, "no earlier write met the full disk");
        Ok(what)
    }

    /// Records an event of one disk.
    fn note_disk(&self, phase: Phase, disk: Disk, what: &str) {
        let fields = [
            ("phase", json!(phase)),
            ("fault", json!(disk.index + 1)),
            ("kind", json!("disk")),
            ("what", json!(what)),
            ("roles", json!({})),
            ("target", json!(disk.host)),
        ];
        self.record.note(None, NodeEventKind::other("fault", fields));
    }

    /// Waits until a node has stopped.
    async fn wait_for_exit(&self, host: Endpoint) -> Exit {
        loop {
            if self.cluster.exited().await.contains_key(&host) {
                return Exit::ByItself;
            }
            if self.active.lock().await.killed.contains(&host) {
                return Exit::Killed;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Repairs a disk, unless another active fault needs it broken in the same way.
    async fn repair(&self, disk: Disk, active: &mut ActiveFaults) {
        active.broken_disks.retain(|other| *other != disk);
        let is_alike = |other: &Disk| other.host == disk.host && other.fault == disk.fault;
        if !active.broken_disks.iter().any(is_alike) {
            self.cluster.repair_disk(disk.host, disk.fault).await;
        }
    }

    /// Repairs a disk that has failed, and starts its node again. Returns `Fired` if the node
    /// reacts as it must.
    async fn restart_after_failure(&self, disk: Disk) -> FaultResult {
        let Disk { index, host, fault } = disk;
        let mut active = self.active.lock().await;

        // Writes that were never made durable go missing only with a power loss.
        if fault == DiskFault::LostWrites {
            self.apply(&ResolvedFault::PowerLoss(host)).await;
            self.repair(disk, &mut active).await;
            if !active.is_down(host) {
                self.start(host, &mut active).await;
            }
            return FaultResult::Fired;
        }

        self.repair(disk, &mut active).await;
        if fault == DiskFault::LowSpace {
            return FaultResult::Fired; // The host has kept running.
        }

        let is_damaged = matches!(
            fault,
            DiskFault::BitFlip(BitFlipTarget::Sealed | BitFlipTarget::Engine)
                | DiskFault::BitFlipIn(_)
        );
        if is_damaged {
            active.damaged.insert(host);
        }
        if active.down(host).any(|other| other != index) {
            active.release(disk);
            return FaultResult::Fired; // Another fault keeps it down.
        }

        // This also ends the incarnation that stopped by itself.
        self.apply(&ResolvedFault::Kill(host)).await;
        self.start(host, &mut active).await;
        active.release(disk);
        if !is_damaged {
            return FaultResult::Fired;
        }

        // The disk counts as failed until the node has shown that it can run on it.
        active.failed_disks.push(disk);
        drop(active);
        self.watch_damaged_start(disk).await
    }

    /// Waits to see whether a node that was started on damaged data refuses to run.
    async fn watch_damaged_start(&self, disk: Disk) -> FaultResult {
        let exit = timeout(EXIT_TIMEOUT, self.wait_for_exit(disk.host)).await;
        if exit == Ok(Exit::ByItself) {
            // The disk is never released, so the node stays down.
            let why = self.cluster.exited().await.remove(&disk.host);
            self.note_disk(Phase::Refusal, disk, &why.unwrap_or_default());
            return FaultResult::Fired;
        }
        self.active.lock().await.release(disk);

        // A bit in the engine's files may be unused. Every bit of a sealed log segment is needed.
        // If another fault has killed the process first, nothing is known.
        if exit.is_err() && disk.fault == DiskFault::BitFlip(BitFlipTarget::Sealed) {
            return FaultResult::NodeKeptRunning(disk.host);
        }
        FaultResult::Fired
    }

    /// Hosts that may refuse to start, because a bit of their data has flipped.
    pub async fn damaged(&self) -> BTreeSet<Endpoint> {
        self.active.lock().await.damaged.clone()
    }
}
