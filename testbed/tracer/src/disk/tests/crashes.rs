//! The states that a power loss leaves: all that the model allows, and no other.

use super::*;

const SURVIVALS: [Survival; 6] = [
    Survival::Nothing,
    Survival::LastWrite,
    Survival::AllButOne,
    Survival::Torn,
    Survival::Subset,
    Survival::Sizes,
];

fn with_zeros(survival: Survival) -> DiskConfig {
    DiskConfig { appends_leave_zeros: true, ..leaving(survival) }
}

#[test]
fn overwritten_pages_survive_in_any_combination_across_files() {
    let program = |disk: &Fixture| {
        disk.put("a", "aa");
        disk.put("b", "a");
        disk.write_pages("b", 0, "X");
        disk.write_pages("a", 1, "Y");
        disk.write_pages("a", 0, "Z");
    };

    assert_eq!(states(leaving(Survival::Nothing), program), ["aa a"]);
    assert_eq!(states(leaving(Survival::Sizes), program), ["aa a"]);
    assert_eq!(states(leaving(Survival::LastWrite), program), ["Za a"]);
    assert_eq!(states(leaving(Survival::AllButOne), program), ["ZY a", "Za X", "aY X"]);
    assert_eq!(states(leaving(Survival::Torn), program), ["~Y X"]);
    assert_eq!(states(leaving(Survival::Subset), program).len(), 8);
}

#[test]
fn append_leaves_zeros_only_if_the_model_says_so() {
    let program = |disk: &Fixture| {
        disk.put("log", "a");
        disk.write_pages("log", 1, "X");
        disk.write_pages("log", 2, "Y");
    };

    assert_eq!(states(leaving(Survival::Subset), program), ["a", "aX", "aXY"]);
    assert_eq!(states(leaving(Survival::AllButOne), program), ["a", "aX"]);
    assert_eq!(states(leaving(Survival::Sizes), program), ["a"]);
    assert_eq!(states(with_zeros(Survival::Nothing), program), ["a"]);
    assert_eq!(states(with_zeros(Survival::Sizes), program), ["a00"]);
    assert_eq!(states(with_zeros(Survival::LastWrite), program), ["a0Y", "aXY"]);
}

#[test]
fn header_needs_neither_later_appends_nor_a_file_that_is_gone() {
    let program = |disk: &Fixture| {
        disk.put("log", "");
        disk.write_pages("log", 0, "ab");
        disk.resize("log", 3 * PAGE);
        disk.write_pages("log", 0, "H");

        disk.put("scratch", "");
        disk.write_pages("scratch", 0, "s");
        fs::remove_file(disk.path("scratch")).unwrap();
    };
    assert_eq!(states(leaving(Survival::LastWrite), program), ["Hb"]);
}

/// Regression: LMDB could not open a file that had only the first of its two meta pages.
#[test]
fn first_write_of_a_file_is_split_only_by_a_tear_or_a_stricter_model() {
    let program = |disk: &Fixture| {
        disk.put("table", "");
        disk.write_pages("table", 0, "ab");
        disk.write_pages("table", 2, "cd");
    };

    assert_eq!(states(leaving(Survival::Subset), program), ["", "ab", "abc", "abcd"]);
    assert!(states(with_zeros(Survival::Subset), program).contains(&"a".to_owned()));
}

#[test]
fn data_that_was_cut_off_never_mixes_with_what_replaces_it() {
    let program = |disk: &Fixture| {
        disk.put("log", "abc");
        disk.write_pages("log", 1, "X");
        disk.resize("log", PAGE);
        disk.resize("log", 3 * PAGE);
        disk.write_pages("log", 2, "Y");
    };
    assert_eq!(states(leaving(Survival::Subset), program), ["a", "a00", "a0Y", "aXc", "abc"]);
}

#[test]
fn journal_puts_a_truncation_before_later_allocations_but_not_before_overwrites() {
    for (old, needs_directory_syncs, expected) in
        [("", false, "a X"), ("0", false, "a X"), ("b", false, "aa X"), ("", true, "aa X")]
    {
        let config = DiskConfig { needs_directory_syncs, ..leaving(Survival::LastWrite) };
        let found = states(config, |disk| {
            disk.put("a", "aa");
            disk.put("b", old);
            disk.resize("a", PAGE);
            disk.write_pages("b", 0, "X");
        });
        assert_eq!(found, [expected]);
    }
}

#[test]
fn names_sizes_and_blocks_survive_in_the_order_of_the_journal() {
    let program = |disk: &Fixture| {
        disk.put("a", "aa");
        disk.put("c", "c");
        disk.resize("a", PAGE);
        disk.create("b", "b");
        disk.write_pages("c", 1, "X");
    };
    assert_eq!(states(leaving(Survival::Subset), program), ["a b c", "a b cX", "a c", "aa c"]);
}

#[test]
fn unsynced_names_survive_in_their_order() {
    let strict = |survival| DiskConfig { needs_directory_syncs: true, ..leaving(survival) };
    let program = |disk: &Fixture| {
        disk.create("a", "a");
        disk.create("b", "b");
    };

    assert_eq!(states(strict(Survival::Nothing), program), [""]);
    assert_eq!(states(strict(Survival::LastWrite), program), ["a b"]);
    assert_eq!(states(strict(Survival::Subset), program), ["", "a", "a b"]);
}

#[test]
fn sync_of_a_range_covers_its_pages_and_the_size() {
    let program = |disk: &Fixture| {
        disk.put("log", "aaa");
        disk.write_pages("log", 0, "XYZ");
        disk.resize("log", 4 * PAGE);
        disk.sync_range("log", PAGE + 1..PAGE + 2).unwrap();
    };
    assert_eq!(states(leaving(Survival::Nothing), program), ["aYa0"]);
    assert_eq!(states(leaving(Survival::AllButOne), program), ["XYa0", "aYZ0"]);
}

#[test]
fn failed_sync_spares_what_a_sync_of_a_range_has_written() {
    let found = states(DiskConfig::default(), |disk| {
        disk.put("log", "aaa");
        disk.write_pages("log", 0, "XY");
        disk.sync_range("log", PAGE..2 * PAGE).unwrap();
        disk.write_pages("log", 2, "Z");
        disk.disk.arm(DiskFailure::FailedSync, Duration::ZERO);
        disk.sync("log").unwrap_err();
    });
    assert!(found.iter().all(|state| state.ends_with("Ya")), "{found:?}");
}

#[test]
fn write_after_a_torn_one_survives_only_as_the_last_write() {
    let found = states(DiskConfig::default(), |disk| {
        disk.put("log", "aaa");
        disk.write_pages("log", 0, "X");
        disk.disk.tear_next_write(Duration::ZERO);
        disk.write_pages("log", 1, "Y");
        disk.write_pages("log", 2, "Z");
        disk.resize("log", 4 * PAGE);
    });
    assert_eq!(found, ["Xaa", "X~a", "aaa", "aa~", "a~a"]);
}

/// Regression: LMDB passed without its barrier, since its small meta page was always lost.
#[test]
fn header_that_follows_a_torn_write_can_survive_alone() {
    let program = |disk: &Fixture| {
        disk.put("table", "aa");
        disk.disk.tear_next_write(Duration::ZERO);
        disk.write_pages("table", 1, "X");
        disk.write("table", 0, b"header");
    };
    assert_eq!(states(leaving(Survival::LastWrite), program), ["~a"]);
}

#[test]
fn torn_write_within_one_sector_can_survive_alone() {
    let found = states(DiskConfig::default(), |disk| {
        disk.put("log", "aa");
        disk.write_pages("log", 1, "X");
        disk.disk.tear_next_write(Duration::ZERO);
        disk.write("log", 0, b"header");
    });
    assert_eq!(found, ["aX", "aa", "~X", "~a"]);
}

#[test]
fn torn_write_waits_a_second_for_a_good_victim_unless_it_is_aimed() {
    let is_stalled = |fixture: &Fixture| fixture.disk.cache().is_stalled();

    let waiting = Fixture::with_log(1, b"");
    waiting.disk.arm(DiskFailure::TornWrite, Duration::from_secs(2));
    waiting.write("log", 0, &[1; 2000]);
    waiting.sync("log").unwrap();
    waiting.write("log", 512, &[2; 512]);
    waiting.resize("log", 1);
    assert!(!is_stalled(&waiting));
    waiting.disk.cache().advance(Duration::from_secs(3));
    waiting.write("log", 0, b"a");
    assert!(is_stalled(&waiting));

    let aimed = Fixture::new(leaving(Survival::Torn));
    fs::write(aimed.path("log"), "old").unwrap();
    aimed.disk.tear_next_write(Duration::ZERO);
    aimed.resize("log", 3);
    assert!(!is_stalled(&aimed));
    aimed.resize("log", 1);
    assert!(is_stalled(&aimed));
    assert_eq!(aimed.lose_power(), ["the resizing of log to 1 bytes"]);
}

/// Changes the file `log` at random. Returns all its contents since its last sync.
fn change_at_random(fixture: &Fixture, is_mapped: bool, rng: &mut ChaCha12Rng) -> Vec<Vec<u8>> {
    if is_mapped {
        fixture.map("log");
    }

    let mut versions = vec![fixture.read("log")];
    for step in 2..20 {
        let offset = rng.random_range(0..20_000);
        let bytes = vec![step; rng.random_range(0..6000)];
        let room = fixture.read("log").len().saturating_sub(offset as usize).min(bytes.len());

        match rng.random_range(0..10) {
            0 => {
                fixture.sync("log").unwrap();
                versions.clear();
            }
            1 | 2 => fixture.resize("log", offset),
            3..7 if is_mapped => fixture.store("log", offset, &bytes[..room]),
            _ => fixture.write("log", offset, &bytes),
        }
        versions.push(fixture.read("log"));
    }
    versions
}

#[test]
fn each_page_has_a_content_that_it_has_had_since_the_last_sync() {
    for (seed, survival) in (0..600).zip(SURVIVALS.into_iter().cycle()) {
        let [(versions, left), again] = [(); 2].map(|()| {
            let mut rng = ChaCha12Rng::seed_from_u64(seed);
            let config =
                DiskConfig { seed, appends_leave_zeros: rng.random(), ..leaving(survival) };
            let fixture = Fixture::new(config);
            fixture.put("log", "abc");

            let versions = change_at_random(&fixture, rng.random(), &mut rng);
            fixture.lose_power();
            (versions, fixture.read("log"))
        });
        assert!(left == again.1, "seed {seed} does not repeat");
        assert!(survival != Survival::Nothing || left == versions[0], "seed {seed}");

        let unit = if survival == Survival::Torn { 512 } else { PAGE as usize };
        let sizes = Vec::from_iter(versions.iter().map(Vec::len));
        assert!(sizes.contains(&left.len()) || left.len() % unit == 0, "seed {seed}");

        for (start, part) in (0..).step_by(unit).zip(left.chunks(unit)) {
            // A truncation may have cut the page, and a growth have filled it with zeros.
            let used = part.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            let is_from = |version: &Vec<u8>| {
                let mut had = version.get(start..).unwrap_or_default().to_vec();
                had.resize(part.len(), 0);
                let was_cut = sizes.iter().any(|size| *size < start + part.len());
                had == part || (was_cut && had[..used] == part[..used])
            };
            assert!(versions.iter().any(is_from), "seed {seed}, offset {start}");
        }
    }
}
