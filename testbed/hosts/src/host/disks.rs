//! The disks of hosts in virtual time, and their faults: the same for servers and for nodes on
//! pipes. The crate `tracer` has the model.

mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::future::poll_fn;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use checker::NodeEvent;
use checker::text::printable;
use futures::future::select;
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use testbed::cluster::{Cluster, Endpoint, ResolvedFault, Unsupported};
use testbed::run::result::{Failure, Kind, RunResult};
use testbed::spec::scenario::{CrashState, DiskFault, FilePattern, Scenario};
use testbed::spec::system::DiskModel;
use testbed::units::HumanDuration;
use tokio::time::sleep;
use tracer::{BitFlip, Disk, DiskConfig, DiskFailure, Loss, Spared, Survival};

use self::report::Report;
use super::confined::Dir;
use super::data::{NodeDirs, back_up, replace};
use super::points::Points;
use crate::error::unusable;

/// Poll interval for a disk that is about to fail.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Poll interval for a file in which a bit can flip.
const FILE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The disks of all hosts of a cluster.
pub(crate) struct Disks {
    hosts: BTreeMap<Endpoint, HostDisk>,
    /// Hosts in whose data a bit has flipped.
    damaged: Mutex<BTreeSet<Endpoint>>,
    report: Mutex<Report>,
    points: Arc<Points>,
}

struct HostDisk {
    disk: Disk,
    dirs: NodeDirs,
}

/// The way in which a disk fails under a fault that waits for the host to use it.
fn failure(fault: DiskFault) -> Option<DiskFailure> {
    match fault {
        DiskFault::FailedFsync => Some(DiskFailure::FailedSync),
        DiskFault::Full => Some(DiskFailure::Full),
        DiskFault::LostWrites => Some(DiskFailure::IgnoredSyncs),
        DiskFault::TornTail => Some(DiskFailure::TornWrite),
        _ => None,
    }
}

fn survival(state: CrashState) -> Survival {
    match state {
        CrashState::Nothing => Survival::Nothing,
        CrashState::LastWrite => Survival::LastWrite,
        CrashState::AllButOne => Survival::AllButOne,
        CrashState::Torn => Survival::Torn,
        CrashState::Subset => Survival::Subset,
        CrashState::Sizes => Survival::Sizes,
    }
}

/// Opens the sandbox, of which the directory of each disk is an entry.
fn open_sandbox(dirs: &NodeDirs) -> std::io::Result<Dir> {
    Dir::root(dirs.root.parent().expect("a disk is in a sandbox"))
}

impl Disks {
    pub(crate) fn new(
        scenario: &Scenario,
        seed: u64,
        points: Arc<Points>,
        dirs: impl Fn(Endpoint) -> NodeDirs,
    ) -> Self {
        let model = scenario.disk_model();
        let hosts = scenario.topology().hosts().map(|host| {
            let dirs = dirs(host);
            let exempt = dirs.exempt.iter().filter_map(|file| file.strip_prefix(&dirs.root).ok());
            let disk = Disk::new(DiskConfig {
                directory: dirs.root.clone(),
                seed: host.stream(seed, "disk model", 0).random(),
                needs_directory_syncs: model == DiskModel::Strict,
                appends_leave_zeros: model >= DiskModel::Writeback,
                survival: scenario.crash_state.map(survival),
                exempt: exempt.map(Path::to_owned).collect(),
                is_hermetic: scenario.topology().is_hermetic(),
            });
            (host, HostDisk { disk, dirs })
        });

        Self { hosts: hosts.collect(), damaged: Mutex::default(), points, report: Mutex::default() }
    }

    /// The disk of a host.
    pub(crate) fn of(&self, host: Endpoint) -> &Disk {
        &self.hosts[&host].disk
    }

    /// Notes that the workload begins.
    pub(crate) fn begin(&self, scenario: &Scenario, now: Duration) {
        self.report.lock().origin = now;
        for (&host, HostDisk { disk, .. }) in &self.hosts {
            // An entry point writes its configs wherever it likes.
            if scenario.topology().section_of(host).is_some_and(|part| part.image.is_some()) {
                disk.forget_outside();
            }
        }
        if scenario.old_disks {
            self.hosts.values().for_each(|host| host.disk.write_back());
        }
    }

    /// The files that a host has changed, and that its disk does not follow.
    pub(crate) fn changed_outside(&self, host: Endpoint) -> Vec<PathBuf> {
        self.of(host).outside().changed().map(Path::to_owned).collect()
    }

    /// The files that are exempt from faults as output, but that their host reads, too.
    pub(crate) fn read_back(&self, host: Endpoint) -> Vec<PathBuf> {
        self.of(host).outside().read_back().map(Path::to_owned).collect()
    }

    /// The last read-only path that a hermetic host has tried to change.
    pub(crate) fn refused_path(&self, host: Endpoint) -> Option<PathBuf> {
        self.of(host).outside().refused
    }

    /// The last file that a hermetic host has created in its `/tmp` or the like.
    pub(crate) fn temporary_file(&self, host: Endpoint) -> Option<PathBuf> {
        self.of(host).outside().temporary
    }

    /// Sets the delay of a slow disk. Zero ends the fault.
    pub(crate) fn set_delay(&self, host: Endpoint, delay: Duration) {
        self.of(host).set_delay(delay);
    }

    /// Whether a host may be waiting for a sync that a fault has delayed.
    pub(crate) fn is_slow(&self, host: Endpoint, now: Duration) -> bool {
        now < self.of(host).delayed_until()
    }

    /// Whether a host has a reason to exit: its disk is full, has failed, or has damaged data.
    pub(crate) fn excuses_exit(&self, host: Endpoint) -> bool {
        self.of(host).is_armed(DiskFailure::Full)
            || self.of(host).has_failed(DiskFailure::FailedSync)
            || self.damaged.lock().contains(&host)
    }

    /// Undoes what is not durable on the disk of a host whose programs are dead.
    pub(crate) fn lose_power(&self, cluster: &dyn Cluster, host: Endpoint) {
        self.note_losses(cluster, host, self.of(host).lose_power(cluster.now()));
    }

    fn note_losses(
        &self,
        cluster: &dyn Cluster,
        host: Endpoint,
        losses: std::io::Result<Vec<Loss>>,
    ) {
        match losses {
            Ok(losses) => self.report.lock().add(cluster, host, &losses),
            // It comes from the model, and not from the real files.
            Err(error) if error.kind() == std::io::ErrorKind::Other => {
                self.note_error(format!("on {host}, {error}"));
            }
            Err(error) => self.note_error(unusable(&self.hosts[&host].dirs.root)(error)),
        }
    }

    /// Records the error of a result, if it has one.
    fn check<T>(&self, result: Result<T, impl Display>) -> Option<T> {
        result.inspect_err(|error| self.note_error(error)).ok()
    }

    /// Records why a fault has not worked. That fails the run at its end.
    fn note_error(&self, why: impl Display) {
        self.report.lock().errors.push(why.to_string());
    }

    /// Implements [`Cluster::break_disk`].
    pub(crate) async fn break_disk(
        &self,
        cluster: &dyn Cluster,
        host: Endpoint,
        fault: DiskFault,
        rng: StdRng,
    ) -> Result<String, Unsupported> {
        if let Some(failure) = failure(fault) {
            self.wait_for(cluster, host, failure).await;
        }

        Ok(match fault {
            DiskFault::FailedFsync => format!("a sync on {host} fails"),
            DiskFault::Full => format!("the disk of {host} is full, and a write found no space"),
            DiskFault::LostWrites => format!("a sync on {host} makes nothing durable"),
            DiskFault::TornTail => {
                cluster.inject(&ResolvedFault::PowerLoss(host)).await?;
                format!("{host} loses power during a write")
            }
            DiskFault::BitFlipIn(files) => {
                let flipped = self.flip_bit(cluster, host, files, rng).await?;
                flipped.unwrap_or_else(|| "no bit flips".to_owned())
            }
            DiskFault::Replaced => {
                self.replace_data(cluster, host, None).await?;
                format!("the data of {host} is replaced by an empty directory")
            }
            DiskFault::OldCopy(age) => {
                self.restore_copy(cluster, host, age).await?;
                let age = HumanDuration(age);
                format!("the data of {host} is replaced by a copy that is {age} old")
            }
            DiskFault::LowSpace
            | DiskFault::PowerLossInCheckpoint
            | DiskFault::PowerLossInSnapshot
            | DiskFault::BitFlip(_) => return Err(Unsupported),
        })
    }

    /// Arms a failure, and waits until the host has run into it.
    async fn wait_for(&self, cluster: &dyn Cluster, host: Endpoint, failure: DiskFailure) {
        // A fault that has waited for a point has chosen its write.
        if failure == DiskFailure::TornWrite && self.points.is_at_point() {
            self.of(host).tear_next_write(cluster.now());
        } else {
            self.of(host).arm(failure, cluster.now());
        }

        // A host that watches its free space may exit before any write fails.
        let has_exited = async {
            while failure != DiskFailure::Full || !cluster.exited().await.contains_key(&host) {
                sleep(POLL_INTERVAL).await;
            }
        };

        // This looks at every poll, also at the last one before a timeout. A failure that the
        // nemesis missed would leave its host down.
        let has_failed = poll_fn(|_| {
            if self.of(host).has_failed(failure) { Poll::Ready(()) } else { Poll::Pending }
        });
        select(pin!(has_exited), has_failed).await;
    }

    /// Waits for a file that matches, kills the host, and flips a random bit of such a file.
    /// Returns a sentence about the bit, or `None` after an error.
    async fn flip_bit(
        &self,
        cluster: &dyn Cluster,
        host: Endpoint,
        pattern: FilePattern,
        mut rng: StdRng,
    ) -> Result<Option<String>, Unsupported> {
        let disk = self.of(host);
        let matching =
            || Vec::from_iter(disk.files().into_iter().filter(|file| pattern.matches(file)));
        while matching().is_empty() {
            sleep(FILE_POLL_INTERVAL).await;
        }

        // Nothing else is lost, so whatever follows is due to the bit.
        self.reboot(cluster, host).await?;
        self.damaged.lock().insert(host);

        let Some(file) = matching().choose(&mut rng).cloned() else {
            self.note_error(format!("{host} has just removed {pattern}"));
            return Ok(None);
        };
        let flipped = self.check(disk.flip_bit(&file, rng.random()).map_err(unusable(&file)));
        Ok(flipped.map(|BitFlip { offset, bit }| {
            format!("bit {bit} of byte {offset} of {} flips", file.display())
        }))
    }

    /// Kills a host, and lets its machine write back and drop its cache.
    async fn reboot(&self, cluster: &dyn Cluster, host: Endpoint) -> Result<(), Unsupported> {
        cluster.inject(&ResolvedFault::Kill(host)).await?;
        let lost = self.of(host).remount(cluster.now());
        self.note_losses(cluster, host, lost);
        Ok(())
    }

    /// Copies the data of a host now, and puts the copy back when it has this age.
    async fn restore_copy(
        &self,
        cluster: &dyn Cluster,
        host: Endpoint,
        age: Duration,
    ) -> Result<(), Unsupported> {
        // No program runs meanwhile, so the copy has the data of one moment.
        let dirs = &self.hosts[&host].dirs;
        let copy = dirs.root.with_file_name(format!("copy-{}", cluster.stamp()));
        self.check(back_up(open_sandbox(dirs), &dirs.data, &copy));

        sleep(age).await;
        self.replace_data(cluster, host, Some(&copy)).await
    }

    /// Kills a host, and replaces its data by a copy, or by nothing.
    async fn replace_data(
        &self,
        cluster: &dyn Cluster,
        host: Endpoint,
        by: Option<&Path>,
    ) -> Result<(), Unsupported> {
        cluster.inject(&ResolvedFault::Kill(host)).await?;

        let HostDisk { disk, dirs } = &self.hosts[&host];
        disk.release(&dirs.data);
        self.check(replace(open_sandbox(dirs), &dirs.data, by));
        Ok(())
    }

    /// Implements [`Cluster::repair_disk`].
    pub(crate) async fn repair_disk(
        &self,
        cluster: &dyn Cluster,
        host: Endpoint,
        fault: DiskFault,
    ) {
        let Some(failure) = failure(fault) else { return };

        // The cache hides the loss until it is dropped. The nemesis then starts the host.
        if failure == DiskFailure::FailedSync && self.of(host).has_failed(failure) {
            if self.of(host).has_spared_stores() && !cluster.exited().await.contains_key(&host) {
                self.note_error(format!(
                    "{host} has kept running after a failed sync of a mapped file, and the disk \
                     cannot see whether it has stored those pages again; let it exit on that \
                     error, or test it without `failed-fsync`"
                ));
            }
            self.check(self.reboot(cluster, host).await);
        }
        self.of(host).repair(failure);
    }

    /// The events of the losses since the last call.
    pub(crate) fn drain(&self) -> Vec<NodeEvent> {
        std::mem::take(&mut self.report.lock().events)
    }

    /// Adds the losses and the errors to the result of the run.
    pub(crate) fn complete(&self, result: &mut RunResult) {
        std::mem::take(&mut *self.report.lock()).complete(result);

        for (host, HostDisk { disk, .. }) in &self.hosts {
            for spared in disk.spared() {
                let what = match spared {
                    Spared::Content(file) => format!(
                        "a power loss has spared {} on {host}, since the disk cannot follow its \
                         unsynced changes: they are too many, or of an unusual kind; test with \
                         smaller files, and with plain writes",
                        printable(&file.to_string_lossy())
                    ),
                    Spared::Names => format!(
                        "a power loss has spared creations, renames or removals on {host}, since \
                         the disk cannot follow them: they are too many, or of an unusual kind; \
                         test with fewer files, and with plain names in one directory tree"
                    ),
                };
                result.failures.push(Failure::new(Kind::OutOfReach, what));
            }
        }
    }
}
