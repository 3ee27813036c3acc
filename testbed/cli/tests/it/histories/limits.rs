//! `--time-limit` and `--memory-limit`. The input of these tests never ends, so they reach their
//! limit on a machine of any speed.

use std::{
    fs,
    io::Write,
    process::{Command, Output, Stdio},
};

use serde_json::Value;

use super::{INVOKE, OK, code, file, text};

/// Runs the program with a stdin that stays open. `input` is written to it again and again.
fn with_endless_input(arguments: &[&str], input: &str) -> Output {
    let mut program = Command::new(env!("CARGO_BIN_EXE_splitbrain"));
    program.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = program.spawn().unwrap();

    let mut stdin = child.stdin.take().unwrap();
    while !input.is_empty() && stdin.write_all(input.as_bytes()).is_ok() {}
    child.wait_with_output().unwrap()
}

#[test]
fn time_limit_ends_the_reading() {
    let output = with_endless_input(&["check", "-", "--time-limit", "50ms"], "");

    let printed = text(&output.stdout);
    assert_eq!(code(&output), Some(3), "{printed}");
    assert!(printed.contains("time limit of 50ms") && printed.contains("--time-limit"));
}

#[test]
#[cfg(target_os = "linux")]
fn memory_limit_ends_the_reading_and_each_history_has_a_result() {
    let dir = tempfile::tempdir().unwrap();
    let write = format!("{INVOKE}\n{OK}\n");
    let read = write.replace("write", "read").replace("\"time\":", "\"time\":1");
    let small = file(&dir, "small.jsonl", &format!("{write}{read}")).display().to_string();
    let junit = dir.path().join("junit.xml").display().to_string();

    let histories = ["check", &small, "-", &small];
    let flags = ["--json", "--junit", &junit, "--memory-limit", "100MB", "--time-limit", "1h"];
    let large_write = write.replace('7', &format!("\"{}\"", "x".repeat(10_000)));
    let output = with_endless_input(&[&histories[..], &flags].concat(), &large_write);

    let printed = text(&output.stdout);
    assert_eq!(code(&output), Some(3), "{printed}");
    let first_verdict = |line| serde_json::from_str::<Value>(line).unwrap()["verdicts"][0].take();
    let verdicts: Vec<Value> = printed.lines().map(first_verdict).collect();
    let words: Vec<&Value> = verdicts.iter().map(|verdict| &verdict["verdict"]).collect();
    assert_eq!(words, ["holds", "unknown", "unknown"]);
    assert!(verdicts[1].to_string().contains("--memory-limit"), "{printed}");

    let junit = fs::read_to_string(junit).unwrap();
    assert!(junit.contains(r#"tests="3" failures="0" errors="2""#), "{junit}");
}

#[test]
fn report_is_not_written_beyond_a_limit() {
    let dir = tempfile::tempdir().unwrap();
    let page = dir.path().join("report.html");

    let history = dir.path().join("long.jsonl");
    fs::write(&history, format!("{}\n{}\n", super::INVOKE, super::OK).repeat(200_000)).unwrap();

    let paths = [&history, &page].map(|path| path.to_str().unwrap());
    let output = super::checker(&["check", paths[0], "--time-limit", "1ms", "-o", paths[1]]);

    assert_eq!(code(&output), Some(3));
    assert!(text(&output.stderr).contains("--time-limit") && !page.exists());
}
