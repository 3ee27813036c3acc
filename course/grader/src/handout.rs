//! Handouts: repositories for students, without the solutions of some labs.

use std::fs;
use std::path::Path;

use anyhow::ensure;

use crate::bugs::{self, BUGS};
use crate::cutter::Change;
use crate::files::{Files, copy_tree, is_toml, read_toml, tracked};
use crate::lab::{self, LABS, Lab, PROJECT_SOLUTIONS, starters};
use crate::repository::{BRANCH, commit, git, refuse_changes};
use crate::submission::squeezed;

/// Minimum size of a solution, without white space, that a handout is searched for. Shorter ones
/// occur in other code by chance.
const SOLUTION_BYTES_MIN: usize = 60;

/// Creates a repository in which these labs are started, without their solutions or the Git
/// history.
pub(crate) fn create(root: &Path, names: &[String], out: &Path) -> anyhow::Result<()> {
    let labs = Lab::load_all(root, names)?;
    refuse_changes(root)?;
    let is_free = !out.exists() || fs::read_dir(out)?.next().is_none();
    ensure!(is_free, "{} is not an empty directory; name a new one", out.display());

    let holes: Vec<&Change> = labs.iter().flat_map(|lab| &lab.hole).collect();
    let mut files = starters(root, &labs)?;
    let removed_bugs = remove_bugs(root, &holes, &mut files)?;
    remove_solutions(root, names, &holes, &mut files)?;

    // A hidden module leaves an empty file, so that its `mod` line still compiles.
    let hidden: Vec<&String> = labs.iter().flat_map(|lab| &lab.hide).collect();
    for module in &hidden {
        files
            .insert(format!("{module}.rs"), "//! The handout leaves these tests out.\n".to_owned());
    }
    let is_hidden = |file: &str| {
        file.starts_with(PROJECT_SOLUTIONS)
            || hidden.iter().any(|hidden| file.starts_with(hidden.as_str()))
    };

    copy_tree(root, out, &files, &is_hidden)?;
    for hole in &holes {
        check_absent(root, out, hole)?;
    }

    let revision = git(root, &["rev-parse", "HEAD"])?;
    git(out, &["init", "--quiet", "--initial-branch", &format!("{BRANCH}{}", names[0])])?;
    git(out, &["add", "--all"])?;
    let subject = format!("lab: hand out {} of {revision}", names.join(", "));
    commit(out, &subject)?;

    println!("{}: {} of {revision}", out.display(), names.join(", "));
    println!(
        "left out: {}",
        hidden.into_iter().chain(&removed_bugs).cloned().collect::<Vec<_>>().join(", ")
    );
    Ok(())
}

/// Adds the catalogue of bugs to `files`, without those in a hole. Returns the names of these.
fn remove_bugs(root: &Path, holes: &[&Change], files: &mut Files) -> anyhow::Result<Vec<String>> {
    let mut removed = bugs::all(root)?;
    removed.retain(|_, bug| reveals_solution(root, holes, &bug.place));

    for file in tracked(root)? {
        if file.starts_with(BUGS) && is_toml(file.as_ref()) {
            let mut of_file: toml::Table = read_toml(&root.join(&file))?;
            of_file.retain(|name, _| !removed.contains_key(name));
            files.insert(file, toml::to_string_pretty(&of_file)?);
        }
    }
    Ok(removed.into_keys().collect())
}

/// Adds the definitions of all labs to `files`, without what helps to solve those handed out.
fn remove_solutions(
    root: &Path,
    handed_out: &[String],
    holes: &[&Change],
    files: &mut Files,
) -> anyhow::Result<()> {
    for name in lab::names(root)? {
        let mut lab = Lab::load(root, &name)?;
        if handed_out.contains(&name) {
            lab.solution.clear();
            lab.wrong.clear();
        } else {
            lab.wrong.retain(|_, attempt| !reveals_solution(root, holes, &attempt.place));
        }
        files.insert(format!("{LABS}/{name}/lab.toml"), toml::to_string_pretty(&lab)?);
    }
    Ok(())
}

/// Whether a patch changes a hole. Such a patch quotes a part of the solution.
fn reveals_solution(root: &Path, holes: &[&Change], patch: &[Change]) -> bool {
    patch
        .iter()
        .any(|place| holes.iter().any(|hole| hole.file == place.file && overlap(root, hole, place)))
}

/// Whether a change touches the function that a student writes.
fn overlap(root: &Path, hole: &Change, place: &Change) -> bool {
    let Ok(source) = fs::read_to_string(root.join(&hole.file)) else {
        return false;
    };
    match (hole.range(&source), place.range(&source)) {
        (Ok(hole), Ok(place)) => place.start < hole.end && hole.start < place.end,
        _ => true,
    }
}

/// Checks that no file of a handout contains the body of a function.
fn check_absent(root: &Path, out: &Path, hole: &Change) -> anyhow::Result<()> {
    let source = fs::read_to_string(root.join(&hole.file))?;
    let solution = squeezed(&source[hole.range(&source)?]);
    if solution.len() < SOLUTION_BYTES_MIN {
        return Ok(());
    }

    for file in tracked(root)? {
        let Ok(text) = fs::read_to_string(out.join(&file)) else {
            continue; // It is left out, or no text.
        };
        let function = hole.function.as_deref().unwrap_or_default();
        ensure!(
            !squeezed(&text).contains(&solution),
            "{file} contains the solution of `{function}`"
        );
    }
    Ok(())
}
