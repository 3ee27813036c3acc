//! Duration of the checks of a run: each guarantee alone, and all of them.
//! `cargo bench --profile dist -p splitbrain-checker --bench check_all`.
//!
//! The run keeps every guarantee. That is the common case, and the most expensive one, since no
//! check stops early.

#[path = "../tests/it/whole_run/run.rs"]
mod run;

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

use run::Run;
use splitbrain_checker::{Guarantee, History, Limits, NodeEvent, check_all};

const OPERATIONS: usize = 1_000;
const ROUNDS: usize = 300;

fn main() {
    let run = Run::generate(7, OPERATIONS);
    let history = History::from_events(&run.history).expect("a possible history");
    println!("{} operations, {} node events", history.operations().len(), run.events.len());

    let measure = |name: &str, guarantees: &[Guarantee]| {
        let mut times: Vec<Duration> =
            (0..ROUNDS).map(|_| time_checks(&history, &run.events, guarantees)).collect();
        times.sort_unstable();

        let micros = |time: Duration| time.as_nanos() as f64 / 1e3;
        let best = micros(times[0]);
        let median = micros(times[ROUNDS / 2]);
        println!("{name:<24} best {best:>7.0} us  median {median:>7.0} us");
    };

    measure("arranging the events", &[]);
    for guarantee in Guarantee::ALL {
        measure(guarantee.name(), &[guarantee]);
    }
    measure("all", &Guarantee::ALL);
}

/// Checks the guarantees once, and returns how long that took.
fn time_checks(history: &History, events: &[NodeEvent], guarantees: &[Guarantee]) -> Duration {
    let start = Instant::now();
    let checked = check_all(history, events, guarantees, &Limits::default());
    let elapsed = start.elapsed();

    let all_hold = checked.iter().all(|(_, verdict)| verdict.holds());
    assert!(black_box(all_hold), "the run keeps every promise");
    elapsed
}
