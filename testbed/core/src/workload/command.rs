//! A command of the user as the workload, such as `pytest tests/`.
//!
//! It takes the place of the sessions: `run/commands.rs` starts it on the machine of the clients,
//! and records it as one operation. Only the command line can name it, never a scenario.

pub mod templates;

use std::path::{Path, PathBuf};
use std::time::Duration;

use checker::text::quoted;
use checker::{Operation, Verdict};

use self::templates::Templates;
use super::check::{Check, Checker};
use super::judged::Judged;

/// The name of the workload in saved scenarios.
pub(super) const NAME: &str = "command";

/// The words after `--`, and the flags that belong to them.
#[derive(Clone, Debug)]
pub struct CommandLine {
    /// The program and its arguments; at least one word.
    pub words: Vec<String>,
    /// The test templates, if the only word is a directory.
    pub templates: Option<Templates>,
    /// The shell script that runs in its place, if it compiles its programs. It is in a directory
    /// with those of them that the compiler does not keep.
    pub built: Option<PathBuf>,
    /// The variables of `--env`.
    pub environment: Vec<(String, String)>,
    /// `--timeout`, which overrides that of the scenario.
    pub timeout: Option<Duration>,
    /// `--judge`, likewise.
    pub judge: Option<Judged>,
}

impl CommandLine {
    /// The existing files and directories that its words name. `x.py::test` names `x.py`.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        let paths = self.words.iter().filter_map(|word| word.split("::").next()).map(Path::new);
        let of_templates = self.templates.iter().flat_map(Templates::paths).map(Path::new);
        of_templates.chain(paths).filter(|path| path.exists())
    }
}

/// A program and its arguments as a line for `sh`.
#[must_use]
pub fn shell_line(words: &[String]) -> String {
    Vec::from_iter(words.iter().map(|word| quoted(word))).join(" ")
}

/// The check that every command succeeds.
pub(super) fn exit_code() -> Checker {
    Checker::new(Check::EXIT_CODE, |recorded| {
        let history = recorded.history;
        let operations = history.operations();
        Ok(match operations.iter().find(|command| command.is_failed()) {
            Some(failed) => {
                Verdict::Violated(history.evidence("the command failed".to_owned(), [failed]))
            }
            None if operations.iter().any(Operation::is_ok) => Verdict::Holds,
            None => Verdict::unknown("no command has ended"),
        })
    })
}
