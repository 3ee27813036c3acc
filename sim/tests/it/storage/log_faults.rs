//! The log on a disk that fails: it stops with an error, and never returns data that may be wrong.

use std::assert_matches;

use kv::fs::FsError;
use kv::wal::WalError;
use rand::SeedableRng;
use rand::rngs::StdRng;
use sim::disk::{DirtyPages, SimDisk};

use super::disk;
use super::log::Incarnation;

fn incarnation_with_entries(disk: &SimDisk, rng: &mut StdRng) -> Incarnation {
    with_entries(Incarnation::begin(disk).unwrap(), rng)
}

fn with_entries(mut incarnation: Incarnation, rng: &mut StdRng) -> Incarnation {
    for _ in 0..3 {
        incarnation.append(rng, 2);
        incarnation.promise(rng);
        incarnation.settle();
    }
    assert_eq!(incarnation.synced(), incarnation.now());
    incarnation
}

#[test]
fn failed_sync_poisons_the_writer() {
    let disk = disk(1);
    let mut rng = StdRng::seed_from_u64(1);
    let mut incarnation = with_entries(Incarnation::begin_in_one_file(&disk).unwrap(), &mut rng);
    let synced = incarnation.synced().clone();
    let syncs = disk.counters().syncs;

    disk.fail_next_sync(DirtyPages::Kept);
    incarnation.append(&mut rng, 1);
    incarnation.settle();
    let error = incarnation.error.as_ref().unwrap();
    assert!(matches!(error, WalError::Io(FsError { doing: "sync the log", .. })), "{error}");

    incarnation.append(&mut rng, 1);
    incarnation.settle();
    assert_eq!(incarnation.synced(), &synced, "nothing is reported any more");
    assert_eq!(disk.counters().syncs, syncs, "the sync is not tried again");
}

#[test]
fn a_full_disk_stops_the_writer_and_loses_nothing_that_was_synced() {
    let mut cut = 0;
    for seed in 0..100 {
        let disk = disk(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let mut incarnation = incarnation_with_entries(&disk, &mut rng);

        disk.set_free_space(seed);
        incarnation.append(&mut rng, 4);
        incarnation.settle();
        let error = incarnation.error.as_ref().unwrap().to_string();
        assert!(error.contains("no space left"), "{error}");

        disk.kill();
        let mut next = Incarnation::begin(&disk).unwrap();
        assert!(incarnation.may_become(next.now()), "seed {seed}");
        cut += usize::from(next.now() == incarnation.synced());

        disk.clear_space_limit();
        next.append(&mut rng, 4);
        next.settle();
        disk.power_loss();
        let last = Incarnation::begin(&disk).unwrap();
        assert_eq!(last.now(), next.now(), "seed {seed}");
    }
    assert!(cut > 10, "vacuous: the partial write was cut {cut} times");
}

/// A flipped bit in the synced part of a log is always detected: either the node does not start, or
/// its log needs repair.
#[test]
fn flipped_bit_in_synced_data_is_always_detected() {
    let (mut certain, mut uncertain) = (0, 0);
    for seed in 0..400 {
        let disk = disk(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let incarnation = incarnation_with_entries(&disk, &mut rng);

        disk.power_loss();
        let flip = disk.flip_bit("wal/").unwrap();
        match Incarnation::begin(&disk) {
            Err(error @ (WalError::Damaged { .. } | WalError::Header { .. })) => {
                let line = error.to_string();
                assert!(line.contains(&flip.file) && line.contains("at byte "));
                let is_before = |byte| byte <= flip.byte;
                assert!(!matches!(error, WalError::Damaged { byte, .. } if !is_before(byte)));
                certain += 1;
            }
            Ok(next) => {
                let (file, byte) = next.suspect.clone().expect("damage is noticed");
                assert!(file == flip.file && byte <= flip.byte, "{flip:?}");
                assert!(incarnation.was_once(next.now()), "seed {seed}");
                check_repair_mark_stays(&disk, next, &mut rng);
                uncertain += 1;
            }
            Err(other) => panic!("seed {seed}: {flip:?} was taken for another fault: {other}"),
        }
    }
    assert!(certain > 50 && uncertain > 50, "{certain} {uncertain}");
}

/// A log that needs repair accepts writes. It needs repair until the node declares the repair
/// finished.
fn check_repair_mark_stays(disk: &SimDisk, mut incarnation: Incarnation, rng: &mut StdRng) {
    let suspect = incarnation.suspect.clone();
    for _ in 0..3 {
        incarnation.append(rng, 2);
        incarnation.settle();
        let now = incarnation.now().clone();
        disk.power_loss();
        incarnation = Incarnation::begin(disk).unwrap();
        assert_eq!((&incarnation.suspect, incarnation.now()), (&suspect, &now));
    }

    incarnation.finish_repair();
    incarnation.settle();
    disk.power_loss();
    assert_eq!(Incarnation::begin(disk).unwrap().suspect, None);
}

/// Every byte of a file before the last one was synced, so damage there is certain.
#[test]
fn damage_in_a_sealed_segment_is_reported_as_corruption() {
    for seed in 0..200 {
        let disk = disk(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let mut incarnation = incarnation_with_entries(&disk, &mut rng);
        for _ in 0..8 {
            incarnation.append(&mut rng, 4);
            incarnation.settle();
        }
        drop(incarnation);

        disk.power_loss();
        let files = disk.mount().list("wal").unwrap();
        assert!(files.len() > 2, "vacuous: {files:?}");
        let file = &files[seed as usize % (files.len() - 1)];
        let flip = disk.flip_bit(&format!("wal/{file}")).unwrap();

        match Incarnation::begin(&disk).err() {
            Some(WalError::Damaged { file, byte, .. }) => {
                assert_eq!(file, flip.file);
                assert!(byte <= flip.byte, "{byte} {flip:?}");
            }
            Some(WalError::Header { file }) => assert_eq!(file, flip.file),
            other => panic!("seed {seed}: {flip:?} was overlooked: {other:?}"),
        }
    }
}

/// If a file before the last one has lost its end at a record boundary, the header of the next file
/// reveals it.
#[test]
fn truncated_segment_is_detected_from_the_next_one() {
    let disk = disk(3);
    let mut rng = StdRng::seed_from_u64(3);
    let mut incarnation = incarnation_with_entries(&disk, &mut rng);
    for _ in 0..8 {
        incarnation.append(&mut rng, 4);
        incarnation.settle();
    }
    drop(incarnation);

    let dir = disk.mount();
    let first = format!("wal/{}", dir.list("wal").unwrap()[0]);
    dir.open(&first).unwrap().set_len(80).unwrap();

    let error = Incarnation::begin(&disk).err();
    let is_named = |file: &String, byte: &u64| *file == first && *byte == 80;
    assert_matches!(&error, Some(WalError::Damaged { file, byte, .. }) if is_named(file, byte));
}

/// The planted bug is effective: on a disk that ignores syncs, data that was reported as synced is
/// lost.
#[test]
fn ignored_syncs_lose_entries_reported_as_synced() {
    let mut lost = 0;
    for seed in 0..50 {
        let disk = disk(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let mut incarnation = Incarnation::begin_in_one_file(&disk).unwrap();
        incarnation.append(&mut rng, 4);
        incarnation.settle();

        disk.ignore_syncs(true);
        incarnation.append(&mut rng, 4);
        incarnation.settle();
        assert_eq!(incarnation.synced(), incarnation.now());

        disk.power_loss();
        lost +=
            usize::from(Incarnation::begin_in_one_file(&disk).unwrap().now() != incarnation.now());
    }
    assert!(lost > 10, "lost in {lost} of 50 seeds");
}
