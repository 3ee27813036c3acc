//! Histories of transactions that once got a wrong verdict, or that only a search can decide.

use std::{
    fmt::Write as _,
    sync::{Arc, OnceLock},
    time::Duration,
};

use clap::ValueEnum as _;
use splitbrain_checker::{
    Analysis, CheckResult, Consistency, History, Limits, Options, Verdict, history::Reading,
    limits::Limit,
};

/// A history in which each transaction has a session of its own. Steps are written as in EDN.
fn history(transactions: &[impl AsRef<str>], reading: &Reading) -> History {
    let mut text = String::new();
    for (process, steps) in transactions.iter().enumerate() {
        let steps = steps.as_ref();
        writeln!(text, "{{:process {process}, :type :ok, :f :txn, :value [{steps}]}}").unwrap();
    }
    History::parse(text.as_bytes(), "history.edn", reading).unwrap()
}

fn check_within(history: &History, level: &str, limits: Limits) -> CheckResult {
    let consistency = Some(Consistency::from_str(level, false).unwrap());
    let options = Options { consistency, limits, ..Options::default() };
    Analysis::new(history, None, &options).unwrap().verdicts.remove(0).checked
}

/// The name of the anomaly that violates the level, or else the verdict.
fn verdict(transactions: &[impl AsRef<str>], level: &str) -> String {
    let checked =
        check_within(&history(transactions, &Reading::default()), level, Limits::default());
    match checked.anomalies.first().filter(|anomaly| anomaly.forbidden) {
        Some(anomaly) => anomaly.name.clone(),
        None => checked.verdict.word().to_owned(),
    }
}

const SETUP: &str = "[:w :x 1] [:w :y 1]";

#[test]
fn skews_are_found_on_values_that_a_transaction_wrote() {
    let read_skew = [SETUP, "[:w :x 2] [:w :y 2]", "[:r :x 1] [:r :y 2]"];
    assert_eq!(verdict(&read_skew, "serializable"), "G-single");
    assert_eq!(verdict(&read_skew, "read-atomic"), "fractured-read");
    assert_eq!(verdict(&read_skew, "read-committed"), "holds");

    let write_skew = [SETUP, "[:r :x 1] [:w :y 2]", "[:r :y 1] [:w :x 2]"];
    assert_eq!(verdict(&write_skew, "serializable"), "G2");
    assert_eq!(verdict(&write_skew, "snapshot-isolation"), "holds");
}

#[test]
fn a_snapshot_has_the_causes_of_what_it_shows() {
    let direct = [SETUP, "[:r :y 1] [:w :x 2] [:w :z 1]", "[:r :z 1] [:r :x 1]"];
    assert_eq!(verdict(&direct, "snapshot-isolation"), "G-single");

    let indirect =
        [SETUP, "[:r :y 1] [:w :x 2] [:w :a 1]", "[:r :a 1] [:w :b 1]", "[:r :b 1] [:r :x 1]"];
    assert_eq!(verdict(&indirect, "causal"), "causality-violation");
    assert_eq!(verdict(&indirect, "read-atomic"), "holds");
}

#[test]
fn appends_that_nobody_read_need_an_order_too() {
    let transactions = ["[:r :y []] [:append :x 1]", "[:r :x []] [:append :x 2] [:append :y 3]"];
    assert_eq!(verdict(&transactions, "snapshot-isolation"), "G-single");
}

#[test]
fn repeatable_read_forbids_a_read_that_does_not_repeat() {
    let transactions = ["[:w :x 1]", "[:w :x 2]", "[:r :x 1] [:r :x 2]"];
    assert_eq!(verdict(&transactions, "repeatable-read"), "internal");
}

#[test]
fn a_wrong_read_does_not_hide_a_cycle_of_writes() {
    let transactions = [
        "[:append :x 1] [:append :y 1]",
        "[:append :x 2] [:append :y 2]",
        "[:append :x 3]",
        "[:r :x [1 2]] [:r :y [2 1]]",
        "[:r :x [3]]",
    ];
    assert_eq!(verdict(&transactions, "read-uncommitted"), "G0");
}

#[test]
fn a_dirty_write_is_reported_only_if_reads_prove_it() {
    let interleaved = ["[:w :x 1] [:r :x 2] [:w :x 3]", "[:r :x 1] [:w :x 2]"];
    assert_eq!(verdict(&interleaved, "read-uncommitted"), "G0");

    let dirty_read = ["[:w :x 1] [:w :x 3]", "[:r :x 1] [:w :x 2]"];
    assert_eq!(verdict(&dirty_read, "read-uncommitted"), "holds");
}

#[test]
fn registers_may_begin_with_a_value() {
    let reading = Reading { initial: 0.into(), ..Reading::default() };
    let verdict = |transactions: &[&str]| {
        check_within(&history(transactions, &reading), "serializable", Limits::default()).verdict
    };
    assert!(verdict(&["[:r :x 0] [:w :x 1]", "[:r :x 1] [:r :y 0]"]).holds());
    assert!(verdict(&["[:r :x 0] [:w :x 1]", "[:r :x 0] [:w :x 2]"]).is_violated());
    assert!(verdict(&["[:w :x 1]", "[:r :y nil]"]).is_violated());
}

/// Two writers of x and two of y, each with one reader. The readers of each key have also seen both
/// writers of the other. No single order of two writes gives a cycle, but each pair of orders does.
fn without_a_forced_choice() -> Vec<String> {
    let mut transactions = Vec::new();
    for (key, other) in [("x", "y"), ("y", "x")] {
        for value in 1..=2 {
            transactions.push(format!("[:w :{key} {value}] [:w :{key}{value} 1]"));
            transactions.push(format!("[:r :{key} {value}] [:r :{other}1 1] [:r :{other}2 1]"));
        }
    }
    transactions
}

#[test]
fn the_search_refutes_what_pruning_cannot() {
    let mut transactions = without_a_forced_choice();
    transactions.extend((0..50).map(|key| format!("[:r :x1 1] [:w {key} 1]")));

    let history = history(&transactions, &Reading::default());
    for level in ["serializable", "snapshot-isolation"] {
        let Verdict::Violated(evidence) = check_within(&history, level, Limits::default()).verdict
        else {
            panic!("{level} is not violated");
        };
        assert_eq!(evidence.events.len(), 8, "{evidence}");
        assert!(evidence.premises.iter().any(|line| line.starts_with("suppose")), "{evidence}");
    }
}

#[test]
fn a_search_without_time_has_no_verdict() {
    let history = history(&without_a_forced_choice(), &Reading::default());
    let limits = Limits { time: Duration::ZERO, ..Limits::default() };
    assert!(check_within(&history, "serializable", limits).verdict.is_unknown());
}

/// Regression: the search went on after the check as a whole had reached a limit.
#[test]
fn a_search_stops_at_a_limit_of_the_whole_check() {
    let history = history(&without_a_forced_choice(), &Reading::default());
    for level in ["serializable", "strong-session-serializable"] {
        for limit in [Limit::Time, Limit::Memory] {
            let limits = Limits { reached: Arc::new(OnceLock::from(limit)), ..Limits::default() };
            let verdict = check_within(&history, level, limits).verdict;
            assert!(
                verdict.is_unknown() && verdict.to_string().contains(limit.flag()),
                "{verdict}"
            );
        }
    }
}

/// Regression: a fractured read was listed again, as an allowed G-single.
#[test]
fn a_forbidden_cycle_is_not_listed_as_allowed() {
    let fractured = [SETUP, "[:r :x 1] [:r :y nil]"];
    let write_skew = ["[:r :a nil] [:w :b 1]", "[:r :b nil] [:w :a 1]"];
    let history = history(&[fractured, write_skew].concat(), &Reading::default());

    let checked = check_within(&history, "read-atomic", Limits::default());
    let names: Vec<_> = checked.anomalies.iter().map(|anomaly| &anomaly.name).collect();
    assert_eq!(names, ["fractured-read", "G2"]);
    assert!(checked.ruled_out.iter().any(|level| level == "snapshot-isolation"));
}
