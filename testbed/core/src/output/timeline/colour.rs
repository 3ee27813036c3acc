//! The text of a timeline, and its colours on a terminal.
//!
//! Colours add no information: the words of a line say the same.

use std::fmt;
use std::io::{IsTerminal, stdout};

use clap::builder::styling::{AnsiColor, Style};

/// What a line of a timeline tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LineKind {
    Plain,
    /// A violation, its evidence, or a failure of the run.
    Violation,
    /// A fault, an operation that is not `ok`, or an unknown verdict.
    Warning,
    /// A new writer, or a guarantee that holds.
    Success,
    /// A new configuration, or a new phase of the run.
    Milestone,
    /// An invocation, or the mark of a gap.
    Background,
}

impl LineKind {
    fn style(self) -> Style {
        match self {
            Self::Plain => Style::new(),
            Self::Violation => AnsiColor::Red.on_default(),
            Self::Warning => AnsiColor::Yellow.on_default(),
            Self::Success => AnsiColor::Green.on_default(),
            Self::Milestone => AnsiColor::Cyan.on_default(),
            Self::Background => Style::new().dimmed(),
        }
    }
}

/// The lines of a timeline, with their kinds. It is displayed without colours.
#[derive(Debug, Default)]
pub struct Text {
    parts: Vec<(LineKind, String)>,
}

impl Text {
    /// Begins a part with lines of one kind.
    pub(super) fn part(&mut self, kind: LineKind) -> &mut String {
        self.parts.push((kind, String::new()));
        let (_, part) = self.parts.last_mut().expect("a part was just added");
        part
    }

    /// Replaces each line by one or more lines of its kind, each with its newline.
    #[must_use]
    pub fn map_lines(mut self, replace: impl Fn(&str) -> String) -> Self {
        for (_, part) in &mut self.parts {
            *part = part.lines().map(&replace).collect();
        }
        self
    }

    /// The text, with colours if stdout is a terminal.
    #[must_use]
    pub fn for_stdout(&self) -> String {
        if stdout().is_terminal() { self.painted() } else { self.to_string() }
    }

    fn painted(&self) -> String {
        let mut painted = String::new();
        for (kind, part) in &self.parts {
            let style = kind.style();
            painted += &format!("{style}{part}{style:#}");
        }
        painted
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parts.iter().try_for_each(|(_, part)| f.write_str(part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colour_follows_the_kind_and_not_the_words() {
        let mut text = Text::default();
        text.part(LineKind::Violation).push_str("holds\n");
        text.part(LineKind::Plain).push_str(">> FAIL:\n");

        assert_eq!(text.painted(), "\u{1b}[31mholds\n\u{1b}[0m>> FAIL:\n");
        assert_eq!(text.to_string(), "holds\n>> FAIL:\n");
    }
}
