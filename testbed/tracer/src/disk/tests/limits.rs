//! What becomes durable without a sync of its own, and what does not despite one.

use super::*;

fn strict() -> Fixture {
    Fixture::new(DiskConfig { needs_directory_syncs: true, ..DiskConfig::default() })
}

fn remove(fixture: &Fixture, name: &str) {
    let removed = fixture.disk.cache().before_removal(Path::new(name)).unwrap();
    fs::remove_file(fixture.path(name)).unwrap();
    fixture.note(&[name], NameChange::Remove { path: name.into(), removed });
}

#[test]
fn every_way_to_the_disk_frees_the_memory_of_a_change() {
    let ways: [fn(&Fixture); 5] = [
        |fixture| fixture.sync("log").unwrap(),
        |fixture| fixture.disk.cache().advance(Duration::from_secs(30)),
        |fixture| fixture.with("log", |cache, file| cache.write_back(file.serial)),
        |fixture| {
            fixture.with("log", |cache, file| cache.send_to_drive(file.serial, &WHOLE_FILE));
            fixture.sync("").unwrap();
        },
        |fixture| {
            fixture.disk.arm(DiskFailure::FailedSync, Duration::ZERO);
            fixture.sync("log").unwrap_err();
        },
    ];

    for way in ways {
        let fixture = Fixture::with_log(1, &pages("aa"));
        fixture.write_pages("log", 0, "XYZ");
        assert_eq!(fixture.disk.cache().memory as u64 / PAGE, 2);
        way(&fixture);
        assert_eq!(fixture.disk.cache().memory, 0);
    }
}

#[test]
fn lack_of_memory_writes_back_only_the_oldest_file_and_names_it() {
    // The restored file does not fit into the 64 MiB that a container has for `/dev/shm`.
    let config = DiskConfig { needs_directory_syncs: true, ..DiskConfig::default() };
    let fixture = Fixture::in_dir(tempfile::tempdir().unwrap(), config);
    for name in ["older", "newer"] {
        File::create(fixture.path(name))
            .unwrap()
            .set_len(cache::MEMORY_MAX as u64 * 5 / 8)
            .unwrap();
        fixture.resize(name, 0);
    }
    assert_eq!(fixture.lose_power(), ["the resizing of newer to 0 bytes"]);
    assert_eq!(fixture.disk.spared(), [Spared::Content("older".into())]);
}

#[test]
fn many_syncs_of_a_range_write_the_rest_of_the_file_back_and_name_it() {
    for (syncs, expected) in [(undo::DURABLE_MAX, "aa"), (undo::DURABLE_MAX + 1, "Xa")] {
        let fixture = Fixture::with_log(1, &pages("aa"));
        fixture.write_pages("log", 0, "X");
        for _ in 0..syncs {
            fixture.write("log", PAGE, b"a");
        }
        fixture.sync_range("log", PAGE..2 * PAGE).unwrap();
        fixture.sync_range("log", PAGE..2 * PAGE).unwrap();
        assert_eq!(fixture.state(), expected);
        assert_eq!(fixture.disk.spared().is_empty(), expected == "aa");
    }
}

#[test]
fn disk_that_ignores_syncs_makes_nothing_durable_until_it_is_repaired() {
    for (is_repaired, expected) in [(false, "ab"), (true, "a")] {
        let fixture = Fixture::with_log(1, &pages("ab"));
        fixture.disk.arm(DiskFailure::IgnoredSyncs, Duration::ZERO);
        fixture.resize("log", PAGE);
        fixture.create("other", "");
        fixture.disk.cache().advance(Duration::from_secs(100));
        if is_repaired {
            fixture.disk.repair(DiskFailure::IgnoredSyncs);
        }

        fixture.sync("log").unwrap();
        assert_eq!(fixture.disk.is_armed(DiskFailure::IgnoredSyncs), !is_repaired);
        assert_eq!(fixture.state(), expected);
    }
}

#[test]
fn failure_waits_for_a_sync_that_has_something_to_write() {
    let fixture = Fixture::with_log(1, b"old");
    fixture.disk.arm(DiskFailure::FailedSync, Duration::ZERO);
    assert_eq!(fixture.sync("log"), Ok(()));

    fixture.resize("log", 2);
    fixture.write("log", 1, b"b");
    fixture.write("log", 0, b"a");
    assert_eq!(fixture.sync("log"), Err(Errno::EIO));
    assert_eq!(fixture.lose_power(), ["bytes 0..2 of log"]);
    assert_eq!(fixture.read("log"), b"ol");
}

#[test]
fn only_a_slow_disk_reports_when_its_sync_ends() {
    let disk = Disk::new(DiskConfig::default());
    let second = Duration::from_secs(1);
    disk.cache().advance(second);
    disk.cache().begin_sync(None, WHOLE_FILE, SyncKind::Full);
    assert_eq!(disk.delayed_until(), Duration::ZERO);

    disk.set_delay(second);
    let duration = disk.cache().begin_sync(None, WHOLE_FILE, SyncKind::Full).duration;
    assert!(duration > second);
    assert_eq!(disk.delayed_until(), second + duration);
}

#[test]
fn names_become_durable_by_age_by_a_sync_of_the_disk_and_by_a_release() {
    let ways: [fn(&Disk); 3] = [
        |disk| disk.cache().advance(Duration::from_secs(30)),
        |disk| disk.release(Path::new("")),
        |disk| {
            let sync = disk.cache().begin_sync(None, WHOLE_FILE, SyncKind::Full);
            disk.cache().end_sync(sync, None).unwrap();
        },
    ];

    for way in ways {
        let fixture = strict();
        fixture.create("early", "a");
        way(&fixture.disk);
        fixture.create("late", "b");
        assert_eq!(fixture.lose_power(), ["the creation of late"]);
    }
}

#[test]
fn only_the_newest_changes_of_names_can_be_lost() {
    let fixture = strict();
    for number in 0..names::CHANGES_MAX + 1 {
        fixture.create(&number.to_string(), "a");
    }
    assert_eq!(fixture.lose_power().len(), names::CHANGES_MAX);
    assert_eq!(fixture.disk.spared(), [Spared::Names]);

    for number in 0..names::REMOVED_FILES_MAX + 8 {
        fixture.put(&number.to_string(), "a");
        remove(&fixture, &number.to_string());
    }
    assert_eq!(fixture.lose_power().len(), names::REMOVED_FILES_MAX);
}

#[test]
fn name_that_somebody_else_has_taken_is_left_alone() {
    let fixture = strict();
    fixture.put("a", "a");
    fixture.put("b", "b");
    remove(&fixture, "a");
    fixture.rename("b", "c");

    fixture.put("a", "X");
    fixture.put("b", "Y");
    assert_eq!(fixture.state(), "X Y b");
}

#[test]
fn removed_file_whose_only_link_is_outside_is_not_damaged() {
    let fixture = strict();
    let outside = temporary_dir();
    fixture.put("log", "a");
    fixture.write_pages("log", 0, "X");
    fs::hard_link(fixture.path("log"), outside.path().join("log")).unwrap();
    remove(&fixture, "log");

    assert!(fixture.disk.lose_power(Duration::ZERO).is_err());
    assert_eq!(fs::read(outside.path().join("log")).unwrap(), pages("X"));
}

#[test]
fn full_disk_has_room_in_reserved_space_until_a_truncation_frees_it() {
    let fixture = Fixture::with_log(1, &pages("aa"));
    let space = || fixture.with("log", |cache, file| cache.space_for(file, 0..4 * PAGE));
    fixture.with("log", |cache, file| cache.reserve(file.serial, 0..4 * PAGE));
    fixture.disk.arm(DiskFailure::Full, Duration::ZERO);

    for size in [2 * PAGE, 3 * PAGE] {
        fixture.resize("log", size);
        assert_eq!(space(), 4 * PAGE);
    }
    assert!(!fixture.disk.has_failed(DiskFailure::Full));

    fixture.resize("log", PAGE);
    assert_eq!(space(), PAGE);
    assert!(fixture.disk.has_failed(DiskFailure::Full));
}

#[test]
fn write_far_into_a_large_file_is_lost_like_any_other() {
    let fixture = Fixture::with_log(1, b"");
    fixture.open("log").set_len(1 << 30).unwrap();
    fixture.write("log", 1 << 29, b"x");
    assert_eq!(fixture.lose_power().len(), 1);
}

#[test]
fn sync_does_not_cover_a_name_that_changes_meanwhile() {
    let fixture = strict();
    let sync = fixture.disk.cache().begin_sync(None, WHOLE_FILE, SyncKind::Full);
    fixture.create("late", "x");
    fixture.disk.cache().end_sync(sync, None).unwrap();
    assert_eq!(fixture.state(), "");
}

#[test]
fn path_leads_neither_upwards_nor_through_a_link() {
    let fixture = Fixture::with_log(1, b"x");
    std::os::unix::fs::symlink("log", fixture.path("link")).unwrap();

    for name in ["..", "link"] {
        let refusal = confined::resolve(fixture.dir.path(), Path::new(name)).unwrap_err();
        assert_eq!(refusal.kind(), io::ErrorKind::CrossesDevices, "{name}");
    }
}

#[test]
fn every_bit_before_the_final_zeros_can_flip() {
    let content = [&[1, 2, 3][..], &pages(&"0".repeat(40))].concat();
    let flips = (0..48).map(|draw| {
        let flip = Fixture::with_log(1, &content).disk.flip_bit(Path::new("log"), draw).unwrap();
        (flip.offset, flip.bit)
    });

    let flips = BTreeSet::from_iter(flips);
    assert_eq!((flips.len(), flips.last()), (24, Some(&(2, 7))));
}

#[test]
fn change_of_a_name_that_cannot_be_followed_commits_the_journal() {
    let fixture = Fixture::with_log(1, &pages("ab"));
    fixture.resize("log", PAGE);
    fixture.disk.cache().give_up_names();
    assert_eq!(fixture.state(), "a");
    assert_eq!(fixture.disk.spared(), [Spared::Names]);
}

#[test]
fn change_that_cannot_be_followed_spares_nothing_once_it_would_be_durable() {
    let ways: [fn(&Fixture); 2] = [
        |fixture| ["log", ""].into_iter().try_for_each(|name| fixture.sync(name)).unwrap(),
        |fixture| fixture.disk.cache().advance(Duration::from_secs(30)),
    ];

    for way in ways {
        let fixture = Fixture::with_log(1, b"a");
        fixture.with("log", |cache, file| cache.give_up_content(file.serial));
        fixture.disk.cache().give_up_names();
        way(&fixture);
        fixture.lose_power();
        assert_eq!(fixture.disk.spared(), []);
    }
}

#[test]
fn durable_name_needs_the_directory_above_it() {
    let fixture = strict();
    fs::create_dir(fixture.path("db")).unwrap();
    fixture.note(&["db"], NameChange::Create { path: "db".into() });
    fixture.create("db/log", "x");

    fixture.sync("db").unwrap();
    assert_eq!(fixture.lose_power(), [""; 0]);
}

/// Regression: a store that submitted its sync before its direct write survived every power loss.
#[test]
fn direct_write_during_a_sync_needs_the_next_one() {
    for (syncs_again, expected) in [(false, ""), (true, "a")] {
        let fixture = Fixture::with_log(1, b"");
        let sync = fixture.disk.cache().begin_sync(None, WHOLE_FILE, SyncKind::Full);
        fixture.write("log", 0, b"a");
        fixture.with("log", |cache, file| cache.send_to_drive(file.serial, &WHOLE_FILE));
        fixture.with("log", |cache, file| cache.end_sync(sync, Some(file))).unwrap();
        if syncs_again {
            fixture.sync("").unwrap();
        }

        fixture.lose_power();
        assert_eq!(fixture.read("log"), expected.as_bytes());
    }
}
