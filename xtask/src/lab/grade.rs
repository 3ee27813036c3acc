//! Grades the submissions of a code lab, one after the other. An interrupted run continues where it
//! stopped.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, ensure};

use super::definition::Lab;
use super::report;
use super::score::{PartScore, Solution};
use super::submission::{formatted, graft};
use crate::files::{copy_tree, entries};
use crate::programs::Programs;

/// Arguments of cargo for foreign code: everything it needs was built or downloaded before.
const CARGO: [&str; 4] = ["--quiet", "--offline", "--target-dir", "../build"];
/// Maximum size in bytes of a submitted file.
const FILE_MAX: u64 = 1024 * 1024;

/// Directories of a grading.
pub(super) struct Directories<'a> {
    pub(super) root: &'a Path,
    /// One directory for each student, named by the student's ID.
    pub(super) submissions: &'a Path,
    /// Receives `scores.csv`, and a report for each student.
    pub(super) out: &'a Path,
}

pub(super) fn grade(
    directories: &Directories<'_>,
    name: &str,
    first_seed: u64,
) -> anyhow::Result<()> {
    let Directories { root, submissions, out } = directories;
    let lab = Lab::load(root, name)?;
    ensure!(
        !lab.hole.is_empty(),
        "the lab `{name}` has no functions; `cargo lab test {name}` scores its files"
    );
    let mut students = entries(submissions)?;
    students.retain(|path| path.is_dir());
    ensure!(
        !students.is_empty(),
        "{} has no directories, one for each student",
        submissions.display()
    );
    let table = out.join("scores.csv");
    let done = open_table(&table, &lab)?;
    let is_open = |path: &PathBuf| {
        let start = format!("{},", cell(&id(path)));
        !done.lines().any(|line| line.starts_with(&start))
    };
    let source = root.join("target/lab/grade/source");
    let score = |files: &BTreeMap<String, String>| {
        copy_tree(root, &source, files, &|_| false)?;
        let solution = Solution {
            lab: &lab,
            programs: &Programs::of_student(&source, &CARGO),
            files: &source,
            first_seed,
        };
        solution.score(&mut |_| {})
    };
    let is_new = done.lines().count() == 1;
    if is_new {
        println!("building, and scoring the product itself: it must have all points");
        let parts = score(&BTreeMap::new())?;
        ensure!(
            report::total(&parts) == 100,
            "the product has not all points in this clone, so nothing was graded; use a clean clone, and an idle machine:\n{}",
            report::text(root, &parts)
        );
    }
    for (number, directory) in (1..).zip(&students) {
        if !is_open(directory) {
            continue;
        }
        let start = Instant::now();
        let graded = grafted(root, &lab, directory)
            .and_then(|(files, ignored)| Ok((score(&files)?, ignored)));
        let (parts, note, text) = match graded {
            Ok((parts, ignored)) => {
                let note = if ignored.is_empty() {
                    String::new()
                } else {
                    format!("ignored changes: {}", ignored.join(", "))
                };
                let text = format!("{}\n{note}\n", report::text(root, &parts));
                (parts, note, text)
            }
            Err(error) => {
                let text = format!("{error:#}\n");
                let note = text.lines().next().unwrap_or_default().to_owned();
                (Vec::new(), note, text)
            }
        };
        let id = id(directory);
        fs::write(report_path(out, &id), text)?;
        let row = row(&cell(&id), &lab, &parts, &note);
        fs::OpenOptions::new().append(true).open(&table)?.write_all(row.as_bytes())?;
        println!(
            "{number}/{}  {id}  {}/100  {:.0} s  {note}",
            students.len(),
            report::total(&parts),
            start.elapsed().as_secs_f64()
        );
    }
    println!("{}", table.display());
    Ok(())
}

/// The ID of a student: the name of the directory.
fn id(directory: &Path) -> String {
    let name = directory.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

/// Reads the table of an interrupted run, or begins a new one.
///
/// # Errors
/// When the table has the scores of another lab.
fn open_table(table: &Path, lab: &Lab) -> anyhow::Result<String> {
    let parts = lab.part.iter().map(|part| part.name.as_str());
    let columns = ["student", &lab.name].into_iter().chain(parts);
    let header = columns.chain(["note"]).collect::<Vec<_>>().join(",");
    if !table.exists() {
        let directory = table.parent().unwrap_or(table);
        fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
        fs::write(table, header.clone() + "\n")?;
    }
    let mut done = fs::read_to_string(table).with_context(|| table.display().to_string())?;
    ensure!(
        done.lines().next() == Some(&header),
        "{} has the scores of another lab; name another directory by --out",
        table.display()
    );
    if !done.ends_with('\n') {
        done.push('\n'); // An editor has removed the end of the last line.
        fs::write(table, &done)?;
    }
    Ok(done)
}

/// The path of a student's report. The ID is the name of a directory, so it is a valid file name.
fn report_path(out: &Path, id: &str) -> PathBuf {
    out.join(format!("{id}.txt"))
}

/// The product's files with the functions of a submission, and the ignored changes.
fn grafted(
    root: &Path,
    lab: &Lab,
    directory: &Path,
) -> anyhow::Result<(BTreeMap<String, String>, Vec<String>)> {
    let (mut files, mut ignored) = (BTreeMap::new(), Vec::new());
    for (file, holes) in lab.holes() {
        let name = Path::new(file).file_name().unwrap_or_default();
        let places = [directory.join(file), directory.join(name)];
        let found = places.iter().find(|path| path.is_file());
        let found = found.with_context(|| format!("the file {} is missing", name.display()))?;
        ensure!(
            fs::metadata(found)?.len() <= FILE_MAX,
            "the file {} has more than 1 MiB",
            name.display()
        );
        let submitted = fs::read(found).with_context(|| found.display().to_string())?;
        let product = fs::read_to_string(root.join(file))?;
        let submitted = formatted(root, &String::from_utf8_lossy(&submitted));
        let grafted = submitted.and_then(|submitted| graft(&product, &submitted, &holes));
        let grafted = grafted.with_context(|| file.to_owned())?;
        files.insert(file.to_owned(), grafted.text);
        ignored.extend(grafted.ignored);
    }
    Ok((files, ignored))
}

fn row(student: &str, lab: &Lab, parts: &[PartScore], note: &str) -> String {
    let total = report::total(parts).to_string();
    let points = |index: usize| parts.get(index).map_or(0, |part| part.points).to_string();
    let points = (0..lab.part.len()).map(points);
    let cells = [student.to_owned(), total].into_iter().chain(points).chain([cell(note)]);
    cells.collect::<Vec<_>>().join(",") + "\n"
}

/// A text as a cell of a CSV file, quoted only where spreadsheets do it, too. They would run a text
/// that begins with `=`, `+`, `-` or `@` as a formula.
fn cell(text: &str) -> String {
    let text = text.replace(['\n', '\r'], " ");
    let text = if text.starts_with(['=', '+', '-', '@']) { format!("'{text}") } else { text };
    if text.contains([',', '"']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_ids_stay_in_their_cell() {
        assert_eq!(cell("ada 7"), "ada 7");
        assert_eq!(cell("a,\"b\"\nc"), "\"a,\"\"b\"\" c\"");
        assert_eq!(cell("=1+1"), "'=1+1");
    }

    #[test]
    fn table_is_continued_only_for_the_same_lab() {
        let directory = tempfile::tempdir().unwrap();
        let table = directory.path().join("scores/scores.csv");
        let lab = |name| Lab::load(&crate::steps::root(), name).unwrap();
        let header = open_table(&table, &lab("elect")).unwrap();
        assert_eq!(header, "student,elect,rules,model,seeds,note\n");
        fs::write(&table, format!("{header}ada,100,40,30,30,")).unwrap();
        assert!(open_table(&table, &lab("elect")).unwrap().ends_with(",\n"));
        let error = open_table(&table, &lab("fence")).unwrap_err();
        assert!(error.to_string().contains("another lab"), "{error}");
    }

    #[test]
    fn submission_is_taken_or_its_fault_named() {
        let root = crate::steps::root();
        let lab = Lab::load(&root, "elect").unwrap();
        let directory = tempfile::tempdir().unwrap();
        let error = || format!("{:#}", grafted(&root, &lab, directory.path()).unwrap_err());
        assert!(error().contains("the file fencing.rs is missing"));
        let file = directory.path().join("fencing.rs");
        fs::write(&file, "fn has_enough( {").unwrap();
        assert!(error().contains("error: "), "{}", error());
        fs::write(&file, vec![b' '; 2 * 1024 * 1024]).unwrap();
        assert!(error().contains("more than 1 MiB"), "{}", error());
        // Only the submitted file counts, whatever else the directory has.
        fs::copy(root.join(&lab.hole[0].file), &file).unwrap();
        fs::write(directory.path().join("build.rs"), "panic").unwrap();
        let (files, ignored) = grafted(&root, &lab, directory.path()).unwrap();
        assert!(ignored.is_empty(), "{ignored:?}");
        assert_eq!(files.len(), 1);
        let product = fs::read_to_string(root.join(&lab.hole[0].file)).unwrap();
        assert_eq!(files[&lab.hole[0].file], product);
    }
}
