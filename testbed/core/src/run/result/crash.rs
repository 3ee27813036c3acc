//! Tells crashes apart, by their messages and their places.
//!
//! That a process has exited decides the verdict. Its log only names the failure.

use std::sync::LazyLock;

use checker::text::printable;
use regex_lite::{Captures, Regex};

/// Begins the line of a report that names the faulty instruction.
pub const PLACE_LABEL: &str = "it crashed at ";

/// Maximum number of characters of a message in a signature.
const MESSAGE_CHARS_MAX: usize = 160;

/// Texts in the first line of a crash: of Rust, Go, the JVM, .NET, C++, C, Redis and PostgreSQL.
const CRASH_MARKS: [&str; 11] = [
    "panicked at",
    "panic: ",
    "fatal error: ",
    "Exception in thread ",
    "Caused by: ",
    "Unhandled exception",
    "terminate called",
    "Assertion `",
    "ASSERTION FAILED",
    "crashed by signal",
    "PANIC: ",
];

/// The beginnings of the lines with which runtimes end the report of a crash.
const TRAILERS: [&str; 6] = [" ", "\\t", "}", "Node.js v", "note: ", "exit status "];

/// With this, Python leads from an exception to the one that it has caused.
const CHAINED: &str = "The above exception was";

/// Texts in the frames of runtimes, libraries and loggers, which many bugs have in common.
const LIBRARY_MARKS: [&str; 8] = [
    "/lib/python",
    "runtime/",
    "log/log.go",
    "go.uber.org/zap",
    "/logrus",
    "java.base/",
    "node:",
    "/node_modules/",
];

/// Whether a line of a log is the first of the message of a crash.
#[must_use]
pub fn begins_crash(line: &str) -> bool {
    // Python and JavaScript begin the line with the type of the exception, and Ruby ends it so.
    let first_word = line.split(' ').next().unwrap_or_default();
    first_word.ends_with("Error:")
        || first_word.ends_with("Exception:")
        || (first_word == line && line.ends_with("Error"))
        || line.ends_with("Error)")
        || CRASH_MARKS.iter().any(|mark| line.contains(mark))
}

/// The index of the innermost frame of the program's own code, in the backtrace of the crash that
/// begins at the line `first`.
#[must_use]
pub fn own_frame(lines: &[&str], first: usize) -> Option<usize> {
    // Python prints its frames before the message, and all others after it.
    let is_indented = |index: &usize| lines[*index].starts_with([' ', '.']);
    let before = (0..first).rev().take_while(is_indented);
    let before = before.filter(|index| lines[*index].starts_with("  File "));

    let mut frames = Vec::from_iter(before.chain(first + 1..lines.len()));
    frames.retain(|index| source_line(lines[*index]).is_some());
    let is_own = |index: &&usize| !LIBRARY_MARKS.iter().any(|mark| lines[**index].contains(mark));
    frames.iter().find(is_own).or(frames.first()).copied()
}

/// The name of the file and the number of the line, in a frame of Python, Go, the JVM or Node.js.
fn source_line(frame: &str) -> Option<String> {
    static FRAME: LazyLock<Regex> = LazyLock::new(|| {
        let pattern =
            r#"^(?:\s|\\t).*?([\w.-]+(?:", line |\.(?:go|java|kt|scala|[cm]?[jt]s):)\d+)"#;
        Regex::new(pattern).expect("the pattern is valid")
    });
    Some(FRAME.captures(frame)?[1].replace("\", line ", ":"))
}

/// What tells the end of one process from that of another.
pub struct Crash<'a> {
    /// The lines of its log that say why, the earliest first.
    messages: Vec<&'a str>,
    /// The line of its backtrace that has the place.
    frame: Option<&'a str>,
    /// Where in its code, if that is known.
    place: Option<String>,
}

impl<'a> Crash<'a> {
    /// `report` says how the process has ended, and quotes its log behind bars.
    pub(super) fn of(report: &'a str) -> Self {
        let log = Vec::from_iter(report.lines().filter_map(|line| line.strip_prefix("| ")));
        let instruction = report.lines().find_map(|line| line.strip_prefix(PLACE_LABEL));
        let mut crashes = (0..log.len()).rev().filter(|index| begins_crash(log[*index]));

        let mut messages = Vec::new();
        let mut frame = None;
        let mut later = &log[..];
        if let Some(first) = crashes.next() {
            let is_cause =
                |index: &usize| log[*index..first].iter().any(|line| line.starts_with(CHAINED));
            messages.extend(crashes.next().filter(is_cause).map(|cause| log[cause]));
            messages.push(log[first]);
            frame = own_frame(&log, first).map(|index| log[index]);
            later = &log[first + 1..];
        }

        // A program that gives up says why in its last line, and may have survived an earlier
        // exception. One that a signal ends cannot say anything.
        let has_given_up = instruction.is_none()
            && report.lines().next().is_some_and(|how| how.contains("exit code"));
        let is_of_crash = |line: &&str| {
            !messages.is_empty() && TRAILERS.iter().any(|trailer| line.starts_with(trailer))
        };
        let last_words = later.last().copied().filter(|line| has_given_up && !is_of_crash(line));
        messages.extend(last_words);

        let place = frame.and_then(source_line).or(instruction.map(str::to_owned));
        Self { messages, frame, place }
    }

    /// What stays the same whenever one bug ends a process. It is empty if nothing is known.
    pub(super) fn signature(&self) -> String {
        static QUOTED: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r#"\B(?:'[^']*'|"[^"]*")"#).expect("the pattern is valid"));

        let mut parts = Vec::new();
        for line in &self.messages {
            // What precedes the mark is a time, or the name of a thread.
            let start = CRASH_MARKS.iter().filter_map(|mark| line.find(mark)).min().unwrap_or(0);
            let mut message = without_values(&line[start..]);

            // Quotes mostly hold data, but without a place they may be all that tells bugs apart.
            if self.place.is_some() {
                message = QUOTED.replace_all(&message, "#").into_owned();
            }

            // Not even the length of the rest may count, since the report has cut a long line, too.
            if let Some((end, _)) = message.char_indices().nth(MESSAGE_CHARS_MAX) {
                message.replace_range(end.., "…");
            }
            parts.push(printable(&message).into_owned());
        }
        parts.extend(self.place.iter().map(|place| format!("at {place}")));
        parts.join(", ")
    }

    /// Whether its signature or its frame has a text, or a message does apart from its numbers.
    pub(super) fn mentions(&self, text: &str) -> bool {
        let words = without_values(text);
        let has_words = |line: &&str| without_values(line).contains(&words);
        self.signature().contains(text)
            || self.frame.is_some_and(|frame| frame.contains(text))
            || (words.contains(char::is_alphabetic) && self.messages.iter().any(has_words))
    }
}

/// Replaces dates and the words with digits, which differ from run to run. A line of a source file
/// stays.
fn without_values(message: &str) -> String {
    static VALUE: LazyLock<Regex> = LazyLock::new(|| {
        let names = "Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec|Mon|Tue|Wed|Thu|Fri|Sat|Sun";
        let value = format!(r"(?:\w*\d\w*|\b(?:{names})\b)");
        let pattern =
            format!(r"(\.(?:rs|go|c|cc|cpp|h|rb|js|java):\d+)|-?{value}(?:[-:.,/ ]+{value})*");
        Regex::new(&pattern).expect("the pattern is valid")
    });

    let replace = |found: &Captures<'_>| found.get(1).map_or("#", |line| line.as_str()).to_owned();
    VALUE.replace_all(message, replace).trim_matches([' ', ':']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crashes_have_one_signature_if_only_their_values_differ() {
        let long =
            |offset| format!("{:.300}", format!("| at {offset}, {}", "and so on ".repeat(50)));
        let bugs: [[&str; 2]; _] = [
            [&long(7), &long(7000)],
            ["| KeyError: 'k7'", "| started\n| KeyError: 'k12'"],
            ["| ValueError: bad [1, 2]", "| ValueError: bad [-3]"],
            ["|   File \"a.py\", line 3, in load\n|     assert x\n| AssertionError"; 2],
            ["|   File \"a.py\", line 9, in save\n|     assert x\n| AssertionError"; 2],
            ["| thread 'a' panicked at src/a.rs:10:5:", "| thread 'b' panicked at src/a.rs:10:5:"],
            ["| thread 'a' panicked at src/a.rs:20:5:"; 2],
            ["| 12:00:01 bad checksum 0xfe", "| ok\n| 12:00:07 bad checksum 0x1a"],
            ["| one\nit crashed at db+0x10", "| two\nit crashed at db+0x10"],
            ["| one\nit crashed at db+0x20"; 2],
            ["| 01 Jan 2027 bad format", "| 09 Feb 2027 bad format"],
            [
                "|   File \"a.py\", line 5\n| KeyError: 'x'",
                "|   File \"a.py\", line 5\n| KeyError: 'y'",
            ],
            ["| panic: bad index\n| \\truntime/panic.go:7\n| \\t/src/a.go:10 +0x1d"; 2],
            ["| panic: bad index\n| \\truntime/panic.go:7\n| \\t/src/a.go:20 +0x1d"; 2],
            ["| TypeError: null\n|     at load (/a.js:1:5)\n| Node.js v20"; 2],
            ["| TypeError: null\n|     at save (/a.js:2:5)\n| Node.js v20"; 2],
            ["| OSError: full\n| The above exception was the cause\n| RuntimeError: no"; 2],
            ["| OSError: gone\n| The above exception was the cause\n| RuntimeError: no"; 2],
            ["| OSError: handled\n| the log is damaged"; 2],
            ["| OSError: handled\n| the id is missing"; 2],
        ];

        let mut seen = std::collections::BTreeSet::new();
        for logs in bugs {
            let [one, other] =
                logs.map(|log| Crash::of(&format!("exit code 1\n{log}")).signature());
            assert_eq!(one, other);
            assert!(seen.insert(one), "{other}");
        }
    }
}
