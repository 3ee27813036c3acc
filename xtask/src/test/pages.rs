//! Runs the commands of the README and the tutorials, as a reader would type them.
//!
//! The `sh` blocks of a page run in order, in one shell. Those of the test bed run in an empty
//! directory, and all others in a fresh copy of the repository. Every command must succeed, unless
//! it ends with the comment `# exits with 1`. A command whose exit code depends on timing belongs
//! in a `console` block, which does not run.
//!
//! The caller supplies the programs, so `cargo sim`, `cargo model` and `cargo splitbrain` compile
//! nothing. CI takes those of the tests, and `packaging` installs them as a user does.
//! `cargo xtask` only looks up its command, since those two are what it would run.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use grader::files::copy_tree;

use crate::steps::captured;

/// The pages, each with the tools that it needs (`tools.rs`).
pub(crate) const PAGES: [(&str, &[&str]); 9] = [
    ("README.md", &["servers", "virtual time"]),
    ("docs/store/tutorial.md", &[]),
    ("docs/course/tour.md", &[]),
    ("docs/testbed/ci.md", &["servers", "virtual time"]),
    ("docs/testbed/your-application.md", &["applications"]),
    ("docs/testbed/your-engine.md", &["engines"]),
    ("docs/testbed/your-history.md", &["Python"]),
    ("docs/testbed/your-node.md", &["virtual time"]),
    ("docs/testbed/your-server.md", &["servers"]),
];

const PRELUDE: &str = r#"
trap 'kill $(jobs -p) 2> /dev/null' EXIT
cargo() {
    case $1 in
        sim | model | splitbrain) "$@" ;;
        lab) cargo_lab "${@:2}" ;;
        xtask) xtask help "$2" ;;
        *) echo "a page cannot run cargo $1" >&2; return 2 ;;
    esac
}
expect() {
    code=$?
    test "$code" = "$1" || { echo "line $2 exited with $code" >&2; exit 1; }
}
"#;

/// What `cargo lab` does on a page.
#[derive(Clone, Copy)]
pub(crate) enum Labs {
    /// It only looks up its command, and git does nothing.
    LookedUp,
    /// It is compiled in the copy, which becomes a git repository.
    Real,
}

impl Labs {
    fn prelude(self) -> &'static str {
        match self {
            Self::LookedUp => r#"cargo_lab() { lab help "$1"; }; git() { :; }"#,
            Self::Real => {
                r#"cargo_lab() { command cargo lab "$@"; }
                git init --quiet --initial-branch main && git add --all &&
                    git -c user.name=reader -c user.email=reader@localhost commit -qm clone"#
            }
        }
    }
}

/// Whether the reader of a page has a clone. The test bed needs only its program.
pub(crate) fn needs_clone(page: &str) -> bool {
    !page.starts_with("docs/testbed/")
}

/// Runs the commands of a page. `programs` are put on the `PATH`, by name.
///
/// # Errors
/// Names the line of the first command that fails, and has the output up to it.
pub(crate) fn run(
    root: &Path,
    page: &str,
    programs: &[(&str, PathBuf)],
    labs: Labs,
) -> anyhow::Result<()> {
    let script = script(&fs::read_to_string(root.join(page))?);
    ensure!(!script.is_empty(), "{page} has no `sh` block");

    let home = tempfile::tempdir()?;
    let clone = home.path().join("splitbrain");
    if needs_clone(page) {
        copy_tree(root, &clone, &BTreeMap::new(), &|_| false)?;
    } else {
        fs::create_dir(&clone)?;
    }

    let bin = home.path().join("bin");
    fs::create_dir(&bin)?;
    for (name, program) in programs {
        symlink(program, bin.join(name))?;
    }
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").context("PATH is not set")?);

    let script = format!("{}\n{script}", labs.prelude());
    captured(shell(&script).current_dir(clone).env("PATH", path)).map(drop)
}

fn shell(script: &str) -> Command {
    let mut shell = Command::new("timeout");
    shell.args(["20m", "bash", "-c", &format!("{PRELUDE}{script}")]).env_remove("BUG");
    shell
}

/// The commands of a page, each followed by the check of its exit code.
fn script(page: &str) -> String {
    let mut script = String::new();
    let mut in_block = false;
    let mut in_here_document = false;

    for (number, line) in (1..).zip(page.lines()) {
        if line.starts_with("```") {
            in_block = line == "```sh";
        } else if in_block {
            script += line;
            script.push('\n');

            // The check must follow the last line of a command.
            in_here_document = line.ends_with("<<'EOF'") || (in_here_document && line != "EOF");
            let is_command = !line.is_empty() && !line.starts_with('#');
            if is_command && !in_here_document && !line.ends_with('\\') {
                let code = u8::from(line.ends_with("# exits with 1"));
                let _ = writeln!(script, "expect {code} {number}");
            }
        }
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_fails_at_the_first_unexpected_exit_code() {
        let run = |block: &str| {
            let page = format!("```text\nfalse\n```\n```sh\n{block}\n```\nfalse\n");
            captured(&mut shell(&script(&page))).map_err(|error| error.to_string())
        };
        let passes = "cat <<'EOF'\na\nEOF\nfalse \\\n  x # exits with 1";
        assert_eq!(run(passes).unwrap(), "a\n");
        assert!(run("true\nfalse && true\ntrue").unwrap_err().contains("line 6 exited with 1"));
        assert!(run("true # exits with 1").unwrap_err().contains("line 5 exited with 0"));
    }
}
