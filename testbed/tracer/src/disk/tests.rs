//! The model on real files, without a traced program.

mod crashes;
mod limits;
mod mappings;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::ops::Range;
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;

use nix::errno::Errno;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha12Rng;
use tempfile::TempDir;

use super::*;
use crate::inodes::{FileId, Origin, Serial, Times};

/// A directory on a file system of the kernel, as a disk has. In many containers, `/tmp` is on
/// fuse-overlayfs, which reports no holes and counts links wrongly.
fn temporary_dir() -> TempDir {
    const FUSE_SUPER_MAGIC: rustix::fs::FsWord = 0x6573_5546;

    let usual = std::env::temp_dir();
    let is_fuse = rustix::fs::statfs(&usual).unwrap().f_type == FUSE_SUPER_MAGIC;
    tempfile::tempdir_in(if is_fuse { "/dev/shm".into() } else { usual }).unwrap()
}

/// Does what the handlers of system calls do.
struct Fixture {
    dir: TempDir,
    disk: Disk,
}

impl Fixture {
    fn new(config: DiskConfig) -> Self {
        Self::in_dir(temporary_dir(), config)
    }

    fn in_dir(dir: TempDir, config: DiskConfig) -> Self {
        let disk = Disk::new(DiskConfig { directory: dir.path().into(), ..config });
        disk.track();
        Self { dir, disk }
    }

    /// A disk with the durable file `log`.
    fn with_log(seed: u64, content: &[u8]) -> Self {
        let fixture = Self::new(DiskConfig { seed, ..DiskConfig::default() });
        fs::write(fixture.path("log"), content).unwrap();
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap()
    }

    fn serial(&self, path: &Path) -> Serial {
        let id = FileId::of(&path.metadata().unwrap());
        let inodes = &mut self.disk.cache().inodes;
        inodes
            .find(id, 1)
            .unwrap_or_else(|| inodes.add(id, Origin::Run, root::Owner::default(), Times::all(0)))
            .serial
    }

    fn with<T>(&self, name: &str, operation: impl FnOnce(&mut Cache, OpenFile<'_>) -> T) -> T {
        let file = File::open(self.path(name)).unwrap();
        let serial = self.serial(&self.path(name));
        let size = file.metadata().unwrap().len();
        operation(&mut self.disk.cache(), OpenFile { serial, descriptor: file.as_fd(), size })
    }

    fn open(&self, name: &str) -> File {
        File::options().write(true).open(self.path(name)).unwrap()
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) {
        let range = offset..offset + bytes.len() as u64;
        self.with(name, |cache, file| cache.before_write(file, range));
        self.open(name).write_all_at(bytes, offset).unwrap();
    }

    /// Gives a file durable [`pages`].
    fn put(&self, name: &str, letters: &str) {
        fs::write(self.path(name), pages(letters)).unwrap();
    }

    fn write_pages(&self, name: &str, first: u64, letters: &str) {
        self.write(name, first * PAGE, &pages(letters));
    }

    fn map(&self, name: &str) {
        self.with(name, Cache::map);
    }

    /// Changes a file as a store to its mapping does: without notice.
    fn store(&self, name: &str, offset: u64, bytes: &[u8]) {
        self.open(name).write_all_at(bytes, offset).unwrap();
    }

    /// The [`pages`] of all files after a power loss. One with mixed content is `~`.
    fn state(&self) -> String {
        let letter = |page: &[u8]| match page[0] {
            first if page != vec![first; page.len()] => '~',
            0 => '0',
            first => char::from(first),
        };
        let letters = |file: &PathBuf| -> String {
            self.read(file.to_str().unwrap()).chunks(PAGE as usize).map(letter).collect()
        };

        self.lose_power();
        Vec::from_iter(self.disk.files().iter().map(letters)).join(" ")
    }

    fn resize(&self, name: &str, size: u64) {
        self.with(name, |cache, file| cache.before_resize(file, size));
        self.open(name).set_len(size).unwrap();
    }

    fn sync(&self, name: &str) -> Result<(), Errno> {
        self.sync_range(name, WHOLE_FILE)
    }

    fn sync_range(&self, name: &str, range: Range<u64>) -> Result<(), Errno> {
        let sync = self
            .with(name, |cache, file| cache.begin_sync(Some(file.serial), range, SyncKind::Full));
        self.with(name, |cache, file| cache.end_sync(sync, Some(file)))
    }

    fn note(&self, names: &[&str], change: NameChange) {
        let parents =
            names.iter().map(|name| self.serial(self.path(name).parent().unwrap())).collect();
        self.disk.cache().after_name_change(parents, change);
    }

    fn create(&self, name: &str, content: &str) {
        fs::write(self.path(name), content).unwrap();
        self.note(&[name], NameChange::Create { path: name.into() });
    }

    fn rename(&self, from: &str, to: &str) {
        let replaced = self.disk.cache().before_removal(Path::new(to));
        fs::rename(self.path(from), self.path(to)).unwrap();
        self.with(to, |cache, file| cache.after_metadata_change(file.serial, SyncKind::Full));
        self.note(&[from, to], NameChange::Rename { from: from.into(), to: to.into(), replaced });
    }

    fn lose_power(&self) -> Vec<String> {
        self.disk.lose_power(Duration::ZERO).unwrap().iter().map(Loss::to_string).collect()
    }
}

/// A page full of each letter. That of `0` has zeros.
fn pages(letters: &str) -> Vec<u8> {
    Vec::from_iter(letters.replace('0', "\0").bytes().map(|byte| [byte; PAGE as usize])).concat()
}

fn leaving(survival: Survival) -> DiskConfig {
    DiskConfig { survival: Some(survival), ..DiskConfig::default() }
}

/// The states in which power losses leave the files of a program under many seeds, sorted.
fn states(config: DiskConfig, program: impl Fn(&Fixture)) -> Vec<String> {
    let states = (0..150).map(|seed| {
        let fixture = Fixture::new(DiskConfig { seed, ..config.clone() });
        program(&fixture);
        fixture.state()
    });
    BTreeSet::from_iter(states).into_iter().collect()
}

#[test]
fn sync_covers_only_earlier_writes_and_the_report_names_the_others() {
    let fixture = Fixture::with_log(1, b"");
    fixture.write("log", 0, b"a");
    let sync = fixture.disk.cache().begin_sync(None, WHOLE_FILE, SyncKind::Full);
    for second in 1..=3 {
        fixture.disk.cache().advance(Duration::from_secs(second));
        fixture.write("log", second, b"b");
    }
    fixture.with("log", |cache, file| cache.end_sync(sync, Some(file))).unwrap();

    let loss = Loss::new("log", LossKind::Bytes(1..4), Duration::from_secs(1));
    let losses = fixture.disk.lose_power(Duration::from_secs(4)).unwrap();
    assert_eq!(losses, [Loss { last: Duration::from_secs(3), ..loss }]);
    assert_eq!(fixture.read("log"), b"a");
}

#[test]
fn file_is_written_back_within_35_seconds_of_its_first_change() {
    for (seconds, expected) in [(34, ""), (35, "ab")] {
        let fixture = Fixture::with_log(1, b"");
        fixture.disk.cache().advance(Duration::from_secs(1));
        fixture.write("log", 0, b"a");
        fixture.disk.cache().advance(Duration::from_secs(33));
        fixture.write("log", 1, b"b");

        fixture.disk.lose_power(Duration::from_secs(seconds)).unwrap();
        assert_eq!(fixture.read("log"), expected.as_bytes());
    }
}

#[test]
fn torn_write_keeps_whole_sectors_and_appends_have_no_gaps() {
    const OLD_SIZE: usize = 4 * PAGE as usize;
    let mut sizes = BTreeSet::new();
    let mut has_reordered = false;

    for seed in 0..40 {
        let fixture = Fixture::with_log(seed, &[1; OLD_SIZE]);
        fixture.sync("log").unwrap();
        fixture.disk.arm(DiskFailure::TornWrite, Duration::ZERO);
        fixture.write("log", 0, &[2; 2 * OLD_SIZE]);
        assert!(fixture.disk.cache().is_stalled());
        let lost = fixture.disk.lose_power(Duration::ZERO).unwrap();

        let content = fixture.read("log");
        for (offset, sector) in (0..).step_by(512).zip(content.chunks(512)) {
            let is_reported = |loss: &Loss| match &loss.what {
                LossKind::Bytes(range) => range.contains(&offset),
                _ => false,
            };
            assert_eq!(sector, [if lost.iter().any(is_reported) { 1 } else { 2 }; 512]);
        }
        has_reordered |= !content.iter().rev().is_sorted();
        sizes.insert(content.len());
    }
    assert!(has_reordered && sizes.len() > 1 && !sizes.contains(&(2 * OLD_SIZE)));
}

#[test]
fn data_of_a_failed_sync_is_readable_but_written_only_if_its_page_changes_again() {
    let fixture = Fixture::with_log(1, b"old");
    fixture.disk.arm(DiskFailure::FailedSync, Duration::ZERO);
    fixture.write("log", 3, &[1; 5000]);
    assert_eq!(fixture.sync("log"), Err(Errno::EIO));
    fixture.write("log", 5003, &[1]);
    assert_eq!(fixture.sync("log"), Ok(()));
    assert_eq!(fixture.read("log")[3..], [1; 5001]);

    assert_eq!(fixture.lose_power(), ["bytes 3..4096 of log"]);
    assert_eq!(fixture.read("log"), [&b"old"[..], &[0; 4093], &[1; 908]].concat());
}

#[test]
fn repeating_a_failed_sync_saves_nothing() {
    let fixture = Fixture::with_log(1, b"old");
    fixture.disk.arm(DiskFailure::FailedSync, Duration::ZERO);
    fixture.write("log", 1, b"newer");
    assert_eq!([fixture.sync("log"), fixture.sync("log")], [Err(Errno::EIO), Ok(())]);

    fixture.disk.remount(Duration::ZERO).unwrap();
    assert_eq!(fixture.read("log"), b"old");
}

#[test]
fn full_disk_has_space_only_in_pages_that_are_used_or_reserved() {
    let fixture = Fixture::with_log(1, b"old");
    fixture.disk.arm(DiskFailure::Full, Duration::ZERO);
    let space = |range| fixture.with("log", |cache, file| cache.space_for(file, range));
    assert_eq!(space(3..100), 100);
    assert!(!fixture.disk.has_failed(DiskFailure::Full));
    assert_eq!([space(3..5000), space(9000..9001)], [PAGE, 9000]);
    assert!(fixture.disk.has_failed(DiskFailure::Full));

    fixture.with("log", |cache, file| cache.reserve(file.serial, 0..2 * PAGE));
    assert_eq!(space(3..9000), 2 * PAGE);
}

#[test]
fn file_that_is_changed_by_somebody_else_is_left_alone() {
    let fixture = Fixture::with_log(1, b"");
    fixture.write("log", 0, b"a");
    fs::write(fixture.path("log"), "by the runner").unwrap();

    let losses = fixture.disk.lose_power(Duration::ZERO).unwrap();
    assert_eq!(losses, []);
    assert_eq!(fixture.read("log"), b"by the runner");
}

/// Regression: an overwrite of 16 MiB was durable at once.
#[test]
fn large_overwrites_are_lost_and_take_bounded_memory() {
    let old = vec![1; 17 << 20];
    let fixture = Fixture::with_log(1, &old);
    for round in 2..12 {
        fixture.write("log", 0, &vec![round; old.len()]);
        assert!(fixture.disk.cache().memory <= cache::MEMORY_MAX);
    }

    fixture.lose_power();
    assert!(fixture.read("log") == old);
    assert!(fixture.disk.spared().is_empty());
}

#[test]
fn sync_of_a_renamed_file_saves_its_name_except_under_the_strict_model() {
    for (is_strict, syncs, expected) in
        [(false, false, "new"), (true, true, "new"), (true, false, "old")]
    {
        let fixture =
            Fixture::new(DiskConfig { needs_directory_syncs: is_strict, ..DiskConfig::default() });
        fs::write(fixture.path("state"), "old").unwrap();
        fixture.write("state", 3, b", and not synced");
        fixture.create("next", "new");
        fixture.rename("next", "state");
        fixture.sync(if syncs { "" } else { "state" }).unwrap();

        fixture.lose_power();
        assert_eq!(fixture.read("state"), expected.as_bytes());
        assert_eq!(fixture.disk.files(), [Path::new("state")]);
    }
}

#[test]
fn sync_of_a_directory_keeps_what_its_entries_build_on_and_nothing_else() {
    let fixture = Fixture::new(DiskConfig { needs_directory_syncs: true, ..DiskConfig::default() });
    fs::create_dir(fixture.path("wal")).unwrap();
    fixture.create("other", "a");
    fixture.create("next", "b");
    fixture.rename("next", "wal/1");
    fixture.sync("wal").unwrap();

    assert_eq!(fixture.lose_power(), ["the creation of other"]);
    assert_eq!(fixture.disk.files(), [Path::new("wal/1")]);
}

#[test]
fn journal_commits_five_seconds_after_its_oldest_entry() {
    for (seconds, expected) in [(6, ""), (7, "a b")] {
        let fixture = Fixture::new(DiskConfig::default());
        fixture.disk.cache().advance(Duration::from_secs(2));
        fixture.create("a", "a");
        fixture.disk.cache().advance(Duration::from_secs(6));
        fixture.create("b", "b");

        fixture.disk.cache().advance(Duration::from_secs(seconds));
        assert_eq!(fixture.state(), expected);
    }
}

#[test]
fn bit_flips_in_the_used_part_of_a_file() {
    for draw in [0, 77, u64::MAX] {
        let fixture = Fixture::with_log(1, b"data");
        fixture.resize("log", 3 * PAGE);
        let mut expected = fixture.read("log");

        let flip = fixture.disk.flip_bit(Path::new("log"), draw).unwrap();
        expected[..4][flip.offset as usize] ^= 1 << flip.bit;
        assert_eq!(fixture.read("log"), expected);
    }
}

#[test]
fn syncs_that_overlap_a_failed_one_fail_too() {
    let fixture = Fixture::with_log(1, b"");
    fixture.write("log", 0, b"data");
    fixture.disk.arm(DiskFailure::FailedSync, Duration::ZERO);

    let syncs = [(); 2].map(|()| fixture.disk.cache().begin_sync(None, WHOLE_FILE, SyncKind::Full));
    fixture.disk.cache().advance(Duration::from_millis(2));
    for sync in syncs {
        assert_eq!(
            fixture.with("log", |cache, file| cache.end_sync(sync, Some(file))),
            Err(Errno::EIO)
        );
    }
    assert_eq!(fixture.sync("log"), Ok(()), "the error is reported once");
}

#[test]
fn file_with_a_name_outside_is_not_damaged() {
    let fixture = Fixture::with_log(1, b"old");
    fs::hard_link(fixture.path("log"), fixture.path("inside")).unwrap();
    fixture.write("log", 0, b"new");
    assert_eq!(fixture.lose_power().len(), 1);

    let outside = temporary_dir();
    fs::hard_link(fixture.path("log"), outside.path().join("log")).unwrap();
    fixture.write("log", 0, b"new");
    assert!(fixture.disk.lose_power(Duration::ZERO).is_err());
    assert!(fixture.disk.flip_bit(Path::new("log"), 0).is_err());
    assert_eq!(fixture.read("log"), b"new");
}

#[test]
fn nothing_is_undone_through_a_symbolic_link() {
    for linked in ["wal", ""] {
        let config = DiskConfig { needs_directory_syncs: true, ..DiskConfig::default() };
        let fixture = Fixture::new(config);
        fs::create_dir(fixture.path("wal")).unwrap();
        fixture.create("wal/1", "mine");

        let outside = temporary_dir();
        let link: PathBuf = fixture.path(linked).components().collect();
        fs::rename(&link, outside.path().join("moved")).unwrap();
        std::os::unix::fs::symlink(outside.path().join("moved"), link).unwrap();

        assert!(fixture.disk.lose_power(Duration::ZERO).is_err());
        assert!(fixture.disk.flip_bit(Path::new("wal/1"), 0).is_err());
        assert_eq!(fixture.read("wal/1"), b"mine");
    }
}
