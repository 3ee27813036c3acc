//! Every format gives the same history, is read as its tool reads it, and refuses bad input with
//! one line.

use std::{fs, process::Output};

use super::{checker, code, file, text};
use crate::snapshot::assert_reason;

fn check(content: &str, flags: &[&str]) -> Output {
    let dir = tempfile::tempdir().unwrap();
    checker(&[&["check", file(&dir, "history", content).to_str().unwrap()], flags].concat())
}

/// Operations of one process after the other: f, argument, outcome, result.
fn jsonl(operations: &[(&str, &str, &str, &str)]) -> String {
    let line = |process, kind, f, value| {
        format!("{{\"process\":{process},\"type\":\"{kind}\",\"f\":\"{f}\",\"value\":{value}}}\n")
    };
    let operation = |(process, &(f, input, kind, output))| {
        line(process, "invoke", f, input) + &line(process, kind, f, output)
    };
    operations.iter().enumerate().map(operation).collect()
}

const WRITE: (&str, &str, &str, &str) = ("write", "1", "ok", "1");

#[test]
fn every_spelling_of_edn_and_of_logs_is_recognised() {
    let maps = r#"{:process 0, :type :invoke, :f :read, :node "n1", :time #inst "2020-01-01T00:00:00Z", :version #inst "2020"}
        ; A comment, with a " in it.
        #_{:discarded true}
        #jepsen.history.Op{:process :nemesis, :type :info, :f :start, :value {"n1" #{"n2"}}}
        {:process 0, :type :ok, :f :read, :value "\u00e9\b\"", :error #object[Foo 0x1f "x"], :n [1N ##NaN #"\d" #'a/b #<Foo bar>]}"#;

    let log = "0\t:invoke\t:read\tnil\n:nemesis\t:info\t:start\t[any {text\n0\t:ok\t:read\t3\n";
    let prefixed =
        log.lines().map(|line| format!("INFO [2020-01-01] worker 0 - jepsen.util {line}\n"));
    let prefixed = format!(
        "INFO [2020-01-01] jepsen.core - Running\n{{:name 1,\n :type :ok}}\n\tat a.b(c:1)\n{}",
        prefixed.collect::<String>()
    );

    for content in [maps, &format!("[{maps}]"), &format!("\u{feff};\n({maps})\n"), log, &prefixed] {
        let output = check(content, &["--model", "register"]);
        assert!(text(&output.stdout).contains("which no client wrote"), "{content}: {output:?}");
    }
}

#[test]
fn flags_change_the_reading_and_the_output_names_it() {
    let nil = jsonl(&[WRITE, ("read", "null", "ok", "null")]);
    let cas = jsonl(&[WRITE, ("cas", "[1,2]", "fail", "[1,2]")]);
    let zero = jsonl(&[("read", "null", "ok", "0"), WRITE]);
    let pairs = jsonl(&[
        ("write", "[1,5]", "ok", "null"),
        ("write", "[2,6]", "ok", "null"),
        ("read", "null", "ok", "[1,5]"),
    ]);

    for (history, flags, expected, said) in [
        (&nil, &[][..], 1, "--set nil_read=absent"),
        (&nil, &["--set", "nil_read=any"], 3, "--set nil_read=any"),
        (&cas, &[], 3, "--set failed_cas=did-not-happen"),
        (&cas, &["--set", "failed_cas=mismatch"], 1, "--set failed_cas=mismatch"),
        (&zero, &[], 1, "model: register, inferred"),
        (&zero, &["--set", "initial=0"], 0, "holds"),
        (&pairs, &["--set", "keys=independent"], 0, "--set keys=independent"),
        (&pairs, &["--set", "keys=none"], 1, "violated"),
    ] {
        let output = check(history, flags);
        assert_eq!(code(&output), Some(expected), "{flags:?}: {output:?}");
        assert!(text(&output.stdout).contains(said), "{flags:?}: {output:?}");
    }

    assert_reason(&text(&check(&pairs, &[]).stderr));
}

#[test]
fn converted_histories_keep_their_verdicts_with_the_flags_that_are_named() {
    for (path, verdict) in super::of_models() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["converted.jsonl", "converted.edn"] {
            let converted = dir.path().join(name).display().to_string();
            let note = text(&checker(&["check", path.to_str().unwrap(), "-o", &converted]).stderr);
            assert_eq!(
                fs::read_to_string(&converted).unwrap().starts_with("{:"),
                name.ends_with("edn")
            );

            let flags =
                note.split_whitespace().filter(|word| *word == "--set" || word.contains('='));
            let output =
                checker(&["check", &converted].into_iter().chain(flags).collect::<Vec<_>>());
            let words = ["holds", "violated", "", "unknown"];
            assert_eq!(
                words[code(&output).unwrap() as usize],
                verdict,
                "{}: {output:?}",
                path.display()
            );
        }
    }
}

#[test]
fn conversion_that_would_make_two_values_equal_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    for (one, other) in [(":a", "\"a\""), ("{1 2}", "{\"1\" 2}"), ("1.00000000000000000001M", "1")]
    {
        let line = |process, value| {
            format!("{{:process {process}, :type :invoke, :f :write, :value {value}}}")
        };
        let path = file(&dir, "history.edn", &(line(0, one) + &line(1, other)));
        let converted = dir.path().join("history.jsonl");
        let output = checker(&["check", path.to_str().unwrap(), "-o", converted.to_str().unwrap()]);
        assert_eq!(code(&output), Some(2), "{one}");
        assert!(!converted.exists());
    }
}

#[test]
fn invalid_input_gets_a_one_line_error_with_its_location() {
    let good = jsonl(&[WRITE]);
    let edn = "{:process 0, :type :invoke, :f :read}\n";
    let txn = |steps| ("txn", steps, "ok", steps);
    for (content, expected) in [
        (format!("{good}{edn}"), "line 3:"),
        (format!("{edn}{good}"), "line 2:"),
        (format!("[{edn}"), "the file ends inside its list of events"),
        (format!("{edn}{}", &edn[..20]), "line 2:"),
        (format!("[{}]", good.replace("}\n{", "},{").replace("\"ok", "\"fine")), "line 1:"),
        (format!("[{}]{good}", good.replace("}\n{", "},{")), ""),
        ("0 :invoke :read nil\n{\"process\":0}\n".to_owned(), "line 2:"),
        (
            format!(
                "{{:process 0 :type :invoke :f :write :value {}}}",
                "[".repeat(9999) + &"]".repeat(9999)
            ),
            "",
        ),
        ("0 :invoke :write hello world\n".to_owned(), "line 1:"),
        ("0 :invoke :read nil\nhello\n".to_owned(), "line 2:"),
        (jsonl(&[("write", "123456789012345678901", "ok", "null")]), ""),
        (good.replace("0,", "\"a\","), "line 1:"),
        (
            good.replace("\"invoke\"", "\"invoke\",\"session\":1")
                .replace("\"ok\"", "\"ok\",\"session\":2"),
            "session",
        ),
        (good.replace(",\"value\":1", ""), "line 1:"),
        (good.replace("\"f\"", "\"f\":1,\"f\""), "line 1:"),
        (jsonl(&[("write", "1", "ok", "2")]), "line 2:"),
        (jsonl(&[("cas", "1", "ok", "1")]), "line 1:"),
        (jsonl(&[("read", "[1,null]", "ok", "[1,1]"), WRITE]), "line 3:"),
        (good.replace("\"f\"", "\"key\":1,\"f\"") + &good, "line 3:"),
        (jsonl(&[WRITE, ("acquire", "null", "ok", "null")]), "line 3:"),
        (jsonl(&[("add", "1", "ok", "1")]), "--model"),
        (jsonl(&[txn(r#"[["w",1,1]]"#), txn(r#"[["w",1,1]]"#)]), "line 3:"),
        (jsonl(&[txn(r#"[["append",1,1],["r",1,1]]"#)]), "line 1:"),
    ] {
        let output = check(&content, &[]);
        let error = text(&output.stderr);
        assert_eq!((code(&output), error.lines().count()), (Some(2), 1), "{expected}: {output:?}");
        assert!(error.contains("history") && error.contains(expected), "{expected}: {error}");
        assert_reason(&error);
    }
}

#[test]
fn field_of_a_wrong_type_is_an_error_only_if_a_check_needs_it() {
    let history = jsonl(&[WRITE, ("read", "null", "ok", "1")]);
    let history = history.replace("\"f\"", "\"version\":\"v1\",\"f\"");
    assert_eq!(code(&check(&history, &[])), Some(0));

    let output = check(&history, &["--check", "monotonic_writes"]);
    assert_reason(&text(&output.stderr));
}

#[test]
fn nothing_holds_without_a_completed_operation() {
    for (f, value) in [
        ("write", "1"),
        ("acquire", "null"),
        ("transfer", "null"),
        ("txn", "[]"),
        ("append", "\"a\""),
    ] {
        assert_eq!(code(&check(&jsonl(&[(f, value, "info", value)]), &[])), Some(3), "{f}");
    }
}

#[test]
fn control_characters_are_escaped() {
    let evil = r#""\u001b[2J\u009b\n""#;
    let history = jsonl(&[("read", "null", "ok", evil)])
        .replace("\"f\"", &format!("\"key\":{evil},\"error\":{evil},\"f\""));
    for flags in [&[][..], &["--json"], &["--model", "counter"]] {
        let output = check(&history, flags);
        let printed = text(&output.stdout) + &text(&output.stderr);
        assert!(printed.contains("[2J") && !printed.contains(['\u{1b}', '\u{9b}']), "{printed}");
    }
}
