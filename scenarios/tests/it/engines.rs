//! Runs the table of storage engines in `docs/engines.md`, with the nodes of `examples/engines`.

use std::process::Command;

use crate::program::Site;

const PAGE: &str = include_str!("../../../docs/engines.md");
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/engines");

/// Runs of each search. An unsafe setting must fail within them, and a safe one must pass all.
const RUNS: u32 = 300;

/// A row of the table.
#[derive(Debug)]
struct Row {
    program: &'static str,
    settings: &'static str,
    model: &'static str,
    is_safe: bool,
}

fn rows() -> impl Iterator<Item = Row> {
    PAGE.lines().filter(|line| line.starts_with("| `")).map(|line| {
        let cells = Vec::from_iter(line.split('|').map(|cell| cell.trim_matches([' ', '`'])));
        let [_, node, model, verdict @ ("passes" | "fails"), _, _] = cells[..] else {
            panic!("not a node, a model, a verdict and a reason: {line}");
        };
        let (program, settings) = node.split_once(' ').unwrap_or((node, ""));
        Row { program, settings, model, is_safe: verdict == "passes" }
    })
}

impl Row {
    /// Returns the output of the search, if its verdict is not that of the row.
    fn refutation(&self, runs: u32) -> Option<String> {
        let Self { program, settings, model, is_safe } = self;
        let site = Site::new();
        let mut make = Command::new("make");
        make.args(["-s", "-f", &format!("{EXAMPLES}/Makefile"), program]);
        assert!(make.current_dir(site.path("")).status().unwrap().success());

        let ended = site.line(&format!(
            "soak --crash-points --runs {runs} --fail-fast --jobs 1 --disk-model {model} \
             -w set --set nodes=1 --bin ./{program} -- {settings}"
        ));
        (ended.code != i32::from(!is_safe)).then(|| format!("{self:?}:\n{}", ended.text))
    }
}

#[test]
#[ignore = "nightly, needs engines"]
fn every_row_has_its_verdict() {
    let wrong = Vec::from_iter(rows().filter_map(|row| row.refutation(RUNS)));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Regression: whatever was stored through a mapping counted as durable.
#[test]
#[ignore = "long, needs engines"]
fn mapped_lmdb_is_safe_only_if_it_waits_for_the_disk() {
    let rows = Vec::from_iter(rows().filter(|row| row.settings.starts_with("writemap")));
    assert!(rows.iter().any(|row| row.is_safe) && rows.iter().any(|row| !row.is_safe));

    for row in rows {
        let runs = if row.is_safe { 10 } else { RUNS };
        assert_eq!(row.refutation(runs), None);
    }
}
