//! Arbitrary bytes as a history, and as the events of the nodes. A fuzz target uses this, too.

use std::time::Duration;

use ::report::{Run, page};
use splitbrain_checker::{
    Analysis, History, Limits, NodeEvent, Options, Reading,
    format::{Output, convert},
};

/// Parses, checks, converts and reports the input. This must end in a verdict or an error.
pub fn judge(history: &[u8], events: &[u8]) {
    let limits = Limits { time: Duration::from_millis(200), ..Limits::default() };
    let reading = Reading::default();
    let options = Options { limits, ..Options::default() };

    let file = (!events.is_empty()).then_some((events, "events"));
    let run = Run::parse(history, "history", file, &reading, &options).expect("bytes can be read");
    assert!(!page(&run).is_empty());
    assert!(run.errors().iter().all(|error| !error.contains(char::is_control)));

    let Ok(parsed) = History::parse(history, "history", &reading) else { return };
    for output in [Output::Jsonl, Output::Edn] {
        if let Err(error) = convert(history, "history", output, &reading) {
            assert!(error.to_string().contains("would become equal"), "{error}");
        }
    }

    // Callers of the library can pass events that a file must not contain.
    let lines = events.split(|&byte| byte == b'\n');
    let events: Vec<NodeEvent> =
        lines.filter_map(|line| serde_json::from_slice(line).ok()).collect();
    let Ok(analysis) = Analysis::new(&parsed, Some(&events), &options) else { return };
    for named in analysis.verdicts {
        assert!(!named.checked.verdict.to_string().contains(|c: char| c.is_control() && c != '\n'));
    }
}
