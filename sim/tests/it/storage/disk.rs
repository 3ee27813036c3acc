//! Tests of the simulated disk: data that survives each fault, and data that is lost.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;

use kv::fs::{File, FileSystem};
use sim::disk::{DirtyPages, DiskCopy, FileRole, OperationFilter, PAGE_BYTES, SimDisk};

use super::{disk, finish, poll_at_most};

fn content(file: &dyn File) -> Vec<u8> {
    let mut bytes = vec![0; file.len().unwrap() as usize];
    let count = file.read_at(0, &mut bytes).unwrap();
    assert_eq!(count, bytes.len());
    bytes
}

/// Creates a file whose name and first bytes are durable.
fn durable_file(dir: &Arc<dyn FileSystem>, name: &str, bytes: &[u8]) -> Arc<dyn File> {
    let file = dir.open(name).unwrap();
    file.write_at(0, bytes).unwrap();
    finish(file.sync()).unwrap();
    finish(dir.sync_names()).unwrap();
    file
}

#[test]
fn the_simulated_disk_keeps_the_contract() {
    let disk = disk(1);
    finish(kv_conformance::fs::check(&|| disk.mount()));
}

#[test]
fn a_power_loss_in_order_keeps_what_was_synced_and_a_torn_prefix_of_the_rest() {
    let mut seen = BTreeSet::new();
    for seed in 0..500 {
        let disk = disk(seed);
        disk.keep_order(true);
        let file = durable_file(&disk.mount(), "a", b"safe");
        file.write_at(4, b"123").unwrap();
        file.write_at(7, b"456").unwrap();

        disk.power_loss();
        let dir = disk.mount();
        let left = content(dir.open("a").unwrap().as_ref());
        assert!(left.starts_with(b"safe") && b"safe123456".starts_with(&left[..]), "{left:?}");

        let counters = disk.counters();
        assert_eq!(counters.operations_lost > 0, left.len() < 10);
        assert_eq!(counters.writes_torn > 0, ![4, 7, 10].contains(&left.len()));
        seen.insert(left.len());
    }
    assert_eq!(seen, (4..=10).collect(), "every length is possible");
}

#[test]
fn a_kill_loses_nothing_and_makes_nothing_durable() {
    let mut lost = 0;
    for seed in 0..50 {
        let disk = disk(seed);
        let file = durable_file(&disk.mount(), "a", b"safe");
        file.write_at(4, b"more").unwrap();

        disk.kill();
        let dir = disk.mount();
        let file = dir.open("a").unwrap();
        assert_eq!(content(file.as_ref()), b"safemore");

        disk.power_loss();
        let dir = disk.mount();
        lost += usize::from(content(dir.open("a").unwrap().as_ref()) == b"safe");
    }
    assert!((5..45).contains(&lost), "lost in {lost} of 50 seeds");
}

#[test]
fn replaced_disk_holds_exactly_the_copy_and_has_no_more_space_than_before() {
    let disk = disk(1);
    let dir = disk.mount();
    let file = durable_file(&dir, "a", b"safe");
    file.write_at(4, b"more").unwrap();
    let (copy, instance) = (disk.copy(), dir.instance());

    file.write_at(0, b"later").unwrap();
    durable_file(&dir, "b", b"new");
    disk.set_free_space(0);
    disk.kill();

    disk.replace(&copy);
    assert!(dir.open("a").is_err(), "the previous incarnation is over");
    disk.strict_power_loss();

    let dir = disk.mount();
    assert_ne!(dir.instance(), instance);
    assert_eq!(dir.list("").unwrap(), ["a"]);
    let file = dir.open("a").unwrap();
    assert_eq!(content(file.as_ref()), b"safemore");
    let refused = file.write_at(8, b"x").unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::StorageFull);

    disk.replace(&DiskCopy::default());
    assert_eq!(disk.mount().list("").unwrap(), [""; 0]);
}

/// Passes the content of a file after some writes and a power loss to `see`, for many seeds.
fn left_by(writes: &[(u64, Vec<u8>)], mut see: impl FnMut(&[u8], &SimDisk)) {
    for seed in 0..1000 {
        let disk = disk(seed);
        let file = durable_file(&disk.mount(), "a", b"");
        for (position, bytes) in writes {
            file.write_at(*position, bytes).unwrap();
        }
        disk.power_loss();
        let dir = disk.mount();
        see(&content(dir.open("a").unwrap().as_ref()), &disk);
    }
}

#[test]
fn pages_survive_independently_of_each_other() {
    let (mut seen, mut out_of_order) = (BTreeSet::new(), 0);
    let pages = [1_u8, 2, 3].map(|page| vec![page; PAGE_BYTES]);
    let whole = vec![(0, pages.concat())];

    left_by(&whole, |left, disk| {
        let mut left = left.to_vec();
        left.resize(3 * PAGE_BYTES, 0);
        let there = pages.iter().zip(left.chunks(PAGE_BYTES));
        let there = there.map(|(page, left)| page == left).collect::<Vec<_>>();
        let is_hole = there.windows(2).any(|pair| pair == [false, true]);
        assert!(!is_hole || disk.counters().files_out_of_order == 1);
        out_of_order += usize::from(is_hole);
        seen.insert(there);
    });
    assert_eq!(seen.len(), 8, "every subset of three pages is possible");
    assert!(out_of_order > 50, "vacuous: {out_of_order} of 1000");
}

#[test]
fn power_loss_reverts_a_page_to_an_earlier_content() {
    let mut seen = BTreeSet::new();
    let versions = [1_u8, 2, 3].map(|version| (0, vec![version; 8]));
    left_by(&versions, |left, _| {
        // A write is torn at one byte. The bytes after it keep their earlier content.
        let mut bytes = left.to_vec();
        bytes.dedup();
        assert!(bytes.windows(2).all(|pair| pair[0] == pair[1] + 1), "{left:?}");
        seen.insert(bytes);
    });
    for expected in [vec![], vec![0], vec![1], vec![2], vec![3], vec![2, 1], vec![3, 2]] {
        assert!(seen.contains(&expected), "{expected:?} is never left");
    }
}

#[test]
fn length_and_data_survive_independently() {
    let (mut hollow, mut hidden) = (0, 0);
    let long = vec![(0, vec![7; 3]), (3, vec![7; 3])];
    left_by(&long, |left, disk| {
        let data = left.iter().take_while(|byte| **byte == 7).count();
        assert!(left[data..].iter().all(|byte| *byte == 0), "{left:?}");
        assert_eq!(disk.counters().hollow_bytes as usize, left.len() - data);
        hollow += usize::from(data < left.len());
        let counters = disk.counters();
        hidden += usize::from(left.is_empty() && counters.operations_lost == 2);
    });
    assert!(hollow > 50 && hidden > 50, "vacuous: {hollow} {hidden}");
}

/// Truncated bytes do not reappear when the file grows again.
#[test]
fn truncation_takes_effect_with_its_length() {
    let (mut grown, mut uncut) = (0, 0);
    for seed in 0..500 {
        let disk = disk(seed);
        let file = durable_file(&disk.mount(), "a", b"secret");
        file.set_len(2).unwrap();
        file.set_len(6).unwrap();

        disk.power_loss();
        let dir = disk.mount();
        match content(dir.open("a").unwrap().as_ref()).as_slice() {
            b"secret" => uncut += 1,
            b"se" => {}
            b"se\0\0\0\0" => grown += 1,
            other => panic!("seed {seed}: {other:?}"),
        }
    }
    assert!(grown > 50 && uncut > 50, "vacuous: {grown} {uncut}");
}

#[test]
fn strict_power_loss_drops_all_unsynced_data() {
    for seed in 0..100 {
        let disk = disk(seed);
        let dir = disk.mount();
        let file = durable_file(&dir, "a", b"safe");
        file.write_at(4, &[1; 3 * PAGE_BYTES]).unwrap();
        dir.open("b").unwrap();

        disk.strict_power_loss();
        let dir = disk.mount();
        assert_eq!(dir.list("").unwrap(), ["a"]);
        assert_eq!(content(dir.open("a").unwrap().as_ref()), b"safe");
        assert_eq!(disk.counters().names_undone, 1);
    }
}

#[test]
fn blocking_sync_is_durable_and_takes_no_time() {
    let disk = disk(1);
    let dir = disk.mount();
    durable_file(&dir, "a", b"");
    // Waiting is impossible here, because there is no clock.
    let day = std::time::Duration::from_secs(86_400);
    disk.set_sync_latency(day..=day);

    let file = dir.open("a").unwrap();
    file.write_at(0, b"safe").unwrap();
    file.sync_now().unwrap();
    file.write_at(4, b"lost").unwrap();

    disk.strict_power_loss();
    let dir = disk.mount();
    assert_eq!(content(dir.open("a").unwrap().as_ref()), b"safe");
    assert_eq!(disk.counters().syncs, 2);
}

/// Two files are changed in six operations. Wherever the power fails, exactly the operations before
/// that point are done.
#[test]
fn power_fails_after_the_scheduled_operation() {
    let work = |disk: &SimDisk| -> usize {
        let dir = disk.mount();
        let steps: [&dyn Fn() -> std::io::Result<()>; 6] = [
            &|| dir.open("x-new").map(drop),
            &|| dir.open("x-new")?.write_at(0, b"12"),
            &|| finish(dir.open("x-new")?.sync()),
            &|| dir.rename("x-new", "x"),
            &|| finish(dir.sync_names()),
            &|| dir.remove("y"),
        ];
        let done = steps.iter().take_while(|step| step().is_ok()).count();
        assert!(disk.is_off() || done == 6);
        if done < 6 {
            assert!(dir.list("").is_err() && dir.lock().is_err());
        }
        done
    };

    for (counted, dones) in [
        (OperationFilter::Everything, &[1, 2, 3, 4, 5, 6][..]),
        // A rename counts for its new name, and a removal for every filter that matches the removed
        // name.
        (OperationFilter::OfFiles("x".to_owned()), &[1, 2, 3, 4]),
        (OperationFilter::OfFiles("y".to_owned()), &[6]),
        (OperationFilter::OfCheckpoints, &[6]),
    ] {
        for (after, done) in (1..).zip(dones) {
            let disk = disk(after);
            durable_file(&disk.mount(), "y", b"y");
            let watch = disk.watch();

            disk.power_off_after(after, counted.clone());
            assert_eq!(work(&disk), *done, "{counted:?} {after}");
            assert!(disk.is_off() && watch.has_changed().unwrap());
            assert_eq!(disk.counters().power_cuts, 1);

            // Killing a machine without power loses everything that was not synced.
            disk.kill();
            assert_eq!(disk.counters().power_losses, 1);
            assert!(!disk.is_off());
            let names = disk.mount().list("").unwrap();
            assert!(*done < 5 || names.contains(&"x".to_owned()));
        }

        let disk = disk(9);
        durable_file(&disk.mount(), "y", b"y");
        disk.power_off_after(dones.len() as u64 + 1, counted);
        assert_eq!(work(&disk), 6);
        disk.cancel_power_loss();
        disk.mount().open("z").unwrap();
        assert_eq!(disk.counters().power_cuts, 0);
    }
}

#[test]
fn power_fails_in_the_middle_of_a_write() {
    let mut seen = BTreeSet::new();
    for seed in 0..300 {
        let disk = disk(seed);
        let dir = disk.mount();
        let (other, file) = (dir.open("b").unwrap(), durable_file(&dir, "a", b"safe"));

        disk.power_off_in_write("a");
        other.write_at(0, b"another file").unwrap();
        file.write_at(4, b"1").expect("one byte cannot be torn");
        file.write_at(5, b"23456").unwrap();
        assert!(file.write_at(10, b"7").is_err() && finish(file.sync()).is_err());

        disk.power_loss();
        let dir = disk.mount();
        let left = content(dir.open("a").unwrap().as_ref());
        assert!(b"safe12345".starts_with(&left[..]) && left.len() > 5);
        assert_eq!(disk.counters().power_cuts, 1);
        assert!(disk.counters().writes_torn >= 1, "it is torn in every seed");
        seen.insert(left.len());
    }
    assert_eq!(seen, (6..=9).collect(), "at any byte");
}

/// Preallocated zeros are never torn, neither alone nor after a batch.
#[test]
fn a_write_is_torn_before_the_zeros_at_its_end() {
    let mut seen = BTreeSet::new();
    for seed in 0..200 {
        let disk = disk(seed);
        let file = durable_file(&disk.mount(), "a", b"safe");

        disk.power_off_in_write("a");
        file.write_at(4, &[0; 100]).unwrap();
        assert!(!disk.is_off(), "zeros cannot be torn");

        let mut batch = b"123".to_vec();
        batch.resize(100, 0);
        file.write_at(4, &batch).unwrap();
        assert!(disk.is_off());

        disk.power_loss();
        let dir = disk.mount();
        let left = content(dir.open("a").unwrap().as_ref());
        let end = left.iter().rposition(|byte| *byte != 0).unwrap() + 1;
        assert!(b"safe123".starts_with(&left[..end]));
        seen.insert(end);
    }
    assert_eq!(seen, [5, 6].into(), "some of it is there, and not all");
}

#[test]
fn a_sync_covers_what_was_written_before_it_and_only_when_it_returns() {
    let (mut cut_short, mut afterwards) = (0, 0);
    for seed in 0..50 {
        let first = disk(seed);
        let file = durable_file(&first.mount(), "a", b"");
        file.write_at(0, b"x").unwrap();
        assert!(poll_at_most(1, file.sync()).is_none(), "a sync takes time");
        first.power_loss();
        let dir = first.mount();
        cut_short += usize::from(dir.open("a").unwrap().is_empty().unwrap());

        let second = disk(seed);
        let file = durable_file(&second.mount(), "a", b"");
        file.write_at(0, b"x").unwrap();
        let mut sync = file.sync();
        assert!(poll_at_most(1, &mut sync).is_none());
        file.write_at(1, b"y").unwrap();
        finish(sync).unwrap();
        second.power_loss();
        let dir = second.mount();
        let left = content(dir.open("a").unwrap().as_ref());
        assert_eq!(left[0], b'x');
        afterwards += usize::from(left.len() == 1);
    }
    assert!((5..45).contains(&cut_short), "lost in {cut_short} of 50");
    assert!((5..45).contains(&afterwards), "lost in {afterwards} of 50");
}

#[test]
fn names_survive_only_once_they_are_synced() {
    let mut seen = BTreeSet::new();
    for seed in 0..200 {
        let disk = disk(seed);
        let dir = disk.mount();
        durable_file(&dir, "a", b"1");
        durable_file(&dir, "b", b"2");

        let new = dir.open("new").unwrap();
        new.write_at(0, b"3").unwrap();
        finish(new.sync()).unwrap();
        dir.rename("new", "a").unwrap();
        dir.remove("b").unwrap();

        disk.power_loss();
        let dir = disk.mount();
        let names = dir.list("").unwrap();
        let a = content(dir.open("a").unwrap().as_ref());
        seen.insert((names.join(" "), a));
    }

    let expected = [("a", "3"), ("a b", "1"), ("a b", "3"), ("a b new", "1")];
    let expected = expected.map(|(names, a)| (names.to_owned(), a.as_bytes().to_vec()));
    assert_eq!(seen, expected.into_iter().collect());
}

#[test]
fn handles_are_invalid_after_restart() {
    let disk = disk(1);
    let dir = disk.mount();
    let file = durable_file(&dir, "a", b"1");
    let lock = dir.lock().unwrap();
    let sync = file.sync();

    disk.kill();
    let mount = disk.mount();
    let new_lock = mount.lock().unwrap();

    assert!(file.write_at(0, b"2").is_err());
    assert!(file.set_len(0).is_err());
    assert!(file.len().is_err());
    assert!(finish(sync).is_err());
    assert!(dir.open("b").is_err());
    assert!(dir.rename("a", "b").is_err());
    assert!(dir.remove("a").is_err());
    assert!(dir.lock().is_err());

    drop(lock);
    assert!(mount.lock().is_err(), "an old guard does not free a new lock");
    drop(new_lock);
    assert!(mount.lock().is_ok());
    assert_eq!(mount.list("").unwrap(), ["a"]);
    assert_eq!(content(mount.open("a").unwrap().as_ref()), b"1");
}

#[test]
fn a_failed_sync_may_drop_the_pages() {
    let disk = disk(1);
    let file = durable_file(&disk.mount(), "a", b"safe");
    file.write_at(4, b"gone").unwrap();

    disk.fail_next_sync(DirtyPages::Dropped);
    assert!(finish(file.sync()).is_err());
    assert_eq!(content(file.as_ref()), b"safegone", "it still reads well");
    finish(file.sync()).expect("only one sync fails");

    disk.power_loss();
    let dir = disk.mount();
    assert_eq!(content(dir.open("a").unwrap().as_ref()), b"safe");
    assert_eq!(disk.counters().syncs_failed, 1);

    let file = dir.open("a").unwrap();
    file.write_at(4, b"kept").unwrap();
    disk.fail_next_sync(DirtyPages::Kept);
    assert!(finish(file.sync()).is_err());
    finish(file.sync()).unwrap();
    disk.power_loss();
    let dir = disk.mount();
    assert_eq!(content(dir.open("a").unwrap().as_ref()), b"safekept");
}

#[test]
fn a_full_disk_cuts_a_growing_write_short() {
    let disk = disk(1);
    let file = durable_file(&disk.mount(), "a", b"1234");

    disk.set_free_space(2);
    let error = file.write_at(3, b"xyzuvw").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::StorageFull);
    assert!(error.to_string().contains("disk/a"), "{error}");
    assert_eq!(content(file.as_ref()), b"123xyz");
    file.write_at(0, b"abc").expect("there is space already");
    assert_eq!(disk.counters().writes_refused, 1);

    disk.clear_space_limit();
    file.write_at(6, b"uvw").unwrap();
    assert_eq!(content(file.as_ref()), b"abcxyzuvw");
    assert_eq!(disk.used_bytes(), 9);
}

#[test]
fn ignored_sync_reports_success() {
    let mut lost = 0;
    for seed in 0..50 {
        let disk = disk(seed);
        let file = durable_file(&disk.mount(), "a", b"");

        disk.ignore_syncs(true);
        file.write_at(0, b"x").unwrap();
        finish(file.sync()).unwrap();
        assert_eq!(disk.counters().syncs_ignored, 1);

        disk.power_loss();
        let dir = disk.mount();
        let is_lost = content(dir.open("a").unwrap().as_ref()) != b"x";
        assert_eq!(disk.counters().promised_lost, u64::from(is_lost));
        lost += usize::from(is_lost);
    }
    assert!((5..45).contains(&lost), "lost in {lost} of 50 seeds");
}

#[test]
fn bit_flip_changes_one_durable_bit() {
    let disk = disk(1);
    assert_eq!(disk.flip_bit("a"), None);
    let dir = disk.mount();
    durable_file(&dir, "a-1", &[0; 10]);
    let file = durable_file(&dir, "a-2", &[0; 10]);
    durable_file(&dir, "b", &[0; 10]);

    let flip = disk.flip_bit("a").unwrap();
    assert_eq!(flip.file, "a-2");
    let bytes = content(file.as_ref());
    assert_eq!(bytes.iter().map(|byte| byte.count_ones()).sum::<u32>(), 1);
    assert_ne!(bytes[flip.byte as usize], 0);
    assert_eq!(disk.counters().bits_flipped, 1);
}

/// Creates a log of two files and an engine. All of it is durable except the last bytes of the log.
fn data_dir(disk: &SimDisk, first: &str, last: &str) -> Arc<dyn FileSystem> {
    let dir = disk.mount();
    durable_file(&dir, first, &[1; 300]);
    durable_file(&dir, "engine-1", &[1; 300]);
    durable_file(&dir, "snapshot-1", &[1; 300]);
    durable_file(&dir, &format!("{last}.new"), &[1; 300]);
    let file = durable_file(&dir, last, &[1; 300]);
    file.set_len(1000).unwrap();
    finish(file.sync()).unwrap();
    file.write_at(300, &[1; 50]).unwrap();
    dir
}

#[test]
fn a_bit_flips_in_the_part_that_was_chosen() {
    for (first, last) in [("wal-01", "wal-02"), ("wal/01", "wal/02")] {
        for (role, file, bytes) in [
            (FileRole::SealedSegment, first, 0..300),
            (FileRole::LogTail, last, 284..300),
            (FileRole::Engine, "engine-1", 0..300),
        ] {
            let mut seen = BTreeSet::new();
            for seed in 0..200 {
                let disk = disk(seed);
                assert!(!disk.has(role) && disk.flip_bit_of(role).is_none());
                let dir = data_dir(&disk, first, last);
                assert!(disk.has(role));
                let flip = disk.flip_bit_of(role).unwrap();
                assert_eq!(flip.file, file);
                let now = content(dir.open(file).unwrap().as_ref());
                assert_ne!(now[flip.byte as usize], 1);
                assert_eq!(disk.counters().bits_flipped, 1);
                seen.insert(flip.byte);
            }
            assert!(seen.iter().all(|byte| bytes.contains(byte)), "{seen:?}");
            assert!(seen.len() > 10, "vacuous: {seen:?}");
        }
    }
}

#[test]
fn a_log_without_a_sealed_file_or_a_record_has_no_such_part() {
    let disk = disk(1);
    let dir = disk.mount();
    durable_file(&dir, "wal/01", &[1; 64]);
    durable_file(&dir, "wal/02.new", &[1; 64]);
    for role in [FileRole::SealedSegment, FileRole::LogTail, FileRole::Engine] {
        assert!(!disk.has(role), "{role:?}");
    }
}

#[test]
fn same_seed_gives_the_same_faults() {
    let run = |seed| {
        let disk = disk(seed);
        let file = durable_file(&disk.mount(), "a", b"safe");
        for position in 0..20 {
            file.write_at(position * 10, b"0123456789").unwrap();
        }
        disk.power_loss();
        let dir = disk.mount();
        (content(dir.open("a").unwrap().as_ref()), disk.counters())
    };
    assert_eq!(run(7), run(7));
    assert_ne!(run(7), run(8));
}

#[tokio::test]
async fn slow_disk_delays_syncs() {
    let disk = disk(1);
    let dir = disk.mount();
    let file = dir.open("a").unwrap();
    let slow = std::time::Duration::from_millis(20);
    disk.set_sync_latency(slow..=slow * 2);
    let before = tokio::time::Instant::now();
    file.sync().await.unwrap();
    assert!(before.elapsed() >= slow);
}
