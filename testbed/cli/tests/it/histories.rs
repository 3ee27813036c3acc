//! The commands for histories, as scripts use them: exit codes, machine-readable output, and one
//! clear line for each invalid input.

mod documentation;
mod formats;
mod limits;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use crate::snapshot::assert_reason;

pub(crate) fn checker(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_splitbrain"))
        .args(arguments)
        .output()
        .expect("the checker starts")
}

fn testdata(name: &str) -> String {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../checker/testdata")
        .join(name)
        .display()
        .to_string()
}

/// The histories of the models, each with the verdict that its name states.
fn of_models() -> Vec<(PathBuf, String)> {
    let paths = fs::read_dir(testdata("models")).unwrap().map(|entry| entry.unwrap().path());
    let verdict = |path: &Path| path.file_name()?.to_str()?.split('.').nth(1).map(str::to_owned);
    paths.map(|path| (path.clone(), verdict(&path).unwrap())).collect()
}

pub(crate) fn code(output: &Output) -> Option<i32> {
    output.status.code()
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

const INVOKE: &str = r#"{"process":1,"type":"invoke","f":"write","key":"a","value":7,"time":0}"#;
const OK: &str = r#"{"process":1,"type":"ok","f":"write","key":"a","value":7,"time":1}"#;

pub(crate) fn file(dir: &tempfile::TempDir, name: &str, content: &str) -> PathBuf {
    let path = dir.path().join(name);
    fs::write(&path, content).expect("a temporary file");
    path
}

#[test]
fn valid_history_exits_with_0() {
    let output =
        checker(&["check", &testdata("linearizable.holds.an_open_write_takes_effect_late.jsonl")]);
    assert_eq!(code(&output), Some(0), "{output:?}");
    let out = text(&output.stdout);
    assert!(out.contains("linearizable             holds"), "{out}");
    assert!(out.contains("not checked: ") && out.contains("quorum_durability"), "{out}");
}

#[test]
fn violation_exits_with_1_and_prints_its_evidence() {
    let output = checker(&["check", &testdata("linearizable.violated.a_stale_read.jsonl")]);
    assert_eq!(code(&output), Some(1), "{output:?}");
    assert!(text(&output.stdout).contains("5.000 to 6.000 ms  process 1  read a = 1  ok"));
}

#[test]
fn unknown_verdict_exits_with_3_unless_there_is_a_violation() {
    let stale = testdata("linearizable.violated.a_stale_read.jsonl");
    let output = checker(&["check", &stale, "--check", "quorum-durability"]);
    assert_eq!(code(&output), Some(3), "{output:?}");

    let both = ["check", &stale, "--check", "quorum_durability", "--check", "linearizable"];
    assert_eq!(code(&checker(&both)), Some(1));
    assert_eq!(code(&checker(&["check", &stale, "missing.jsonl"])), Some(1));
}

#[test]
fn events_are_found_beside_the_history_and_by_name() {
    let history = testdata("quorum_durability.violated.a_stranger_is_counted.jsonl");
    let events = testdata("quorum_durability.violated.a_stranger_is_counted.events.jsonl");
    let output = checker(&["check", &history, "--events", &events]);
    assert_eq!(code(&output), Some(1), "{output:?}");
    assert!(!text(&output.stdout).contains("not checked"));

    let dir = tempfile::tempdir().expect("a temporary directory");
    let beside = file(&dir, "history.jsonl", &fs::read_to_string(history).expect("the history"));
    file(&dir, "events.jsonl", &fs::read_to_string(events).expect("the events"));
    let output = checker(&["check", &beside.display().to_string(), "--check", "quorum_durability"]);
    assert_eq!(code(&output), Some(1), "{output:?}");
}

#[test]
fn report_is_written_for_a_cut_history_and_refused_without_one() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cut = file(&dir, "cut.jsonl", &format!("{INVOKE}\n{OK}\n{}", &INVOKE[..40]));
    let page = dir.path().join("page.html").display().to_string();
    let output = checker(&["check", &cut.display().to_string(), "-o", &page]);
    assert_eq!(code(&output), Some(2), "{output:?}");
    assert!(text(&output.stderr).contains("line 3:"));
    assert!(fs::read_to_string(&page).expect("the page").contains("line 3:"));

    let output = checker(&["check", "no-such-file.jsonl", "-o", &page]);
    assert_eq!(code(&output), Some(2), "{output:?}");

    let stale = testdata("linearizable.violated.a_stale_read.jsonl");
    let output = checker(&["check", &stale, "-o", &page.replace(".html", ".svg")]);
    assert_eq!(code(&output), Some(1), "{output:?}");
    assert_reason(&text(&output.stderr));
}

#[test]
fn json_is_for_machines() {
    let stale = testdata("linearizable.violated.a_stale_read.jsonl");
    let output = checker(&["check", &stale, "--json", "--check", "linearizable"]);
    assert_eq!(code(&output), Some(1));

    let value: serde_json::Value = serde_json::from_slice(&output.stdout).expect("one JSON object");
    assert_eq!(value["verdicts"][0]["guarantee"], "linearizable");
    assert_eq!(value["verdicts"][0]["verdict"], "violated");
    assert_eq!(value["verdicts"][0]["events"].as_array().map(Vec::len), Some(3));
    let others = checker::Guarantee::ALL.len() - 1;
    assert_eq!(value["not_checked"].as_array().map(Vec::len), Some(others));
}

#[test]
fn an_unknown_guarantee_is_answered_with_the_allowed_ones() {
    let output = checker(&["check", "history.jsonl", "--check", "serializable"]);
    assert_eq!(code(&output), Some(2));
    assert_reason(&text(&output.stderr));
}

#[test]
fn check_writes_the_file_that_out_names_and_keeps_its_verdict() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let history = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/history/transactions.edn");
    let check = |name: &str| {
        let out = dir.path().join(name);
        let output = checker(&["check", history, "--out", out.to_str().unwrap()]);
        (code(&output), std::fs::read_to_string(out).unwrap_or_default())
    };

    for (name, start) in [("a.html", "<!DOCTYPE"), ("a.svg", "<svg"), ("a.jsonl", "{")] {
        let (code, content) = check(name);
        assert!(code == Some(1) && content.starts_with(start), "{name}: {code:?}");
    }
    assert_eq!(check("missing/a.html").0, Some(1));
    assert_eq!(check("a.txt").0, Some(2));

    // Regression: `--out package.json` replaced that file.
    for name in ["b.html", "b.svg", "b.json", "b.jsonl", "b.edn"] {
        let (_, ours) = check(name);
        let write = |text: &str| std::fs::write(dir.path().join(name), text).unwrap();

        write(&format!("{ours}\n"));
        let is_history = name.ends_with("jsonl") || name.ends_with("edn");
        assert_eq!(check(name).1.len(), ours.len() + usize::from(is_history), "{name}");

        write("mine");
        assert_eq!(check(name), (Some(1), "mine".to_owned()));
    }
}

#[test]
fn every_name_that_a_run_prints_is_explained() {
    let checks = testbed::workload::check::explanations().map(|entry| entry.name);
    let workloads = testbed::workload::ALL.iter().map(|kind| kind.name());
    for name in checks.chain(workloads).chain(["G-single", "lost", "list-append"]) {
        assert_eq!(code(&checker(&["explain", name])), Some(0), "{name}");
    }
}

#[test]
fn empty_history_does_not_pass() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = file(&dir, "history.jsonl", "");
    let output = checker(&["check", &path.display().to_string()]);
    assert_eq!(code(&output), Some(3), "{output:?}");
    assert!(text(&output.stdout).contains("the history has no operations"));
}

#[test]
fn each_bad_history_gets_one_clear_line_and_exit_code_2() {
    let info = OK.replace("\"ok\"", "\"info\"");
    let cases = [
        (format!("{OK}\n"), "line 1:"),
        (format!("{INVOKE}\n{INVOKE}\n"), "line 2:"),
        (format!("{INVOKE}\n{}", &OK[..30]), "line 2:"),
        (format!("{INVOKE}\nhello\n{OK}\n"), "line 2:"),
        (format!("{INVOKE}\n{}\n", OK.replace("\"a\"", "\"b\"")), "line 2:"),
        (format!("{INVOKE}\n{}\n", OK.replace("write", "delete")), "line 2:"),
        (format!("{INVOKE}\n{info}\n{INVOKE}\n"), "line 3:"),
        (INVOKE.replace("invoke", "begin"), "line 1:"),
        (INVOKE.replace("write", "swap"), "line 1:"),
        (
            format!(
                "{}\n{}\n",
                INVOKE.replace('{', "{\"index\":2,"),
                OK.replace('{', "{\"index\":1,")
            ),
            "line 2:",
        ),
        (format!("{}\n{OK}\n", INVOKE.replace("\"time\":0", "\"time\":7")), "line 2:"),
        (
            format!("{INVOKE}\n{}\n", OK.replace("\"time\":1", "\"time\":1,\"version\":[1,0]")),
            "line 2:",
        ),
        ("\u{0}\u{1}".to_owned(), "line 1"),
    ];

    for (content, expected) in cases {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = file(&dir, "history.jsonl", &content);
        let output = checker(&["check", &path.display().to_string()]);

        let error = text(&output.stderr);
        assert_eq!(code(&output), Some(2), "{content}: {output:?}");
        assert!(
            error.contains("history.jsonl, ") && error.contains(expected),
            "{content}: {error}"
        );
        assert_eq!(error.trim().lines().count(), 1, "{error}");
        assert_reason(&error);
        assert!(output.stdout.is_empty(), "{output:?}");
    }
}

#[test]
fn a_missing_file_and_bad_events_exit_with_2() {
    let output = checker(&["check", "no/such/history.jsonl"]);
    assert_eq!(code(&output), Some(2));
    assert_reason(&text(&output.stderr));

    let dir = tempfile::tempdir().expect("a temporary directory");
    let history = file(&dir, "history.jsonl", &format!("{INVOKE}\n{OK}\n"));
    file(&dir, "events.jsonl", "{\"index\":1,\"event\":\"synced\"}\n");
    let output = checker(&["check", &history.display().to_string()]);
    assert_eq!(code(&output), Some(2));
    assert_reason(&text(&output.stderr));
}

/// Node events, one per line, each with its index.
fn node_events(lines: &[&str]) -> String {
    lines
        .iter()
        .enumerate()
        .map(|(index, rest)| format!("{{\"index\":{index},{rest}}}\n"))
        .collect()
}

#[test]
fn impossible_node_events_get_one_clear_line_and_exit_code_2() {
    let shard = r#""node":null,"event":"shard_record","shard":0,"epoch":1,"voters":[1,2,3],"write_quorum":2,"writer":1"#;
    let committed =
        r#""node":1,"event":"committed","shard":0,"epoch":1,"offset":1,"chain":1"#.to_owned();
    let final_log = |runs: &str, committed: u64| {
        format!(r#""node":1,"event":"final_log","shard":0,"runs":{runs},"committed":{committed}"#)
    };

    let cases = [
        (committed.replace("\"offset\":1", "\"offset\":0"), "line 2:"),
        (committed.replace("\"node\":1", "\"node\":null"), "line 2:"),
        (r#""node":1,"event":"started""#.to_owned(), "line 3:"),
        (shard.replace("\"write_quorum\":2", "\"write_quorum\":4"), "line 2:"),
        (shard.replace("\"write_quorum\":2", "\"write_quorum\":0"), "line 2:"),
        (
            r#""node":7,"event":"acknowledged","shard":0,"epoch":1,"offset":1,"members":[1,2]"#
                .to_owned(),
            "line 2:",
        ),
        (final_log("[[1,1,4],[2,4,9]]", 9), "line 2:"),
        (final_log("[[2,1,4],[1,5,9]]", 9), "line 2:"),
        (final_log("[[1,4,1]]", 1), "line 2:"),
        (final_log("[[1,0,1]]", 1), "line 2:"),
        (final_log("[[1,1,4]]", 5), "line 2:"),
        (r#""node":null,"event":"links","down":[],"cut":[[2,2]]"#.to_owned(), "line 2:"),
    ];

    for (line, expected) in cases {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let history = file(&dir, "history.jsonl", &format!("{INVOKE}\n{OK}\n"));

        // A start is impossible only after another event of the same incarnation.
        let mut lines = vec![shard];
        if line.contains("started") {
            lines.push(&committed);
        }
        lines.push(&line);
        file(&dir, "events.jsonl", &node_events(&lines));

        let output = checker(&["check", &history.display().to_string()]);
        let error = text(&output.stderr);
        assert_eq!(code(&output), Some(2), "{line}: {output:?}");
        assert!(error.contains("events.jsonl, ") && error.contains(expected), "{line}: {error}");
        assert_eq!(error.trim().lines().count(), 1, "{error}");
        assert_reason(&error);
    }
}

#[test]
fn node_events_that_only_look_impossible_are_read() {
    let lines = [
        r#""node":1,"event":"synced","shard":0,"epoch":0,"offset":0"#,
        r#""node":1,"event":"acknowledged","shard":0,"epoch":1,"offset":1,"members":[1]"#,
        r#""node":null,"event":"shard_record","shard":0,"epoch":1,"voters":[1],"write_quorum":1,"writer":1"#,
        r#""node":1,"incarnation":2,"event":"started""#,
        r#""node":1,"event":"final_log","shard":0,"runs":[],"committed":9"#,
        r#""node":1,"event":"final_log","shard":0,"runs":[[1,3,4],[1,5,9]],"committed":4"#,
    ];
    let dir = tempfile::tempdir().expect("a temporary directory");
    let history = file(&dir, "history.jsonl", &format!("{INVOKE}\n{OK}\n"));
    file(&dir, "events.jsonl", &node_events(&lines));

    let path = history.display().to_string();
    let output = checker(&["check", &path, "--check", "linearizable"]);
    assert!(text(&output.stdout).contains("6 node events"), "{output:?}");
}

#[test]
fn every_guarantee_is_explained() {
    let all = checker(&["explain", "checks"]);
    assert_eq!(code(&all), Some(0), "{all:?}");

    for guarantee in checker::Guarantee::ALL {
        let name = guarantee.name();
        assert!(text(&all.stdout).contains(name), "{name}: {all:?}");
        let one = checker(&["explain", &name.replace('_', "-")]);
        assert_eq!(code(&one), Some(0), "{one:?}");

        let out = text(&one.stdout);
        for part in ["Definition", "Source", "Needs", "Evidence of a violation"] {
            assert!(out.contains(&format!("\n{part}\n  ")), "{name}: {out}");
        }
        assert!(out.starts_with(name), "{out}");
        assert!(out.lines().all(|line| line.len() <= 88), "{out}");
    }
}

#[test]
fn unknown_guarantee_is_not_explained() {
    let output = checker(&["explain", "tidiness"]);
    assert_eq!(code(&output), Some(2));
    assert_reason(&text(&output.stderr));
}

#[test]
fn client_guarantees_are_checked_without_node_events() {
    let plain = testdata("linearizable.holds.reads_overlap_and_see_different_values.jsonl");
    let judged = |path: &str| {
        let output = checker(&["check", path, "--json"]);
        let value: serde_json::Value =
            serde_json::from_slice(&output.stdout).expect("one JSON object");
        let verdicts = value["verdicts"].as_array().expect("verdicts").clone();
        let name = |verdict: &serde_json::Value| verdict["guarantee"].as_str().map(str::to_owned);
        verdicts.iter().filter_map(name).collect::<Vec<String>>()
    };

    assert_eq!(judged(&plain), ["read_your_writes", "monotonic_reads", "linearizable"]);
    let versions = testdata("monotonic_writes.holds.rising.jsonl");
    assert!(judged(&versions).contains(&"writes_follow_reads".to_owned()));
    let failed = testdata("no_phantom.holds.a_failed_write_is_not_read.jsonl");
    assert!(judged(&failed).contains(&"no_phantom".to_owned()));
}
