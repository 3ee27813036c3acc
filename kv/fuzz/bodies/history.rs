//! Arbitrary bytes as a history, and as the events of the nodes.

use checker::{Guarantee, History, Limits, NodeEvent, check_all, node_events};

/// Parses and checks the input. This must end in a verdict or an error.
pub fn judge(history: &[u8], events: &[u8]) {
    // Callers of the library can pass events that a file must not contain. The checker must handle
    // them, too.
    let _ = node_events::parse(events, "events");
    let events: Vec<NodeEvent> = events
        .split(|&byte| byte == b'\n')
        .filter_map(|line| serde_json::from_slice(line).ok())
        .collect();
    if let Ok(history) = History::parse(history, "history") {
        let limits = Limits { states_max: 1_000, ..Limits::default() };
        for (_, verdict) in check_all(&history, &events, &Guarantee::ALL, &limits) {
            assert!(!verdict.to_string().is_empty());
        }
    }
}
