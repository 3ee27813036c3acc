//! The loop of daily work: lints, and the short tests that a change can affect.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::Context;
use grader::files::root;

use crate::impact::{Impact, Workspace};
use crate::steps::{captured, cargo, step, timed, tool};
use crate::test::{self, Part, SIMULATED_ONLY, SLOW_IN_NORMAL_BUILD, Selection, Size};
use crate::{bugs, lint};

/// Checks the difference between a commit and the working tree.
pub(crate) fn run(since: Option<&str>) -> anyhow::Result<ExitCode> {
    let base = since.map_or_else(fork_point, str::to_owned);
    let files = changed_files(&base).with_context(|| {
        format!(
            "cannot compare with `{base}`; name a commit with --since, or run `cargo xtask test`"
        )
    })?;
    let impact = Workspace::load()?.impact(&files);
    eprintln!("── {} changed since {base}; affected: {}", files.len(), listed(&impact.affected));

    lint::rust()?;
    timed("patches of labs and planted bugs", || bugs::check_patches(&root()))?;
    if impact.affected.contains("sim") {
        lint::of_simulator()?;
    }

    // These are too slow without optimization.
    for package in SLOW_IN_NORMAL_BUILD {
        if impact.changed.contains(package) {
            step(package, cargo(&["test", "--release", "-p", package]))?;
        }
    }

    let mut parts = vec![Part::Lint, Part::Store, Part::Servers, Part::Crates];
    parts.extend(impact.needs_simulator().then_some(Part::Simulated));
    let is_chosen = |test: &str| {
        let (package, _) = test.split_once("::").unwrap_or_default();
        impact.affected.contains(package) && !is_only_linted(&impact, package)
    };
    let selection =
        Selection { size: Size::Short, parts: &parts, is_chosen: &is_chosen, may_skip: true };
    let code = test::run(selection);

    print_left_out(&impact);
    Ok(code)
}

/// Whether the tests of an affected package would add too little for their time.
fn is_only_linted(impact: &Impact, package: &str) -> bool {
    match package {
        "sim" => !impact.needs_simulator(),
        // A few of its tests run the store, which the simulator tests better.
        "splitbrain" => !impact.changed.iter().any(|changed| changed.starts_with("splitbrain")),
        _ => SLOW_IN_NORMAL_BUILD.contains(&package) && !impact.changed.contains(package),
    }
}

/// The last commit that this branch shares with its upstream, or else with `main`.
fn fork_point() -> String {
    let shared_with = |branch| git(&["merge-base", "HEAD", branch]).ok();
    let commit = ["@{upstream}", "main"].into_iter().find_map(shared_with);
    commit.as_deref().unwrap_or("HEAD").trim().to_owned()
}

/// The files that differ from a commit, new ones included. A moved file counts in both places.
fn changed_files(base: &str) -> anyhow::Result<Vec<String>> {
    let changed = git(&["diff", "-z", "--name-only", "--no-renames", base, "--"])?;
    let new = git(&["ls-files", "-z", "--others", "--exclude-standard"])?;
    Ok((changed + &new).split_terminator('\0').map(str::to_owned).collect())
}

fn git(arguments: &[&str]) -> anyhow::Result<String> {
    captured(tool("git").args(arguments))
}

fn print_left_out(impact: &Impact) {
    println!("left out, since the change cannot affect them: {}", listed(&impact.unaffected));
    if impact.affected.is_empty() {
        return;
    }

    let linted = impact.affected.iter().filter(|package| is_only_linted(impact, package));
    println!("affected, but only linted: {}", listed(linted));

    let mut parts = BTreeSet::from([Part::Examples]);
    for package in &impact.affected {
        parts.insert(Part::of(package));
        // That part also has the labs.
        if SIMULATED_ONLY.contains(&package.as_str()) || package == "grader" {
            parts.insert(Part::Simulated);
        }
    }
    let parts = Vec::from_iter(parts.into_iter().map(Part::name)).join(" ");
    println!(
        "left out for their length: the long tests and the tutorials (cargo xtask ci {parts})"
    );
}

fn listed<'a>(packages: impl IntoIterator<Item = &'a String>) -> String {
    let names = Vec::from_iter(packages.into_iter().map(String::as_str));
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}
