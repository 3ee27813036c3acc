//! Report of a run: what a reader learns from the page, for valid and for invalid input, and the
//! size of the page.

pub(crate) mod split_brain;

use ::report::{Run, diagram_svg, page, trace};
use serde::Serialize;
use serde_json::Value;
use splitbrain_checker::{Options, Reading};

fn run_of(history: &str, events: Option<&str>) -> Run {
    let events = events.map(|events| (events.as_bytes(), "events.jsonl"));
    let reading = Reading::default();
    let options = Options::default();
    Run::parse(history.as_bytes(), "history.jsonl", events, &reading, &options).expect("a run")
}

fn page_of(history: &str) -> String {
    page(&run_of(history, None))
}

/// Data of the page's script.
fn data(page: &str) -> Value {
    let (_, rest) = page.split_once("type=\"application/json\">").expect("the data");
    let (data, _) = rest.split_once("</script>").expect("the end of the data");
    serde_json::from_str(data).expect("JSON")
}

fn outcomes(page: &str) -> Value {
    data(page)["operations"]["outcome"].clone()
}

fn lines<T: Serialize>(events: &[T]) -> String {
    let line = |event| serde_json::to_string(event).expect("JSON") + "\n";
    events.iter().map(line).collect()
}

const WRITE: &str = r#"{"process":1,"type":"invoke","f":"write","key":"a","value":7,"time":1}
{"process":1,"type":"ok","f":"write","key":"a","value":7,"time":2}
"#;

#[test]
fn page_explains_a_stale_read_at_a_replaced_writer() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let run = split_brain::read(dir.path());
    let page = page(&run).replace("<wbr>", "");
    for expected in [
        "n2 replaced n1 as the writer of shard 0 at 5.000 s. But n1 continued as the writer of epoch 1: until 10.000 s it \
         answered 1 read.",
        "client 1 read 1 from key a at 10.000 s, after the write of 2 to key a had been acknowledged to client 2 at 7.000 s",
        "n1 had been replaced: n2 had been the writer since 5.000 s",
        "n1 is paused",
        "class=\"misfit\"",
    ] {
        assert!(page.contains(expected), "{expected}");
    }
    assert_eq!(outcomes(&page), serde_json::json!([0, 2, 0, 1, 0]));
    assert!(page.contains("splitbrain check") && !page.contains("splitbrain replay"));

    let diagram = diagram_svg(&run).expect("there are messages");
    assert_eq!(diagram.matches("Seal").count(), 2, "sent at the same time");
    assert!(diagram.contains(">900 ms later<"), "a gap does not look like a timestamp");
    assert!(
        diagram.contains("Prepare 2")
            && diagram.contains("stroke=\"var(--violated)\" stroke-width=\"3\"")
    );
}

#[test]
fn invalid_history_gets_its_timeline_with_the_error() {
    let cut = page_of(&WRITE.repeat(2)[..WRITE.len() + 40]);
    assert!(cut.contains("line 3: the file is truncated in the middle of this line"));
    assert_eq!(outcomes(&cut), serde_json::json!([0]));

    let unsupported = page_of(&WRITE.replace("\"write\"", "\"swap\""));
    assert!(unsupported.contains("line 1: the field f is &quot;swap&quot;"));
    assert_eq!(outcomes(&unsupported), serde_json::json!([0]));

    let reply_alone = page_of(WRITE.lines().last().expect("a line"));
    assert!(reply_alone.contains("its invoke is missing"));

    assert!(page_of("").contains("<h1"));
    let valid = page_of(WRITE);
    assert!(valid.contains("1 operation: 1 ok"));
    assert!(!valid.contains("node down or paused"), "no nodes are known");
}

#[test]
fn history_without_times_is_shown_in_its_order() {
    let page =
        page_of(&WRITE.replace("\"time\":1", "\"time\":0").replace("\"time\":2", "\"time\":0"));
    let data = data(&page);
    assert_eq!(data["clock"]["unit"], "event");
    assert_eq!(data["operations"]["length"], serde_json::json!([1]));
    assert!(!page.contains("id=\"rates\""));
}

#[test]
fn texts_are_harmless_and_short() {
    let script = "</script><script>alert(1)</script><b>";
    let page = page_of(&WRITE.replace("\"a\"", &format!("\"{script}\"")));
    assert!(!page.contains("<script>alert") && !page.contains("<b>alert"));
    assert_eq!(page.matches("<script").count(), 2, "the data and the program");
    assert_eq!(data(&page)["texts"][1], script);

    let long = page_of(&WRITE.replace(":7", &format!(":\"{}\"", "x".repeat(1 << 20))));
    assert!(long.len() < 100_000 && long.contains("(1048576 bytes)"));
}

#[test]
fn page_stays_small() {
    for (operations, bytes_max) in [(1_000, 1_000_000), (5_000, 1_500_000)] {
        let run = crate::whole_run::run::Run::generate(7, operations);
        let run = run_of(&lines(&run.history), Some(&lines(&run.events)));
        assert!(run.errors().is_empty(), "{:?}", run.errors());
        let length = page(&run).len();
        assert!(length <= bytes_max, "{operations} operations: {length} bytes");
    }
}

#[test]
fn trace_has_a_slice_for_each_operation_writer_and_fault() {
    let files = split_brain::files();
    let run = run_of(&files.history, Some(&files.events));
    let trace: Value = serde_json::from_str(&trace(&run)).expect("JSON");

    let slices =
        trace["traceEvents"].as_array().expect("events").iter().filter(|event| event["ph"] == "X");
    let names: Vec<&str> = slices.filter_map(|slice| slice["name"].as_str()).collect();
    assert_eq!(names.len(), 5 + 2 + 1, "{names:?}");
    assert!(names.contains(&"writer of shard 0, epoch 2") && names.contains(&"n1 is paused"));
}

#[test]
fn every_model_gets_a_page_with_its_evidence() {
    for known in crate::known::of_models().into_iter().filter(|known| known.verdict == "violated") {
        let path = known.path;
        let page = page_of(&std::fs::read_to_string(&path).expect("a history"));
        let steps = &data(&page)["findings"][0]["steps"];
        assert!(steps.as_array().is_some_and(|steps| !steps.is_empty()), "{}", path.display());
        let is_cycle = page.contains(" must come before ");
        assert_eq!(page.contains("<figure class=\"cycle\">"), is_cycle, "{}", path.display());
    }
}

#[test]
fn nemesis_lines_become_faults_that_last_until_they_are_undone() {
    let nemesis = ["kill", "kill", "start-partition", "start", "start", "stop-partition", "bump"];
    let lines = nemesis.map(|f| format!("{{:process :nemesis, :type :info, :f :{f}}}\n")).concat();
    let page = page_of(&format!("{lines}{{:process 0, :type :invoke, :f :read}}"));

    let fault = |from, to, text| serde_json::json!({"from": from, "to": to, "text": text});
    let expected = [fault(1, 4, "kill"), fault(3, 6, "start-partition"), fault(7, 7, "bump")];
    assert_eq!(data(&page)["faults"], serde_json::json!(expected));
}

/// Regression test: the role `all` was replaced within other words.
#[test]
fn fault_is_shown_in_its_own_words() {
    let what = "the wall clock of n1 jumps";
    let event = serde_json::json!({"index": 0, "node": null, "event": "fault", "what": what, "roles": {"all": [1]}});
    let page = page(&run_of(WRITE, Some(&event.to_string())));
    assert_eq!(data(&page)["faults"][0]["text"], what);
}

#[test]
fn cycle_is_drawn_without_control_characters() {
    let path = crate::known::dir().join("models/list-append.violated.G1c.edn");
    let history = std::fs::read_to_string(path).expect("a history");
    let history = history.replace(":x", r#""\u001b[2J\u009b""#);
    let diagram = diagram_svg(&run_of(&history, None)).expect("a cycle");
    assert!(diagram.contains("T2") && !diagram.contains(|c: char| c.is_control() && c != '\n'));
}
