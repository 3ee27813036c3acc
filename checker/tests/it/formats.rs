//! The files of Maelstrom, Jepsen's `kafka`, Elle, Plume and AWDIT are read as these tools mean
//! them, and nothing holds without an observation.

use std::fmt::Write as _;

use clap::ValueEnum as _;
use splitbrain_checker::{
    Analysis, History, ModelName, Options, Reading, Value,
    format::{Output, convert},
};

fn parse(text: &str) -> History {
    History::parse(text.as_bytes(), "history", &Reading::default()).unwrap()
}

/// The model, the reading, the verdicts and the notes as text; or else the error.
fn report(text: &str, model: Option<ModelName>) -> String {
    let options = Options { model, ..Options::default() };
    let history = History::parse(text.as_bytes(), "history", &Reading::default());
    let analysis = match history.and_then(|history| Analysis::new(&history, None, &options)) {
        Ok(analysis) => analysis,
        Err(error) => return error.to_string(),
    };

    let mut report = format!("model {}\n{}\n", analysis.model, analysis.reading.join("\n"));
    for named in analysis.verdicts {
        let notes = named.checked.notes.join("\n");
        writeln!(report, "{} {}\n{notes}", named.guarantee, named.checked.verdict).unwrap();
    }
    report
}

#[track_caller]
fn assert_reports(text: &str, model: Option<ModelName>, part: &str) {
    let report = report(text, model);
    assert!(report.contains(part), "expected {part:?} for\n{text}\n{report}");
}

/// An `ok` operation in EDN. Further fields may follow the name `f`.
fn ok(process: u64, f: &str, input: &str, output: &str) -> String {
    format!(
        "{{:process {process}, :type :invoke, :f :{f}, :value {input}}}\n\
         {{:process {process}, :type :ok, :f :{f}, :value {output}}}\n"
    )
}

/// Regression: Maelstrom records the whole reply, and every echo was called wrong.
#[test]
fn echo_is_the_field_of_the_reply() {
    let echo = |reply| ok(0, "echo", "\"hi\"", reply);
    assert_reports(&echo(r#"{:type "echo_ok", :echo "hi"}"#), None, "echo holds");
    assert_reports(&echo(r#"{:type "echo_ok", :echo "ho"}"#), None, "echoed \"ho\"");
    assert_reports(&echo(r#"{:type "echo_ok"}"#), None, "echo violated");
}

/// Regression: a stale read of Maelstrom's counter was called too low.
#[test]
fn final_read_of_each_process_counts_and_earlier_reads_may_be_stale() {
    let counter = |first, second| {
        let last = |process, sum| ok(process, "read, :final? true", "nil", sum);
        [ok(0, "add", "2", "2"), ok(1, "read", "nil", "0"), last(0, first), last(1, second)]
            .concat()
    };
    assert_reports(&counter("2", "2"), Some(ModelName::PnCounter), "final_count holds");
    assert_reports(&counter("2", "2"), None, "pass --model pn-counter if so");
    assert_reports(&counter("0", "2"), None, "the node of process 0 ends with 0");
    assert_reports(&counter("2", "2"), Some(ModelName::Counter), "too-low");
}

#[test]
fn set_with_a_pause_before_its_last_reads_fits_two_models() {
    let set = |first| {
        let late = |process, result| ok(process, "read, :time 11000000000", "nil", result);
        [ok(0, "add, :time 1000", "7", "7"), late(1, first), late(0, "[7]")].concat()
    };
    assert_reports(&set("[7]"), None, "set holds");
    assert_reports(&set("[7]"), Some(ModelName::Broadcast), "all_nodes_converge holds");

    assert_reports(&set("[]"), None, "fit both set and broadcast; pass --model");
    assert_reports(&set("[]"), Some(ModelName::Set), "--set forbid_stale=false");
    assert_reports(&set("[]"), Some(ModelName::Broadcast), "all_nodes_converge violated");
}

#[test]
fn error_of_maelstrom_is_a_claim_about_the_key() {
    let history = ok(0, "write", "[0 1]", "[0 1]")
        + "{:process 1, :type :invoke, :f :read, :value [0 nil]}\n\
           {:process 1, :type :fail, :f :read, :value [0 nil], :error [:key-does-not-exist nil]}\n";
    assert_reports(&history, Some(ModelName::LinKv), "truthful_errors violated");
}

#[test]
fn consumer_continues_where_its_last_poll_ended() {
    let send = |offset: u64| {
        ok(0, "send", &format!("[[:send 9 {offset}]]"), &format!("[[:send 9 [{offset} {offset}]]]"))
    };
    let poll = |process, offsets: &[u64]| {
        let messages: Vec<_> = offsets.iter().map(|at| format!("[{at} {at}]")).collect();
        ok(process, "poll", "[[:poll]]", &format!("[[:poll {{\"9\" [{}]}}]]", messages.join(" ")))
    };
    let assign = |f, keys| ok(1, f, keys, keys);
    let rewind = assign("assign, :seek-to-beginning? true", "[9]");
    let start = [send(0), send(1), send(2), assign("assign", "[9]"), poll(1, &[0])].concat();

    for (rest, part) in [
        (vec![poll(1, &[1, 2])], "consistent_log holds"),
        (vec![], "not checked: 2 messages"),
        (vec![poll(1, &[2])], "lost"),
        (vec![poll(2, &[1]), poll(1, &[2])], "poll-skips"),
        (vec![poll(1, &[0])], "poll-goes-back"),
        (vec![assign("assign", "[8 9]"), poll(1, &[0])], "poll-goes-back"),
        (vec![assign("assign", "[8]"), assign("assign", "[9]"), poll(1, &[0])], "log holds"),
        (vec![assign("subscribe", "[9]"), poll(1, &[0]), poll(1, &[0])], "log holds"),
        (vec![rewind.clone(), poll(1, &[0, 1, 2])], "log holds"),
        (vec![rewind.clone(), poll(1, &[0, 1])], "never-polled"),
        (vec![rewind.clone(), ok(1, "poll", "[[:poll]]", "[[:poll]]")], "not checked: 2"),
        (vec![poll(1, &[1, 2, 3])], "invented"),
        (
            vec![ok(2, "txn", "[[:poll] [:send 9 7]]", "[[:poll {}] [:send 9 [2 7]]]")],
            "shared-offset",
        ),
        (vec![ok(2, "send", "[[:send 9]]", "nil")], "line 12: the field value is null"),
        (vec![ok(2, "send", "[[:send 9]]", "[[:send 9]]")], "line 11: the field value"),
        (vec![ok(2, "send", "[[:send 9 3]]", "[[:send 9 3]]")], "line 12: the field value"),
    ] {
        assert_reports(&(start.clone() + &rest.concat()), None, part);
    }
}

/// Regression: Elle's `[:r k]` was refused.
#[test]
fn read_without_a_value_is_a_read_of_nil() {
    let whole = parse(r#"{"type":"ok","value":[["r",1,null],["w",1,2]]}"#);
    let short = parse(r#"{"type":"ok","value":[["r",1],["w",1,2]]}"#);
    assert_eq!(short.operations()[0].output(), whole.operations()[0].output());

    let keyed = parse(&ok(0, "txn", "[7 [[:r 1]]]", "[7 [[:r 1 2]]]"));
    assert_eq!(keyed.operations()[0].input().to_string(), "[[:r,1,null]]");
}

/// The process, the outcome and the steps of each transaction, and the initial value.
fn transactions(text: &str) -> (Vec<String>, Value) {
    let history = parse(text);
    let lines = history.operations().iter().map(|operation| {
        format!("{} {} {}", operation.process(), operation.outcome(), operation.input())
    });
    let (_, reading) =
        convert(text.as_bytes(), "history", Output::Edn, &Reading::default()).unwrap();
    (lines.collect(), reading.initial)
}

#[test]
fn steps_of_plume_are_grouped_by_transaction() {
    let (lines, initial) = transactions(
        "r(1,0,4,0)\nw(1,5,2,1)\r\n\nw(2,6,4,0)\nr(1,9,0,-1)\nw(1,7,0,-1)\nw(1,8,0,-1)",
    );
    let expected =
        ["4 ok [[:r,1,0],[:w,2,6]]", "2 ok [[:w,1,5]]", "0 fail [[:w,1,7]]", "0 fail [[:w,1,8]]"];
    assert_eq!(lines, expected);
    assert_eq!(initial, Value::Int(0));
}

#[test]
fn file_of_plume_may_write_the_initial_values_itself() {
    let (lines, initial) = transactions("r(1,0,0,0)\nr(2,0,0,0)\nw(1,0,1,1)\n");
    assert_eq!(lines, ["0 ok [[:r,1,0],[:r,2,null]]", "1 ok [[:w,1,0]]"]);
    assert_eq!(initial, Value::Null);
}

#[test]
fn lines_of_awdit_end_transactions_and_sessions() {
    let (lines, initial) = transactions("w 1 0\nw 2 0\n---\nr 1 0\n===\nr 2 0\n");
    assert_eq!(lines, ["0 ok [[:w,1,0],[:w,2,0]]", "0 ok [[:r,1,0]]", "1 ok [[:r,2,0]]"]);
    assert_eq!(initial, Value::Null);
}

#[test]
fn bad_step_is_named_with_its_line_and_field() {
    for (text, part) in [
        ("w(1,1,0,0)\nw(x,1,0,0)\n", "history, line 2: the field key is \"x\""),
        ("w(1,1,0,0)\nw(1,,0,0)\n", "history, line 2: the field value"),
        ("w(1,1,-1,0)\n", "history, line 1: the field session"),
        ("w(1,1,0,-2)\n", "history, line 1: the field transaction"),
        ("w(1,1,0,0)\nx(1,1,0,-1)\n", "history, line 2: the field f"),
        ("w(1,1,0)\n", "history, line 1: this is not a line of Plume's format"),
        ("w(1,1,0,0)\nw(1,2", "history, line 2: the file is truncated"),
        ("w 1 1\n--\nr 1\n", "history, line 3: this is not a line of AWDIT's format"),
    ] {
        assert_reports(text, None, part);
    }
}

#[test]
fn nothing_holds_without_an_observation() {
    for &model in ModelName::value_variants() {
        let (f, input, outcome, output) = match model {
            ModelName::Register | ModelName::CasRegister | ModelName::LinKv => {
                ("write", "1", "ok", "1")
            }
            ModelName::Kv => ("append", "\"a\"", "ok", "\"a\""),
            ModelName::Mutex => ("acquire", "nil", "fail", "nil"),
            ModelName::Set | ModelName::Counter | ModelName::Broadcast | ModelName::PnCounter => {
                ("add", "1", "ok", "1")
            }
            ModelName::Bank => ("transfer", "nil", "ok", "nil"),
            ModelName::Queue => ("enqueue", "1", "fail", "1"),
            ModelName::ListAppend => ("txn", "[[:append 1 1]]", "ok", "[[:append 1 1]]"),
            ModelName::RwRegister => ("txn", "[[:w 1 1]]", "ok", "[[:w 1 1]]"),
            ModelName::Echo => ("echo", "1", "info", "1"),
            ModelName::UniqueIds => ("generate", "nil", "fail", "nil"),
            ModelName::Kafka => ("send", "[1 1]", "fail", "nil"),
        };
        let history = ok(0, f, input, output).replace(":ok", &format!(":{outcome}"));
        let report = report(&history, Some(model));

        // An echo that gets no reply is a violation, as in Maelstrom.
        let word = if model == ModelName::Echo { " violated" } else { " unknown" };
        assert!(report.contains(word) && !report.contains(" holds"), "{report}");
    }

    let blind = ok(0, "read", "nil", "nil") + &ok(0, "write", "1", "1");
    assert_reports(&blind, None, "linearizable unknown: nothing was observed: every read");
}

/// Jepsen takes the time of an event before it writes the line, so its lines are the better order.
#[test]
fn lagging_times_do_not_reorder_one_log_of_jepsen() {
    let history = "{:process 0, :type :invoke, :f :write, :value 1, :time 10}\n\
                   {:process 1, :type :invoke, :f :write, :value 2, :time 11}\n\
                   {:process 0, :type :ok, :f :write, :value 1, :time 30}\n\
                   {:process 2, :type :invoke, :f :get, :value nil, :time 29}\n\
                   {:process 2, :type :ok, :f :get, :value nil, :time 40}\n";
    assert_reports(history, None, "linearizable violated");
    assert_reports(history, None, "their times contradict that order at line 4");

    // No lag explains a read that ends before the write begins.
    let joined = history.replace(":time 29", ":time 2").replace(":time 40", ":time 3");
    assert_reports(&joined, None, "linearizable holds");
}

/// Regression: a check that ended at a limit could print a `holds` that it would have withdrawn.
#[test]
fn interim_verdicts_do_not_hold_without_an_observation_or_a_certain_model() {
    let late_read = |process, result| ok(process, "read, :time 11000000000", "nil", result);
    let ambiguous = [ok(0, "add, :time 1000", "7", "7"), late_read(1, "[]"), late_read(0, "[7]")];

    for text in [ok(0, "write", "1", "1"), ambiguous.concat()] {
        let options = Options::default();
        drop(Analysis::new(&parse(&text), None, &options));

        let interim = options.interim.verdicts();
        assert!(!interim.iter().any(|named| named.checked.verdict.holds()), "{interim:?}");
    }
}

/// Regression: the evidence had only the last add, and did not say so.
#[test]
fn evidence_of_a_counter_has_all_adds_or_their_number() {
    let counter =
        |adds| ok(0, "add", "1", "1").repeat(adds) + &ok(1, "read, :final? true", "nil", "0");
    for model in [Some(ModelName::Counter), Some(ModelName::PnCounter)] {
        assert_eq!(report(&counter(3), model).matches("add 1  ok").count(), 3);
        assert_reports(&counter(100), model, "of 100 adds");
    }
}

/// Regression: after a read, a single add counted as its own repetition.
#[test]
fn only_a_repeated_add_implies_a_counter() {
    let history = |adds| {
        ok(0, "read", "nil", "nil").replace(":ok", ":fail") + &ok(0, "add", "1", "1").repeat(adds)
    };
    assert_reports(&history(1), None, "fit both set and counter");
    assert_reports(&history(2), None, "model counter");
}
