//! Verifies each lab's grader: the reference solution must get a full score, the starter zero, and
//! typical wrong solutions a partial score.
//!
//! All solutions are planted in one copy of the repository, which is built once (`planted.rs`). The
//! environment variable `BUG` selects one.

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use anyhow::{Context, ensure};
use parking_lot::Mutex;

use crate::files::{Files, copy_tree, write_all};
use crate::lab::{Check, LABS, Lab, names, plant, starters};
use crate::programs::{PACKAGES, Programs, rendered};
use crate::report;
use crate::score::{PartScore, Solution};

/// Minimum number of wrong solutions of a lab.
const WRONG_MIN: usize = 3;
/// Marks a quoted report in a chapter.
const QUOTE: &str = "<!-- cargo lab check: the starter's report -->\n```text\n";

/// Labs and parts that are checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// Only the tests of the protocol core, which take a few seconds.
    Sample,
    All,
}

/// Checks all labs by the tests of the protocol core, as a step of the repository's tests.
///
/// # Errors
/// Names the solutions that do not get the expected points.
pub fn sample(root: &Path) -> anyhow::Result<()> {
    check(root, &names(root)?, Extent::Sample)
}

/// Checks labs, and prints a line for each solution.
pub(crate) fn check(root: &Path, names: &[String], extent: Extent) -> anyhow::Result<()> {
    let programs = Programs::planted(root, &plant(root)?);
    let mut labs = Lab::load_all(root, names)?;
    if extent == Extent::Sample {
        for lab in &mut labs {
            lab.part.retain(
                |part| matches!(&part.check, Check::Tests { package, .. } if package == "kv-core"),
            );
        }
        labs.retain(|lab| !lab.part.is_empty());
    }

    // Two threads share the labs.
    let next = AtomicUsize::new(0);
    let problems = Mutex::new(Vec::new());
    let work = || {
        while let Some(lab) = labs.get(next.fetch_add(1, Ordering::Relaxed)) {
            let found = check_lab(root, &programs, lab, extent);
            let found = found.unwrap_or_else(|error| vec![format!("{}: {error:#}", lab.name)]);
            problems.lock().extend(found);
        }
    };
    thread::scope(|scope| {
        scope.spawn(work);
        work();
    });

    let problems = problems.into_inner();
    ensure!(problems.is_empty(), "labs:\n  {}", problems.join("\n  "));
    match extent {
        Extent::Sample => Ok(()),
        Extent::All => check_warnings(root, &labs),
    }
}

/// Compiles the starters of all labs together: they must cause no warning.
fn check_warnings(root: &Path, labs: &[Lab]) -> anyhow::Result<()> {
    let copy = root.join("target/lab/starters");
    let files = starters(root, labs)?;
    copy_tree(root, &copy, &files, &|_| false)?;

    let messages = Programs::planted(root, &copy).cargo(&["check"], &PACKAGES);
    let warnings = rendered(&messages.context("the starters")?, "warning");
    ensure!(warnings.is_empty(), "the starters cause warnings:\n{warnings}");
    Ok(())
}

/// Checks one lab, and returns its problems.
fn check_lab(
    root: &Path,
    programs: &Programs,
    lab: &Lab,
    extent: Extent,
) -> anyhow::Result<Vec<String>> {
    let points_max: u32 = lab.part.iter().map(|part| part.points).sum();
    let mut problems = Vec::new();
    let mut expect = |name: &str, expected: RangeInclusive<u32>, files: &[&Files]| {
        let parts = score(root, programs, lab, name, files)?;
        let points = report::total(&parts);
        if !expected.contains(&points) {
            problems.push(format!("{}: `{name}` scores {points} of {points_max} points", lab.name));
        }
        anyhow::Ok(parts)
    };

    // Rust files of the solution have to be compiled with the copy.
    let mut code = lab.solution.clone();
    code.retain(|file, _| file.ends_with(".rs"));
    write_all(&programs.directory, &code)?;

    expect("product", points_max..=points_max, &[&lab.file, &lab.solution])?;
    let starter = expect("starter", 0..=0, &[&lab.file])?;

    // A wrong solution may earn or lose all its points in parts that the sample leaves out.
    let points_min = if extent == Extent::Sample { 0 } else { 1 };
    for (name, wrong) in &lab.wrong {
        let parts =
            expect(name, points_min..=points_max, &[&lab.file, &lab.solution, &wrong.file])?;
        let report = report::text(root, &parts);
        let is_exposed = report::total(&parts) != points_max && report.contains(&wrong.shows);
        ensure!(
            is_exposed || extent == Extent::Sample,
            "`{name}`: the report does not show `{}`:\n{report}",
            wrong.shows
        );
    }

    if extent == Extent::All {
        ensure!(lab.wrong.len() >= WRONG_MIN, "a lab needs at least {WRONG_MIN} wrong solutions");
        check_quote(root, lab, &report::text(root, &starter))?;
    }
    Ok(problems)
}

/// Scores the solution of this name, and prints its line. Later `layers` overwrite earlier ones.
fn score(
    root: &Path,
    programs: &Programs,
    lab: &Lab,
    name: &str,
    layers: &[&Files],
) -> anyhow::Result<Vec<PartScore>> {
    let start = Instant::now();
    let directory = root.join("target/lab/files").join(&lab.name).join(name);
    for files in layers {
        write_all(&directory, files)?;
    }

    let programs = if name == "product" || lab.hole.is_empty() {
        programs
    } else {
        &programs.with_variant(&format!("{}/{name}", lab.name))
    };
    let parts = Solution { lab, programs, files: &directory, first_seed: 0 }.score(&mut |_| {})?;

    let points = report::total(&parts);
    let points_max: u32 = parts.iter().map(|part| part.points_max).sum();
    let seconds = start.elapsed().as_secs_f64();
    let failure = parts.iter().find_map(|part| part.failure.as_ref());
    let why = failure.and_then(|failure| failure.summary.lines().next()).unwrap_or_default();
    println!("{:<10} {name:<22} {points:>3}/{points_max:<3} {seconds:>5.1} s  {why}", lab.name);
    Ok(parts)
}

/// Compares the starter's report with the one that the chapter quotes. With `BLESS=1` it is written
/// into the chapter.
fn check_quote(root: &Path, lab: &Lab, report: &str) -> anyhow::Result<()> {
    let path = root.join(LABS).join(&lab.name).join("README.md");
    let chapter = fs::read_to_string(&path).with_context(|| path.display().to_string())?;

    let missing = || format!("{} does not quote the starter's report", path.display());
    let start = chapter.find(QUOTE).with_context(missing)? + QUOTE.len();
    let length = chapter[start..].find("```\n").with_context(missing)?;
    if &chapter[start..start + length] == report {
        return Ok(());
    }

    ensure!(
        std::env::var_os("BLESS").is_some(),
        "{} quotes an outdated report; `BLESS=1 cargo lab check {}` updates it to:\n{report}",
        path.display(),
        lab.name
    );
    let chapter = [&chapter[..start], report, &chapter[start + length..]].concat();
    Ok(fs::write(&path, chapter)?)
}
