//! The result of a soak, or of a merge of soaks. The exit code, the page, its entry in the index
//! and the JUnit report all come from this one value, so they agree.

mod page;

use std::fs;
use std::path::{Path, PathBuf};

use checker::text::{counted, quoted};

use super::dir;
use super::merge::{Kind, stricter_failures};
use super::tally::{StricterFailure, Tally};
use testbed::error::Error;
use testbed::output::link::way;
use testbed::output::matrix::{Matrix, SoakRow};
use testbed::output::run_dir::write_file;
use testbed::output::summary::Outcome;

/// Maximum number of characters that the name of a page takes from that of its soak.
const NAME_MAX: usize = 120;

/// The labels of those lines about a finding that have its path.
const PAGE_LABEL: &str = "page: ";
const REPLAY_LABEL: &str = "replay: ";
const STACKS_LABEL: &str = "stacks: ";
const TEST_LABEL: &str = "test a fix: ";

/// How far a soak has come.
#[derive(Clone, Copy, Debug)]
pub enum Stage<'a> {
    /// It goes on. If it is killed, this is the last that is known.
    Running,
    /// It has reached its limit, or the user has stopped it.
    Ended,
    /// This error has ended it.
    Aborted(&'a Error),
}

/// What one or several soaks have found and tested.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// What was tested.
    pub name: String,
    /// The distinct failures.
    pub failures: Vec<Entry>,
    /// The runs that have shown too little, by the reason.
    pub inconclusive: Vec<Entry>,
    /// What has failed only under a stricter disk model.
    pub stricter: Vec<Entry>,
    /// Why too little was tested for a pass.
    pub doubts: Vec<String>,
    /// The error that has ended the soak.
    error: Option<String>,
    /// The findings that other soaks have left in the same directory.
    others: Vec<Entry>,
    tallies: Vec<Tally>,
}

/// Runs that have ended alike.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Violated guarantee, or type of failure.
    pub what: String,
    /// Number of the runs.
    pub count: u64,
    /// One of them for the user: its reason, its faults, and how to see it again.
    pub lines: Vec<String>,
    /// The directory of its finding, if it has one.
    dir: Option<PathBuf>,
}

impl Report {
    /// The report of a soak that writes to `out`.
    #[must_use]
    pub fn of_soak(tally: &Tally, out: &Path, stage: Stage<'_>) -> Self {
        let mut report = Self { name: tally.name.clone(), ..Self::default() };
        report.add(tally.clone());
        report.stricter = tally.stricter.iter().cloned().map(Entry::from).collect();
        for failure in &tally.distinct {
            report.failures.push(Entry {
                what: failure.what.clone(),
                count: failure.count,
                lines: failure.lines.clone(),
                dir: Some(dir::found(out).join(&failure.dir)),
            });
        }

        match stage {
            Stage::Running => {
                report.doubts.push("the soak is still running, or was killed".to_owned());
                return report;
            }
            Stage::Ended if tally.found > 0 => {}
            Stage::Ended => report.doubts.extend(tally.doubt()),
            Stage::Aborted(error) => report.error = Some(error.to_string()),
        }

        // They are no part of the outcome, so a damaged one is no reason to fail.
        for (finding, dir) in dir::findings(out).unwrap_or_default() {
            if tally.distinct.iter().all(|own| own.dir != finding.dir_name()) {
                let what = format!("{} on {}", finding.what, finding.variant);
                report.others.push(Entry {
                    what,
                    count: 1,
                    lines: vec![finding.why],
                    dir: Some(dir),
                });
            }
        }
        report
    }

    /// The report of the soaks in `dirs`, which have found `kinds`. Its commands call `program`.
    ///
    /// # Errors
    /// If a tally is damaged.
    pub fn of_merge(dirs: &[PathBuf], kinds: &[Kind], program: &str) -> Result<Self, Error> {
        let mut report = Self { name: "merged".to_owned(), ..Self::default() };
        for dir in dirs {
            let tallies = dir::tallies(dir)?;
            if kinds.is_empty() {
                let place = |doubt| format!("in a soak of {}, {doubt}", dir.display());
                report.doubts.extend(doubts_without_findings(&tallies).into_iter().map(place));
            }
            tallies.into_iter().for_each(|tally| report.add(tally));
        }

        report.stricter = stricter_failures(dirs)?.into_iter().map(Entry::from).collect();
        report.failures = kinds.iter().map(|kind| report.merged(kind, program)).collect();
        Ok(report)
    }

    /// Adds what a soak has tested, and its inconclusive runs.
    fn add(&mut self, tally: Tally) {
        if self.tallies.contains(&tally) {
            return; // A merged directory has the tallies of its sources.
        }

        for (what, runs) in tally.inconclusive.clone() {
            match self.inconclusive.iter_mut().find(|known| known.what == what) {
                Some(known) => known.count += runs.count,
                None => self.inconclusive.push(Entry {
                    what,
                    count: runs.count,
                    lines: runs.lines,
                    dir: None,
                }),
            }
        }
        self.tallies.push(tally);
    }

    /// A failure as its soak has described it, with commands for the place where it is now.
    fn merged(&self, Kind { count, example, dir }: &Kind, program: &str) -> Entry {
        let mut described = self.tallies.iter().flat_map(|tally| &tally.distinct);
        let mut lines = match described.find(|failure| failure.dir == example.dir_name()) {
            Some(failure) => failure.lines.clone(),
            None => vec![example.why.clone()], // The soak was killed before it saved its tally.
        };

        let path = quoted(&dir.to_string_lossy());
        let outdated = [PAGE_LABEL, STACKS_LABEL, TEST_LABEL];
        lines.retain(|line| !outdated.iter().any(|label| line.starts_with(label)));
        for line in lines.iter_mut().filter(|line| line.starts_with(REPLAY_LABEL)) {
            *line = format!("{REPLAY_LABEL}{program} replay {path}");
        }
        lines.push(format!("{TEST_LABEL}{program} run {path}"));

        Entry { what: example.what.clone(), count: *count, lines, dir: Some(dir.clone()) }
    }

    /// What it says about the system.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        if self.error.is_some() {
            Outcome::Broken
        } else if !self.failures.is_empty() {
            Outcome::NotAsExpected
        } else if !self.doubts.is_empty() {
            Outcome::Unknown
        } else {
            Outcome::AsExpected
        }
    }

    /// The number of all runs with its noun: "1 run", "2 runs".
    #[must_use]
    pub fn counted_runs(&self) -> String {
        // A failing run that a kill or an error has cut short is in no tally.
        let failed: u64 = self.failures.iter().map(|failure| failure.count).sum();
        let ended: u64 = self.tallies.iter().map(|tally| tally.runs).sum();
        counted(ended.max(failed) as usize, "run")
    }

    /// The outcome in one sentence.
    #[must_use]
    pub fn headline(&self) -> String {
        let runs = self.counted_runs();
        match self.outcome() {
            Outcome::AsExpected => format!("No failure was found in {runs}"),
            Outcome::Unknown => format!("Inconclusive after {runs}: {}", self.doubts[0]),
            Outcome::Broken => format!("An error ended the soak after {runs}"),
            Outcome::NotAsExpected if let [only] = &self.failures[..] => {
                format!("1 failure was found in {runs}: {}", only.what)
            }
            Outcome::NotAsExpected => {
                format!("{} distinct failures were found in {runs}", self.failures.len())
            }
        }
    }

    /// Writes the page into `out`, adds it to the index there, and returns its path.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn write_page(&self, out: &Path) -> Result<PathBuf, Error> {
        let words = self.name.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        let name = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
        let path = out.join(format!("soak-{name:.NAME_MAX$}.html"));

        create(out)?;
        write_file(&path, &page::page(self, out))?;
        self.add_to_index(out, &path)?;
        Ok(path)
    }

    /// Links to the page from the `index.html` of a directory.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn add_to_index(&self, dir: &Path, page: &Path) -> Result<(), Error> {
        create(dir)?;

        // The index is kept as JSON, which can hold only paths in UTF-8.
        let row = way(dir, page).filter(|page| page.to_str().is_some()).map(|page| SoakRow {
            name: self.name.clone(),
            page,
            outcome: self.outcome(),
            headline: self.headline(),
        });
        Matrix { rows: Vec::new(), soaks: Vec::from_iter(row) }.write(dir).map(drop)
    }
}

fn create(dir: &Path) -> Result<(), Error> {
    fs::create_dir_all(dir).map_err(|source| Error::Unwritable { path: dir.to_owned(), source })
}

/// Why a directory with these tallies is no pass, although it has no findings.
fn doubts_without_findings(tallies: &[Tally]) -> Vec<String> {
    if tallies.is_empty() {
        return vec!["no run was recorded".to_owned()];
    }

    let doubt = |tally: &Tally| match tally.found as usize {
        0 => tally.doubt(),
        found => Some(format!("{} failed, but the findings are missing", counted(found, "run"))),
    };
    tallies.iter().filter_map(doubt).collect()
}

impl From<StricterFailure> for Entry {
    fn from(StricterFailure { model, what, count, lines }: StricterFailure) -> Self {
        Self { what: format!("{what} under the disk model {model}"), count, lines, dir: None }
    }
}
