//! Grades one submission of a lab: its functions in a copy of the repository, or its files.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};

use super::{ChildFailed, Graded, Grader, WORK};
use crate::files::{Files, copy_tree, entries, is_toml, name_of, write_all};
use crate::lab::{Check, Lab, plant};
use crate::programs::{Programs, TEST_TIMEOUT};
use crate::report;
use crate::score::Solution;
use crate::submission::{Grafted, graft};
use crate::{planted, process};

/// Maximum size in bytes of a submitted file.
const FILE_MAX: u64 = 1024 * 1024;
/// Exit code of a Rust program that has panicked.
const PANIC: i32 = 101;

/// What the child process of [`graft_apart`] prints.
#[derive(Deserialize, Serialize)]
enum GraftReply {
    Grafted(Grafted),
    Refused { reason: String },
}

impl Grader<'_> {
    /// Scores a submission, or the reference solution if `submission` is `None`.
    pub(super) fn lab(&self, lab: &Lab, submission: Option<&Path>) -> anyhow::Result<Graded> {
        // A file that is not submitted keeps its starter content.
        let mut files = lab.file.clone();
        let mut ignored = Vec::new();
        files.extend(match submission {
            Some(directory) => submitted(lab, directory, &mut ignored)?,
            None => lab.solution.clone(),
        });
        let first_seed = self.seeds.first_of(files.iter().flat_map(|(name, text)| [name, text]));
        let (code, answers): (Files, Files) =
            files.into_iter().partition(|(file, _)| file.ends_with(".rs"));

        let directory = self.root.join(WORK).join("answers");
        let _ = fs::remove_dir_all(&directory); // Those of the last student.
        write_all(&directory, &answers)?;

        let programs = &self.programs(lab, code)?.within(self.sandbox.as_ref(), &directory);
        let solution = Solution { lab, programs, files: &directory, first_seed };
        let parts = solution.score(&mut |_| {})?;

        let note = if ignored.is_empty() {
            String::new()
        } else {
            format!("ignored changes: {}", ignored.join(", "))
        };
        Ok(Graded { text: format!("{}\n{note}\n", report::text(self.root, &parts)), parts, note })
    }

    /// The programs of a copy of the repository with these Rust files.
    fn programs(&self, lab: &Lab, mut code: Files) -> anyhow::Result<Programs> {
        let root = self.root;
        // All labs without functions share one build.
        if lab.hole.is_empty() {
            let copy = plant(root)?;
            write_all(&copy, &code)?;
            return Ok(Programs::planted(root, &copy));
        }

        let source = root.join(WORK).join("source");
        code.insert("Cargo.toml".to_owned(), planted::manifest(root, "grade")?);
        copy_tree(root, &source, &code, &|_| false)?;

        if lab.needs_simulator() {
            Ok(Programs::simulated(root).of_copy(&source))
        } else {
            Ok(Programs::of_student(&source, Some(root.join(WORK).join("build"))))
        }
    }
}

/// The files of a submission. Rust files are grafted onto the lab's own version.
fn submitted(lab: &Lab, directory: &Path, ignored: &mut Vec<String>) -> anyhow::Result<Files> {
    let mut files = Files::new();
    for file in expected_files(lab, directory)? {
        let Some(path) = find(directory, &file)? else {
            ensure!(lab.hole.is_empty(), "the file {} is missing", name_of(file.as_ref()));
            continue;
        };

        let text = if file.ends_with(".rs") {
            let grafted = graft_apart(lab, &file, &path).with_context(|| file.clone())?;
            ignored.extend(grafted.ignored);
            grafted.text
        } else {
            read(&path)?
        };
        check_student(lab, &file, &text, &name_of(directory))?;
        files.insert(file, text);
    }

    ensure!(!files.is_empty(), "the submission contains none of the lab's files");
    Ok(files)
}

/// The paths in the repository of the files that are taken from a submission.
fn expected_files(lab: &Lab, directory: &Path) -> anyhow::Result<Vec<String>> {
    let mut names: Vec<String> = lab.holes().into_keys().map(str::to_owned).collect();
    names.extend(lab.file.keys().cloned());

    // In a hunt for bugs, students name their scenario files themselves.
    for part in &lab.part {
        if let Check::Bugs(check) = &part.check {
            let found =
                entries(&directory.join(&check.directory)).or_else(|_| entries(directory))?;
            names = found
                .iter()
                .filter(|path| is_toml(path))
                .map(|path| format!("{}/{}", check.directory, name_of(path)))
                .collect();
        }
    }
    Ok(names)
}

/// Checks that a file of answers names the student who submitted it. The ID selects the questions,
/// so copied answers would be right under their author's ID.
fn check_student(lab: &Lab, file: &str, text: &str, id: &str) -> anyhow::Result<()> {
    for part in &lab.part {
        if matches!(&part.check, Check::Stories { file: answers, .. } if answers == file) {
            let answers: toml::Table = text.parse().with_context(|| file.to_owned())?;
            ensure!(
                answers.get("student") == Some(&id.into()),
                "{file}: `student` must be \"{id}\""
            );
        }
    }
    Ok(())
}

/// Finds a file under its path in the repository, or under its name.
///
/// # Errors
/// If it is not a regular file, or its path contains a symbolic link.
fn find(directory: &Path, file: &str) -> anyhow::Result<Option<PathBuf>> {
    let places = [directory.join(file), directory.join(name_of(file.as_ref()))];
    let Some(path) = places.into_iter().find(|place| place.symlink_metadata().is_ok()) else {
        return Ok(None);
    };

    // A link could lead to the reference solution, or to another student's.
    let is_linked =
        path.ancestors().take_while(|parent| parent.starts_with(directory)).any(Path::is_symlink);
    ensure!(!is_linked && path.is_file(), "{file} is a link or not a regular file");
    Ok(Some(path))
}

fn read(path: &Path) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    fs::File::open(path)
        .and_then(|file| file.take(FILE_MAX + 1).read_to_end(&mut bytes))
        .with_context(|| name_of(path))?;
    ensure!(bytes.len() as u64 <= FILE_MAX, "the file {} is larger than 1 MiB", name_of(path));

    // A comment in another encoding must not cost the points.
    Ok(user_files::decode_lossy(&bytes))
}

/// Grafts in a child process, since deeply nested code can overflow the parser's stack.
fn graft_apart(lab: &Lab, file: &str, path: &Path) -> anyhow::Result<Grafted> {
    let mut command = process::limited(".".as_ref(), &std::env::current_exe()?);
    command.args(["graft", "--", &lab.name, file]).arg(path).stderr(Stdio::null());
    let ended = process::run(&mut command, "", TEST_TIMEOUT)?;

    match serde_json::from_str(&ended.text) {
        Ok(GraftReply::Grafted(grafted)) => Ok(grafted),
        Ok(GraftReply::Refused { reason }) => bail!(reason),
        // A file can make the parser crash, panic or hang, but cannot cause any other exit code.
        Err(_) if ended.code.is_none_or(|code| code == PANIC) => bail!("it is nested too deeply"),
        Err(_) => bail!(ChildFailed),
    }
}

/// The child process of [`graft_apart`].
pub(crate) fn print_graft(root: &Path, name: &str, file: &str, path: &Path) -> anyhow::Result<()> {
    let lab = Lab::load(root, name)?;
    let holes = lab.holes().remove(file).unwrap_or_default();
    let product = match lab.file.get(file) {
        Some(starter) => starter.clone(),
        None => fs::read_to_string(root.join(file))?,
    };

    let reply = match read(path).and_then(|text| graft(&product, &text, &holes)) {
        Ok(grafted) => GraftReply::Grafted(grafted),
        Err(error) => GraftReply::Refused { reason: format!("{error:#}") },
    };
    println!("{}", serde_json::to_string(&reply)?);
    Ok(())
}
