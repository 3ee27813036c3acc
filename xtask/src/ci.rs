//! What CI runs on each push, and each night.

use std::process::ExitCode;

use anyhow::ensure;
use clap::ValueEnum as _;
use grader::files::root;

use crate::steps::{captured, cargo, in_parallel, simulated, step, timed, with_low_priority};
use crate::test::{self, Part, Selection, Size};

/// The cargo commands of a night.
const NIGHTLY: [&str; 5] = [
    "xtask test --nightly --no-skip",
    "xtask score",
    "lab check",
    "lab check --grader",
    "sim soak --for 1h",
];

/// Runs these parts of CI, or all if there are none.
pub(crate) fn run(parts: &[Part], may_skip: bool) -> anyhow::Result<ExitCode> {
    let parts = if parts.is_empty() { Part::value_variants() } else { parts };
    if parts.contains(&Part::Lint) {
        step("format", cargo(&["fmt", "--all", "--check"]))?;
        // The two builds have their own target directories, so they do not wait for each other.
        in_parallel(lint_normal, lint_simulated)?;
    }

    Ok(test::run(Selection { size: Size::Long, parts, may_skip }))
}

/// Runs the commands of a night. A failure does not stop the others.
pub(crate) fn nightly() -> anyhow::Result<()> {
    let mut failed = Vec::new();
    for task in NIGHTLY {
        let arguments: Vec<&str> = task.split(' ').collect();
        if step(task, cargo(&arguments)).is_err() {
            failed.push(task);
        }
    }

    ensure!(failed.is_empty(), "these commands failed: cargo {}", failed.join(", cargo "));
    Ok(())
}

fn lint_normal() -> anyhow::Result<()> {
    let mut lints = cargo(&["clippy", "--workspace", "--all-targets"]);
    let mut docs = cargo(&["doc", "--workspace", "--no-deps"]);
    // With the features of the tests, the native libraries are built only once.
    if test::tools::is_there("RocksDB")? {
        test::enable_rocksdb(&mut lints);
        test::enable_rocksdb(&mut docs);
    }

    lints.args(["--", "-Dwarnings"]);
    docs.env("RUSTDOCFLAGS", "-Dwarnings");
    step("lints", lints)?;
    step("docs", docs)
}

fn lint_simulated() -> anyhow::Result<()> {
    let mut lints = simulated(&root(), "clippy", &["--all-targets", "--no-deps"]);
    lints.args(["-p", "sim", "-p", "splitbrain", "--", "-Dwarnings"]);
    timed("lints, simulated", || captured(&mut with_low_priority(&lints)).map(drop))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workflow(name: &str) -> String {
        std::fs::read_to_string(root().join(".github/workflows").join(name)).unwrap()
    }

    #[test]
    fn github_has_a_job_for_each_part() {
        let name = |part: &Part| part.to_possible_value().unwrap().get_name().to_owned();
        let parts: Vec<String> = Part::value_variants().iter().map(name).collect();
        let matrix = format!("part: [{}]", parts.join(", "));
        assert!(workflow("ci.yml").contains(&matrix), "ci.yml lacks `{matrix}`");
    }

    #[test]
    fn github_has_a_job_for_each_nightly_command() {
        for task in NIGHTLY {
            assert!(workflow("nightly.yml").contains(&format!("task: {task}\n")), "{task}");
        }
    }
}
