//! The log under power losses and kills at random moments.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Waker};

use bytes::Bytes;
use kv::wal::{Synced, Wal, WalConfig, WalError, open};
use kv_core::{Entry, Epoch, LogEpochs, Offset, Operation, Version};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use sim::disk::{DirtyPages, SimDisk};
use tokio::sync::mpsc;

use super::{disk, finish, poll_at_most};

/// A few batches fill a file, so that some crashes happen while the next one is being created.
const SMALL_FILES: WalConfig = WalConfig { segment_bytes: 700, preallocate_bytes: 600 };

/// Content of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    pub(crate) promised: Epoch,
    pub(crate) entries: Vec<Entry>,
}

/// Log of one incarnation, polled manually, with all contents that it may recover to.
pub(crate) struct Incarnation {
    log: Wal,
    writer: Pin<Box<dyn Future<Output = ()>>>,
    reports: mpsc::UnboundedReceiver<Result<Synced, WalError>>,
    /// Content of the log after each record, starting with the recovered content.
    contents: Vec<Content>,
    /// Index in `contents` after each command.
    command_ends: Vec<usize>,
    commands_synced: usize,
    pub(crate) error: Option<WalError>,
    /// File and offset of the damage, if the tail was found damaged.
    pub(crate) suspect: Option<(String, u64)>,
}

impl Incarnation {
    /// Opens the log with small files.
    pub(crate) fn begin(disk: &SimDisk) -> Result<Self, WalError> {
        Self::begin_with(disk, SMALL_FILES)
    }

    /// Opens the log with a single file, so that a batch is written at the first poll.
    pub(crate) fn begin_in_one_file(disk: &SimDisk) -> Result<Self, WalError> {
        Self::begin_with(disk, WalConfig::default())
    }

    fn begin_with(disk: &SimDisk, config: WalConfig) -> Result<Self, WalError> {
        let (log, writer, recovered) = finish(open(&disk.mount(), config, &LogEpochs::default()))?;
        let entries = log.read(Offset(1), Offset(u64::MAX), usize::MAX)?;
        let end = entries.last().map_or(Version::ZERO, |last| last.version);
        assert_eq!(recovered.log.end(), end);
        assert_eq!(log.end(), end);

        let (sender, reports) = mpsc::unbounded_channel();
        let promised = recovered.promised;
        Ok(Self {
            log,
            writer: Box::pin(writer.run(sender)),
            reports,
            contents: vec![Content { promised, entries }],
            command_ends: vec![0],
            commands_synced: 0,
            error: None,
            suspect: recovered.suspect,
        })
    }

    pub(crate) fn now(&self) -> &Content {
        self.contents.last().unwrap()
    }

    /// Minimum content that must survive a crash now.
    pub(crate) fn synced(&self) -> &Content {
        &self.contents[self.command_ends[self.commands_synced]]
    }

    /// Whether the log had this content at any time in this incarnation.
    pub(crate) fn was_once(&self, content: &Content) -> bool {
        self.contents.contains(content)
    }

    pub(crate) fn finish_repair(&mut self) {
        self.log.finish_repair();
    }

    /// Whether a crash may leave this content: everything reported as synced, followed by any
    /// prefix of the later records.
    pub(crate) fn may_become(&self, content: &Content) -> bool {
        self.contents[self.command_ends[self.commands_synced]..].contains(content)
    }

    /// Runs the writer until it waits.
    pub(crate) fn poll_writer(&mut self) {
        let mut context = Context::from_waker(Waker::noop());
        // A writer that has ended has failed, and has reported the error.
        if self.error.is_none() {
            let _ = self.writer.as_mut().poll(&mut context);
        }

        while let Ok(report) = self.reports.try_recv() {
            match report {
                Ok(Synced(commands)) => self.commands_synced += commands,
                Err(error) => self.error = Some(error),
            }
        }
    }

    /// Lets the writer finish all commands.
    pub(crate) fn settle(&mut self) {
        for _ in 0..10 {
            self.poll_writer();
        }
    }

    pub(crate) fn append(&mut self, rng: &mut StdRng, count: usize) {
        let mut content = self.now().clone();
        let mut new = Vec::new();
        for _ in 0..count {
            let last = content.entries.last().map_or(Version::ZERO, |last| last.version);
            // Epochs of entries start at 1.
            let epoch = Epoch(last.epoch.0.max(content.promised.0).max(1));
            let entry = random_entry(rng, Version::new(epoch, last.offset.next()));
            content.entries.push(entry.clone());
            self.contents.push(content.clone());
            new.push(entry);
        }
        self.log.append(new);
        self.command_ends.push(self.contents.len() - 1);
    }

    fn truncate(&mut self, rng: &mut StdRng) {
        let mut content = self.now().clone();
        // Removes a short suffix in most cases, as the protocol does.
        let removed = rng.random_range(0..=content.entries.len().min(6));
        content.entries.truncate(content.entries.len() - removed);
        self.log.truncate(Offset(content.entries.len() as u64));
        self.contents.push(content);
        self.command_ends.push(self.contents.len() - 1);
    }

    pub(crate) fn promise(&mut self, rng: &mut StdRng) {
        let mut content = self.now().clone();
        content.promised = Epoch(content.promised.0 + rng.random_range(0..3));
        self.log.promise(content.promised);
        self.contents.push(content);
        self.command_ends.push(self.contents.len() - 1);
    }

    fn step(&mut self, rng: &mut StdRng) {
        match rng.random_range(0..20) {
            0..8 => {
                let count = rng.random_range(1..=4);
                self.append(rng, count);
            }
            8..10 => self.truncate(rng),
            10..12 => self.promise(rng),
            12..18 => self.poll_writer(),
            _ => self.check_read(rng),
        }
    }

    /// Checks that a read returns the appended entries, whatever the writer has done so far.
    fn check_read(&self, rng: &mut StdRng) {
        let entries = &self.now().entries;
        let first = rng.random_range(1..=entries.len() + 2);
        let last = rng.random_range(first..=entries.len() + 4);
        let bytes_max = rng.random_range(0..400);
        let read = self.log.read(Offset(first as u64), Offset(last as u64), bytes_max).unwrap();
        let expected = entries.get(first - 1..last.min(entries.len()));
        let expected = expected.unwrap_or_default();
        assert_eq!(read, expected[..read.len()]);
        assert!(!read.is_empty() || expected.is_empty());
    }
}

fn random_entry(rng: &mut StdRng, version: Version) -> Entry {
    let key = Bytes::from(format!("key{}", rng.random_range(0..5)));
    let operation = match rng.random_range(0..6) {
        0 => Operation::EpochStart,
        1 => Operation::Delete { key },
        _ => Operation::Set { key, value: vec![rng.random(); rng.random_range(0..200)].into() },
    };
    Entry { version, operation }
}

/// Goal: everything reported as synced is recovered after any crash, and only content that was
/// written is recovered.
/// Method: random commands, with power losses, kills and failed syncs at random moments, also
/// during recovery. After each crash, the content must be one that the log had since the last
/// report, cut at a record.
#[test]
fn synced_entries_survive_any_crash() {
    let (mut cuts, mut losses, mut syncs, mut files) = (0, 0, 0, 0);
    for seed in 0..500 {
        let mut rng = StdRng::seed_from_u64(seed);
        let disk = disk(rng.random());
        let mut incarnation = Incarnation::begin(&disk).unwrap();
        for _ in 0..8 {
            if rng.random_bool(0.1) {
                disk.fail_next_sync(DirtyPages::Dropped);
            }
            for _ in 0..rng.random_range(0..40) {
                incarnation.step(&mut rng);
            }

            crash(&disk, &mut rng);
            syncs += incarnation.commands_synced;
            cuts += usize::from(interrupted_recovery(&disk, &mut rng));

            let next = match Incarnation::begin(&disk) {
                Ok(next) => next,
                // The injected sync failure happened here. The node is started once more.
                Err(WalError::Io(_)) => Incarnation::begin(&disk).unwrap(),
                Err(error) => panic!("seed {seed}: {error}"),
            };
            assert!(
                incarnation.may_become(next.now()),
                "seed {seed}: recovered {:?}, but {:?} was synced",
                next.now(),
                incarnation.synced()
            );
            assert!(next.now().promised >= incarnation.synced().promised);
            incarnation = next;
        }

        losses += disk.counters().operations_lost;
        files += disk.mount().list("wal").unwrap().len();
    }

    assert!(files > 2_000, "vacuous: {files} files were written");
    assert!(cuts > 30, "vacuous: a torn tail was cut {cuts} times");
    assert!(losses > 500, "vacuous: {losses} operations were lost");
    assert!(syncs > 5_000, "vacuous: {syncs} commands were synced");
}

fn crash(disk: &SimDisk, rng: &mut StdRng) {
    if rng.random_bool(0.6) {
        disk.power_loss();
    } else {
        disk.kill();
    }
}

/// Starts recoveries that crash, too. Returns whether one of them found a torn tail.
fn interrupted_recovery(disk: &SimDisk, rng: &mut StdRng) -> bool {
    let mut was_cut = false;
    for _ in 0..rng.random_range(0..3) {
        let steps = rng.random_range(0..5);
        let dir = disk.mount();
        if let Some(Ok((_, _, recovered))) =
            poll_at_most(steps, open(&dir, SMALL_FILES, &LogEpochs::default()))
        {
            was_cut |= recovered.cut.is_some();
        }
        crash(disk, rng);
    }
    was_cut
}

/// After a kill, a recovery is interrupted twice. Nothing that a recovery returned may be lost
/// later.
#[test]
fn recovered_entries_are_durable() {
    for seed in 0..200 {
        let mut rng = StdRng::seed_from_u64(seed);
        let disk = disk(rng.random());
        let mut incarnation = Incarnation::begin_in_one_file(&disk).unwrap();
        incarnation.append(&mut rng, 3);
        incarnation.promise(&mut rng);
        incarnation.settle();

        incarnation.append(&mut rng, 3);
        if seed % 2 == 0 {
            disk.fail_next_sync(DirtyPages::Dropped);
        }
        incarnation.poll_writer(); // The batch is written, and its sync is in progress.
        if seed % 2 == 0 {
            incarnation.poll_writer();
            assert!(incarnation.error.is_some(), "the sync failed");
        }

        disk.kill();
        let recovered = Incarnation::begin_in_one_file(&disk).unwrap();
        assert_eq!(recovered.now(), incarnation.now(), "a kill loses nothing");

        disk.power_loss();
        let again = Incarnation::begin_in_one_file(&disk).unwrap();
        assert_eq!(again.now(), recovered.now(), "seed {seed}");
    }
}

#[test]
fn log_creation_is_atomic() {
    for seed in 0..200 {
        let mut rng = StdRng::seed_from_u64(seed);
        let disk = disk(rng.random());
        for _ in 0..3 {
            let dir = disk.mount();
            drop(poll_at_most(
                rng.random_range(0..5),
                open(&dir, SMALL_FILES, &LogEpochs::default()),
            ));
            crash(&disk, &mut rng);
        }

        let mut incarnation = Incarnation::begin(&disk).unwrap();
        incarnation.append(&mut rng, 1);
        incarnation.settle();
        disk.power_loss();
        assert_eq!(Incarnation::begin(&disk).unwrap().now(), incarnation.now());
    }
}

#[test]
fn one_sync_covers_all_queued_commands() {
    let disk = disk(1);
    let mut rng = StdRng::seed_from_u64(1);
    let mut incarnation = Incarnation::begin(&disk).unwrap();
    let before = disk.counters().syncs;

    for _ in 0..50 {
        incarnation.append(&mut rng, 1);
    }
    incarnation.promise(&mut rng);
    incarnation.settle();

    assert_eq!(incarnation.commands_synced, 51);
    assert_eq!(disk.counters().syncs - before, 1);
}
