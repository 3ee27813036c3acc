//! The lines of a log that a message shows: the last ones, and the message of a crash. Most
//! languages print that message first, and then a backtrace that pushes it out of sight.

use std::collections::BTreeSet;

use checker::text::printable;
use testbed::run::result::crash::{begins_crash, own_frame};

/// Number of lines at the end of a log that are shown.
const LINES_SHOWN: usize = 5;
/// Maximum number of characters that are shown of a line.
const LINE_CHARS_MAX: usize = 300;
/// Number of crashes that are shown. The last one often only follows from the one before it.
const CRASHES_SHOWN: usize = 2;
/// Maximum number of lines of the message of a crash, after its first.
const FURTHER_LINES_MAX: usize = 3;

/// The beginnings of lines that belong to a backtrace.
const BACKTRACE_MARKS: [&str; 5] = ["at ", "from ", "goroutine ", "stack backtrace", "note: run"];

fn is_backtrace(line: &str) -> bool {
    BACKTRACE_MARKS.iter().any(|mark| line.trim_start().starts_with(mark))
}

/// The last lines of a log, after the message of a crash if it has one, as the end of a message.
pub(crate) fn last_lines(log: &str) -> String {
    format!("; its log {}", describe_end(log))
}

/// The same for a stream such as `stdout`, on a new line.
pub(crate) fn last_lines_of(stream: &str, text: &str) -> String {
    format!("\nits {stream} {}", describe_end(text))
}

/// Continues a sentence about a log.
fn describe_end(log: &str) -> String {
    let lines: Vec<&str> = log.lines().map(str::trim_end).filter(|line| !line.is_empty()).collect();
    if lines.is_empty() {
        return "is empty".to_owned();
    }

    let mut shown: BTreeSet<usize> =
        (lines.len().saturating_sub(LINES_SHOWN)..lines.len()).collect();
    let crashes = (0..lines.len()).rev().filter(|index| begins_crash(lines[*index]));
    for first in crashes.take(CRASHES_SHOWN) {
        let further = (first + 1..lines.len()).take_while(|index| !is_backtrace(lines[*index]));
        shown.insert(first);
        shown.extend(own_frame(&lines, first));
        shown.extend(further.take(FURTHER_LINES_MAX));
    }

    let mut text = "ends with:".to_owned();
    for &index in &shown {
        let line: String = lines[index].chars().take(LINE_CHARS_MAX).collect();
        text += &format!("\n| {}", printable(&line));
        if index + 1 < lines.len() && !shown.contains(&(index + 1)) {
            text += "\n| ...";
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_of_a_crash_is_shown_in_spite_of_a_long_backtrace() {
        for (crash, frame) in [
            ("thread 'main' panicked at src/main.rs:2:5:\nno term\nstack backtrace:", "  1: f"),
            ("panic: no term\n\ngoroutine 1 [running]:", "main.f()\n\t/main.go:5"),
            ("Exception in thread \"main\" java.lang.Error: no term", "\tat Main.f(Main.java:5)"),
            ("TypeError: no term", "    at f (/node.js:5:1)"),
        ] {
            let text =
                last_lines(&format!("started\n{crash}\n{}", format!("{frame}\n").repeat(50)));
            assert!(text.contains("no term\n") && text.contains("| ...\n"), "{text}");
            assert!(!text.contains("started") && text.lines().count() < 12, "{text}");
        }
    }

    #[test]
    fn log_without_a_crash_shows_its_last_lines() {
        let text = last_lines("1\n2\n3\n\n4\n5\n6\n");
        assert_eq!(text, "; its log ends with:\n| 2\n| 3\n| 4\n| 5\n| 6");
    }
}
