//! The timeline of programs: the operations and the faults, and between them each message and each
//! line on stderr.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use checker::text::shortened;
use checker::{Event, EventKind, NodeEvent, NodeEventKind};

use super::TimelineWriter;
use crate::run::result::RunResult;

/// Time in nanoseconds around a selected operation in which messages and stderr are included.
const CLOSE_NS: u64 = 5_000_000;

/// Maximum number of characters of a line.
const TEXT_MAX: usize = 300;

impl TimelineWriter {
    pub(super) fn body_of_programs(&mut self, result: &RunResult) -> std::fmt::Result {
        let is_kept = |index: u64| self.kept.as_ref().is_none_or(|kept| kept.contains(&index));
        let operations = || result.history.iter().map(|it| (it, it.index.unwrap_or(0)));
        let times: BTreeSet<u64> =
            operations().filter(|it| is_kept(it.1)).map(|it| it.0.time).collect();
        let is_close = |time: u64| {
            self.kept.is_none()
                || times.range(time.saturating_sub(CLOSE_NS)..=time + CLOSE_NS).next().is_some()
        };
        // Time, index, whether it is shown, actor, text.
        let mut lines: Vec<(u64, Option<u64>, bool, String, String)> = Vec::new();
        for it in &result.printed {
            lines.push((
                it.time,
                None,
                is_close(it.time),
                format!("n{} stderr", it.node),
                it.text.clone(),
            ));
        }
        for it in &result.messages {
            let (sent, actor) = (it.sent.unwrap_or(0), format!("{} -> {}", it.from, it.to));
            let fate = match (it.lost, it.received) {
                (Some(loss), _) => format!("LOST {loss}: "),
                (None, Some(time)) if time > sent + CLOSE_NS => {
                    format!("(delayed by {} ms) ", (time - sent) / 1_000_000)
                }
                _ => String::new(),
            };
            lines.push((sent, None, it.evidence || is_close(sent), actor, fate + &it.text));
        }
        for (it, index) in operations() {
            lines.push((
                it.time,
                Some(index),
                is_kept(index),
                format!("client {}", it.session.unwrap_or(0)),
                operation(it),
            ));
        }
        for it in &result.events {
            let actor = it.node.map_or("nemesis".to_owned(), |node| format!("n{node}"));
            lines.extend(
                event(it).map(|what| (it.time, Some(it.index), is_kept(it.index), actor, what)),
            );
        }
        lines.sort_by_key(|line| (line.0, line.1));
        for (time, index, is_shown, actor, what) in lines {
            if !is_shown {
                self.left_out += 1;
                continue;
            }
            self.gap()?;
            let mark =
                if index.is_some_and(|it| self.evidence.contains(&it)) { ">>" } else { "  " };
            writeln!(
                self.text,
                "{mark} {:>8.4}s  {actor:<14} {}",
                time as f64 / 1e9,
                shortened(&what, TEXT_MAX)
            )?;
        }
        self.gap()
    }
}

fn operation(event: &Event) -> String {
    let key = event.key.as_ref().map_or(String::new(), |key| format!(" key {key}"));
    let value = if event.value.is_null() { String::new() } else { format!(" {}", event.value) };
    let (call, node) = (format!("{}{key}{value}", event.f), event.node.unwrap_or(0));
    match event.kind {
        EventKind::Invoke => format!("invokes: {call}"),
        EventKind::Ok => format!("ok from n{node}: {call}"),
        EventKind::Fail => format!("FAIL: {call} at n{node}{}", super::because(event)),
        EventKind::Info => {
            format!("INFO: {call} at n{node}, outcome unknown{}", super::because(event))
        }
    }
}

fn event(event: &NodeEvent) -> Option<String> {
    match &event.kind {
        NodeEventKind::Other { kind, .. } if event.node.is_some() && kind != "disk_loss" => {
            Some(event.kind.to_string().replace(kind, &kind.to_uppercase()))
        }
        kind => kind.sentence(false),
    }
}
