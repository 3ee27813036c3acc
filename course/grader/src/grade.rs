//! Grades the submissions for a lab or a project stage, one at a time and each in a sandbox. An
//! interrupted run resumes where it stopped.

mod lab;
mod seeds;
mod stage;

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, anyhow, ensure};

use self::seeds::Seeds;
use crate::files::{entries, name_of, write_all};
use crate::lab::Lab;
use crate::report;
use crate::sandbox::Sandbox;
use crate::score::PartScore;
pub(crate) use lab::print_graft;

/// The directory of the repository in which a grader builds.
const WORK: &str = "target/lab/grade";
/// The file in it with the key for the seeds. It is not among the results, which students get.
const KEY_FILE: &str = "seeds.key";
/// The table of scores, in the directory of `--out`.
const TABLE: &str = "scores.csv";

#[derive(clap::Args)]
pub(crate) struct Flags {
    /// Name of the lab or project stage, such as elect or stage-4.
    name: String,
    /// Directory with one subdirectory for each student, named after the student's ID.
    submissions: PathBuf,
    /// Write scores.csv, and a report for each student, to this directory.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Mix this number into the seeds of all submissions; another one gives other runs.
    #[arg(long = "seed", value_name = "N", default_value_t = 0)]
    first_seed: u64,
    /// Mount this directory read-only in the sandbox, and add its bin to PATH; may be repeated.
    #[arg(long, value_name = "DIR")]
    toolchain: Vec<PathBuf>,
    /// Limit a project's build to this many seconds, and its scoring to as many of processor time.
    #[arg(long, value_name = "SECONDS", default_value_t = 180)]
    time_limit: u32,
    /// Run submissions without a sandbox, with your user's full permissions.
    #[arg(long)]
    no_sandbox: bool,
}

/// What all submissions are graded with.
struct Grader<'a> {
    root: &'a Path,
    flags: &'a Flags,
    sandbox: Option<Sandbox>,
    seeds: Seeds,
}

/// Result of a submission.
struct Graded {
    parts: Vec<PartScore>,
    /// A remark for the table.
    note: String,
    /// The report for the student.
    text: String,
}

/// The grader cannot start itself as a child process. That says nothing about a submission.
#[derive(Debug, thiserror::Error)]
#[error(
    "the grader cannot run its own program, perhaps because a build has replaced it; repeat the \
     command to grade the remaining submissions"
)]
struct ChildFailed;

impl Graded {
    /// The result of a submission that cannot be scored: no points.
    fn rejected(error: &anyhow::Error) -> Self {
        let text = format!("{error:#}\n");
        let note = text.lines().next().unwrap_or_default().to_owned();
        Self { parts: Vec::new(), note, text }
    }

    /// The student's line in a table with this many parts.
    fn row(&self, student: &str, parts: usize) -> String {
        let mut cells = vec![cell(student), report::total(&self.parts).to_string()];
        for index in 0..parts {
            cells.push(self.parts.get(index).map_or(0, |part| part.points).to_string());
        }
        cells.push(cell(&self.note));
        cells.join(",") + "\n"
    }
}

/// Grades the submissions that `scores.csv` does not have yet.
///
/// # Errors
/// If there is no sandbox, or the reference solution lacks points. A faulty submission is no error.
pub(crate) fn grade(root: &Path, flags: &Flags) -> anyhow::Result<()> {
    let Flags { name, submissions, out, .. } = flags;
    let stage = name.strip_prefix("stage-");
    let lab = if stage.is_some() { None } else { Some(Lab::load(root, name)?) };
    let mut students = entries(submissions)?;
    students.retain(|path| path.is_dir());
    ensure!(
        !students.is_empty(),
        "{} has no submissions; expected one directory for each student",
        submissions.display()
    );

    check_out(flags, &students)?;
    for directory in [out, &root.join(WORK)] {
        fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
    }
    let secrets = [root, submissions, out];
    let sandbox =
        if flags.no_sandbox { None } else { Some(Sandbox::new(&flags.toolchain, &secrets)?) };
    let seeds = Seeds::load(&root.join(WORK).join(KEY_FILE), flags.first_seed)?;
    let grader = Grader { root, flags, sandbox, seeds };

    // Labs are built in one directory.
    let lock = fs::File::open(root.join(WORK))?;
    if lab.is_some() && lock.try_lock().is_err() {
        println!("waiting for another grader in this clone");
        lock.lock()?;
    }
    let score = |submission: Option<&Path>| match &lab {
        Some(lab) => grader.lab(lab, submission),
        None => grader.stage(stage.unwrap_or_default(), submission),
    };

    println!("building and scoring the reference solution, which must get a full score");
    let reference =
        score(None).context("the reference solution cannot be scored, so nothing was graded")?;
    ensure!(
        report::total(&reference.parts) == 100,
        "the reference solution did not get a full score, so nothing was graded; use a clean clone \
         and an idle machine:\n{}",
        reference.text
    );
    grade_students(flags, &students, &reference.parts, &|directory| score(Some(directory)))
}

/// Checks that the results replace only those of an earlier grading of this lab or stage.
fn check_out(flags: &Flags, students: &[PathBuf]) -> anyhow::Result<()> {
    const ADVICE: &str = "pass another directory with --out";

    let table = flags.out.join(TABLE);
    let is_own = |start: &[u8]| {
        user_files::decode_lossy(start).starts_with(&format!("student,{},", flags.name))
    };
    user_files::check_replaceable(&table, "the scores of this lab or stage", is_own)
        .map_err(|error| anyhow!("{error}; {ADVICE}"))?;
    if table.exists() {
        return Ok(());
    }

    // The table is written first, so without it no file here is a result.
    for id in students.iter().map(|directory| name_of(directory)) {
        for path in ["txt", "runs"].map(|end| flags.out.join(format!("{id}.{end}"))) {
            ensure!(!path.exists(), "{} would be replaced; move it, or {ADVICE}", path.display());
        }
    }
    Ok(())
}

/// Writes a report and a row of the table for each student. A student's ID is the name of the
/// directory.
fn grade_students(
    flags: &Flags,
    students: &[PathBuf],
    parts: &[PartScore],
    score: &dyn Fn(&Path) -> anyhow::Result<Graded>,
) -> anyhow::Result<()> {
    let table = flags.out.join(TABLE);
    let done = open_table(&table, &flags.name, parts)?;

    for (number, directory) in (1..).zip(students) {
        let id = name_of(directory);
        if done.lines().skip(1).any(|line| line.starts_with(&format!("{},", cell(&id)))) {
            continue;
        }
        let start = Instant::now();
        let graded = match score(directory) {
            Err(error) if error.is::<ChildFailed>() => return Err(ChildFailed.into()),
            graded => graded.unwrap_or_else(|error| Graded::rejected(&error)),
        };

        // The row is written last, since it marks the student as done.
        fs::write(flags.out.join(format!("{id}.txt")), &graded.text)?;
        let row = graded.row(&id, parts.len());
        fs::OpenOptions::new().append(true).open(&table)?.write_all(row.as_bytes())?;

        let total = report::total(&graded.parts);
        let seconds = start.elapsed().as_secs_f64();
        let note = cell(&graded.note);
        println!("{number}/{}  {id}  {total}/100  {seconds:.0} s  {note}", students.len());
    }

    println!("{}", table.display());
    Ok(())
}

/// Submits a lab's reference solution as a student would, and fails unless it gets a full score.
pub(crate) fn check(root: &Path, name: &str) -> anyhow::Result<()> {
    let lab = Lab::load(root, name)?;
    let mut files = lab.solution.clone();
    for file in lab.holes().into_keys() {
        files.insert(file.to_owned(), fs::read_to_string(root.join(file))?);
    }

    // The answers of a lab may name their student.
    let named = |text: &String| {
        Some(text.parse::<toml::Table>().ok()?.get("student")?.as_str()?.to_owned())
    };
    let student = files.values().find_map(named).unwrap_or("ada".to_owned());
    let class = tempfile::tempdir()?;
    let submissions = class.path().join("submissions");
    write_all(&submissions.join(&student), &files)?;

    let flags = Flags {
        name: name.to_owned(),
        submissions,
        out: class.path().join("scores"),
        first_seed: 730_000,
        toolchain: Vec::new(),
        time_limit: 0,
        no_sandbox: false,
    };
    grade(root, &flags)?;

    let report = fs::read_to_string(flags.out.join(format!("{student}.txt")))?;
    ensure!(
        report.contains("100/100"),
        "{}: the reference solution is graded as\n{report}",
        lab.name
    );
    Ok(())
}

/// Reads the table of an interrupted run, or begins a new one.
///
/// # Errors
/// When the table has the scores of another lab or stage.
fn open_table(table: &Path, name: &str, parts: &[PartScore]) -> anyhow::Result<String> {
    let parts = parts.iter().map(|part| part.name.as_str());
    let columns = ["student", name].into_iter().chain(parts);
    let header = columns.chain(["note"]).collect::<Vec<_>>().join(",");
    if !table.exists() {
        fs::write(table, header.clone() + "\n")?;
    }

    let mut done = user_files::read_text(table).with_context(|| table.display().to_string())?;
    ensure!(
        done.lines().next() == Some(&header),
        "{} has the scores of another lab or stage; pass another directory with --out",
        table.display()
    );
    if !done.ends_with('\n') {
        done.push('\n'); // An editor has removed the end of the last line.
        user_files::replace(table, &done)?;
    }
    Ok(done)
}

/// Escapes a text as a CSV cell. A leading `=`, `+`, `-` or `@` gets an apostrophe, since
/// spreadsheets would evaluate the cell as a formula.
fn cell(text: &str) -> String {
    let text = text.replace(char::is_control, " ");
    let text = if text.starts_with(['=', '+', '-', '@']) { format!("'{text}") } else { text };
    if text.contains([',', '"']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_in_ids_are_escaped() {
        assert_eq!(cell("ada 7"), "ada 7");
        assert_eq!(cell("a,\"b\"\nc"), "\"a,\"\"b\"\" c\"");
        assert_eq!(cell("=1+1"), "'=1+1");
    }

    #[test]
    fn table_is_continued_only_for_the_same_lab() {
        let directory = tempfile::tempdir().unwrap();
        let table = directory.path().join("scores.csv");
        let parts =
            [PartScore { name: "rules".to_owned(), points: 0, points_max: 100, failure: None }];
        let header = open_table(&table, "elect", &parts).unwrap();
        assert_eq!(header, "student,elect,rules,note\n");
        fs::write(&table, format!("{header}ada,100,100,")).unwrap();
        assert!(open_table(&table, "elect", &parts).unwrap().ends_with(",\n"));
        let error = open_table(&table, "fence", &parts).unwrap_err();
        assert!(error.to_string().contains("another lab"), "{error}");
    }

    #[test]
    fn results_replace_only_those_of_an_earlier_grading() {
        let out = tempfile::tempdir().unwrap();
        let flags = Flags {
            name: "elect".to_owned(),
            submissions: PathBuf::new(),
            out: out.path().to_owned(),
            first_seed: 0,
            toolchain: Vec::new(),
            time_limit: 0,
            no_sandbox: false,
        };
        let accepts_with = |name: &str, text: &str| {
            fs::write(out.path().join(name), text).unwrap();
            check_out(&flags, &["class/ada".into()]).is_ok()
        };

        assert!(accepts_with("notes.txt", "mine"));
        assert!(!accepts_with("ada.txt", "mine"));
        assert!(!accepts_with(TABLE, "name,grade\n"));
        assert!(accepts_with(TABLE, "\u{feff}student,elect,note\r\n"));
    }
}
