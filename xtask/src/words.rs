//! Checks the language: the words that `docs/glossary.md` replaces, and comments that begin with a
//! question.

use anyhow::Context;
use regex::{Regex, RegexBuilder};

/// Patterns that no text of the repository contains, with what to write instead. Case does not
/// matter.
const PATTERNS: [(&str, &str); 13] = [
    (r"\b(no|any|some|every)body\b", "name the actor"),
    (r"\bwho(m|ever)\b", "name the actor"),
    (r"\bwhat .{1,40} (came|comes?) (to|of)\b", "write outcome or result"),
    (r"senseless|(make|makes|made) no sense", "write invalid or malformed"),
    (r"\b(anew|for ever|perhaps)\b", "write again, permanently or may"),
    (r"\b(in good order|for want of|lets? go of)\b", "write graceful, without or release"),
    (r"\bstand(s|ing)? still\b", "write paused"),
    (r"\bsays? so\b", "write reports, returns or logs"),
    (r"\bso many\b", "write the limit or the number"),
    (r"\b(in hand|first moments?)\b", "write in flight or handshake"),
    (r"\bthe course (starts|shows)\b", "write the unfenced protocol"),
    (r"\bfolders?\b", "write directory"),
    (r"^\s*//[/!].*\?$", "write a statement"),
];

/// Begins a doc comment with a question.
const QUESTION: &str = r"^\s*/// ?(Who|Whom|Whose|Which|Where|When|Why|How|What)\b";

/// Names of types that say nothing.
const TYPE: &str = r"\b(struct|enum|trait|type) (Ask|Came|Desk|Door|Hands|Harm|Place|Played|Spot|Stage|Standing|Trap|Trouble|Who)\b";

/// The compiled checks.
pub(crate) struct Words {
    patterns: Vec<(Regex, &'static str)>,
    question: Regex,
    type_name: Regex,
}

impl Words {
    /// Compiles the checks.
    ///
    /// # Errors
    /// When a pattern is invalid.
    pub(crate) fn new() -> anyhow::Result<Self> {
        let pattern = |(pattern, advice): (&str, &'static str)| {
            let regex = RegexBuilder::new(pattern).case_insensitive(true).build();
            Ok((regex.context(advice)?, advice))
        };
        Ok(Self {
            patterns: PATTERNS.into_iter().map(pattern).collect::<anyhow::Result<_>>()?,
            question: Regex::new(QUESTION)?,
            type_name: Regex::new(TYPE)?,
        })
    }

    /// The lines of a text that break a rule, from 1, with what to write instead.
    pub(crate) fn complaints<'a>(
        &'a self,
        text: &'a str,
    ) -> impl Iterator<Item = (usize, &'static str)> + 'a {
        let previous = [""].into_iter().chain(text.lines());
        let lines = text.lines().zip(previous).zip(1..);
        lines.flat_map(move |((line, previous), number)| {
            let found = self.patterns.iter().filter(|(pattern, _)| pattern.is_match(line));
            let found = found.map(|(_, advice)| *advice);
            let begins = !previous.trim_start().starts_with("///");
            let question = begins && self.question.is_match(line);
            let question = question.then_some("begin with what the item is or does");
            let name = self.type_name.is_match(line);
            let name = name.then_some("name the type after what it is");
            let all = found.chain(question).chain(name);
            all.map(move |advice| (number, advice)).collect::<Vec<_>>()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_can_be_broken() {
        let words = Words::new().unwrap();
        let lines = |text: &str| {
            let complaints = words.complaints(text);
            complaints.map(|(line, _)| line).collect::<Vec<_>>()
        };
        for text in [
            "Nobody reads it.",
            "Whoever reads it",
            "what a request came to",
            "it makes no sense",
            "written anew",
            "stops in good order",
            "it stands still",
            "The log says so.",
            "so many writes",
            "requests in hand",
            "the course starts",
            "a Folder",
            "/// Is it durable?",
            "/// What it does.",
            "pub enum Trouble {",
        ] {
            assert_eq!(lines(text), [1], "{text}");
        }
        assert!(lines("/// The end of the log.\n/// What follows is torn.\n").is_empty());
    }
}
