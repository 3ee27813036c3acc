//! The clients of a random scenario, and their data: from one hot key to many keys in few slots,
//! and from empty values to the limits of the API.

use rand::RngExt as _;
use rand::rngs::StdRng;
use testbed::seed::one_of;
use testbed::spec::scenario::Scenario;
use testbed::workload::settings::{Levels, Mix, WorkloadSettings};

use super::set;
use super::themes::{Setback, Step, Theme};

/// Draws the workload, the shape of its data, and the sizes that depend on it.
pub(super) fn draw(drawn: &mut Scenario, theme: Theme, rng: &mut StdRng) {
    draw_workload(&mut drawn.workload, rng);

    if theme == Theme::Limits {
        drawn.workload.keys = one_of(&[16, 40, 150], rng);
        if rng.random_bool(0.4) {
            set(drawn, "extreme_sizes", true);
            set(drawn, "part_bytes", one_of(&["64KiB", "256KiB"], rng));
        } else {
            drawn.workload.value_bytes = one_of(&[1024, 4096, 8192], rng);
        }
    }
    if theme == Theme::Overload {
        // Enough data for a snapshot of several parts, and a log that is soon trimmed.
        drawn.workload.keys = 150;
        drawn.workload.value_bytes = 2048;
        set(drawn, "part_bytes", one_of(&["64KiB", "256KiB"], rng));
        set(drawn, "segment_bytes", "32KiB");
        set(drawn, "checkpoint_bytes", one_of(&["64KiB", "512KiB"], rng));
        set(drawn, "log_retain_bytes", "0B");
    }
    if rng.random_bool(0.4) {
        set(drawn, "key_slots", one_of(&[1, 2, 4], rng));
    }

    // A scan of all keys has to end within the deadline of one operation.
    let page_rows = one_of(&[1, 2, 5, 10_000], rng).max(drawn.workload.keys / 16);
    set(drawn, "page_rows", page_rows);

    // From less than the reserve to a small disk that the run fills.
    set(drawn, "free_bytes", one_of(&["48KiB", "80KiB", "160KiB", "400KiB", "1MiB", "6MiB"], rng));

    // With the default sizes, a run has neither checkpoints nor snapshots.
    if matches!(theme, Theme::SecondFault(Step::Snapshot) | Theme::Setback(_)) {
        set(drawn, "segment_bytes", "2KiB");
        set(drawn, "checkpoint_bytes", "2KiB");
        set(drawn, "log_retain_bytes", "0B");
    }

    if let Theme::Setback(setback) = theme {
        // A snapshot has many parts, so that a fault can hit it.
        drawn.workload.keys = 40;
        drawn.workload.value_bytes = 400;
        set(drawn, "page_rows", 10_000);
        set(drawn, "part_bytes", "600B");
        set(drawn, "free_bytes", "48KiB");
        match setback {
            Setback::OvertakenSnapshot => set(drawn, "log_retain_bytes", "1MiB"),
            Setback::TrimmedOutbox => drawn.workload.value_bytes = 2048,
            Setback::WriterWithoutSpace => set(drawn, "free_bytes", "28KiB"),
            _ => {}
        }
    }
}

fn draw_workload(workload: &mut WorkloadSettings, rng: &mut StdRng) {
    workload.clients = rng.random_range(4..=10);
    workload.keys = one_of(&[1, 2, 5, 16, 40, 150], rng);
    workload.ops_per_second = f64::from(rng.random_range(20..=40_u32)) / 10.0;
    workload.mix = Mix {
        get: rng.random_range(20..=70),
        set: rng.random_range(20..=70),
        delete: rng.random_range(0..=20),
        cas: rng.random_range(0..=30),
        scan: one_of(&[0, 1, 3, 10], rng),
    };
    workload.levels = Levels {
        lease: rng.random_range(1..=60),
        quorum: rng.random_range(0..=40),
        local: one_of(&[0, 0, 10], rng),
        replica: rng.random_range(0..=40),
    };
}
