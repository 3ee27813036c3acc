//! Goal: everything reported as synced is recovered after any crash, in order, and nothing that was
//! never written.
//! Method: a fixed workload runs over a file system that records each operation. Then every crash
//! of it is tried, within the bounds of `enumeration.rs`. Each recovery is crashed after every
//! operation, too.
//!
//! These are the quick bounds; `cargo run --release -p kv --example wal_crashes -- 40` tries
//! millions.

mod enumeration;
mod incarnation;

use kv_conformance::fs::LeftOut;

use enumeration::{Bounds, enumerate};

/// Bounds for a run of a few seconds.
const QUICK: Bounds = Bounds { exhaustive: 6, exhaustive_in_recovery: 3, tear_step: 3, rounds: 1 };

#[test]
fn the_log_recovers_from_every_crash() {
    let counts = enumerate(QUICK, None).unwrap_or_else(|failure| panic!("{failure}"));
    println!("{counts:?}");
    assert!(counts.crashes > 50_000, "vacuous: {counts:?}");
    assert!(counts.dirs > 1_000, "vacuous: {counts:?}");
    assert!(counts.cuts > 1_000, "vacuous: {counts:?}");
    assert!(counts.shortened > 1_000, "vacuous: {counts:?}");
    assert!(counts.suspects >= 15, "vacuous: {counts:?}");
}

/// The enumeration is effective: each of these planted bugs omits one operation of the log, and is
/// found.
#[test]
fn every_omitted_step_is_detected() {
    let bugs = [
        LeftOut::Sync,
        LeftOut::SyncOfNewNames,
        LeftOut::SyncOfRemovals,
        LeftOut::Rewrite,
        LeftOut::Cut,
    ];
    for bug in bugs {
        let failure = enumerate(QUICK, Some(bug));
        let failure = failure.err().unwrap_or_else(|| panic!("{bug:?} is not found"));
        println!("{bug:?}: {failure}");
    }
}
