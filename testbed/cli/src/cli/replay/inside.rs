//! What `replay` says about the inside of a run: its stacks, its cores, and a missed `--until`.

use std::path::Path;

use checker::text::quoted;
use testbed::error::Error;
use testbed::run::result::RunResult;
use testbed::run::result::stacks::Stacks;
use testbed::run::until::Until;
use testbed::units::HumanDuration;

use crate::cli::print;

/// Prints the stack of the marked thread, and what else the directory of the run has.
pub(super) fn print_stacks(stacks: &Stacks, dir: &Path) {
    if let Some(excerpt) = stacks.excerpt() {
        print(&format!("\n{excerpt}\n"));
    }

    print(&format!("Stacks: {}\n", Stacks::file(dir).display()));
    for (host, command) in stacks.commands(dir) {
        print(&format!("Core of {host}: {command}\n"));
    }
    for hint in &stacks.hints {
        print(&format!("Note: {hint}\n"));
    }
}

/// Fails if a run was to stop, and has ended before.
pub(super) fn check_stopped(until: Option<&Until>, result: &RunResult) -> Result<(), Error> {
    match until.filter(|_| result.stopped_at.is_none()) {
        None => Ok(()),
        Some(Until::Time(time)) => Err(Error::Usage(format!(
            "the run ended before {}; give --until a time of its timeline",
            HumanDuration(*time)
        ))),
        Some(Until::Line(pattern)) => Err(Error::Usage(format!(
            "the run ended, and no node or service has logged a line that matches {}; compare \
             --until with the logs, and put a backslash before a special character",
            quoted(&pattern.to_string())
        ))),
    }
}
