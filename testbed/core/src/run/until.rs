//! The moment at which `replay --until` stops a run.

use std::str::FromStr;
use std::time::Duration;

use crate::spec::pattern::{InvalidPattern, Pattern};
use crate::units::{HumanDuration, InvalidQuantity};

/// Maximum number of characters of a pattern in the name of a directory.
const NAME_CHARS_MAX: usize = 40;

/// Where a run stops.
#[derive(Clone, Debug, PartialEq)]
pub enum Until {
    /// At this time since the start of the workload.
    Time(Duration),
    /// At the write that completes the first matching line in the log of a node or a service.
    Line(Pattern),
}

/// Error: a text is neither a time nor a pattern.
#[derive(Debug, thiserror::Error)]
pub enum InvalidUntil {
    /// It is empty.
    #[error("write a time such as 12.5s, or a regular expression for a line of a log")]
    Empty,
    /// It looks like a time, but is none.
    #[error("{error}, or '({text})' for a line of a log with this text")]
    Time {
        /// The text.
        text: String,
        /// Why it is no time.
        error: InvalidQuantity,
    },
    /// It is no regular expression.
    #[error(transparent)]
    Pattern(#[from] InvalidPattern),
}

impl Until {
    /// The name of the directory for the runs that stop here.
    #[must_use]
    pub fn dir_name(&self) -> String {
        match self {
            Self::Time(time) => format!("until-{}", HumanDuration(*time)),
            Self::Line(pattern) => {
                let is_special = |letter: char| !letter.is_ascii_alphanumeric();
                let text = pattern.to_string().replace(is_special, "-");
                format!("until-line-{text:.NAME_CHARS_MAX$}")
            }
        }
    }
}

impl FromStr for Until {
    type Err = InvalidUntil;

    fn from_str(text: &str) -> Result<Self, InvalidUntil> {
        match text.parse() {
            Ok(HumanDuration(time)) => Ok(Self::Time(time)),
            Err(_) if text.trim().is_empty() => Err(InvalidUntil::Empty),
            // As a pattern, a mistyped time would stop at some line with these digits.
            Err(error) if looks_like_time(text) => {
                Err(InvalidUntil::Time { text: text.to_owned(), error })
            }
            Err(_) => Ok(Self::Line(text.to_owned().try_into()?)),
        }
    }
}

/// Whether a text is a number, with or without letters after it.
fn looks_like_time(text: &str) -> bool {
    let number = text.trim().trim_end_matches(char::is_alphabetic);
    number.replace(',', ".").parse::<f64>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistyped_time_is_not_taken_for_a_pattern() {
        assert_eq!("1.5s".parse::<Until>().unwrap(), Until::Time(Duration::from_millis(1500)));
        for text in ["12", "1.5", "1,5s", "-3s", "4sek", "99years", "", "a("] {
            assert!(text.parse::<Until>().is_err(), "{text}");
        }
        for text in ["(12s)", "term 3", "3 votes", "10.0.0.1", "inf"] {
            assert!(matches!(text.parse(), Ok(Until::Line(_))), "{text}");
        }
    }
}
