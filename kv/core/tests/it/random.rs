//! Goal: no run of messages, syncs, timers, crashes and coordination replies breaks the guarantees
//! of the fenced protocol, and every cluster recovers once it is healed. The unfenced protocol
//! loses writes, which proves that these checks can find a loss. Method: thousands of seeded random
//! runs over the in-memory harness, each checked after every event. A failure prints the seed and
//! the transcript of the run. `SEED=n` replays one seed, `SEEDS=n` runs `n` seeds from `SEED` on.

mod chance;
mod explorer;

use std::panic::{AssertUnwindSafe, catch_unwind};

use explorer::{Run, Tally};
use kv_core::Fencing;

const RUN_COUNT: u64 = 2_000;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs one seed. A panic inside a replica counts as an error.
fn explore(seed: u64, fencing: Fencing) -> Result<Tally, String> {
    let ended = catch_unwind(|| Run::new(seed, fencing, false).finish());
    ended.unwrap_or_else(|_| Err("a replica panicked".to_owned()))
}

/// Repeats the run and returns its transcript.
fn transcript(seed: u64, fencing: Fencing) -> String {
    let mut run = Run::new(seed, fencing, true);
    let _ended = catch_unwind(AssertUnwindSafe(|| run.finish()));
    run.cluster.transcript.unwrap_or_default().join("\n")
}

#[test]
fn the_fenced_protocol_keeps_its_promises_in_random_runs() {
    let first = number("SEED").unwrap_or(0);
    let count = number("SEEDS").unwrap_or(if number("SEED").is_some() { 1 } else { RUN_COUNT });
    let mut total = Tally::default();
    for seed in first..first + count {
        match explore(seed, Fencing::Epoch) {
            Ok(tally) => {
                total.acknowledged_count += tally.acknowledged_count;
                total.rolled_back_count += tally.rolled_back_count;
                total.quorum_read_count += tally.quorum_read_count;
                total.crash_count += tally.crash_count;
                total.install_count += tally.install_count;
                total.rot_count += tally.rot_count;
                total.step_down_count += tally.step_down_count;
                total.epoch += tally.epoch;
            }
            Err(violation) => panic!(
                "{}\nseed {seed}: {violation}\nreplay: SEED={seed} cargo test -p kv-core random::",
                transcript(seed, Fencing::Epoch)
            ),
        }
    }
    println!("{count} runs: {total:?}");
    if count >= RUN_COUNT {
        assert!(total.acknowledged_count > count, "vacuous: hardly a write was acknowledged");
        assert!(total.rolled_back_count > 0, "vacuous: no write was rolled back");
        assert!(total.install_count > count / 20, "vacuous: hardly a snapshot was taken over");
        assert!(total.rot_count > count / 20, "vacuous: hardly a disk lost anything");
        assert!(total.step_down_count > count / 20, "vacuous: hardly a writer was asked to go");
        assert!(total.quorum_read_count > count / 10, "vacuous: hardly a read was served");
        assert!(total.crash_count > count / 10, "vacuous: hardly a crash");
        assert!(total.epoch > 2 * count, "vacuous: hardly an election");
    }
}

#[test]
fn members_that_change_at_any_time_lose_no_write() {
    let (mut change_count, mut acknowledged_count) = (0, 0);
    let first = number("SEED").unwrap_or(0);
    let count = number("SEEDS").unwrap_or(RUN_COUNT);
    for seed in first..first + count {
        let run = |with_transcript| Run::new(seed, Fencing::Epoch, with_transcript).with_changes();
        let ended = catch_unwind(|| run(false).finish());
        match ended.unwrap_or_else(|_| Err("a replica panicked".to_owned())) {
            Ok(tally) => {
                change_count += tally.change_count;
                acknowledged_count += tally.acknowledged_count;
            }
            Err(violation) => {
                let mut run = run(true);
                let _ended = catch_unwind(AssertUnwindSafe(|| run.finish()));
                let transcript = run.cluster.transcript.unwrap_or_default().join("\n");
                panic!("{transcript}\nseed {seed}: {violation}");
            }
        }
    }
    println!("{count} runs: {change_count} changes, {acknowledged_count} acknowledged writes");
    assert!(change_count > count / 2, "vacuous: hardly a change took effect");
    assert!(acknowledged_count > count, "vacuous: hardly a write was acknowledged");
}

#[test]
fn the_plain_protocol_loses_an_acknowledged_write_and_it_is_seen() {
    let mut losing_count = 0;
    for seed in 0..RUN_COUNT / 3 {
        match explore(seed, Fencing::None) {
            Ok(tally) => losing_count += u64::from(tally.lost_count > 0),
            Err(violation) => {
                panic!("{}\nseed {seed}: {violation}", transcript(seed, Fencing::None))
            }
        }
    }
    println!("{losing_count} runs of {} lose an acknowledged write", RUN_COUNT / 3);
    assert!(losing_count > 0, "the explorer is blind: it finds no lost write");
}

#[test]
fn a_disk_that_loses_synced_entries_unnoticed_loses_an_acknowledged_write_and_it_is_seen() {
    let mut seen_count = 0;
    for seed in 0..RUN_COUNT {
        let ended =
            catch_unwind(|| Run::new(seed, Fencing::Epoch, false).with_blind_eye().finish());
        seen_count += u64::from(!matches!(ended, Ok(Ok(_))));
    }
    println!("{seen_count} runs of {RUN_COUNT} are in trouble");
    assert!(seen_count > 0, "the explorer is blind to lost disks");
}

#[test]
fn a_seed_gives_the_same_run_twice() {
    for seed in 0..20 {
        assert_eq!(transcript(seed, Fencing::Epoch), transcript(seed, Fencing::Epoch));
    }
}
