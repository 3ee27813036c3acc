//! What a program is started with.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;

use crate::breakpoint::Breakpoint;
use crate::hook::Hook;
use crate::identity::Credentials;

/// A program, and every input that its behaviour may depend on.
#[derive(Clone, Debug, Default)]
pub struct Command {
    /// Its name in the log of calls.
    pub name: String,
    /// Path of the program. A bare name is searched in the `PATH` of its environment.
    pub program: PathBuf,
    /// Arguments, without the program name.
    pub arguments: Vec<OsString>,
    /// The complete environment; nothing is inherited.
    pub environment: Vec<(OsString, OsString)>,
    /// The working directory, as the program sees it. By default it is `/`.
    pub working_dir: Option<PathBuf>,
    /// Its user, if its machine has an image. By default that is root.
    pub credentials: Credentials,
    /// Whether its first process stands for all, as in a container: only that gets the signal to
    /// stop, and its end kills the others.
    pub is_container: bool,
    /// Seed of the program's random bytes and thread schedule.
    pub seed: u64,
    /// Whether stdin stays open for input. Otherwise it is at its end.
    pub has_input: bool,
    /// Whether what it writes to stdout is collected as stderr.
    pub merges_output: bool,
    /// Whether it belongs to the system under test, so that its files count for
    /// [`Disk::outside`](crate::Disk::outside).
    pub may_keep_data: bool,
    /// Files whose content it cannot lose, as it sees them. Each of its writes is added at the end,
    /// and a truncation succeeds without an effect.
    pub append_only: Vec<PathBuf>,
    /// Whether it is a test suite. Reads of the clock and starts of child programs then take time,
    /// and a thread that keeps the others waiting for too long loses its turn wherever it is. After
    /// that the run goes on, but may not repeat.
    pub is_test: bool,
    /// Follows its calls.
    pub hook: Option<Arc<dyn Hook>>,
    /// The line of its log at which the run ends.
    pub breakpoint: Option<Breakpoint>,
}

impl Command {
    /// A script for `/bin/sh`.
    pub fn shell(script: &str) -> Self {
        Self {
            name: "sh".to_owned(),
            program: "/bin/sh".into(),
            arguments: vec!["-c".into(), script.into()],
            ..Self::default()
        }
    }
}
