//! Matrix of results: a row for each scenario and fencing mode, a column for each guarantee.
//!
//! The text form fits 160 columns. `matrix.json` has every number, and `index.html` shows them with
//! links to the pages of the runs. Both files keep the rows of earlier runs, and depend on the
//! seeds alone.

mod page;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use checker::Guarantee;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::run_dir::write_file;
use crate::summary::{BatchSummary, Summary, Tally};

/// Results of several batches as a table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Matrix {
    /// Rows in the order in which they were run.
    pub rows: Vec<Row>,
}

/// Results of a scenario under one fencing mode.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// The scenario.
    pub scenario: String,
    /// Fencing mode.
    pub fencing: String,
    /// Number of seeds that ran.
    pub seeds: usize,
    /// Number of seeds whose run failed, regardless of the guarantees.
    pub failed: usize,
    /// Seeds whose runs have a page.
    pub pages: Vec<u64>,
    /// Cells by guarantee.
    pub cells: BTreeMap<Guarantee, Cell>,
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

const _: () = assert!(NAME_WIDTH + 6 + Guarantee::ALL.len() * (CELL_WIDTH + 1) <= 160);

const LEGEND: &str =
    "holds: in every seed. 3/100: violated in 3 of 100 seeds. ?: unknown in some of them.";

impl Matrix {
    /// Creates the matrix of a summary.
    #[must_use]
    pub fn new(summary: &Summary) -> Self {
        let row = |batch: &BatchSummary| Row {
            scenario: batch.scenario.clone(),
            fencing: batch.fencing.to_owned(),
            seeds: batch.seeds,
            failed: batch.failed.len(),
            pages: batch.pages.clone(),
            cells: batch.guarantees.iter().map(cell).collect(),
        };
        Self { rows: summary.batches.iter().map(row).collect() }
    }

    /// Returns the matrix as text.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = format!("{:<NAME_WIDTH$} {:<5}", "", "");
        for guarantee in Guarantee::ALL {
            let head = head(guarantee);
            write!(text, " {head:>CELL_WIDTH$}").expect("a string takes everything");
        }
        text.push('\n');
        for row in &self.rows {
            let (name, fencing) = (&row.scenario, &row.fencing);
            write!(text, "{name:<NAME_WIDTH$} {fencing:<5}").expect("a string takes everything");
            for guarantee in Guarantee::ALL {
                let cell = row.cells.get(&guarantee).map_or(String::new(), Cell::text);
                write!(text, " {cell:>CELL_WIDTH$}").expect("a string takes everything");
            }
            text.push('\n');
        }
        text.push_str(LEGEND);
        text.push('\n');
        text
    }

    /// Writes `matrix.json` and `index.html` into the directory of the runs, and returns the path
    /// of the latter. Rows of scenarios that were not run now stay. Readers never see a partial
    /// file.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn write(&self, out: &Path) -> Result<PathBuf, Error> {
        let data = out.join("matrix.json");
        let older = fs::read(&data).unwrap_or_default();
        let mut all: Self = serde_json::from_slice(&older).unwrap_or_default();
        for row in &self.rows {
            let is_same = |known: &&mut Row| {
                (&known.scenario, &known.fencing) == (&row.scenario, &row.fencing)
            };
            match all.rows.iter_mut().find(is_same) {
                Some(known) => known.clone_from(row),
                None => all.rows.push(row.clone()),
            }
        }
        let mut text = serde_json::to_string_pretty(&all).expect("a matrix has a text form");
        text.push('\n');
        write_file(&data, &text)?;
        let index = out.join("index.html");
        write_file(&index, &page::page(&all, out))?;
        Ok(index)
    }
}

fn cell(tally: &Tally) -> (Guarantee, Cell) {
    let cell = Cell {
        expected: tally.expected.to_owned(),
        holds: tally.holds,
        violated: tally.violated,
        unknown: tally.unknown,
        page: tally.page,
    };
    (tally.guarantee, cell)
}

impl Cell {
    /// Returns the cell as text. Seeds without a verdict are not counted.
    #[must_use]
    pub fn text(&self) -> String {
        let judged = self.holds + self.violated + self.unknown;
        match (self.violated, self.unknown) {
            (0, 0) if judged == 0 => "-".to_owned(),
            (0, 0) => "holds".to_owned(),
            (0, unknown) => format!("{unknown}?/{judged}"),
            (violated, 0) => format!("{violated}/{judged}"),
            (violated, _) => format!("{violated}/{judged}?"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matrix() -> Matrix {
        let cell = |violated, unknown| Cell {
            expected: "any".to_owned(),
            holds: 100 - violated - unknown,
            violated,
            unknown,
            page: (violated > 0).then_some(3),
        };
        let mut cells: BTreeMap<Guarantee, Cell> =
            Guarantee::ALL.map(|guarantee| (guarantee, cell(0, 0))).into();
        cells.insert(Guarantee::Linearizable, cell(100, 0));
        cells.insert(Guarantee::OneLog, cell(7, 2));
        cells.insert(Guarantee::NoPhantom, cell(0, 3));
        let row = |fencing: &str| Row {
            scenario: "writer-cut-from-coordination".to_owned(),
            fencing: fencing.to_owned(),
            seeds: 100,
            failed: 0,
            pages: vec![3],
            cells: cells.clone(),
        };
        Matrix { rows: vec![row("epoch"), row("none")] }
    }

    #[test]
    fn the_text_fits_and_its_columns_are_straight() {
        let text = matrix().text();
        let lines: Vec<&str> = text.lines().collect();
        let [head, epoch, none, _legend] = lines[..] else {
            panic!("{text}");
        };
        assert!(head.len() <= 160 && head.len() == epoch.len() && head.len() == none.len());
        for cell in [" holds", " 100/100", " 7/100?", " 3?/100"] {
            assert!(epoch.contains(cell), "{epoch}");
        }
        assert!(text.is_ascii());
    }

    #[test]
    fn the_files_have_every_number_and_keep_the_rows_of_other_scenarios() {
        let out = tempfile::tempdir().expect("a temporary directory");
        let out = out.path();
        let mut other = matrix();
        for row in &mut other.rows {
            row.scenario = "calm".to_owned();
        }
        other.write(out).expect("there is room");
        matrix().write(out).expect("there is room");
        let page = |scenario: &str| out.join(scenario).join("none/3");
        fs::create_dir_all(page("calm")).expect("there is room");
        fs::write(page("calm").join("report.html"), "").expect("there is room");
        let index = matrix().write(out).expect("there is room");
        let text = fs::read_to_string(out.join("matrix.json")).expect("it was written");
        let read: serde_json::Value = serde_json::from_str(&text).expect("it is JSON");
        assert_eq!(read["rows"].as_array().map(Vec::len), Some(4));
        assert_eq!(read["rows"][3]["cells"]["one_log"]["violated"], 7);
        assert_eq!(read["rows"][3]["fencing"], "none");
        let index = fs::read_to_string(index).expect("it was written");
        let links = index.matches("href=\"calm/none/3/report.html\"").count();
        assert_eq!(links, 3, "the scenario and two violated cells have a page");
        assert!(!index.contains("href=\"writer-cut"), "a page that is gone has no link");
        let files = fs::read_dir(out).expect("the directory is there").count();
        assert_eq!(files, 3, "nothing unfinished stays behind");
    }
}
