//! One run of the store in `tests/flaws/`, as nodes or as servers, and the verdict it must get.

use serde_json::Value;

use crate::program::Site;

pub(crate) const SYSTEM: &str = include_str!("../../flaws/store.toml");

/// Number of runs at the same time. They mostly wait.
const PARALLEL_RUNS: usize = 6;

/// How the store runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Way {
    /// On stdin and stdout, in virtual time.
    Nodes,
    /// From a system file, on the backend `plain`.
    Servers,
}

/// What the test bed must say about a run.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Verdict {
    /// Exit code 0, and no check is violated.
    Passes,
    /// Exit code 1, and this check is violated.
    Violates(&'static str),
    /// The same, and the explanation names the bad node.
    ViolatesAtBadNode(&'static str),
    /// Exit code 1, and a failure or a violation names the bad node and has this text.
    FailsAtBadNode(&'static str),
    /// Exit code 3.
    Inconclusive,
}

/// The store with one flaw, under one workload.
#[derive(Clone, Debug)]
pub(crate) struct Trial {
    pub(crate) workload: &'static str,
    pub(crate) flaw: &'static str,
    /// The name of the node that has the flaw, or `all`.
    pub(crate) bad_node: &'static str,
    /// The text of the scenario file.
    pub(crate) scenario: String,
    /// The text of the system file, for servers.
    pub(crate) system: String,
    pub(crate) verdict: Verdict,
}

/// A directory with the programs of the store.
pub(crate) fn site() -> Site {
    let site = Site::new();
    site.write("store.py", include_str!("../../flaws/store.py"));
    site.script("as_node.py", include_str!("../../flaws/as_node.py"));
    site.write("as_server.py", include_str!("../../flaws/as_server.py"));
    site.write("client.py", include_str!("../../flaws/client.py"));
    site
}

impl Trial {
    /// Runs the store in a directory from [`site`]. The run stays in `runs/`.
    ///
    /// # Errors
    /// If the verdict is another one: what was run, what is wrong, and the output.
    pub(crate) fn run(&self, site: &Site, way: Way) -> Result<(), String> {
        let Self { workload, flaw, bad_node, verdict, .. } = self;
        site.write("scenario.toml", &self.scenario);
        site.write("store.toml", &self.system);

        let common = format!("run scenario.toml --workload {workload} --seed 1 --json --keep all");
        let line = match way {
            Way::Nodes => format!("{common} --bin ./as_node.py -- {workload} {flaw} {bad_node}"),
            Way::Servers => format!(
                "{common} --system store.toml --backend plain --rate-factor 1 \
                 --set answers={workload} --set flaw={flaw} --set bad_node={bad_node}"
            ),
        };
        let output = site.command(&Vec::from_iter(line.split_whitespace())).output().unwrap();

        // A refused run prints no summary, and then its exit code is already wrong.
        let summary: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let batch = &summary["batches"][0];
        if self.is_verdict(output.status.code(), batch) {
            return Ok(());
        }
        Err(format!(
            "{flaw} at {bad_node}, under {workload}, as {way:?}: expected {verdict:?}, but got \
             {}\n  {}\n{}",
            output.status,
            findings(batch).join("\n  "),
            String::from_utf8_lossy(&output.stderr),
        ))
    }

    fn is_verdict(&self, code: Option<i32>, batch: &Value) -> bool {
        let violation = |check: &str| {
            let tally = violations(batch).find(|tally| tally["guarantee"] == check)?;
            tally["why"].as_str()
        };
        match self.verdict {
            Verdict::Passes => code == Some(0) && violations(batch).next().is_none(),
            Verdict::Violates(check) => code == Some(1) && violation(check).is_some(),
            Verdict::ViolatesAtBadNode(check) => {
                code == Some(1) && violation(check).is_some_and(|why| why.contains(self.bad_node))
            }
            Verdict::FailsAtBadNode(text) => {
                let is_expected = |why: &str| why.contains(self.bad_node) && why.contains(text);
                let explanations = violations(batch).filter_map(|tally| tally["why"].as_str());
                code == Some(1) && failures(batch).chain(explanations).any(is_expected)
            }
            Verdict::Inconclusive => code == Some(3),
        }
    }
}

fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The tallies of the checks that a batch has violated.
fn violations(batch: &Value) -> impl Iterator<Item = &Value> {
    elements(&batch["guarantees"]).filter(|tally| tally["violated"] != 0)
}

/// The reasons why the runs of a batch have failed, apart from their checks.
fn failures(batch: &Value) -> impl Iterator<Item = &str> {
    elements(&batch["failed"]).flat_map(|run| elements(&run["why"])).filter_map(Value::as_str)
}

/// A line for each check that does not hold, and for each failure.
fn findings(batch: &Value) -> Vec<String> {
    let tallies = elements(&batch["guarantees"]).filter(|tally| !tally["why"].is_null());
    let checks = tallies.map(|tally| format!("{}: {}", tally["guarantee"], tally["why"]));
    checks.chain(failures(batch).map(str::to_owned)).collect()
}

/// Runs each trial in each of the ways, and then reports all wrong verdicts together.
#[track_caller]
pub(crate) fn assert_verdicts(trials: &[Trial], ways: &[Way]) {
    let runs = trials.iter().flat_map(|trial| ways.iter().map(move |way| (trial, *way)));
    let run = |(trial, way): (&Trial, Way)| {
        let site = site();
        // A run in real time cannot be repeated, so only its files can explain it.
        trial.run(&site, way).map_err(|why| format!("{why}kept in {}\n", site.keep().display()))
    };
    let results = search::pool::map_until(PARALLEL_RUNS, runs, run, |_| false);

    let wrong: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    assert!(wrong.is_empty(), "{} wrong verdicts:\n\n{}", wrong.len(), wrong.join("\n"));
}
