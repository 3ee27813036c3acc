//! Matrix of results: one entry for each scenario on each system, and one for each soak.
//!
//! `matrix.json` has every number, and `index.html` shows them with links to the pages of the runs.
//! Both files keep the entries of earlier runs. The text form has a column for each guarantee.

mod page;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use checker::Guarantee;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::judge::Outcome;
use crate::output::report::{Case, Report};
use crate::output::run_dir::{check_replaceable, write_file};
use crate::output::summary::Tally;
use crate::run::runner::Batch;
use crate::spec::scenario::Expectation;

/// Results of several batches.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Matrix {
    /// Entries in the order in which they were run.
    pub rows: Vec<Row>,
    /// The soaks, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub soaks: Vec<SoakRow>,
}

/// Result of a soak, or of a merge of soaks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SoakRow {
    /// What it has tested.
    pub name: String,
    /// Its page, from the directory of the matrix.
    pub page: PathBuf,
    /// What it says about the system.
    pub outcome: Outcome,
    /// The same in a sentence.
    pub headline: String,
}

/// Results of a scenario on one variant of a system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// The scenario.
    pub scenario: String,
    /// System and variant, as reports name them.
    pub system: String,
    /// The backend.
    pub backend: String,
    /// Directory of the runs, from that of the matrix.
    pub dir: PathBuf,
    /// Its outcome. `None` if the scenario was left out.
    pub outcome: Option<Outcome>,
    /// Why it was left out, or what its cells do not say about its outcome.
    pub why: Option<String>,
    /// Number of seeds that ran.
    pub seeds: usize,
    /// Number of seeds whose run failed, regardless of the guarantees.
    pub failed: usize,
    /// Seeds whose runs have a page.
    pub pages: Vec<u64>,
    /// Cells by the name of their check. An earlier run may have had checks of its own workload
    /// file, which this one does not know.
    pub cells: BTreeMap<String, Cell>,
}

/// Results for one guarantee.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cell {
    /// Result that the scenario expects.
    pub expected: String,
    /// Number of seeds in which the guarantee holds.
    pub holds: usize,
    /// Number of seeds in which it is violated.
    pub violated: usize,
    /// Number of seeds in which the verdict is unknown.
    pub unknown: usize,
    /// Seed of a run with a page in which the guarantee is violated.
    pub page: Option<u64>,
}

/// Column heads, short enough to fit side by side.
fn head(guarantee: Guarantee) -> &'static str {
    match guarantee {
        Guarantee::ReadYourWrites => "read own",
        Guarantee::ReadYourWritesStable => "..stable",
        Guarantee::MonotonicReads => "mon.read",
        Guarantee::MonotonicWrites => "mon.writ",
        Guarantee::WritesFollowReads => "w.foll.r",
        Guarantee::QuorumDurability => "durable",
        Guarantee::NoQuorumNoAck => "no Q ack",
        Guarantee::NoLostWrite => "no loss",
        Guarantee::NoPhantom => "phantom",
        Guarantee::OneLog => "one log",
        Guarantee::Convergence => "converge",
        Guarantee::Availability => "availab.",
        Guarantee::Recovery => "recovery",
        Guarantee::Linearizable => "linear.",
    }
}

/// Widths of scenario names and of cells: 28 + 6 + 14 × 9 is 160.
const NAME_WIDTH: usize = 28;
const CELL_WIDTH: usize = 8;

const LEGEND: &str = "holds: in every seed. 3/100: violated in 3 of 100 seeds. \
                      unknown: never violated, but not shown in every seed.";

impl Matrix {
    /// Creates the matrix of a report. `dir` is the directory of its runs, relative to that of the
    /// matrix.
    #[must_use]
    pub fn new(report: &Report, backend: &str, dir: &Path) -> Self {
        let row = |case| {
            let row = Row::of_case(case);
            Row { backend: backend.to_owned(), dir: dir.join(&row.dir), ..row }
        };
        Self { rows: report.cases.iter().map(row).collect(), soaks: Vec::new() }
    }

    /// Creates the matrix of batches that have no results, for this reason.
    #[must_use]
    pub fn unfinished(batches: &[Batch], backend: &str, outcome: Outcome, why: &str) -> Self {
        let row = |batch: &Batch| Row {
            scenario: batch.file.scenario.id.clone(),
            system: batch.file.scenario.label(),
            backend: backend.to_owned(),
            outcome: Some(outcome),
            why: Some(why.to_owned()),
            ..Row::default()
        };
        Self { rows: batches.iter().map(row).collect(), soaks: Vec::new() }
    }

    /// Returns the guarantees of registers as text.
    #[must_use]
    pub fn text(&self) -> String {
        let width = self.rows.iter().map(|row| row.system.len()).max().unwrap_or(0);
        let line = |name: &str, system: &str, cells: [String; Guarantee::ALL.len()]| {
            let cells = cells.map(|cell| format!(" {cell:>CELL_WIDTH$}")).concat();
            format!("{name:<NAME_WIDTH$} {system:<width$}{cells}\n")
        };

        let mut text = line("", "", Guarantee::ALL.map(|guarantee| head(guarantee).to_owned()));
        for row in &self.rows {
            let cell = |guarantee: Guarantee| {
                row.cells.get(guarantee.name()).map_or("-".to_owned(), Cell::text)
            };
            text += &line(&row.scenario, &row.system, Guarantee::ALL.map(cell));
        }
        format!("{text}{LEGEND}\n")
    }

    /// Writes `matrix.json` and `index.html` to the directory of the runs, and returns the path of
    /// the latter. Entries of earlier runs are kept. Readers never see a partial file.
    ///
    /// # Errors
    /// If a file cannot be written, or is one of the user.
    pub fn write(&self, out: &Path) -> Result<PathBuf, Error> {
        let data = out.join("matrix.json");

        // The slices of a soak end at the same time. Without locks, one may lose its entry.
        let _lock = fs::File::open(out).and_then(|dir| dir.lock().map(|()| dir));

        // With `--out .`, files of these names may be the user's own. Beside our index, a matrix
        // that is unreadable counts as empty.
        let index = out.join("index.html");
        let has_own_index = fs::read_to_string(&index).is_ok_and(|page| report::is_document(&page));
        let older = serde_json::from_slice::<Self>(&fs::read(&data).unwrap_or_default()).ok();
        for (path, is_own) in [(&index, has_own_index), (&data, has_own_index || older.is_some())] {
            check_replaceable(path, "a file of this program", |_| is_own)?;
        }
        let mut all = older.unwrap_or_default();

        for row in &self.rows {
            let is_same =
                |known: &&mut Row| known.scenario == row.scenario && known.column() == row.column();
            match all.rows.iter_mut().find(is_same) {
                // A scenario that was left out this time keeps its earlier result.
                Some(known) if row.outcome.is_none() && known.outcome.is_some() => {}
                Some(known) => known.clone_from(row),
                None => all.rows.push(row.clone()),
            }
        }

        all.soaks.retain(|known| {
            out.join(&known.page).exists() && self.soaks.iter().all(|new| new.page != known.page)
        });
        all.soaks.splice(..0, self.soaks.iter().cloned());

        let mut text = serde_json::to_string_pretty(&all).expect("a matrix has a text form");
        text.push('\n');
        write_file(&data, &text)?;

        write_file(&index, &page::page(&all, out))?;
        Ok(index)
    }
}

impl Row {
    /// The entry of a result. Only a scenario that has run has cells.
    #[must_use]
    pub fn of_case(case: &Case) -> Self {
        let row = Self {
            scenario: case.name.clone(),
            system: case.class.clone(),
            outcome: case.outcome(),
            why: Some(case.reason.clone()),
            seeds: case.runs as usize,
            ..Self::default()
        };
        let Some(batch) = &case.batch else { return row };

        Self {
            dir: batch.dir.clone(),
            why: match batch.failed.first() {
                Some(failed) => failed.why.first().cloned(),
                None => batch.reason().filter(|_| row.outcome == Some(Outcome::Inconclusive)),
            },
            failed: batch.failed.len(),
            pages: batch.pages.clone(),
            cells: batch.guarantees.iter().map(cell).collect(),
            ..row
        }
    }

    /// The system and the backend, which together name a column of the page.
    fn column(&self) -> (&str, &str) {
        (&self.system, &self.backend)
    }

    fn has_violation(&self) -> bool {
        self.cells.values().any(|cell| cell.violated > 0)
    }
}

fn cell(tally: &Tally) -> (String, Cell) {
    let cell = Cell {
        expected: tally.expected.to_string(),
        holds: tally.holds,
        violated: tally.violated,
        unknown: tally.unknown,
        page: tally.page,
    };
    (tally.guarantee.to_string(), cell)
}

impl Cell {
    fn expects(&self, expected: Expectation) -> bool {
        self.expected == expected.to_string()
    }

    /// Returns the cell as text. Seeds without a verdict are not counted.
    fn text(&self) -> String {
        match (self.holds, self.violated, self.unknown) {
            (0, 0, 0) => "-".to_owned(),
            (_, 0, 0) => "holds".to_owned(),
            (_, 0, _) => "unknown".to_owned(),
            (holds, violated, unknown) => format!("{violated}/{}", holds + violated + unknown),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matrix(scenario: &str, outcome: Outcome) -> Matrix {
        let cell = |violated, unknown| Cell {
            expected: "any".to_owned(),
            holds: 100 - violated - unknown,
            violated,
            unknown,
            page: (violated > 0).then_some(3),
        };
        let mut cells =
            BTreeMap::from(Guarantee::ALL.map(|guarantee| (guarantee.to_string(), cell(0, 0))));
        cells.insert(Guarantee::Linearizable.to_string(), cell(100, 0));
        cells.insert(Guarantee::OneLog.to_string(), cell(7, 2));
        cells.insert(Guarantee::NoPhantom.to_string(), cell(0, 3));
        // Regression: a check of a user made the next run drop all earlier rows.
        cells.insert("my_own_check".to_owned(), cell(0, 0));
        let row = |variant: &str| Row {
            scenario: scenario.to_owned(),
            system: variant.to_owned(),
            dir: Path::new(scenario).join(variant),
            outcome: Some(outcome),
            seeds: 100,
            pages: vec![3],
            cells: cells.clone(),
            ..Row::default()
        };
        Matrix { rows: vec![row("epoch"), row("none")], soaks: Vec::new() }
    }

    #[test]
    fn the_text_fits_and_its_columns_are_straight() {
        let text = matrix("writer-cut-from-coordination", Outcome::Pass).text();
        let lines: Vec<&str> = text.lines().collect();
        let [head, epoch, none, _legend] = lines[..] else {
            panic!("{text}");
        };
        assert!(head.len() <= 160 && head.len() == epoch.len() && head.len() == none.len());
        for cell in [" holds", " 100/100", " 7/100 ", " unknown"] {
            assert!(epoch.contains(cell), "{epoch}");
        }
        assert!(text.is_ascii() && !text.contains('?'));
    }

    #[test]
    fn files_of_the_user_are_not_replaced() {
        for name in ["index.html", "matrix.json"] {
            let out = tempfile::tempdir().expect("a temporary directory");
            fs::write(out.path().join(name), "mine").expect("there is room");

            assert!(matrix("x", Outcome::Pass).write(out.path()).is_err());
            assert_eq!(fs::read_to_string(out.path().join(name)).expect("it is there"), "mine");
        }
    }

    #[test]
    fn the_files_keep_other_scenarios_show_failures_first_and_encode_links() {
        let out = tempfile::tempdir().expect("a temporary directory");
        let out = out.path();
        let odd = "a #1?";
        matrix(odd, Outcome::Pass).write(out).expect("there is room");
        let page = out.join(odd).join("none/3");
        fs::create_dir_all(&page).expect("there is room");
        fs::write(page.join("report.html"), "").expect("there is room");
        let index = matrix("wrong", Outcome::Fail).write(out).expect("there is room");

        let text = fs::read_to_string(out.join("matrix.json")).expect("it was written");
        let read: serde_json::Value = serde_json::from_str(&text).expect("it is JSON");
        assert_eq!(read["rows"].as_array().map(Vec::len), Some(4));
        assert_eq!(read["rows"][3]["cells"]["one_log"]["violated"], 7);
        assert_eq!(read["rows"][3]["system"], "none");
        let index = fs::read_to_string(index).expect("it was written");
        let links = index.matches("href=\"a%20%231%3F/none/3/report.html\"").count();
        assert_eq!(links, 3, "the verdict and two violated guarantees have a page");
        assert!(!index.contains("href=\"wrong"), "a page that is gone has no link");
        assert!(index.find(">wrong <").unwrap() < index.find(odd).unwrap());
        let files = fs::read_dir(out).expect("the directory is there").count();
        assert_eq!(files, 3, "nothing unfinished stays behind");
    }
}
