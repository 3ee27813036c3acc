//! The command line: its listings, and its errors for invalid input. Each error is one line on
//! stderr with exit code 2, and no file is written.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, Output};

fn sim(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
    command.args(arguments).env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    command.output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Error with which the program refuses these arguments.
fn refusal(arguments: &[&str]) -> String {
    let output = sim(arguments);
    let message = text(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{arguments:?}: {message}");
    assert_eq!(text(&output.stdout), "", "{arguments:?}");
    message
}

/// Creates a file with that text, in a directory that exists as long as the guard.
fn file(text: &str) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("bad.toml");
    std::fs::write(&path, text).unwrap();
    let path = path.display().to_string();
    (dir, path)
}

#[test]
fn list_names_every_scenario_first_on_its_line() {
    let output = sim(&["explain", "scenarios"]);
    assert_eq!(output.status.code(), Some(0));
    let names: Vec<String> = text(&output.stdout)
        .lines()
        .map(|line| line.split_whitespace().next().unwrap().to_owned())
        .collect();
    assert_eq!(
        names[..6],
        [
            "calm",
            "writer-isolated",
            "writer-cut-from-replicas",
            "power-loss-of-writer",
            "rolling-partitions",
            "late-messages"
        ]
    );
}

#[test]
fn unknown_scenario_error_lists_the_known_ones() {
    for command in ["run", "replay"] {
        let message = refusal(&[command, "no-such-scenario", "--seed", "1"]);
        assert!(
            message.starts_with("error: there is no scenario \"no-such-scenario\"; the suite has calm, writer-isolated"),
            "{message}"
        );
        assert_eq!(message.lines().count(), 1, "{message}");
    }
    assert!(
        refusal(&["run", "no/such.toml"])
            .starts_with("error: cannot read no/such.toml: No such file")
    );
    assert!(refusal(&["run", "src"]).starts_with("error: src: there is no finding"));
}

#[test]
fn a_bad_file_is_refused_with_file_and_line() {
    let (_dir, path) = file("name = \"x\"\n[[fault]]\nat = \"1s\"\nkill = \"chief(0)\"\n");
    let message = refusal(&["run", &path]);
    assert!(message.starts_with(&format!(
        "error: {path}:4: unknown target \"chief(0)\"; allowed: writer(SHARD)"
    )));
    assert_eq!(message.lines().count(), 1, "{message}");

    let (_dir, path) = file("\u{1} no toml");
    assert!(refusal(&["replay", &path, "--seed", "1"]).starts_with(&format!("error: {path}:1: ")));

    let (_dir, path) = file("\u{0}\u{1} no toml");
    let message = refusal(&["replay", &path, "--seed", "1"]);
    let start = format!("error: cannot read {path}: line 1 is not UTF-8 text");
    assert!(message.starts_with(&start), "{message}");
}

#[test]
fn bad_seeds_are_refused() {
    for runs in ["0", "99999999999"] {
        let message = refusal(&["run", "calm", "--runs", runs]);
        assert!(message.contains("is not in 1..=10000000"), "{runs}: {message}");
    }
    refusal(&["run", "calm", "--seed", "x"]);
    refusal(&["run", "calm", "--seed", "-1"]);
    refusal(&["run", "calm", "--fencing", "raft"]);
    refusal(&["run", "calm", "--jobs", "0"]);

    refusal(&["dance"]);
    let message = refusal(&["replay", "calm"]);
    assert_eq!(
        message,
        "error: no seed given; choose a run with --seed N: `cargo sim replay calm --seed 1`\n"
    );
}

#[test]
fn every_command_has_help() {
    for arguments in
        [&["--help"][..], &["run", "--help"], &["replay", "--help"], &["explain", "--help"]]
    {
        let output = sim(arguments);
        assert_eq!(output.status.code(), Some(0));
        assert!(text(&output.stdout).contains("Usage: cargo sim"), "{}", text(&output.stdout));
    }
}

#[test]
fn installed_program_prints_commands_without_cargo() {
    for (arguments, expected) in [
        ("--version", "splitbrain-sim "),
        ("run --help", "Usage: splitbrain-sim run"),
        ("replay calm", "`splitbrain-sim replay calm --seed 1`"),
        ("run calm --system etcd", "`splitbrain`"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
        command.arg0("bin/splitbrain-sim").args(arguments.split(' '));
        let output = command.output().unwrap();

        let printed = text(&output.stdout) + &text(&output.stderr);
        assert!(printed.contains(expected) && !printed.contains("cargo"), "{printed}");
    }
}

/// Regression: the help described `--bin`, which only `splitbrain` has.
#[test]
fn help_mentions_only_flags_that_it_lists() {
    for command in ["run", "replay", "shrink", "soak", "check"] {
        let help = text(&sim(&[command, "--help"]).stdout);
        let listed: Vec<_> = help.lines().filter(|line| line.trim().starts_with('-')).collect();
        assert!(!listed.is_empty(), "{command}: {help}");

        let words = help.split(|c: char| !c.is_ascii_alphabetic() && c != '-');
        for flag in words.filter(|word| word.starts_with("--")) {
            let is_alias = flag == "--fencing";
            assert!(is_alias || listed.iter().any(|line| line.contains(flag)), "{flag}: {help}");
        }
    }
}

#[test]
fn help_groups_only_the_commands_of_the_simulator() {
    let help = text(&sim(&["--help"]).stdout);
    for part in ["Test a system:\n  soak ", "Learn:\n  demo "] {
        assert!(help.contains(part), "no `{part}` in: {help}");
    }
    for part in ["\n  test ", "\n  cluster ", "--bin"] {
        assert!(!help.contains(part), "`{part}` in: {help}");
    }
}

#[test]
fn demo_shows_a_lost_write_in_a_few_lines() {
    let output = sim(&["demo"]);
    assert_eq!(output.status.code(), Some(0));
    let shown = text(&output.stdout);
    let parts = ["FAULT 1", "ok: set", "cargo sim replay", "no acknowledged write is lost"];
    assert_shows(&shown, 16, &parts);
}

/// Checks that a text contains all parts, and is short enough for a terminal.
fn assert_shows(shown: &str, lines: usize, parts: &[&str]) {
    assert!(shown.lines().count() <= lines, "{shown}");
    assert!(shown.lines().all(|line| line.chars().count() <= 100), "{shown}");
    for part in parts {
        assert!(shown.contains(part), "no `{part}` in: {shown}");
    }
}

/// Regression: the whole suite printed 400 lines at its end, and kept 1.2 GB.
#[test]
#[ignore = "nightly"]
fn suite_prints_its_result_and_one_lost_write() {
    let out = tempfile::tempdir().unwrap();
    let path = out.path().to_str().unwrap();
    let output = sim(&["--seed", "2", "--out", path]);
    let shown = text(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{shown}");
    let parts = ["With fencing, ", "Without fencing, ", "A lost write "];
    assert_shows(&(text(&output.stderr) + &shown), 30, &parts);

    let kept = |name: &str, fencing: &str| out.path().join(name).join(fencing).join("2").exists();
    let suite = crate::suite::all();
    assert!(!kept("writer-isolated", "epoch"));
    assert!(suite.iter().any(|scenario| kept(&scenario.id, "none")));
}

/// The output of `cargo sim` gives this as the reason of every violation with fencing.
#[test]
fn only_a_broken_clock_excuses_the_fenced_protocol() {
    use checker::Guarantee::{Linearizable, MonotonicReads, ReadYourWrites};
    use testbed::spec::scenario::{Expectation, Fault, MachineFault};

    for scenario in crate::suite::all() {
        let fenced = scenario.under("epoch");
        let breaks_a_clock = fenced.faults.iter().any(|scheduled| {
            matches!(
                scheduled.fault,
                Fault::Machine(_, MachineFault::Clock { .. })
                    | Fault::Machine(_, MachineFault::Suspend)
            )
        });

        for check in fenced.checks().all() {
            let is_about_reads =
                check == Linearizable || check == MonotonicReads || check == ReadYourWrites;
            let is_required = fenced.promises().expected(check) == Expectation::Holds;
            assert!(is_required || (breaks_a_clock && is_about_reads), "{}: {check}", fenced.id);
        }
    }
}

/// Regression: it ran only the fenced protocol, in which no guarantee broke.
#[test]
fn scenario_of_the_suite_runs_under_both_protocols() {
    let out = tempfile::tempdir().unwrap();
    let path = out.path().to_str().unwrap();
    let output = sim(&["run", "two-failovers", "--runs", "2", "--out", path]);
    let shown = text(&output.stdout);
    assert!(shown.contains(" epoch ") && shown.contains(" none "), "{shown}");
}

/// Regression: it printed 312 lines.
#[test]
fn replay_around_the_verdict_fits_a_screen() {
    for scenario in ["writer-isolated", "bridge", "random"] {
        let seed = &crate::suite::violating_seed(scenario, checker::Guarantee::Linearizable);
        let replay = ["replay", scenario, "--seed", seed, "--fencing", "none"];
        let output = sim(&[&replay[..], &["--around", "verdict"]].concat());
        let shown = text(&output.stdout);
        assert!(shown.lines().count() <= 60, "{shown}");
    }
}

/// Regression: a short user scenario failed, since it could not complete as many operations as
/// those of the suite.
#[test]
fn short_scenario_needs_fewer_operations() {
    let (dir, path) = file("name = \"short\"\n[workload]\nclients = 4\nduration = \"10s\"\n");
    let out = dir.path().join("runs");
    let out = out.to_str().unwrap();
    let output = sim(&["run", &path, "--runs", "3", "--out", out]);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stdout));
}

/// Regression: `run` ignored `[expect.none]` and passed, and `shrink` found nothing.
#[test]
#[ignore = "nightly"]
fn example_of_the_docs_works_as_printed() {
    let page = include_str!("../../../docs/store/simulator.md");
    let blocks: Vec<&str> = page.split("```").collect();
    let (dir, path) = file(blocks[1].strip_prefix("toml").unwrap());
    let out = dir.path().join("out");

    for verb in ["run", "shrink"] {
        let line =
            blocks[3].lines().find(|line| line.starts_with(&format!("cargo sim {verb} "))).unwrap();
        let words = line.split('#').next().unwrap().split_whitespace().skip(2);
        let mut arguments: Vec<&str> =
            words.map(|word| if word == "my-own.toml" { &path } else { word }).collect();
        let out = out.join(verb);
        arguments.extend(["--out", out.to_str().unwrap()]);

        let output = sim(&arguments);
        let shown = text(&output.stdout);
        assert_eq!(output.status.code(), Some(0), "{line}: {shown}{}", text(&output.stderr));
        let shows_it = |line: &str| {
            line.contains("no_lost_write") && line.contains("violate") && !line.contains('=')
        };
        assert!(shown.lines().any(shows_it), "{line}: {shown}");
    }
}

#[test]
fn file_runs_under_each_protocol_for_which_it_has_expectations() {
    for (tables, expected) in [
        ("", &["epoch"][..]),
        ("[cluster]\nfencing = \"none\"", &["none"]),
        ("[expect.none]\none_log = \"holds\"", &["epoch", "none"]),
        ("[cluster]\nfencing = \"none\"\n[expect]\none_log = \"holds\"", &["none", "epoch"]),
    ] {
        let (dir, path) = file(&format!("name = \"x\"\n{tables}\n"));
        let output =
            sim(&["run", &path, "--seed", "1", "--json", "--out", dir.path().to_str().unwrap()]);
        let summary: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let fencings: Vec<_> =
            summary["batches"].as_array().unwrap().iter().map(|batch| &batch["variant"]).collect();
        assert_eq!(fencings, expected, "{tables}");
    }
}

/// Sections of a scenario file, each with an unknown field.
const WRONG_FIELDS: [&str; 5] = [
    "none = 1",
    "name = \"x\"\n[cluster]\nnone = 1",
    "name = \"x\"\n[workload]\nnone = 1",
    "name = \"x\"\n[[fault]]\nnone = 1",
    "name = \"x\"\n[[fault]]\nat = \"1s\"\npartition = { none = 1 }",
];

#[test]
fn every_field_of_a_scenario_file_is_documented() {
    let page = concat!(
        include_str!("../../../docs/store/simulator.md"),
        include_str!("../../../docs/testbed/faults.md"),
        include_str!("../../../docs/testbed/scenarios.md"),
    );
    for wrong in WRONG_FIELDS {
        let (_dir, path) = file(wrong);
        let message = refusal(&["run", &path]);
        let (_, allowed) = message.split_once("allowed: ").unwrap();
        let names: Vec<&str> = allowed.split('`').skip(1).step_by(2).collect();
        assert!(names.len() > 3, "{message}");

        for name in names {
            let is_there = [format!("`{name}`"), format!("{name} = "), format!("[{name}]")]
                .iter()
                .any(|form| page.contains(form));
            assert!(is_there, "the book lacks `{name}`");
        }
    }
}
