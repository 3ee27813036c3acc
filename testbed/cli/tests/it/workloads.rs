//! The workloads `bank`, `queue`, `lock` and `watch`.
//!
//! Goal: each check trips on its planted bugs, and none on a correct node whose replies come late
//! or never.

use crate::program::Site;

const CALM: &str = "name = 'calm'\nworkload = { duration = '40s' }";
const ROUGH: &str = "
name = 'rough'
workload = { duration = '25s', min_ok = 30 }
fault = [
    { at = '2s', pause = 'all', for = '3s' },
    { at = '8s', pause = 'clients', for = '3s' },
    { at = '14s', kill = 'clients', for = '1s' },
    { at = '18s', clock = { node = 'all', offset = '5s' }, for = '1s' },
    { at = '22s', pause = 'all' },
]";

pub(crate) const NODE: &str = "--bin ./services.py --set nodes=1";

pub(crate) fn site() -> Site {
    let site = Site::new();
    site.script("services.py", include_str!("../nodes/services.py"));
    site.write("calm.toml", CALM);
    site.write("rough.toml", ROUGH);
    site
}

fn finds(workload: &str, bugs: &[(&str, &str)]) {
    let site = site();
    let flags = format!("{NODE} -w {workload}");
    site.line(&format!("run calm.toml rough.toml {flags} --runs 3")).assert(0, &[]);

    for (bug, sentence) in bugs {
        let run = |seed| site.line(&format!("run calm.toml {flags} --seed {seed} --json -- {bug}"));
        let found = (1..=3).map(run).find(|ended| ended.text.contains(sentence));
        found.unwrap_or_else(|| panic!("no seed shows {bug}")).assert(1, &[]);
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn bank_finds_its_bugs() {
    let bugs = [
        ("overdraws", "negative-balance"),
        ("torn-read", "wrong-total"),
        ("forgets-transfer", "but the transfers leave"),
        ("invents-balances", "do not explain"),
        ("refuses-transfer", "which had at least"),
    ];
    finds("bank", &bugs);
}

#[test]
#[ignore = "long, needs virtual time"]
fn queue_finds_its_bugs() {
    let bugs = [
        ("drops-element", "never came out"),
        ("invents-element", "which no client enqueued"),
        ("never-redelivers", "never delivered again"),
        ("ignores-ack", "again, after its ack"),
        ("lends-to-all", "although it was lent"),
    ];
    finds("queue", &bugs);
}

#[test]
#[ignore = "long, needs virtual time"]
fn lock_finds_its_bugs() {
    let bugs = [
        ("short-lease", "within its lease"),
        ("unlocks-any", "within its lease"),
        ("old-token", "the token went back"),
        ("no-tokens", "no fencing token told them apart"),
        ("never-expires", "nobody got it"),
        ("ignores-unlock", "it was still refused"),
    ];
    finds("lock", &bugs);
}

#[test]
#[ignore = "long, needs virtual time"]
fn watch_finds_its_bugs() {
    let bugs = [
        ("drops-write", "not among the changes"),
        ("stalls", "from a watcher for"),
        ("skips-change", "without revision"),
        ("repeats-change", "to a watcher that was at"),
        ("other-revision", "as revision"),
        ("other-key", "no such write had happened"),
    ];
    finds("watch", &bugs);
}

/// Regression: a fault of a clock excused all leases for as long as it lasted.
#[test]
#[ignore = "needs virtual time"]
fn leases_are_judged_after_a_clock_has_jumped() {
    let site = site();
    let fault = "fault = [{ at = '0s', clock = { node = 'all', offset = '1ms' } }]";
    site.write("x.toml", &format!("{CALM}\n{fault}"));
    site.line(&format!("run x.toml {NODE} -w lock --seed 1 -- short-lease"))
        .fails(&["exclusive_leases"], &["within its lease"]);
}

/// Regression: the monotonic clock jumped, too, so no lease was judged across a step.
#[test]
#[ignore = "nightly, needs virtual time"]
fn lease_fails_on_the_wall_clock_and_passes_on_the_monotonic_clock() {
    let site = site();
    for (step, sentence) in [("1h", "within its lease"), ("-1h", "nobody got it")] {
        // A lease that lasts too long only shows if its holder never unlocks.
        let faults = [5, 10, 15, 20, 25].map(|at| {
            format!(
                "{{ at = '{at}s', for = '1s', kill = 'clients' }}, \
                 {{ at = '{at}900ms', for = '1s', clock = {{ node = 'all', offset = '{step}' }} }}"
            )
        });
        site.write("x.toml", &format!("{CALM}\nfault = [{}]", faults.join(", ")));

        let line = format!("run x.toml {NODE} -w lock --runs 3 --json");
        site.line(&line).assert(0, &[]);
        site.line(&format!("{line} -- wall-clock")).assert(1, &[sentence]);
    }
}

/// Regression: after an early fault, nothing showed that only watches from the start work.
#[test]
#[ignore = "needs virtual time"]
fn watch_must_resume_after_the_faults() {
    let site = site();
    let fault = "fault = [{ at = '100ms', pause = 'all', for = '300ms' }]";
    site.write("x.toml", &format!("name = 'x'\nworkload = {{ duration = '5s' }}\n{fault}"));

    let line = format!("run x.toml {NODE} -w watch --seed 1");
    site.line(&line).assert(0, &[]);
    site.line(&format!("{line} -- stalls"))
        .fails(&["watch_keeps_up"], &["a watcher that resumes there"]);
}
