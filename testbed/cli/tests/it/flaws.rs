//! The test of the test bed: one store with switchable flaws, which `tests/flaws/` has.
//!
//! Goal: each flaw gets the same verdict as nodes and as servers, under each workload that can show
//! it and on whichever node it is. The correct store always passes.

pub(crate) mod trial;

use self::trial::Verdict::{FailsAtBadNode, Passes, Violates, ViolatesAtBadNode};
use self::trial::{SYSTEM, Trial, Verdict, Way, assert_verdicts};

pub(crate) const NODES: [&str; 3] = ["n1", "n2", "n3"];
pub(crate) const BOTH_WAYS: &[Way] = &[Way::Nodes, Way::Servers];

const REGISTERS: &[&str] = &["register", "lin-kv"];
const SETS: &[&str] = &["set", "g-set", "broadcast"];
const EVENTUAL_SETS: &[&str] = &["g-set", "broadcast"];
const EVENTUAL_COUNTERS: &[&str] = &["g-counter", "pn-counter"];
const TRANSACTIONS: &[&str] = &["txn-list-append", "txn-rw-register"];
const APPENDS: &[&str] = &["txn-list-append"];
const COUNTER: &[&str] = &["counter"];
const KAFKA: &[&str] = &["kafka"];

/// The workloads in which no write hides the loss of an earlier one.
const ACCUMULATING: &[&str] = &["txn-list-append", "set", "g-set", "broadcast"];

const WITH_DATA: &[&str] = &[
    "register",
    "lin-kv",
    "set",
    "g-set",
    "broadcast",
    "counter",
    "g-counter",
    "pn-counter",
    "txn-list-append",
    "txn-rw-register",
    "kafka",
];
const WITHOUT_DATA: &[&str] = &["unique-ids", "echo"];

/// What a run has besides its workload.
#[derive(Clone, Copy)]
enum Setting {
    NoFault,
    /// The bad node is restarted.
    Restart,
    /// The run is longer than an outage of the store, and has a limit on its availability.
    Limited,
    /// The servers record their claims to lead. Nodes always report theirs. With events, the
    /// workload `register` would ask for guarantees that need many more of them.
    Leaders,
}

/// A flaw, and the verdict that it gets under each of some workloads.
struct Row {
    flaw: &'static str,
    workloads: &'static [&'static str],
    verdict: Verdict,
    setting: Setting,
}

const fn row(flaw: &'static str, workloads: &'static [&'static str], verdict: Verdict) -> Row {
    Row { flaw, workloads, verdict, setting: Setting::NoFault }
}

/// The sample has the first workload in the first row of each flaw.
const TABLE: &[Row] = &[
    row("outage", REGISTERS, Violates("availability_limit")).with(Setting::Limited),
    row("outage", ACCUMULATING, Violates("availability_limit")).with(Setting::Limited),
    // Writes that are lost, at all nodes or at one.
    row("loses", ACCUMULATING, ViolatesAtBadNode("no_lost_write")),
    row("loses", REGISTERS, Violates("linearizable")),
    row("loses", COUNTER, Violates("counter")),
    row("loses", EVENTUAL_COUNTERS, Violates("final_count")),
    row("loses", TRANSACTIONS, Violates("strict-serializable")),
    row("loses", KAFKA, Violates("consistent_log")),
    row("deaf", EVENTUAL_SETS, ViolatesAtBadNode("all_nodes_converge")),
    row("deaf", ACCUMULATING, ViolatesAtBadNode("no_lost_write")),
    row("deaf", REGISTERS, Violates("linearizable")),
    row("deaf", &["g-counter"], ViolatesAtBadNode("final_count")),
    row("empty", WITH_DATA, ViolatesAtBadNode("no_lost_write")),
    row("empty", TRANSACTIONS, ViolatesAtBadNode("keeps_writes")),
    row("forgets", SETS, ViolatesAtBadNode("no_lost_write")).with(Setting::Restart),
    row("forgets", APPENDS, ViolatesAtBadNode("keeps_writes")).with(Setting::Restart),
    row("forgets", &["g-counter"], ViolatesAtBadNode("final_count")).with(Setting::Restart),
    row("forgets", KAFKA, Violates("consistent_log")).with(Setting::Restart),
    row("forgets", &["unique-ids"], Violates("unique_ids")).with(Setting::Restart),
    // Reads of old data, which the eventually consistent workloads allow.
    row("stale", REGISTERS, Violates("linearizable")),
    row("stale", COUNTER, Violates("counter")),
    row("stale", TRANSACTIONS, Violates("strict-serializable")),
    row("stale", EVENTUAL_SETS, Passes),
    row("stale", EVENTUAL_COUNTERS, Passes),
    // Reads of data that must not be there.
    row("invents", SETS, Violates("no_invented_element")),
    row("invents", REGISTERS, Violates("linearizable")),
    row("invents", REGISTERS, Violates("no_invented_value")),
    row("invents", COUNTER, Violates("counter")),
    row("invents", EVENTUAL_COUNTERS, Violates("possible_counts")),
    row("invents", TRANSACTIONS, Violates("strict-serializable")),
    row("invents", KAFKA, Violates("consistent_log")),
    row("duplicates", KAFKA, Violates("consistent_log")),
    row("duplicates", SETS, Violates("no_invented_element")),
    row("duplicates", &["g-counter"], ViolatesAtBadNode("final_count")),
    row("duplicates", APPENDS, Violates("strict-serializable")),
    row("applies-failed", COUNTER, Violates("counter")),
    row("applies-failed", REGISTERS, Violates("linearizable")),
    row("applies-failed", SETS, Violates("no_invented_element")),
    row("applies-failed", &["g-counter"], Violates("final_count")),
    row("applies-failed", TRANSACTIONS, Violates("strict-serializable")),
    row("applies-failed", KAFKA, Violates("consistent_log")),
    // Wrong replies.
    row("lies-about-cas", REGISTERS, Violates("truthful_errors")),
    row("denies-keys", &["lin-kv", "register"], Violates("truthful_errors")),
    row("hides-own-writes", &["txn-rw-register", "txn-list-append"], Violates("reads_own_writes")),
    row("repeats-ids", &["unique-ids"], Violates("unique_ids")),
    row("wrong-echo", &["echo"], Violates("echo")),
    row("usurps", &["lin-kv"], ViolatesAtBadNode("one_leader_per_term")).with(Setting::Leaders),
    // A node that stops working.
    row("crashes", WITH_DATA, FailsAtBadNode("the planted crash")),
    row("crashes", WITHOUT_DATA, FailsAtBadNode("the planted crash")),
    row("silent", WITH_DATA, FailsAtBadNode("answered no read")),
    row("refuses", WITH_DATA, FailsAtBadNode("answered no read")),
];

const CORRECT: &[Row] = &[
    row("none", WITH_DATA, Passes),
    row("none", WITHOUT_DATA, Passes),
    row("none", WITH_DATA, Passes).with(Setting::Restart),
    row("none", &["unique-ids"], Passes).with(Setting::Restart),
    row("none", REGISTERS, Passes).with(Setting::Limited),
    row("none", &["lin-kv"], Passes).with(Setting::Leaders),
];

impl Row {
    const fn with(self, setting: Setting) -> Self {
        Self { setting, ..self }
    }

    fn trial(&self, workload: &'static str, bad_node: &'static str) -> Trial {
        let system = match self.setting {
            Setting::Leaders => format!("{SYSTEM}\n[events]\nfile = 'events.jsonl'"),
            _ => SYSTEM.to_owned(),
        };
        let scenario = self.scenario(workload, bad_node);
        Trial { workload, flaw: self.flaw, bad_node, scenario, system, verdict: self.verdict }
    }

    fn scenario(&self, workload: &str, bad_node: &str) -> String {
        let mut lines = vec!["name = 'a flaw'", "[workload]", "clients = 3", "min_ok = 20"];

        lines.extend(match self.setting {
            Setting::Limited => ["duration = '7s'", "ops_per_second = 10.0"],
            _ => ["duration = '2s'", "ops_per_second = 40.0"],
        });

        // With few keys, the operations of different nodes meet.
        if [REGISTERS, TRANSACTIONS, KAFKA].concat().contains(&workload) {
            lines.push("keys = 4");
        }
        if [EVENTUAL_SETS, EVENTUAL_COUNTERS, KAFKA].concat().contains(&workload) {
            lines.push("convergence = '1s'");
        }

        // Only a store that never recovers uses this time up. A correct one keeps the default,
        // which is enough on a busy machine.
        if !matches!(self.verdict, Passes) {
            lines.push("recovery_timeout = '3s'");
        }

        let number = bad_node.trim_start_matches('n');
        let restart = format!("[[fault]]\nat = '1s'\nrestart = 'node({number})'");
        match self.setting {
            Setting::Restart => lines.push(&restart),
            // A correct store refuses about one operation in ten here: a `cas` finds another value.
            Setting::Limited if workload == "lin-kv" => {
                lines.push("[limits]\navailability = 0.75");
            }
            Setting::Limited => lines.push("[limits]\navailability = 0.85"),
            Setting::NoFault | Setting::Leaders => {}
        }
        lines.join("\n")
    }

    /// A trial for each workload, with the flaw at this node.
    fn trials(&self, bad_node: &'static str) -> impl Iterator<Item = Trial> {
        self.workloads.iter().map(move |workload| self.trial(workload, bad_node))
    }
}

/// Lets the two ways take turns.
fn assert_verdicts_one_way(trials: impl Iterator<Item = Trial>) {
    let trials = Vec::from_iter(trials);
    for (turn, way) in BOTH_WAYS.iter().enumerate() {
        let share = trials.iter().skip(turn).step_by(BOTH_WAYS.len());
        assert_verdicts(&Vec::from_iter(share.cloned()), &[*way]);
    }
}

#[test]
#[ignore = "long, needs virtual time"]
fn each_flaw_gets_its_verdict() {
    let flaws = TABLE.chunk_by(|row, next| row.flaw == next.flaw);
    let trials = flaws
        .zip(NODES.into_iter().cycle())
        .map(|(rows, bad_node)| rows[0].trial(rows[0].workloads[0], bad_node));
    assert_verdicts_one_way(trials);
}

#[test]
#[ignore = "long, needs virtual time"]
fn correct_store_passes_each_workload() {
    let without_faults = CORRECT.iter().filter(|row| matches!(row.setting, Setting::NoFault));
    assert_verdicts_one_way(without_faults.flat_map(|row| row.trials("n2")));
}

#[test]
#[ignore = "nightly, needs virtual time"]
fn whole_table_holds() {
    let rows = TABLE.iter().chain(CORRECT).zip(NODES.into_iter().cycle());
    assert_verdicts_one_way(rows.flat_map(|(row, bad_node)| row.trials(bad_node)));
}
