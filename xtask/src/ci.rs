//! What CI runs on each push.

use std::process::{ExitCode, Stdio};

use anyhow::{Context, ensure};
use clap::ValueEnum as _;
use grader::files::root;
use grader::programs::rendered;
use serde_json::Value;

use crate::steps::{cargo, simulated, step, timed};
use crate::test::{self, Part, Selection, Size, Stage, Times, for_workspace};

/// Runs these parts of CI, or all if there are none.
pub(crate) fn run(parts: &[Part], may_skip: bool) -> anyhow::Result<ExitCode> {
    let parts = if parts.is_empty() { Part::value_variants() } else { parts };
    let times = Times::new();
    if parts.contains(&Part::Lint) {
        times.charge(Stage::Build, lint)?;
    }

    let selection =
        Selection { size: Size::Long, parts, is_chosen: &|_| true, may_skip, builds_all: true };
    Ok(test::run(selection, times))
}

/// Checks the format, and compiles every target with its lints. The tests then use that build.
pub(crate) fn lint() -> anyhow::Result<()> {
    step("format", cargo(&["fmt", "--all", "--check"]))?;

    let mut build = for_workspace(&["build", "--all-targets", "--message-format=json"])?;
    timed("lints", || {
        let output = build.stderr(Stdio::inherit()).output().context("cannot start cargo")?;
        let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
        let messages: Vec<Value> = messages.collect::<Result<_, _>>()?;

        // Cargo repeats the warnings of a crate that it need not compile again.
        let problems = rendered(&messages, "warning") + &rendered(&messages, "error");
        ensure!(output.status.success() && problems.is_empty(), "the build has\n{problems}");
        Ok(())
    })
}

/// Runs the checks for which CI has no time, since each compiles the workspace once more.
pub(crate) fn lint_rest() -> anyhow::Result<()> {
    // In the workspace, it could use a feature of a library that only another crate enables.
    let alone = step("the test bed alone", cargo(&["check", "-p", "splitbrain"]));

    let mut docs = for_workspace(&["doc", "--no-deps"])?;
    docs.env("RUSTDOCFLAGS", "-Dwarnings");
    let documented = step("docs", docs);

    alone.and(documented).and(lint_simulated())
}

/// Runs the lints of the code that only the simulated build compiles.
pub(crate) fn lint_simulated() -> anyhow::Result<()> {
    let mut lints = simulated(&root(), "clippy", &["--all-targets", "--no-deps"]);
    lints.args(["-p", "sim", "-p", "splitbrain", "--", "-Dwarnings"]);
    step("lints, simulated", lints)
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
