//! The linters of Python, Go and the shell, and the type checker of Python.
//!
//! They check every file that `unlinted.txt` does not list. That list only shrinks.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use grader::files::tracked;

use crate::steps::captured;

/// The files that are older than these checks, one on each line.
const UNLINTED: &str = include_str!("unlinted.txt");

#[derive(Clone, Copy, PartialEq, Eq)]
enum Language {
    Python,
    Go,
    Shell,
}

impl Language {
    /// The language of a file, by its extension or its first line.
    fn of(path: &Path) -> Option<Self> {
        if path.is_symlink() || !path.is_file() {
            return None;
        }

        let name = match path.extension() {
            Some(extension) => extension.to_str()?.to_owned(),
            None => {
                let text = std::fs::read_to_string(path).ok()?;
                text.strip_prefix("#!")?.lines().next()?.rsplit(['/', ' ']).next()?.to_owned()
            }
        };
        match name.as_str() {
            "py" | "python3" => Some(Self::Python),
            "go" => Some(Self::Go),
            "sh" | "bash" => Some(Self::Shell),
            _ => None,
        }
    }

    /// Checks one file, which is given by its path in the repository.
    fn check(self, root: &Path, file: &str) -> anyhow::Result<()> {
        let run = |line: &str| {
            let mut words = line.split(' ');
            let program = words.next().expect("a split has a first part");
            captured(Command::new(program).args(words).arg(file).current_dir(root))
        };

        match self {
            Self::Python => {
                run("ruff check --no-cache")?;
                if !is_test(file) {
                    // An imported file may be one without types, or belong to a library.
                    run("mypy --cache-dir=target/mypy --disallow-untyped-defs \
                         --follow-imports=silent --ignore-missing-imports")?;
                }
            }
            Self::Go => {
                ensure!(run("gofmt -l")?.is_empty(), "{file} is not formatted; run `gofmt -w`");
                vet(&root.join(file))?;
            }
            // A script for `sh FILE` has no first line that names its shell.
            Self::Shell => drop(run("shellcheck --exclude=SC2148")?),
        }
        Ok(())
    }
}

/// Runs `go vet` on the package of a file. Its remarks on other files do not count.
fn vet(file: &Path) -> anyhow::Result<()> {
    let dir = file.parent().context("a file has a directory")?;
    let name = file.file_name().context("a file has a name")?.to_string_lossy();
    let is_in_module = dir.ancestors().any(|dir| dir.join("go.mod").exists());

    let mut vet = Command::new("go");
    let output =
        vet.args(["vet", if is_in_module { "." } else { &name }]).current_dir(dir).output()?;
    let remarks = String::from_utf8_lossy(&output.stderr);

    let is_about_others = remarks.contains(".go:")
        && !remarks.contains("vet: ")
        && !remarks.contains(&format!("{name}:"));
    ensure!(output.status.success() || is_about_others, "`go vet` says:\n{remarks}");
    Ok(())
}

fn is_test(file: &str) -> bool {
    file.split('/').any(|name| name == "tests" || name.starts_with("test_"))
}

/// Checks the files of a repository.
///
/// # Errors
/// Has the remarks on each file.
pub(crate) fn check(root: &Path) -> anyhow::Result<()> {
    let unlinted = BTreeSet::from_iter(UNLINTED.lines());

    let mut remarks = Vec::new();
    for file in tracked(root)?.iter().filter(|file| !unlinted.contains(file.as_str())) {
        if let Some(language) = Language::of(&root.join(file))
            && let Err(error) = language.check(root, file)
        {
            remarks.push(format!("{error:#}"));
        }
    }
    ensure!(remarks.is_empty(), "{}", remarks.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use grader::files::{root, update};

    use super::*;

    #[test]
    fn each_unlinted_file_exists() {
        for file in UNLINTED.lines() {
            assert!(Language::of(&root().join(file)).is_some(), "take {file} off the list");
        }
    }

    #[test]
    #[ignore = "long, needs linters"]
    fn each_linter_refuses_its_mistake() {
        let untyped = "def double(number):\n    return 2 * number\n";
        let go = |call| format!("package main\n\nimport \"fmt\"\n\nfunc main() {{\n{call}\n}}\n");

        for (file, text, remark) in [
            ("tests/a.py", "import os\n", Some("F401")),
            ("a.py", untyped, Some("no-untyped-def")),
            ("tests/a.py", untyped, None),
            ("a.go", &go("fmt.Println()"), Some("gofmt")),
            ("a.go", &go("\tfmt.Printf(\"%d\")"), Some("go vet")),
            ("a.go", &go("\tfmt.Println()"), None),
            ("a", "#!/usr/bin/env bash\nrm $1\n", Some("SC2086")),
            ("a.sh", "rm \"$1\"\n", None),
        ] {
            let dir = tempfile::tempdir().unwrap();
            update(&dir.path().join(file), text.as_bytes()).unwrap();

            match (check(dir.path()), remark) {
                (Err(error), Some(remark)) => {
                    assert!(error.to_string().contains(remark), "{error}")
                }
                (Ok(()), None) => {}
                (result, _) => panic!("{file}: {result:?}"),
            }
        }
    }
}
