//! Git operations of the course: starts a lab in a clone, and creates handouts without solutions.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::slice;

use anyhow::{Context, bail, ensure};

use super::definition::{LABS, Lab, PROJECT_SOLUTIONS, starters};
use super::submission::squeezed;
use crate::bugs::{self, BUGS};
use crate::cutter::Change;
use crate::files::{copy_tree, is_toml, read_toml, tracked, write_all};

/// Prefix of the branches of labs.
const BRANCH: &str = "lab/";
/// Subjects of the commits with which labs start, in clones and in handouts.
const STARTED: &str = "^lab: \\(start\\|hand out\\) ";
/// Minimum size of a solution, without white space, that a handout is searched for. Shorter ones
/// occur in other code by chance.
const SOLUTION_BYTES_MIN: usize = 60;

fn git(directory: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new("git");
    command.args(["-c", "user.name=cargo lab", "-c", "user.email=lab@localhost"]);
    let output = command.args(arguments).current_dir(directory).output();
    let output = output.context("cannot start git")?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "git {}: {}", arguments.join(" "), error.trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn refuse_changes(root: &Path) -> anyhow::Result<()> {
    let changes = git(root, &["status", "--porcelain"])?;
    ensure!(
        changes.is_empty(),
        "there are uncommitted changes; commit them or run `git stash`, and try again"
    );
    Ok(())
}

/// The lab of the current branch.
pub(super) fn current(root: &Path) -> anyhow::Result<String> {
    let branch = git(root, &["branch", "--show-current"])?;
    let name = branch.strip_prefix(BRANCH);
    let name = name.with_context(|| {
        format!("the branch `{branch}` belongs to no lab; name one: cargo lab test NAME")
    })?;
    Ok(name.split('-').next().unwrap_or(name).to_owned())
}

/// Creates the branch of a lab, and commits the bodies and files from which the student starts.
pub(super) fn start(root: &Path, name: &str) -> anyhow::Result<()> {
    let lab = Lab::load(root, name)?;
    refuse_changes(root)?;
    let branch = format!("{BRANCH}{name}");
    if !git(root, &["branch", "--list", &branch])?.is_empty() {
        bail!(
            "the lab `{name}` was already started; `git switch {branch}` continues it. To start over and keep your work, run \
             `git branch -m {branch} {branch}-old`"
        );
    }
    let (back, base) = (way_back(root)?, complete_commit(root)?);
    git(root, &["switch", "--quiet", "--create", &branch, &base])?;
    if let Err(error) = commit_starter(root, &lab) {
        git(root, &["reset", "--quiet", "--hard"])?; // There were no changes before.
        git(root, &["switch", "--quiet", "-"])?;
        git(root, &["branch", "--quiet", "-D", &branch])?;
        return Err(error.context(format!("the lab `{name}` was not started")));
    }
    println!(
        "{}\n\nThe branch is {branch}; commit your work there, and `{back}` switches back. Implement:",
        lab.title
    );
    for Change { file, function, .. } in &lab.hole {
        println!("  {file}: fn {}", function.as_deref().unwrap_or_default());
    }
    for file in lab.file.keys() {
        println!("  {file}");
    }
    println!("\nThe chapter: {LABS}/{name}/README.md\nCheck it:    cargo lab test");
    Ok(())
}

/// The command that returns to the present branch or commit.
fn way_back(root: &Path) -> anyhow::Result<String> {
    let branch = git(root, &["branch", "--show-current"])?;
    Ok(if branch.is_empty() {
        format!("git switch --detach {}", git(root, &["rev-parse", "--short", "HEAD"])?)
    } else {
        format!("git switch {branch}")
    })
}

/// The commit from which a lab starts. On another lab's branch, this is the commit before that lab
/// started, where all functions are still complete.
fn complete_commit(root: &Path) -> anyhow::Result<String> {
    let branch = git(root, &["branch", "--show-current"])?;
    let before = if branch.starts_with(BRANCH) {
        git(root, &["log", "-1", "--format=%P", "--grep", STARTED])?
    } else {
        String::new()
    };
    Ok(if before.is_empty() { "HEAD".to_owned() } else { before })
}

/// Commits the bodies and files from which the student starts.
fn commit_starter(root: &Path, lab: &Lab) -> anyhow::Result<()> {
    write_all(root, &starters(root, slice::from_ref(lab))?)?;
    git(root, &["add", "--all"])?;
    commit(root, &format!("lab: start {}", lab.name))
}

fn commit(directory: &Path, subject: &str) -> anyhow::Result<()> {
    let options = ["--quiet", "--no-verify", "--no-gpg-sign", "--allow-empty"];
    let arguments = [&["commit"], &options[..], &["-m", subject]].concat();
    git(directory, &arguments).map(drop)
}

/// A file as it was when the lab of this branch started. `None` on other branches.
pub(super) fn starter_of(root: &Path, file: &str) -> Option<String> {
    let branch = git(root, &["branch", "--show-current"]).ok()?;
    branch.strip_prefix(BRANCH)?;
    let started = git(root, &["log", "-1", "--format=%H", "--grep", STARTED]).ok()?;
    let text = git(root, &["show", &format!("{started}:{file}")]).ok()?;
    Some(text + "\n") // `git` returns trimmed text.
}

/// Creates a repository in which these labs are started, without their solutions or the Git
/// history.
pub(super) fn hand_out(root: &Path, names: &[String], out: &Path) -> anyhow::Result<()> {
    let labs = names.iter().map(|name| Lab::load(root, name));
    let labs = labs.collect::<anyhow::Result<Vec<_>>>()?;
    refuse_changes(root)?;
    let is_free = !out.exists() || fs::read_dir(out)?.next().is_none();
    ensure!(is_free, "{} is not an empty directory; name a new one", out.display());
    let holes: Vec<&Change> = labs.iter().flat_map(|lab| &lab.hole).collect();
    let mut files = starters(root, &labs)?;
    let is_hint = |place: &Change| {
        let mut same = holes.iter().filter(|hole| hole.file == place.file);
        same.any(|hole| overlap(root, hole, place))
    };
    let mut hints = bugs::all(root)?;
    hints.retain(|_, bug| bug.place.iter().any(&is_hint));
    for file in tracked(root)?.into_iter().filter(|it| it.starts_with(BUGS) && is_toml(it.as_ref()))
    {
        let mut of_file: toml::Table = read_toml(&root.join(&file))?;
        of_file.retain(|name, _| !hints.contains_key(name));
        files.insert(file, toml::to_string_pretty(&of_file)?);
    }
    let hidden: Vec<&String> = labs.iter().flat_map(|lab| &lab.hide).collect();
    for module in &hidden {
        files
            .insert(format!("{module}.rs"), "//! The handout leaves these tests out.\n".to_owned());
    }
    for name in super::definition::names(root)? {
        let mut lab = Lab::load(root, &name)?;
        let is_handed_out = names.contains(&name);
        lab.wrong.retain(|_, attempt| !is_handed_out && !attempt.place.iter().any(&is_hint));
        if is_handed_out {
            lab.solution.clear();
        }
        files.insert(format!("{LABS}/{name}/lab.toml"), toml::to_string_pretty(&lab)?);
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
        hidden.into_iter().chain(hints.keys()).cloned().collect::<Vec<_>>().join(", ")
    );
    Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;

    const COMPLETE: &str = "fn a() {\n    1;\n}\n\nfn b() {\n    2;\n}\n";

    /// A repository with the labs `a` and `b`, each with the function of its name.
    fn repository() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        for name in ["a", "b"] {
            let lab = format!(
                "title = 'Write {name}.'\n[[hole]]\nfile = 'code.rs'\nfunction = '{name}'\nreplace = 'todo!()'\n\
                 [[part]]\nname = 'seeds'\npoints = 100\ncheck = 'seeds'\ncount = 1\n"
            );
            fs::create_dir_all(root.join(LABS).join(name)).unwrap();
            fs::write(root.join(LABS).join(name).join("lab.toml"), lab).unwrap();
        }
        fs::write(root.join("code.rs"), COMPLETE).unwrap();
        git(root, &["init", "--quiet", "--initial-branch", "main"]).unwrap();
        git(root, &["add", "--all"]).unwrap();
        commit(root, "code: add functions").unwrap();
        directory
    }

    #[test]
    #[ignore = "needs git"]
    fn lab_starts_from_the_complete_product() {
        let directory = repository();
        let root = directory.path();
        let code = || fs::read_to_string(root.join("code.rs")).unwrap();
        start(root, "a").unwrap();
        assert_eq!(code(), COMPLETE.replace("1;", "todo!()"));
        assert_eq!(current(root).unwrap(), "a");
        assert_eq!(starter_of(root, "code.rs"), Some(code()));
        // Also from the branch of another lab.
        start(root, "b").unwrap();
        assert_eq!(code(), COMPLETE.replace("2;", "todo!()"));
    }

    #[test]
    #[ignore = "needs git"]
    fn start_never_loses_work() {
        let directory = repository();
        let root = directory.path();
        let error = |name| start(root, name).unwrap_err().to_string();
        fs::write(root.join("code.rs"), "mine").unwrap();
        assert!(error("a").contains("uncommitted changes"));
        assert_eq!(fs::read_to_string(root.join("code.rs")).unwrap(), "mine");
        // The function of the lab is missing: the branch does not stay behind.
        git(root, &["add", "--all"]).unwrap();
        commit(root, "code: remove functions").unwrap();
        assert!(error("a").contains("was not started"));
        assert_eq!(git(root, &["branch", "--format=%(refname:short)"]).unwrap(), "main");
        git(root, &["reset", "--quiet", "--hard", "HEAD^"]).unwrap();
        start(root, "a").unwrap();
        git(root, &["switch", "--quiet", "main"]).unwrap();
        assert!(error("a").contains("`git switch lab/a` continues it"));
    }
}
