//! Enumeration of the crashes of a fixed workload, within bounds: after each operation, with each
//! combination of the changes that were not synced. It includes the recovery after each crash, and
//! every crash of that recovery.
//!
//! | crash | remaining data |
//! |---|---|
//! | power loss | any combination of the units that were not synced (see [`Disk`]), and any prefix of the last write |
//! | kill of the process | everything, in the page cache; then the result of a later power loss |
//! | failed sync, then a kill | the same, but the kernel treats the pages as written |
//!
//! **Bounds.** With more units than `exhaustive`, only some combinations are tried (see
//! `Disk::for_each_power_loss`). Recovery is interrupted once, then repeated to its end. Two
//! crashes that leave the same directory count as one.

use std::collections::BTreeSet;
use std::fmt;

use kv::wal::WalError;
use kv_conformance::fs::{Disk, LeftOut, Operation};

use super::incarnation::{Found, Incarnation, Limits, find, go_on};

/// Bounds of the enumeration.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// Maximum number of units for which all combinations are tried.
    pub(crate) exhaustive: usize,
    /// The same limit for crashes during recovery.
    pub(crate) exhaustive_in_recovery: usize,
    /// Distance in bytes between the positions at which a write is torn.
    pub(crate) tear_step: usize,
    /// Number of repetitions of the workload, with different sizes.
    pub(crate) rounds: usize,
}

/// Counts of what was tried.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    /// Crashes of the log and of its recoveries: moments, times the results of each.
    pub(crate) crashes: u64,
    /// Different directories after a crash of the log, each followed by a recovery.
    pub(crate) dirs: u64,
    /// Different directories after a crash during recovery, each followed by another recovery.
    pub(crate) dirs_in_recovery: u64,
    /// Recoveries that truncated a torn tail.
    pub(crate) cuts: u64,
    /// Recoveries after which the log no longer began with its first entry.
    pub(crate) shortened: u64,
    /// Recoveries of a log that needed repair.
    pub(crate) suspects: u64,
}

/// Crash after which the log did not recover correctly.
pub(crate) struct Failure {
    after: String,
    why: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "after {}: {}", self.after, self.why)
    }
}

/// Appends, truncations, promises, files that fill up and are removed, and a restart.
fn workload(left_out: Option<LeftOut>, round: usize) -> Incarnation {
    let mut incarnation = Incarnation::begin(Disk::default(), left_out);
    let size = |bytes: usize| bytes + 37 * round % 500;
    incarnation.promise();
    incarnation.append(&[0, size(150)]);
    incarnation.settle();
    incarnation.append(&[size(300), 20, size(700)]);
    incarnation.settle();
    incarnation.truncate(2);
    incarnation.append(&[size(40)]);
    incarnation.promise();
    incarnation.append(&[0, size(400)]);
    incarnation.settle();
    incarnation.append(&[size(900)]);
    incarnation.settle();
    incarnation.trim();
    incarnation.append(&[size(60), 61]);
    incarnation.settle();
    incarnation.append(&[size(500), size(300)]);
    incarnation.settle();
    incarnation.append(&[size(1300)]);
    incarnation.settle();
    incarnation.trim();
    incarnation.settle();
    incarnation.append(&[10]);
    incarnation.restart();
    incarnation.append(&[0, size(200)]);
    incarnation.settle();
    incarnation.truncate(1);
    incarnation.append(&[size(100), 100]);
    incarnation.settle();
    incarnation
}

struct Enumeration {
    bounds: Bounds,
    left_out: Option<LeftOut>,
    counts: Counts,
    /// Directories that were tried, with the limits that applied to them.
    seen: BTreeSet<(u64, usize)>,
    failure: Option<Failure>,
}

/// Tries every crash of the workload and of its recoveries. Stops at the first one after which the
/// log does not recover correctly.
pub(crate) fn enumerate(bounds: Bounds, left_out: Option<LeftOut>) -> Result<Counts, Failure> {
    let mut counts = Counts::default();
    for round in 0..bounds.rounds {
        let mut enumeration =
            Enumeration { bounds, left_out, counts, seen: BTreeSet::new(), failure: None };
        let incarnation = workload(left_out, round);
        enumeration.crash_everywhere(&incarnation);
        enumeration.damage_the_tail(incarnation);
        counts = enumeration.counts;
        if let Some(failure) = enumeration.failure {
            return Err(failure);
        }
    }
    Ok(counts)
}

impl Enumeration {
    fn crash_everywhere(&mut self, incarnation: &Incarnation) {
        let operations = incarnation.recorder.operations();
        let mut disk = Disk::default();
        for done in 0..=operations.len() {
            let next = operations.get(done);
            for (number, (from, limits)) in incarnation.limits.iter().enumerate() {
                let until = incarnation.limits.get(number + 1).map_or(usize::MAX, |next| next.0);
                if (*from..=until).contains(&done) && self.failure.is_none() {
                    let after = || format!("{done} operations, before {next:?}");
                    self.crash(&disk, next, number, limits, &after);
                }
            }
            if let Some(operation) = next {
                disk.perform(operation);
            }
        }
    }

    fn crash(
        &mut self,
        disk: &Disk,
        next: Option<&Operation>,
        number: usize,
        limits: &Limits,
        after: &dyn Fn() -> String,
    ) {
        let Bounds { exhaustive, tear_step, .. } = self.bounds;
        disk.for_each_power_loss(exhaustive, tear_step, &mut |left| {
            self.recover(left, number, limits, &|| format!("a power loss after {}", after()));
        });
        self.recover(disk.clone(), number, limits, &|| format!("a kill after {}", after()));
        if let Some(Operation::Sync(file)) = next {
            let mut disk = disk.clone();
            disk.drop_pages(*file);
            self.recover(disk, number, limits, &|| format!("a failed sync after {}", after()));
        }
    }

    /// Recovers from a crash, and from every crash of that recovery.
    fn recover(&mut self, disk: Disk, number: usize, limits: &Limits, after: &dyn Fn() -> String) {
        self.counts.crashes += 1;
        // Data that is only in the page cache also makes a directory different.
        let is_new = disk.is_dirty() || self.seen.insert((disk.fingerprint(), number));
        if self.failure.is_some() || !is_new {
            return;
        }
        self.counts.dirs += 1;
        let found = find(disk.clone(), self.left_out, &limits.checkpoint);
        let Some(found) = self.check(found, limits, after) else {
            return;
        };
        self.counts.cuts += u64::from(found.recovered.cut.is_some());
        self.counts.shortened += u64::from(found.recovered.first.0 > 1);
        self.counts.suspects += u64::from(found.recovered.suspect.is_some());
        let exactly = limits.exactly(&found);
        self.crash_recovery(disk.clone(), &found, limits, after);
        // A recovered log accepts writes, and recovers again.
        match go_on(disk, self.left_out, &exactly) {
            Ok((disk, limits)) => {
                let again = find(disk, self.left_out, &limits.checkpoint);
                self.check(again, &limits, &|| format!("{}, and another entry", after()));
            }
            Err(error) => self.fail(after(), error.to_string()),
        }
    }

    fn fail(&mut self, after: String, why: String) {
        self.failure.get_or_insert(Failure { after, why });
    }

    fn crash_recovery(
        &mut self,
        mut disk: Disk,
        found: &Found,
        limits: &Limits,
        after: &dyn Fn() -> String,
    ) {
        let Bounds { exhaustive_in_recovery, tear_step, .. } = self.bounds;
        let exactly = limits.exactly(found);
        let mut seen = BTreeSet::new();
        for done in 0..=found.operations.len() {
            let next = found.operations.get(done);
            // Data that a recovery has returned must persist.
            let limits = if next.is_some() { limits } else { &exactly };
            disk.for_each_power_loss(exhaustive_in_recovery, 32 * tear_step, &mut |left| {
                self.counts.crashes += 1;
                let is_new = seen.insert((left.fingerprint(), next.is_some()));
                if self.failure.is_some() || !is_new {
                    return;
                }
                self.counts.dirs_in_recovery += 1;
                let again = find(left, self.left_out, &limits.checkpoint);
                self.check(again, limits, &|| {
                    format!("{}, and a power loss in the recovery before {next:?}", after())
                });
            });
            if let Some(operation) = next {
                disk.perform(operation);
            }
        }
    }

    fn check(
        &mut self,
        found: Result<Found, WalError>,
        limits: &Limits,
        after: &dyn Fn() -> String,
    ) -> Option<Found> {
        let checked = found
            .map_err(|error| error.to_string())
            .and_then(|found| limits.check(&found).map(|()| found));
        checked.map_err(|why| self.failure = Some(Failure { after: after(), why })).ok()
    }

    /// Flips a bit in the last entry after its sync, and tries the recovery and all of its crashes.
    fn damage_the_tail(&mut self, incarnation: Incarnation) {
        let number = incarnation.limits.len();
        let whole = incarnation.recorder.disk();
        // State when the last batch was requested. That batch has two entries, of which the second
        // is damaged.
        let limits = &incarnation.limits[number - 2].1;
        let limits = limits.clone().suspect_before_last();
        let name = whole.last_name("wal/").expect("the log has a file");
        let content = whole.content(name);
        let last = content.iter().rposition(|byte| *byte != 0);
        let len = last.map_or(0, |last| last + 1);
        for back in (1..100).step_by(7) {
            let mut disk = whole.clone();
            disk.settle();
            disk.content_mut(name)[len - back] ^= 1 << (back % 8);
            disk.settle();
            let after = || format!("a flipped bit {back} bytes before the end");
            self.recover(disk, number, &limits, &after);
        }
    }
}
