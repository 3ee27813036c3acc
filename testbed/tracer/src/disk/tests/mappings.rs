//! Files that change through a mapping.

use super::*;

/// A disk with the durable and mapped file `table`.
fn mapped(pages: &str) -> Fixture {
    let fixture = Fixture::new(DiskConfig::default());
    fixture.put("table", pages);
    fixture.map("table");
    fixture
}

#[test]
fn sync_covers_only_earlier_stores_to_its_range() {
    let fixture = mapped("aaaa");
    fixture.store("table", 0, &pages("WXYZ"));
    let serial = fixture.serial(&fixture.path("table"));
    let sync = fixture.disk.cache().begin_sync(Some(serial), PAGE..3 * PAGE, SyncKind::Full);
    fixture.store("table", PAGE, &pages("L"));
    fixture.with("table", |cache, file| cache.end_sync(sync, Some(file))).unwrap();

    assert_eq!(fixture.state(), "aXYa");
}

#[test]
fn sync_of_the_disk_and_a_reboot_cover_all_stores() {
    let fixture = mapped("aa");
    fixture.store("table", 0, &pages("X"));
    let sync = fixture.disk.cache().begin_sync(None, WHOLE_FILE, SyncKind::Full);
    fixture.disk.cache().end_sync(sync, None).unwrap();
    fixture.store("table", PAGE, &pages("Y"));
    assert_eq!(fixture.state(), "Xa");

    fixture.map("table");
    fixture.store("table", PAGE, &pages("Z"));
    assert_eq!(fixture.disk.remount(Duration::ZERO).unwrap(), []);
}

#[test]
fn stores_are_found_in_a_huge_sparse_file_and_survive_no_second_mapping() {
    let fixture = mapped("a");
    fixture.resize("table", 1 << 36);
    fixture.sync("table").unwrap();
    fixture.store("table", 1 << 35, b"x");
    fixture.map("table");

    let page = 1 << 35..(1 << 35) + PAGE;
    assert_eq!(fixture.lose_power(), [format!("bytes {page:?} of table")]);
}

#[test]
fn stores_are_written_back_like_writes() {
    for (seconds, expected) in [(34, "a"), (35, "X")] {
        let fixture = mapped("a");
        fixture.disk.cache().advance(Duration::from_secs(1));
        fixture.store("table", 0, &pages("X"));
        fixture.disk.cache().advance(Duration::from_secs(seconds));
        assert_eq!(fixture.state(), expected);
    }
}

#[test]
fn any_store_may_be_the_last_write_but_a_file_of_locks_does_not_compete() {
    let program = |disk: &Fixture| {
        disk.put("data", "aaa");
        disk.put("locks", "a");
        disk.map("data");
        disk.map("locks");
        disk.sync("data").unwrap();

        disk.write_pages("data", 2, "Z");
        disk.store("data", 0, &pages("XY"));
        disk.store("locks", 0, &pages("L"));
    };
    assert_eq!(states(leaving(Survival::LastWrite), program), ["Xaa a", "aYa a", "aaZ a"]);

    let never_synced = |disk: &Fixture| {
        disk.put("data", "aa");
        disk.map("data");
        disk.store("data", 0, &pages("XY"));
    };
    assert_eq!(states(leaving(Survival::LastWrite), never_synced), ["Xa", "aY"]);
}

#[test]
fn sync_of_stores_can_be_torn() {
    let fixture = mapped("a");
    fixture.disk.arm(DiskFailure::TornWrite, Duration::ZERO);
    fixture.sync("table").unwrap();
    assert!(!fixture.disk.has_failed(DiskFailure::TornWrite));

    fixture.store("table", 0, &pages("X"));
    fixture.disk.cache().begin_sync(None, WHOLE_FILE, SyncKind::Full);
    assert!(fixture.disk.has_failed(DiskFailure::TornWrite));
    assert_ne!(fixture.state(), "X");
}

#[test]
fn stores_that_are_repeated_after_a_failed_sync_are_durable() {
    let fixture = mapped("a");
    fixture.disk.arm(DiskFailure::FailedSync, Duration::ZERO);
    for expected in [Err(Errno::EIO), Ok(())] {
        fixture.store("table", 0, &pages("X"));
        assert_eq!(fixture.sync("table"), expected);
    }
    assert!(fixture.disk.has_spared_stores());
    assert_eq!(fixture.state(), "X");
}

#[test]
fn failed_sync_of_writes_to_a_mapped_file_spares_nothing() {
    let fixture = mapped("a");
    fixture.disk.arm(DiskFailure::FailedSync, Duration::ZERO);
    fixture.write_pages("table", 0, "X");
    assert_eq!(fixture.sync("table"), Err(Errno::EIO));
    assert!(!fixture.disk.has_spared_stores());
    assert_eq!(fixture.state(), "a");
}

#[test]
fn change_by_somebody_else_is_not_taken_for_stores() {
    let announced = mapped("a");
    announced.with("table", |cache, file| cache.write_back(file.serial));
    announced.put("table", "X");
    assert_eq!(announced.state(), "X");

    let unannounced = mapped("a");
    unannounced.put("table", "XY");
    assert_eq!(unannounced.state(), "XY");
}

#[test]
fn copy_is_kept_as_long_as_the_file_has_a_name() {
    let fixture = mapped("a");
    let inode = FileId::of(&fixture.path("table").metadata().unwrap()).inode;
    fs::hard_link(fixture.path("table"), fixture.path("link")).unwrap();

    for (removed, is_kept) in [("table", true), ("link", false)] {
        fs::remove_file(fixture.path(removed)).unwrap();
        fixture.disk.cache().find_all_stores();
        assert_eq!(fixture.disk.cache().mapped_file(inode).is_some(), is_kept);
    }
}
