//! Directory of a run: `OUT/NAME/FENCING/SEED/`. It has everything needed to check the run again or
//! to repeat it.
//!
//! The directory is written under a temporary name and renamed when it is complete, so readers
//! never see a partial one. It always describes the latest run of its seed: if a later run is not
//! kept, the directory is removed.

use std::fs;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::error::Error;
use crate::messages;
use crate::result::RunResult;
use crate::result::SeedReport;
use crate::scenario::Scenario;

/// Name of the page in the directory of a run.
pub const PAGE: &str = "report.html";

/// Path of a run's directory.
#[must_use]
pub fn path(out: &Path, scenario: &Scenario, seed: u64) -> PathBuf {
    let name = Path::new(&scenario.id).file_name().unwrap_or("scenario".as_ref());
    out.join(name).join(scenario.fencing().name()).join(seed.to_string())
}

/// Writes the directory of a run and replaces an older one. Returns its path.
///
/// # Errors
/// If a file cannot be written.
pub fn write(
    out: &Path,
    scenario: &Scenario,
    report: &SeedReport,
    played: &RunResult,
    again: &Reproduction,
) -> Result<PathBuf, Error> {
    let dir = path(out, scenario, report.seed);
    let unwritable = |source| Error::Unwritable { path: dir.clone(), source };
    let parent = dir.parent().unwrap_or(out);
    fs::create_dir_all(parent).map_err(unwritable)?;
    let unfinished = parent.join(format!(".{}.{}", report.seed, std::process::id()));
    let written = fill(&unfinished, scenario, report, played, again)
        .and_then(|()| replace(&unfinished, &dir));
    if let Err(source) = written {
        let _ = fs::remove_dir_all(&unfinished); // The first error is the one that matters.
        return Err(unwritable(source));
    }
    Ok(dir)
}

/// Writes the page of a run into its directory, from the files there. Returns its path.
///
/// # Errors
/// If the history cannot be read, or the page cannot be written.
pub fn write_page(out: &Path, scenario: &Scenario, seed: u64) -> Result<PathBuf, Error> {
    let dir = path(out, scenario, seed);
    let page = dir.join(PAGE);
    let run = checker::report::Run::read(
        &dir.join("history.jsonl"),
        None,
        &Default::default(),
        &Default::default(),
    )
    .map_err(|error| Error::NoPage { error })?;
    write_file(&page, &checker::report::page(&run))?;
    Ok(page)
}

/// Writes a file, and creates its directory. Readers never see a partial file.
pub(crate) fn write_file(path: &Path, text: &str) -> Result<(), Error> {
    let unfinished = path.with_extension(format!("{}.unfinished", std::process::id()));
    let write = || {
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir)?;
        }
        fs::write(&unfinished, text)?;
        fs::rename(&unfinished, path)
    };
    write().map_err(|source| {
        let _ = fs::remove_file(&unfinished); // The first error is the one that matters.
        Error::Unwritable { path: path.to_owned(), source }
    })
}

/// Removes the directory of an earlier run of that seed, because it is outdated.
///
/// # Errors
/// If the directory exists and cannot be removed.
pub fn remove(out: &Path, scenario: &Scenario, seed: u64) -> Result<(), Error> {
    let dir = path(out, scenario, seed);
    match fs::remove_dir_all(&dir) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(Error::Unwritable { path: dir, source })
        }
        _ => Ok(()),
    }
}

fn replace(unfinished: &Path, dir: &Path) -> io::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::rename(unfinished, dir)
}

fn fill(
    dir: &Path,
    scenario: &Scenario,
    report: &SeedReport,
    played: &RunResult,
    again: &Reproduction,
) -> io::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir(dir)?;
    let mut itself = scenario.clone();
    itself.seed = Some(report.seed);
    fs::write(dir.join("scenario.toml"), itself.to_toml())?;
    lines(&dir.join("history.jsonl"), &played.history)?;
    lines(&dir.join("events.jsonl"), &played.events)?;
    if !played.messages.is_empty() {
        lines(&dir.join("messages.jsonl"), &messages::pair(&played.messages))?;
    }
    for (name, bytes) in &played.artifacts {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().unwrap_or(dir))?;
        fs::write(path, bytes)?;
    }
    let mut verdict = serde_json::to_string_pretty(&Judged::new(scenario, report, again))?;
    verdict.push('\n');
    fs::write(dir.join("verdict.json"), verdict)
}

fn lines<T: Serialize>(path: &Path, items: &[T]) -> io::Result<()> {
    let mut file = BufWriter::new(fs::File::create(path)?);
    for item in items {
        serde_json::to_writer(&mut file, item)?;
        file.write_all(b"\n")?;
    }
    file.flush()
}

/// Content of `verdict.json`.
#[derive(Serialize)]
struct Judged<'a> {
    scenario: &'a str,
    title: &'a str,
    fencing: &'static str,
    seed: u64,
    ok_reads: u64,
    ok_writes: u64,
    failures: Vec<String>,
    guarantees: Vec<JudgedGuarantee<'a>>,
    longest_gap: Option<&'a checker::Gap>,
    replay: String,
    /// Only if the run can be repeated.
    #[serde(skip_serializing_if = "Option::is_none")]
    shrink: Option<String>,
}

#[derive(Serialize)]
struct JudgedGuarantee<'a> {
    guarantee: checker::Guarantee,
    expected: &'static str,
    #[serde(flatten)]
    verdict: &'a checker::Verdict,
}

impl<'a> Judged<'a> {
    fn new(scenario: &'a Scenario, report: &'a SeedReport, again: &Reproduction) -> Self {
        let fencing = scenario.fencing();
        let judged =
            |(guarantee, verdict): &'a (checker::Guarantee, checker::Verdict)| JudgedGuarantee {
                guarantee: *guarantee,
                expected: scenario.expect.of(fencing, *guarantee).word(),
                verdict,
            };
        Self {
            scenario: &scenario.id,
            title: &scenario.title,
            fencing: fencing.name(),
            seed: report.seed,
            ok_reads: report.ok_reads,
            ok_writes: report.ok_writes,
            failures: report.failures.iter().map(ToString::to_string).collect(),
            guarantees: report.verdicts.iter().map(judged).collect(),
            longest_gap: report.longest_gap.as_ref(),
            replay: again.command(scenario, report.seed),
            shrink: (*again == Reproduction::Replayed)
                .then(|| simulator_command("shrink", scenario, report.seed)),
        }
    }
}

/// Way to reproduce the result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reproduction {
    /// Repeat the run from its seed.
    Replayed,
    /// Check the recorded history again, because the run cannot be repeated. The path is the
    /// directory of all runs.
    Judged(PathBuf),
}

impl Reproduction {
    /// Returns the command that reproduces the result.
    #[must_use]
    pub fn command(&self, scenario: &Scenario, seed: u64) -> String {
        match self {
            Self::Replayed => replay_command(scenario, seed),
            Self::Judged(out) => {
                let history = path(out, scenario, seed).join("history.jsonl");
                format!("cargo checker check {}", history.display())
            }
        }
    }
}

/// Returns the command that repeats a run in the simulator and prints its timeline.
#[must_use]
pub fn replay_command(scenario: &Scenario, seed: u64) -> String {
    simulator_command("replay", scenario, seed)
}

fn simulator_command(command: &str, scenario: &Scenario, seed: u64) -> String {
    let fencing = scenario.fencing().name();
    format!("cargo sim {command} {} --seed {seed} --fencing {fencing}", scenario.address)
}
