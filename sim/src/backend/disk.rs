//! Disk faults of simulated nodes. The disk's counters confirm that a fault took effect.

use std::ops::Range;
use std::time::Duration;

use crate::cluster::RESERVE_BYTES;
use crate::disk::{
    DirtyPages, DiskCopy, DiskCounters, FileRole, Flip, LOG, OperationFilter, SNAPSHOT, SimDisk,
};
use checker::Event;
use kv::coordination::registry::disk_path;
use kv::error::ClientError;
use kv_core::{NodeId, Refusal};
use rand::RngExt as _;
use rand::rngs::StdRng;
use testbed::run::result::{Failure, Kind};
use testbed::spec::scenario::{BitFlipTarget, DiskFault, Scenario};
use testbed::units::HumanDuration;
use tokio::time::sleep;

use super::SimCluster;
use crate::system::{Settings, is_fenced};

/// Default free space of the fault `low-space`. Below half of the reserve, a follower accepts no
/// values either.
const FREE_BYTES: Range<u64> = RESERVE_BYTES * 3 / 8..RESERVE_BYTES * 5 / 8;
/// Poll interval for data in which a bit can be flipped.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Highest operation number within a checkpoint at which the power may fail. A checkpoint has about
/// 18 operations; higher numbers fall into the next one.
const CHECKPOINT_OPERATIONS_MAX: u64 = 24;
/// Highest operation number on a snapshot file at which the power may fail. Even the smallest
/// snapshot has this many.
const SNAPSHOT_OPERATIONS_MAX: u64 = 3;
/// Number of disk record updates required before an old copy may replace the disk. A more recent
/// copy cannot be detected (`docs/store/storage.md`), and the first update may have been in flight
/// when the copy was made.
const RECORDS_SINCE_COPY: u64 = 2;

impl SimCluster {
    /// Injects a disk fault, waits until it takes effect, and returns its description.
    pub(super) async fn break_simulated_disk(
        &self,
        node: NodeId,
        fault: DiskFault,
        mut rng: StdRng,
    ) -> String {
        let disk = self.cluster.lock().await.disk(node).cloned();
        let disk = disk.expect("a fault resolves to existing nodes");
        let mut updates = disk.watch();
        let before = disk.counters();

        // Each fault has a counter that rises when it takes effect.
        let (count, what): (fn(&DiskCounters) -> u64, String) = match fault {
            DiskFault::FailedFsync => {
                disk.fail_next_sync(DirtyPages::Dropped);
                let what = "a sync fails, and its data is lost";
                (|counters| counters.syncs_failed, what.to_owned())
            }
            DiskFault::Full => {
                disk.set_free_space(0);
                (|counters| counters.writes_refused, "a write finds no space".to_owned())
            }
            DiskFault::LowSpace => {
                // Taking the space of a write that is under way is the fault `full`.
                while !disk.is_idle() {
                    sleep(POLL_INTERVAL).await;
                }

                let free = rng.random_range(FREE_BYTES);
                let free = Settings::of(&self.scenario).free_bytes.unwrap_or(free);
                disk.set_reported_space(Some(free));
                let what = format!("the node sees that {} KiB are free", free / 1024);
                (|counters| counters.space_reports, what)
            }
            DiskFault::LostWrites => {
                disk.ignore_syncs(true);
                disk.set_strict(true); // Only what is durable survives the power loss at the end.
                let what = "a sync reports success and makes nothing durable";
                (|counters| counters.syncs_ignored, what.to_owned())
            }
            DiskFault::TornTail => {
                disk.power_off_in_write(LOG);
                let what = "power is lost during a write to the log";
                (|counters| counters.power_cuts, what.to_owned())
            }
            DiskFault::PowerLossInCheckpoint => {
                let operation = rng.random_range(1..=CHECKPOINT_OPERATIONS_MAX);
                disk.power_off_after(operation, OperationFilter::OfCheckpoints);
                let what = format!("power is lost at operation {operation} of a checkpoint");
                (|counters| counters.power_cuts, what)
            }
            DiskFault::PowerLossInSnapshot => {
                let operation = rng.random_range(1..=SNAPSHOT_OPERATIONS_MAX);
                disk.power_off_after(operation, OperationFilter::OfFiles(SNAPSHOT.to_owned()));
                let what = format!("power is lost at operation {operation} on a snapshot");
                (|counters| counters.power_cuts, what)
            }
            DiskFault::BitFlip(target) => return self.flip_bit(node, &disk, role(target)).await,
            DiskFault::BitFlipIn(_) => unreachable!("it is refused before the run"),
            DiskFault::Replaced => {
                self.replace_disk(node, &disk, &DiskCopy::default()).await;
                return "the disk is replaced by an empty one".to_owned();
            }
            DiskFault::OldCopy(age) => {
                let copy = disk.copy();
                let recorded = self.disk_records(node).await;
                sleep(age).await;

                while self.disk_records(node).await < recorded + RECORDS_SINCE_COPY {
                    sleep(POLL_INTERVAL).await;
                }

                self.replace_disk(node, &disk, &copy).await;
                let age = HumanDuration(age);
                return format!("the disk is replaced by a copy that is {age} old");
            }
        };

        let has_happened = |counters: &DiskCounters| count(counters) > count(&before);
        updates.wait_for(has_happened).await.expect("the disk outlives the run");
        what
    }

    /// Returns how often the coordination service has recorded a new end of the node's log.
    async fn disk_records(&self, node: NodeId) -> u64 {
        let cluster = self.cluster.lock().await;
        let record = cluster.coordination().peek(&disk_path(node));
        record.map_or(0, |record| record.version)
    }

    /// Kills the node's process, and replaces the content of its disk.
    async fn replace_disk(&self, node: NodeId, disk: &SimDisk, copy: &DiskCopy) {
        self.cluster.lock().await.kill(node);
        disk.replace(copy);
    }

    /// Waits until the disk has such a file, and flips one bit of its durable data while the node
    /// is down.
    async fn flip_bit(&self, node: NodeId, disk: &SimDisk, role: FileRole) -> String {
        loop {
            if disk.has(role) {
                let mut cluster = self.cluster.lock().await;
                let is_alive = cluster.is_alive(node);
                cluster.strict_power_loss(node);
                if let Some(flip) = disk.flip_bit_of(role) {
                    let Flip { file, byte } = flip;
                    return format!("power is lost, and a bit flips in byte {byte} of {file}");
                }

                if is_alive {
                    cluster.restart(node); // The file had not been synced.
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Finds a delete that was refused for lack of space. Clients could never free such a disk.
pub(super) fn refused_delete(scenario: &Scenario, history: &[Event]) -> Option<Failure> {
    // The reserve does not suffice if another program has taken most of it, or if keys have the
    // largest size: it is 500 times smaller than a real one. The unfenced protocol never frees its
    // log.
    let settings = Settings::of(scenario);
    let has_reserve = settings.free_bytes.is_none_or(|free| free >= FREE_BYTES.start);
    if !has_reserve || settings.shape.has_extreme_sizes || !is_fenced(scenario) {
        return None;
    }

    let disk_full = Some(ClientError::Refused(Refusal::DiskFull).to_string());
    let refused = history.iter().find(|event| &*event.f == "delete" && event.error == disk_full)?;
    let seconds = refused.time as f64 / 1e9;
    let what = format!("at {seconds:.3} s, a delete was refused because the disk is full");
    Some(Failure::new(Kind::BrokenPromise, what))
}

/// Heals a disk fault, or cancels it if it has not taken effect yet.
pub(super) fn repair(disk: &SimDisk, fault: DiskFault) {
    match fault {
        DiskFault::FailedFsync => disk.cancel_sync_failure(),
        DiskFault::Full => disk.clear_space_limit(),
        DiskFault::LowSpace => disk.set_reported_space(None),
        DiskFault::LostWrites => {
            disk.ignore_syncs(false);
            disk.set_strict(false);
        }
        DiskFault::TornTail | DiskFault::PowerLossInCheckpoint | DiskFault::PowerLossInSnapshot => {
            disk.cancel_power_loss();
        }
        DiskFault::BitFlip(_)
        | DiskFault::BitFlipIn(_)
        | DiskFault::Replaced
        | DiskFault::OldCopy(_) => {}
    }
}

fn role(target: BitFlipTarget) -> FileRole {
    match target {
        BitFlipTarget::Sealed => FileRole::SealedSegment,
        BitFlipTarget::Tail => FileRole::LogTail,
        BitFlipTarget::Engine => FileRole::Engine,
    }
}
