//! Runs the table of storage engines in `examples/engines/README.md`, with the nodes of
//! `examples/engines`.

use std::process::Command;

use crate::program::Site;

const PAGE: &str = include_str!("../../../../examples/engines/README.md");
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/engines");

/// Crash points within which an unsafe setting must fail. They take about a minute at most.
const RUNS: u32 = 150;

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

/// A site in which a node has been built.
fn site_with(program: &str) -> Site {
    let site = Site::new();
    let mut make = Command::new("make");
    make.args(["-s", "-f", &format!("{EXAMPLES}/Makefile"), program]);
    assert!(make.current_dir(site.path("")).status().unwrap().success());
    site
}

impl Row {
    /// Returns the output of the search, if its verdict is not that of the row.
    fn refutation(&self, safe_runs: u32) -> Option<String> {
        let Self { program, settings, model, is_safe } = self;
        let site = site_with(program);
        site.write("commits.toml", include_str!("../../../../examples/engines/commits.toml"));
        let runs = if *is_safe { safe_runs } else { RUNS };
        let ended = site.line(&format!(
            "soak commits.toml --crash-points --runs {runs} --fail-fast --seed 1 --jobs 1 \
             --shrink 0 --disk-model {model} --bin ./{program} -- {settings}"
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
        assert_eq!(row.refutation(10), None);
    }
}

#[test]
#[ignore = "nightly, needs engines"]
fn bbolt_survives_a_torn_creation_only_under_another_name() {
    let site = site_with("bbolt");
    site.write("x.toml", include_str!("../../../../examples/engines/torn-creation.toml"));

    let run = "run x.toml --runs 5 --bin ./bbolt";
    site.line(run).assert(0, &[]);
    site.line(&format!("{run} -- -create-in-place")).assert(1, &[]);
}

/// Regression: the table said that this setting passes under every model.
#[test]
#[ignore = "nightly, needs engines"]
fn rocksdb_survives_a_torn_manifest_unless_it_ends_in_zeros() {
    let site = site_with("rocksdb");
    site.write("x.toml", include_str!("../../../../examples/engines/torn-manifest.toml"));

    let run = |model| {
        site.line(&format!("run x.toml --runs 40 --disk-model {model} --bin ./rocksdb -- sync"))
    };
    run("journaled").assert(0, &[]);
    run("writeback").assert(1, &["MANIFEST"]);
}
