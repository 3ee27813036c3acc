//! Grades one submission of a lab: its functions in a copy of the repository, or its files.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, anyhow, ensure};

use super::{Graded, Grader, WORK, id};
use crate::files::{copy_tree, entries, is_toml, write_all};
use crate::lab::definition::{Check, Lab, plant};
use crate::lab::report;
use crate::lab::score::Solution;
use crate::lab::submission::{Grafted, graft};
use crate::programs::{Programs, TEST_TIMEOUT};
use crate::{planted, sandbox};

/// Maximum size in bytes of a submitted file.
const FILE_MAX: u64 = 1024 * 1024;

/// Texts by their paths in the repository.
type Files = BTreeMap<String, String>;

impl Grader<'_> {
    /// Scores a submission, or the reference solution if `submission` is `None`.
    pub(super) fn lab(&self, lab: &Lab, submission: Option<&Path>) -> anyhow::Result<Graded> {
        let (root, mut files, mut ignored) = (self.root, lab.file.clone(), Vec::new());
        files.extend(match submission {
            Some(directory) => submitted(lab, directory, &mut ignored)?,
            None => lab.solution.clone(),
        });
        let (mut code, answers): (Files, Files) =
            files.into_iter().partition(|(file, _)| file.ends_with(".rs"));
        let directory = root.join(WORK).join("answers");
        let _ = fs::remove_dir_all(&directory); // Those of the last student.
        write_all(&directory, &answers)?;
        // All labs without functions share one build.
        let programs = if lab.hole.is_empty() {
            let copy = plant(root)?;
            write_all(&copy, &code)?;
            Programs::planted(root, &copy)
        } else {
            let source = root.join(WORK).join("source");
            code.insert("Cargo.toml".to_owned(), planted::manifest(root, "grade")?);
            copy_tree(root, &source, &code, &|_| false)?;
            if lab.needs_simulator() {
                Programs::simulated(root).of_copy(&source)
            } else {
                Programs::of_student(
                    &source,
                    &["--target-dir", &root.join(WORK).join("build").to_string_lossy()],
                )
            }
        };
        let programs = &programs.within(self.sandbox.as_ref(), &directory);
        let solution =
            Solution { lab, programs, files: &directory, first_seed: self.flags.first_seed };
        let parts = solution.score(&mut |_| {})?;
        let note = if ignored.is_empty() {
            String::new()
        } else {
            format!("ignored changes: {}", ignored.join(", "))
        };
        Ok(Graded { text: format!("{}\n{note}\n", report::text(root, &parts)), parts, note })
    }
}

/// The files of a submission. Rust files are grafted onto the lab's own version.
fn submitted(lab: &Lab, directory: &Path, ignored: &mut Vec<String>) -> anyhow::Result<Files> {
    let mut names: Vec<String> =
        lab.holes().into_keys().map(str::to_owned).chain(lab.file.keys().cloned()).collect();
    for part in &lab.part {
        if let Check::Bugs(check) = &part.check {
            let found =
                entries(&directory.join(&check.directory)).or_else(|_| entries(directory))?;
            names = found
                .iter()
                .filter(|it| is_toml(it))
                .map(|it| format!("{}/{}", check.directory, id(it)))
                .collect();
        }
    }
    let mut files = Files::new();
    for file in names {
        let Some(path) = find(directory, &file)? else {
            ensure!(lab.hole.is_empty(), "the file {} is missing", id(file.as_ref()));
            continue;
        };
        let text = if file.ends_with(".rs") {
            let grafted = graft_apart(lab, &file, &path).with_context(|| file.clone())?;
            ignored.extend(grafted.ignored);
            grafted.text
        } else {
            read(&path)?
        };
        if lab
            .part
            .iter()
            .any(|it| matches!(&it.check, Check::Stories { file: answers, .. } if *answers == file))
        {
            let (answers, id) =
                (text.parse::<toml::Table>().with_context(|| file.clone())?, id(directory));
            ensure!(
                answers.get("student") == Some(&id.as_str().into()),
                "{file}: `student` must be \"{id}\""
            );
        }
        files.insert(file, text);
    }
    ensure!(!files.is_empty(), "the submission contains none of the lab's files");
    Ok(files)
}

/// Finds a file under its path in the repository, or under its name.
///
/// # Errors
/// If it is not a regular file, or its path contains a symbolic link.
fn find(directory: &Path, file: &str) -> anyhow::Result<Option<PathBuf>> {
    let places = [directory.join(file), directory.join(id(file.as_ref()))];
    let Some(path) = places.into_iter().find(|it| it.symlink_metadata().is_ok()) else {
        return Ok(None);
    };
    let is_linked =
        path.ancestors().take_while(|it| it.starts_with(directory)).any(Path::is_symlink);
    ensure!(!is_linked && path.is_file(), "{file} is a link or not a regular file");
    Ok(Some(path))
}

fn read(path: &Path) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    fs::File::open(path)
        .and_then(|it| it.take(FILE_MAX + 1).read_to_end(&mut bytes))
        .with_context(|| id(path))?;
    ensure!(bytes.len() as u64 <= FILE_MAX, "the file {} is larger than 1 MiB", id(path));
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Grafts in a child process, since deeply nested code can overflow the parser's stack.
fn graft_apart(lab: &Lab, file: &str, path: &Path) -> anyhow::Result<Grafted> {
    let mut command = sandbox::limited(".".as_ref(), &std::env::current_exe()?);
    command.args(["lab", "graft", "--", &lab.name, file]).arg(path).stderr(Stdio::null());
    let ended = sandbox::run(&mut command, "", TEST_TIMEOUT)?;
    let grafted: Result<Grafted, String> =
        serde_json::from_str(&ended.text).map_err(|_| anyhow!("it is nested too deeply"))?;
    grafted.map_err(|error| anyhow!(error))
}

/// The child process of [`graft_apart`].
pub(in crate::lab) fn print_graft(
    root: &Path,
    name: &str,
    file: &str,
    path: &Path,
) -> anyhow::Result<()> {
    let lab = Lab::load(root, name)?;
    let product =
        lab.file.get(file).cloned().map_or_else(|| fs::read_to_string(root.join(file)), Ok)?;
    let grafted = read(path)
        .and_then(|text| graft(&product, &text, &lab.holes().remove(file).unwrap_or_default()));
    println!("{}", serde_json::to_string(&grafted.map_err(|error| format!("{error:#}")))?);
    Ok(())
}
