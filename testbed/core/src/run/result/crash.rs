//! Tells crashes apart, by their messages and their places.
//!
//! That a process has exited decides the verdict. Its log only names the failure.

use std::sync::LazyLock;

use checker::text::shortened;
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

/// What stays the same whenever one bug ends a process. It is empty if nothing is known. `report`
/// says how the process has ended, and quotes its log behind bars.
pub(super) fn signature(report: &str) -> String {
    let quoted = Vec::from_iter(report.lines().filter_map(|line| line.strip_prefix("| ")));
    let place = report.lines().find_map(|line| line.strip_prefix(PLACE_LABEL));

    // A program that gives up says why in its last line. One that a signal ends cannot.
    let has_given_up =
        place.is_none() && report.lines().next().is_some_and(|how| how.contains("exit code"));
    let last_line = quoted.len().checked_sub(1).filter(|_| has_given_up);

    let mut parts = Vec::new();
    if let Some(index) = quoted.iter().rposition(|line| begins_crash(line)).or(last_line) {
        // What precedes the mark is a time, or the name of a thread.
        let line = quoted[index];
        let start = CRASH_MARKS.iter().filter_map(|mark| line.find(mark)).min().unwrap_or(0);
        parts.push(shortened(&without_values(&line[start..]), MESSAGE_CHARS_MAX));

        let function = quoted[..index].iter().rev().find_map(|line| python_function(line));
        parts.extend(function.map(|name| format!("in {name}")));
    }
    parts.extend(place.map(|place| format!("at {place}")));
    parts.join(", ")
}

/// The function in a line of a traceback.
fn python_function(line: &str) -> Option<&str> {
    let (_, name) = line.strip_prefix("  File \"")?.rsplit_once(", in ")?;
    Some(name).filter(|name| *name != "<module>")
}

/// Replaces the words with digits, which differ from run to run. A line of a source file stays.
pub(super) fn without_values(message: &str) -> String {
    static VALUE: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"(\.(?:rs|go|c|cc|cpp|h|rb|js|java):\d+)|-?\w*\d\w*(?:[-:.,/ ]+\w*\d\w*)*";
        Regex::new(pattern).expect("the pattern is valid")
    });

    let replace = |found: &Captures<'_>| found.get(1).map_or("#", |line| line.as_str()).to_owned();
    VALUE.replace_all(message, replace).trim_matches([' ', ':']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crashes_have_one_signature_if_only_their_values_differ() {
        let bugs = [
            ["| KeyError: 'k7'", "| started\n| KeyError: 'k12'"],
            ["| ValueError: bad [1, 2]", "| ValueError: bad [-3]"],
            ["|   File \"a.py\", line 3, in load\n|     assert x\n| AssertionError"; 2],
            ["|   File \"a.py\", line 9, in save\n|     assert x\n| AssertionError"; 2],
            ["| thread 'a' panicked at src/a.rs:10:5:", "| thread 'b' panicked at src/a.rs:10:5:"],
            ["| thread 'a' panicked at src/a.rs:20:5:"; 2],
            ["| 12:00:01 bad checksum 0xfe", "| ok\n| 12:00:07 bad checksum 0x1a"],
            ["| one\nit crashed at db+0x10", "| two\nit crashed at db+0x10"],
            ["| one\nit crashed at db+0x20"; 2],
        ];

        let mut seen = std::collections::BTreeSet::new();
        for logs in bugs {
            let [one, other] = logs.map(|log| signature(&format!("exit code 1\n{log}")));
            assert_eq!(one, other);
            assert!(seen.insert(one), "{other}");
        }
    }
}
