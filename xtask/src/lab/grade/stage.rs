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
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde::Deserialize;

use super::{Graded, Grader, WORK, id};
use crate::files::entries;
use crate::lab::definition::PROJECT_SOLUTIONS;
use crate::lab::score::PartScore;
use crate::sandbox::{self, Ended, Mount};

/// Maximum size of a submission in bytes. Each file or directory counts as at least 4 KiB.
const BYTES_MAX: u64 = 64 << 20;
/// Names at the top of a submission that are not copied. Without `Cargo.lock`, cargo takes the
/// versions that this machine has.
const LEFT_OUT: [&str; 5] = [".git", "Cargo.lock", "runs", "stages", "target"];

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
        let (project, mut ignored) = (work.path().join("project"), Vec::new());
        let own = self.root.join(PROJECT_SOLUTIONS);
        ensure!(!submission.is_some_and(Path::is_symlink), "the directory is a link");
        self.copy(submission.unwrap_or(&own), &project, &mut BYTES_MAX.clone(), &mut ignored)?;
        if submission.is_none() {
            fs::copy(own.join("node.py"), project.join("node.py"))?; // It is a link.
        }
        let out = match submission {
            Some(directory) => {
                std::path::absolute(self.flags.out.join(format!("{}.runs", id(directory))))?
            }
            None => work.path().join("runs"),
        };
        let _ = fs::remove_dir_all(&out); // Of an earlier attempt.
        self.create(&out)?;
        let text = self.build_and_score(stage, &project, &out)?.replace(RESULTS, &id(&out));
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
        let program = &sandbox::in_path("splitbrain").context(
            "`splitbrain` is not in PATH; run `cargo install --locked --path scenarios`",
        )?;
        let (seed, limit) = (self.flags.first_seed.to_string(), self.flags.time_limit);
        let run = |mut command: Command, input| {
            sandbox::run(&mut command, input, Duration::from_secs(limit.into()))
        };
        let check = |step: &str, ended: Ended, is_done: bool| match ended.code {
            _ if is_done => Ok(ended.text),
            None => bail!(
                "{step} exceeded the time limit of {limit} s or the memory limit\n{}",
                ended.text
            ),
            Some(_) => bail!(
                "{step} has failed: {}\n{}",
                ended.text.lines().last().unwrap_or_default(),
                ended.text
            ),
        };
        let with_stderr = ["-c", "exec \"$@\" 2>&1", "sh"];
        let mut score;
        if let Some(sandbox) = &self.sandbox {
            let [inner, directory, results] =
                ["/grader/splitbrain", "/project", RESULTS].map(Path::new);
            let shell = |mounts: &[Mount<'_>]| {
                let mut shell = sandbox.command(mounts, directory, "sh".as_ref());
                shell.args(with_stderr).arg(inner).arg("project");
                shell
            };
            let mut build = shell(&[Mount::Read(program, inner), Mount::Write(project, directory)]);
            build.args(["build", stage]);
            let built = run(build, "")?;
            let is_built = built.code == Some(0);
            check("the build", built, is_built)?;
            score = shell(&[
                Mount::Read(program, inner),
                Mount::Read(project, directory),
                Mount::Write(out, results),
            ]);
            score.args(["score", stage, "--sandboxed", "--out"]).arg(results);
        } else {
            score = sandbox::limited(project, "sh".as_ref());
            score.args(with_stderr).arg(program);
            score.args(["project", "score", stage, "--first-seed", &seed, "--out"]).arg(out);
        }
        check("the scorer", run(score, &seed)?, out.join("score.json").is_file())
    }

    fn create(&self, directory: &Path) -> anyhow::Result<()> {
        fs::create_dir(directory).with_context(|| directory.display().to_string())?;
        self.give(directory)
    }

    fn give(&self, path: &Path) -> anyhow::Result<()> {
        Ok(self.sandbox.as_ref().map_or(Ok(()), |it| it.give(path))?)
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
        for path in entries(from)?.into_iter().filter(|it| !is_top || !LEFT_OUT.contains(&&*id(it)))
        {
            let (metadata, copy) =
                (path.symlink_metadata()?, to.join(path.file_name().unwrap_or_default()));
            *bytes_left = bytes_left
                .checked_sub(metadata.len().max(4096))
                .context("the submission is larger than 64 MiB")?;
            if metadata.is_dir() {
                self.copy(&path, &copy, bytes_left, ignored)?;
            } else if metadata.is_file() {
                fs::copy(&path, &copy)?;
                self.give(&copy)?;
            } else {
                ignored.push(id(&path));
            }
        }
        Ok(())
    }
}
