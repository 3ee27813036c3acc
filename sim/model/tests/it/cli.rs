//! Command line for use in scripts: exit codes, machine-readable output, and one clear line for
//! each invalid input.

use std::fs;
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Output};

use serde_json::Value;

fn model(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_model")).args(arguments).output().expect("the program starts")
}

/// Bounds that are explored within moments.
const TINY: [&str; 8] = ["--writes", "1", "--epochs", "2", "--crashes", "0", "--rollbacks", "0"];

fn check(more: &[&str]) -> Output {
    model(&[&["check"], &TINY[..], more].concat())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn passing_check_exits_with_0_and_lists_unreached_milestones() {
    let output = check(&[]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");

    let out = text(&output.stdout);
    assert!(out.contains("3 voters, Q = 2, E = 2, fencing = epoch"), "{out}");
    assert!(out.contains("no lost write                               holds"), "{out}");
    assert!(out.contains("a suffix is truncated                       reached"), "{out}");
    assert!(
        out.contains("a rollback succeeds                         not within these bounds"),
        "{out}"
    );
    assert!(out.contains("\ncomplete: "), "{out}");
}

#[test]
fn unfenced_protocol_loses_a_write_and_prints_the_shortest_trace() {
    let output = check(&["--fencing", "none"]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");

    let out = text(&output.stdout);
    assert!(
        out.contains("no lost write                               VIOLATED at step 9"),
        "{out}"
    );
    assert!(out.contains("VIOLATED: no lost write ("), "{out}");
    assert!(out.contains("\n  1  n2 receives from n1 (e1): Prepare"), "{out}");
    assert!(out.contains("* the write of 1 is acknowledged as e1.o1"), "{out}");
    assert!(
        out.contains(">>   VIOLATED: no lost write (e1.o1=1 was acknowledged, and the writer n3"),
        "{out}"
    );
}

#[test]
fn json_trace_and_svg_are_written() {
    let dir = tempfile::tempdir().unwrap();
    let (trace, svg) = (dir.path().join("trace.json"), dir.path().join("trace.svg"));
    let files = ["--trace", trace.to_str().unwrap(), "--svg", svg.to_str().unwrap()];
    let output = check(&[&["--fencing", "none", "--json"], &files[..]].concat());

    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let all: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(all["outcome"], "violated");
    let one = &all["explorations"][0];
    assert_eq!(one["complete"], false);
    assert_eq!(one["bounds"]["fencing"], "none");
    assert!(one["states"].as_u64() > one["unique"].as_u64());

    let always = one["always"].as_array().unwrap();
    let lost = always.iter().find(|one| one["property"] == "no lost write").unwrap();
    assert_eq!((&lost["verdict"], &lost["steps"]), (&"violated".into(), &9.into()));

    let written: Value = serde_json::from_slice(&fs::read(trace).unwrap()).unwrap();
    assert_eq!(written["steps"], lost["trace"]);
    assert_eq!(written["bounds"]["fencing"], "none");
    let last = &written["steps"][8];
    assert_eq!(last["step"], 9);
    assert_eq!(last["members"].as_array().map(Vec::len), Some(3));
    assert!(
        last["broken"].as_array().unwrap().iter().any(|one| one["property"] == "no lost write")
    );

    assert_eq!(one["sometimes"][0]["property"], "an election rolls a prepared entry forward");
    assert!(fs::read_to_string(svg).unwrap().starts_with("<svg "));
}

/// Regression: a violation replaced any file.
#[test]
fn result_replaces_only_an_earlier_one() {
    let dir = tempfile::tempdir().unwrap();
    for flag in ["--trace", "--svg", "--scenario"] {
        let file = dir.path().join(flag);
        let flags = ["--fencing", "none", "--property", "committed-stays", flag];
        let code = || check(&[&flags[..], &[file.to_str().unwrap()]].concat()).status.code();
        assert_eq!([code(), code()], [Some(1); 2], "{flag}");

        fs::write(&file, "mine").unwrap();
        assert_eq!(code(), Some(2), "{flag}");
        assert_eq!(fs::read_to_string(&file).unwrap(), "mine");
    }
}

#[test]
fn property_flag_checks_only_that_property() {
    let output = check(&["--fencing", "none", "--property", "committed-stays"]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let out = text(&output.stdout);
    assert!(out.contains("VIOLATED at step 7") && !out.contains("no lost write"), "{out}");
}

#[test]
fn bad_clocks_violate_only_linearizability() {
    let output = check(&["--bad-clocks"]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let out = text(&output.stdout);
    assert_eq!(out.matches("VIOLATED at step ").count(), 1, "{out}");
    assert!(out.contains("a lease read at n1 does not show"), "{out}");
}

#[test]
fn timeout_exits_with_3() {
    let output =
        model(&["check", "--preset", "deep", "--voters", "3", "--quorum", "2", "--timeout", "1s"]);
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    let out = text(&output.stdout);
    assert!(out.contains("no violation so far") && out.contains("INCOMPLETE"), "{out}");
}

#[test]
fn bad_bounds_get_one_clear_line() {
    let line = |arguments: &[&str]| {
        let output = model(arguments);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(output.stdout.is_empty(), "{output:?}");
        let err = text(&output.stderr);
        assert_eq!(err.lines().count(), 1, "{err}");
        err.trim_end().to_owned()
    };

    let bad = |arguments: &[&str]| line(&[&["check"], arguments].concat());
    assert_eq!(bad(&["--quorum", "4"]), "error: --quorum is 4; allowed: 1 to 3");
    assert_eq!(bad(&["--quorum", "0"]), "error: --quorum is 0; allowed: 1 to 3");
    assert_eq!(bad(&["--voters", "6"]), "error: --voters is 6; allowed: 1 to 5");
    assert_eq!(bad(&["--writes", "10"]), "error: --writes is 10; allowed: 0 to 9");
    assert_eq!(
        bad(&["--epochs", "1"]),
        "error: --rollbacks has no effect without a second epoch (--epochs 2)"
    );
    assert_eq!(
        bad(&["--bad-clocks", "--lost-sessions", "0"]),
        "error: --bad-clocks has no effect without a lost session (--lost-sessions 1)"
    );

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let refused = line(&["play", "--port", &port]);
    assert!(refused.starts_with(&format!("error: port {port} is in use: ")), "{refused}");

    assert_eq!(
        line(&["play", "--trace", "/no/such/file"]),
        "error: cannot read /no/such/file: No such file or directory (os error 2)"
    );
    let no_trace = line(&["play", "--trace", env!("CARGO_MANIFEST_PATH")]);
    assert!(no_trace.starts_with("error: invalid trace file: "), "{no_trace}");

    let nowhere =
        bad(&[&TINY[..], &["--fencing", "none", "--svg", "/no/such/directory/a.svg"]].concat());
    assert!(nowhere.starts_with("error: cannot write /no/such/directory/a.svg: "), "{nowhere}");
}

#[test]
fn invalid_value_of_flag_is_refused_with_allowed_values() {
    for (flag, value, expected) in [
        ("--threads", "0", "0 is not in 1..=1024"),
        ("--timeout", "soon", "expected a duration such as 90s, 10m or 2h"),
        ("--property", "no-such", "the properties are one-writer-per-epoch, "),
    ] {
        let output = check(&[flag, value]);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        let first = text(&output.stderr).lines().next().unwrap().to_owned();
        let is_named = first.contains(flag) && first.contains(value);
        assert!(is_named && first.contains(expected), "{first}");
    }
}

#[test]
fn installed_program_prints_commands_without_cargo() {
    for arguments in ["--version", "--help", "check --help", "reshard --help", "play --help"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_model"));
        command.arg0("bin/splitbrain-model").args(arguments.split(' '));

        let printed = String::from_utf8(command.output().unwrap().stdout).unwrap();
        assert!(printed.contains("splitbrain-model") && !printed.contains("cargo"), "{printed}");
    }
}
