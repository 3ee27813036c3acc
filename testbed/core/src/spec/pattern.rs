//! Regular expressions in scenario files and system files.

use std::borrow::Cow;
use std::fmt;
use std::sync::LazyLock;

use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize, Serializer};

/// A regular expression, which may match anywhere in a text.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Pattern(Regex);

/// Error: a text is not a regular expression.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text:?} is not a regular expression: {why}; put a backslash before a special character")]
pub struct InvalidPattern {
    text: String,
    why: regex_lite::Error,
}

impl Pattern {
    /// A pattern in which `^` and `$` match at the ends of each line, as in `grep`.
    pub fn of_lines(text: String) -> Result<Self, InvalidPattern> {
        let regex = RegexBuilder::new(&text).multi_line(true).crlf(true).build();
        regex.map(Self).map_err(|why| InvalidPattern { text, why })
    }

    /// The regular expression that matches exactly this text.
    #[must_use]
    pub fn escape(text: &str) -> String {
        regex_lite::escape(text)
    }

    /// Whether it has a capture group.
    #[must_use]
    pub fn has_group(&self) -> bool {
        self.0.captures_len() > 1
    }

    /// What its first group captures in each match.
    #[must_use]
    pub fn captured<'a>(&self, text: &'a str) -> Vec<&'a str> {
        self.0.captures_iter(text).filter_map(|groups| Some(groups.get(1)?.as_str())).collect()
    }

    /// Whether it matches a part of the text.
    #[must_use]
    pub fn matches(&self, text: &str) -> bool {
        self.0.is_match(text)
    }
}

/// The output of a program without its colours, so that a pattern matches what a reader sees.
pub(crate) fn without_colours(text: &str) -> Cow<'_, str> {
    static COLOUR: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\x1b\[[0-9;]*m").expect("the pattern is valid"));

    // Most lines have none, and a log can be long.
    if text.contains('\x1b') { COLOUR.replace_all(text, "") } else { text.into() }
}

impl TryFrom<String> for Pattern {
    type Error = InvalidPattern;

    fn try_from(text: String) -> Result<Self, InvalidPattern> {
        Regex::new(&text).map(Self).map_err(|why| InvalidPattern { text, why })
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.as_str())
    }
}

impl Serialize for Pattern {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
