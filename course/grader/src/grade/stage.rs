//! Grades one submission of a stage of the project, with the installed `splitbrain`.
//!
//! ```text
//! copy ──► build: may write to the copy ──► score: the copy is read-only, and the seed is on stdin
//! ```
//!
//! Each step has its own sandbox, so no process from the build is still running when the seed is
//! passed in. The scorer gives each node an empty `/tmp`, which hides the results and the other
//! nodes' directories.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use serde::Deserialize;

use super::{Graded, Grader, WORK};
use crate::files::{entries, name_of};
use crate::lab::PROJECT_SOLUTIONS;
use crate::process::{self, Ended};
use crate::sandbox::Mount;
use crate::score::PartScore;

/// Maximum size of a submission in bytes. Each file or directory counts as at least 4 KiB.
const BYTES_MAX: u64 = 64 << 20;
/// Names at the top of a submission that are not copied. Without `Cargo.lock`, cargo takes the
/// versions that this machine has.
const LEFT_OUT: [&str; 5] = [".git", "Cargo.lock", "runs", "stages", "target"];

/// The scorer limits its own processor time. On a busy machine, it may take this many times as
/// long.
const LOAD_MAX: u32 = 50;

/// Where the scorer sees its results.
const RESULTS: &str = "/tmp/runs";

/// `score.json`.
#[derive(Deserialize)]
struct Score {
    parts: Vec<PartScore>,
}

impl Grader<'_> {
    /// Scores a submission, or the reference solution if `submission` is `None`.
    pub(super) fn stage(&self, stage: &str, submission: Option<&Path>) -> anyhow::Result<Graded> {
        let work = tempfile::tempdir_in(self.root.join(WORK))?;
        let project = work.path().join("project");
        let mut ignored = Vec::new();
        let own = self.root.join(PROJECT_SOLUTIONS);
        ensure!(!submission.is_some_and(Path::is_symlink), "the directory is a link");
        self.copy(submission.unwrap_or(&own), &project, &mut BYTES_MAX.clone(), &mut ignored)?;
        if submission.is_none() {
            fs::copy(own.join("node.py"), project.join("node.py"))?; // It is a link.
        }

        let out = match submission {
            Some(directory) => {
                std::path::absolute(self.flags.out.join(format!("{}.runs", name_of(directory))))?
            }
            None => work.path().join("runs"),
        };
        let _ = fs::remove_dir_all(&out); // Of an earlier attempt.
        self.create(&out)?;

        let text = self.build_and_score(stage, &project, &out)?.replace(RESULTS, &name_of(&out));
        let Score { parts } = serde_json::from_slice(&fs::read(out.join("score.json"))?)?;
        let note = if ignored.is_empty() {
            String::new()
        } else {
            format!("ignored links and special files: {}", ignored.join(", "))
        };
        Ok(Graded { parts, text: format!("{text}\n{note}\n"), note })
    }

    /// Returns the report of the scorer, if it has written a score.
    fn build_and_score(&self, stage: &str, project: &Path, out: &Path) -> anyhow::Result<String> {
        let program = &process::in_path("splitbrain")
            .context("`splitbrain` is not in PATH; run `cargo xtask install`")?;
        let seed = self.seeds.first_of_tree(project)?.to_string();
        let limit = Duration::from_secs(self.flags.time_limit.into());
        let with_stderr = ["-c", "exec \"$@\" 2>&1", "sh"];

        let mut score;
        if let Some(sandbox) = &self.sandbox {
            let scorer = Path::new("/grader/splitbrain");
            let directory = Path::new("/project");
            let shell = |mounts: &[Mount<'_>]| {
                let mut shell = sandbox.command(mounts, directory, "sh".as_ref());
                shell.args(with_stderr).arg(scorer).arg("project");
                shell
            };

            let mut build =
                shell(&[Mount::Read(program, scorer), Mount::Write(project, directory)]);
            let built = process::run(build.args(["build", stage]), "", limit)?;
            if built.code != Some(0) {
                return Err(self.failure("the build", &built));
            }

            score = shell(&[
                Mount::Read(program, scorer),
                Mount::Read(project, directory),
                Mount::Write(out, RESULTS.as_ref()),
            ]);
            score.args(["score", stage, "--sandboxed", "--out", RESULTS]);
            // As on a student's machine, the nodes cannot write to their home.
            score.env("HOME", directory);
        } else {
            score = process::limited(project, "sh".as_ref());
            score.args(with_stderr).arg(program);
            score.args(["project", "score", stage, "--seed", &seed, "--out"]).arg(out);
        }

        score.arg(format!("--time-limit={}s", limit.as_secs()));
        let scored = process::run(&mut score, &seed, LOAD_MAX * limit)?;
        if !out.join("score.json").is_file() {
            return Err(self.failure("the scorer", &scored));
        }
        Ok(scored.text)
    }

    /// The error of a step. Its first line becomes the note in the table.
    fn failure(&self, step: &str, ended: &Ended) -> anyhow::Error {
        let text = &ended.text;
        if ended.code.is_none() {
            let limit = self.flags.time_limit;
            anyhow!("{step} exceeded the time limit of {limit} s or the memory limit\n{text}")
        } else {
            anyhow!("{step} has failed: {}\n{text}", text.lines().last().unwrap_or_default())
        }
    }

    fn create(&self, directory: &Path) -> anyhow::Result<()> {
        fs::create_dir(directory).with_context(|| directory.display().to_string())?;
        self.give(directory)
    }

    fn give(&self, path: &Path) -> anyhow::Result<()> {
        if let Some(sandbox) = &self.sandbox {
            sandbox.give(path)?;
        }
        Ok(())
    }

    /// Copies the regular files of a directory tree, and adds the names of the others to `ignored`.
    fn copy(
        &self,
        from: &Path,
        to: &Path,
        bytes_left: &mut u64,
        ignored: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        self.create(to)?;
        let is_top = *bytes_left == BYTES_MAX;

        for path in entries(from)? {
            if is_top && LEFT_OUT.contains(&&*name_of(&path)) {
                continue;
            }
            let metadata = path.symlink_metadata()?;
            *bytes_left = bytes_left
                .checked_sub(metadata.len().max(4096))
                .context("the submission is larger than 64 MiB")?;

            let copy = to.join(path.file_name().unwrap_or_default());
            if metadata.is_dir() {
                self.copy(&path, &copy, bytes_left, ignored)?;
            } else if metadata.is_file() {
                fs::copy(&path, &copy)?;
                self.give(&copy)?;
            } else {
                ignored.push(name_of(&path));
            }
        }
        Ok(())
    }
}
