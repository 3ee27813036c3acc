//! Files that hold none of a system's data, such as logs, so that faults need not reach them.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use glob::{MatchOptions, Pattern};
use serde::Deserialize;

/// A pattern for the end of the path of a file, or of a directory with all that is in it.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Scratch(Pattern);

/// Error: a text is not a [`Scratch`].
#[derive(Debug, thiserror::Error)]
#[error(
    "\"{text}\" is no pattern of scratch files: {why}; write one such as \"*.pid\" or \
     \"{{shared}}/logs\""
)]
pub struct InvalidScratch {
    text: String,
    why: &'static str,
}

impl Scratch {
    /// Whether it covers a path, which begins with `{dir}`, `{shared}`, `.` or `/`.
    #[must_use]
    pub fn covers(&self, path: &Path) -> bool {
        let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
        path.ancestors().any(|path| {
            let parts = Vec::from_iter(path.components());
            let mut ends = (0..parts.len()).map(|first| PathBuf::from_iter(&parts[first..]));
            ends.any(|end| end != Path::new(".") && self.0.matches_path_with(&end, options))
        })
    }

    /// Whether it begins at the root of the file system.
    #[must_use]
    pub fn is_absolute(&self) -> bool {
        self.0.as_str().starts_with('/')
    }
}

impl FromStr for Scratch {
    type Err = InvalidScratch;

    fn from_str(text: &str) -> Result<Self, InvalidScratch> {
        let rest = text.strip_prefix("{dir}").or(text.strip_prefix("{shared}")).unwrap_or(text);
        let why = match Pattern::new(text.trim_end_matches('/')) {
            Err(error) => error.msg,
            Ok(pattern) if pattern.as_str().is_empty() => "it names no file",
            Ok(_) if text.starts_with("~/") => "it matches the end of a path, so leave out ~/",
            Ok(_) if rest.contains('{') => {
                "it may begin with {dir} or {shared}, and needs * for any other placeholder"
            }
            Ok(pattern) => return Ok(Self(pattern)),
        };
        Err(InvalidScratch { text: text.to_owned(), why })
    }
}

impl TryFrom<String> for Scratch {
    type Error = InvalidScratch;

    fn try_from(text: String) -> Result<Self, InvalidScratch> {
        text.parse()
    }
}

impl fmt::Display for Scratch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_covers_whole_names_and_what_is_in_them() {
        for (pattern, covered, spared) in [
            ("*.pid", "{dir}/run/a.pid", "{dir}/a.pids"),
            ("logs/", "./logs/old/a", "./binlogs/a"),
            (".*", "./.history", "./wal"),
            ("./*.log", "./a.log", "./wal/1.log"),
            ("{shared}", "{shared}/a", "{dir}/a"),
            ("/var/log", "/var/log/a", "{dir}/var/log/a"),
        ] {
            let scratch: Scratch = pattern.parse().unwrap();
            assert!(scratch.covers(Path::new(covered)), "{pattern}");
            assert!(!scratch.covers(Path::new(spared)), "{pattern}");
        }
        for invalid in ["", "[", "~/.cache", "{shared}/{name}.log"] {
            assert!(invalid.parse::<Scratch>().is_err(), "{invalid}");
        }
    }
}
