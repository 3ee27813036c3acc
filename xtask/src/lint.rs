//! The format and the lints of our code.

pub(crate) mod scripts;

use std::process::Stdio;

use anyhow::{Context, ensure};
use grader::files::root;
use grader::programs::rendered;
use serde_json::Value;

use crate::steps::{cargo, simulated, step, timed};
use crate::workspace::{clippy, for_workspace};

/// Checks the format, and compiles every target with its lints. The tests then use that build.
pub(crate) fn rust() -> anyhow::Result<()> {
    ensure!(clippy().is_some(), "this needs Clippy; run `rustup component add clippy`");
    step("format", cargo(&["fmt", "--all", "--check"]))?;

    let mut build = for_workspace(&["build", "--all-targets", "--message-format=json"]);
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
pub(crate) fn rest() -> anyhow::Result<()> {
    // In the workspace, it could use a feature of a library that only another crate enables.
    let alone = step("the test bed alone", cargo(&["check", "-p", "splitbrain"]));

    let mut docs = for_workspace(&["doc", "--no-deps"]);
    docs.env("RUSTDOCFLAGS", "-Dwarnings");
    let documented = step("docs", docs);

    alone.and(documented).and(of_simulator())
}

/// Runs the lints of the code that only the simulated build compiles.
pub(crate) fn of_simulator() -> anyhow::Result<()> {
    let mut lints = simulated(&root(), "clippy", &["--all-targets", "--no-deps"]);
    lints.args(["-p", "sim", "-p", "splitbrain", "--", "-Dwarnings"]);
    step("lints, simulated", lints)
}
