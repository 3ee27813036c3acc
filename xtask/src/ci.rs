//! What CI runs on each push.

use std::process::{Command, ExitCode};

use clap::ValueEnum as _;
use grader::files::root;

use crate::rocksdb;
use crate::steps::{cargo, simulated, step};
use crate::test::{self, Part, Selection, Size, Stage, Times};

/// Runs these parts of CI, or all if there are none.
pub(crate) fn run(parts: &[Part], may_skip: bool) -> anyhow::Result<ExitCode> {
    let parts = if parts.is_empty() { Part::value_variants() } else { parts };
    let times = Times::new();
    if parts.contains(&Part::Lint) {
        times.charge(Stage::Lint, || lint().and_then(|()| compile_alone()))?;
    }

    let selection =
        Selection { size: Size::Long, parts, is_chosen: &|_| true, may_skip, builds_all: true };
    Ok(test::run(selection, times))
}

/// Checks the format and the lints. Cargo repeats only those that a change affects.
pub(crate) fn lint() -> anyhow::Result<()> {
    step("format", cargo(&["fmt", "--all", "--check"]))?;

    let mut lints = for_workspace(&["clippy", "--all-targets"])?;
    lints.args(["--", "-Dwarnings"]);
    step("lints", lints)
}

/// Compiles the test bed as `cargo splitbrain` does. In a build of the workspace, it could use a
/// feature of a library that only another crate enables.
fn compile_alone() -> anyhow::Result<()> {
    step("the test bed alone", cargo(&["check", "-p", "splitbrain"]))
}

/// Runs the lints for which CI has no time, since each compiles the workspace once more.
pub(crate) fn lint_rest() -> anyhow::Result<()> {
    let mut docs = for_workspace(&["doc", "--no-deps"])?;
    docs.env("RUSTDOCFLAGS", "-Dwarnings");
    let documented = step("docs", docs);

    documented.and(lint_simulated())
}

/// Runs the lints of the code that only the simulated build compiles.
pub(crate) fn lint_simulated() -> anyhow::Result<()> {
    let mut lints = simulated(&root(), "clippy", &["--all-targets", "--no-deps"]);
    lints.args(["-p", "sim", "-p", "splitbrain", "--", "-Dwarnings"]);
    step("lints, simulated", lints)
}

/// A cargo command with the features of the tests, so the native libraries are built only once.
pub(crate) fn for_workspace(arguments: &[&str]) -> anyhow::Result<Command> {
    let mut command = cargo(arguments);
    command.arg("--workspace");
    if test::tools::is_there("RocksDB")? {
        rocksdb::enable(&mut command);
    }
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn github_has_a_job_for_each_part() {
        let parts: Vec<String> = Part::value_variants().iter().map(|part| part.name()).collect();
        let matrix = format!("part: [{}]", parts.join(", "));
        let workflow = std::fs::read_to_string(root().join(".github/workflows/ci.yml")).unwrap();
        assert!(workflow.contains(&matrix), "ci.yml lacks `{matrix}`");
    }
}
