//! Git operations of the course: starts a lab on a branch of a student's clone.

use std::path::Path;
use std::process::Command;
use std::slice;

use anyhow::{Context, bail, ensure};

use crate::cutter::Change;
use crate::files::write_all;
use crate::lab::{LABS, Lab, starters};

/// Prefix of the branches of labs.
pub(crate) const BRANCH: &str = "lab/";
/// Subjects of the commits with which labs start, in clones and in handouts.
const STARTED: &str = "^lab: \\(start\\|hand out\\) ";

/// Runs git, and returns its trimmed output.
pub(crate) fn git(directory: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new("git");
    // A student may not have configured an identity.
    command.args(["-c", "user.name=cargo lab", "-c", "user.email=lab@localhost"]);
    let output =
        command.args(arguments).current_dir(directory).output().context("cannot start git")?;

    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "git {}: {}", arguments.join(" "), error.trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

pub(crate) fn refuse_changes(root: &Path) -> anyhow::Result<()> {
    let changes = git(root, &["status", "--porcelain"])?;
    ensure!(
        changes.is_empty(),
        "there are uncommitted changes; commit them or run `git stash`, and try again"
    );
    Ok(())
}

/// The lab of the current branch.
pub(crate) fn current(root: &Path) -> anyhow::Result<String> {
    let branch = git(root, &["branch", "--show-current"])?;
    let name = branch.strip_prefix(BRANCH).with_context(|| {
        format!("the branch `{branch}` belongs to no lab; name one: cargo lab test NAME")
    })?;
    // An earlier attempt has a suffix, as in `lab/elect-old`.
    Ok(name.split('-').next().unwrap_or(name).to_owned())
}

/// Creates the branch of a lab, and commits the bodies and files from which the student starts.
pub(crate) fn start(root: &Path, name: &str) -> anyhow::Result<()> {
    let lab = Lab::load(root, name)?;
    refuse_changes(root)?;
    let branch = format!("{BRANCH}{name}");
    if !git(root, &["branch", "--list", &branch])?.is_empty() {
        bail!(
            "the lab `{name}` was already started; `git switch {branch}` continues it. To start \
             over and keep your work, run `git branch -m {branch} {branch}-old`"
        );
    }

    let back = way_back(root)?;
    let base = complete_commit(root)?;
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
    if !branch.starts_with(BRANCH) {
        return Ok("HEAD".to_owned());
    }

    let before = git(root, &["log", "-1", "--format=%P", "--grep", STARTED])?;
    Ok(if before.is_empty() { "HEAD".to_owned() } else { before })
}

/// Commits the bodies and files from which the student starts.
fn commit_starter(root: &Path, lab: &Lab) -> anyhow::Result<()> {
    write_all(root, &starters(root, slice::from_ref(lab))?)?;
    git(root, &["add", "--all"])?;
    commit(root, &format!("lab: start {}", lab.name))
}

pub(crate) fn commit(directory: &Path, subject: &str) -> anyhow::Result<()> {
    let options = ["--quiet", "--no-verify", "--no-gpg-sign", "--allow-empty"];
    let arguments = [&["commit"], &options[..], &["-m", subject]].concat();
    git(directory, &arguments).map(drop)
}

/// A file as it was when the lab of this branch started. `None` on other branches.
pub(crate) fn starter_of(root: &Path, file: &str) -> Option<String> {
    let branch = git(root, &["branch", "--show-current"]).ok()?;
    branch.strip_prefix(BRANCH)?;

    let started = git(root, &["log", "-1", "--format=%H", "--grep", STARTED]).ok()?;
    let text = git(root, &["show", &format!("{started}:{file}")]).ok()?;
    Some(text + "\n") // `git` returns trimmed text.
}

#[cfg(test)]
mod tests {
    use std::fs;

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
