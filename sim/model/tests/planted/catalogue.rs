//! The planted bugs of `bugs/`, with the searches that find them.

use std::fs;
use std::path::{Path, PathBuf};

use model::bounds::Bounds;
use model::ghost::Property;
use model::resharding::Limits;
use serde::{Deserialize, Serialize};

/// A planted bug.
pub struct Bug {
    /// Name of its file.
    pub name: String,
    /// The rule that it breaks.
    pub rule: String,
    /// The smallest sufficient bounds.
    pub bounds: Bounds,
    /// The property that it breaks.
    pub breaks: Property,
}

/// A planted bug in the migration of slots.
pub struct ReshardingBug {
    /// Name of its file.
    pub name: String,
    /// The rule that it breaks.
    pub rule: String,
    /// The smallest sufficient limits.
    pub limits: Limits,
}

/// The first run of the suite that finds a bug.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Detection {
    /// The scenario.
    pub scenario: String,
    /// The seed.
    pub seed: u64,
    /// Number of runs until then.
    pub runs: usize,
    /// The check that failed.
    pub by: String,
}

/// Result of a search for a bug with the suite.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
pub enum SuiteResult {
    /// A run finds it.
    Detection(Detection),
    /// No run finds it, for this reason.
    Missed {
        /// The reason.
        missed: String,
    },
    /// There was no search yet.
    Unknown {},
}

#[derive(Deserialize)]
struct File {
    rule: String,
    title: String,
    place: Vec<Change>,
    suite: Option<SuiteResult>,
    model: Option<Search>,
    resharding: Option<ReshardingSearch>,
    scenario: Option<ScenarioSearch>,
}

#[derive(Deserialize)]
struct Change {
    file: String,
}

#[derive(Deserialize)]
struct Search {
    breaks: String,
    flags: String,
}

#[derive(Deserialize)]
struct ScenarioSearch {
    file: String,
}

#[derive(Deserialize)]
struct ReshardingSearch {
    flags: String,
}

/// The bugs that the model of a shard finds, by name.
pub fn bugs() -> Vec<Bug> {
    let bug = |(name, file): (String, File)| {
        let search = file.model?;
        let bounds = model::cli::bounds(&search.flags).unwrap_or_else(|error| panic!("{error}"));
        Some(Bug {
            name,
            rule: file.rule,
            bounds: Bounds {
                symmetric: false, // The search goes breadth first, for the shortest path.
                ..bounds
            },
            breaks: search.breaks.parse().unwrap(),
        })
    };
    files().into_iter().filter_map(bug).collect()
}

/// The bugs that the model of resharding finds, by name.
#[allow(dead_code, reason = "only one of the tests uses it")]
pub fn resharding_bugs() -> Vec<ReshardingBug> {
    let bug = |(name, file): (String, File)| {
        let flags = file.resharding?.flags;
        let limits = model::cli::limits(&flags).unwrap_or_else(|error| panic!("{error}"));
        Some(ReshardingBug { name, rule: file.rule, limits })
    };
    files().into_iter().filter_map(bug).collect()
}

/// The names of the bugs that a scenario finds, and its file.
#[allow(dead_code, reason = "only one of the tests uses it")]
pub fn scenario_bugs() -> Vec<(String, PathBuf)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let bug = |(name, file): (String, File)| Some((name, root.join(file.scenario?.file)));
    files().into_iter().filter_map(bug).collect()
}

/// All bugs of the product, with their titles and the results of the last search. Some are only in
/// the model.
#[allow(dead_code, reason = "only one of the tests uses it")]
pub fn suite_results() -> Vec<(String, String, SuiteResult)> {
    let of_product = files()
        .into_iter()
        .filter(|(_, file)| file.place.iter().clone().any(|place| place.file.starts_with("kv/")));
    let result = |(name, file): (String, File)| {
        let suite = file.suite.unwrap_or(SuiteResult::Unknown {});
        (name, file.title, suite)
    };
    of_product.map(result).collect()
}

fn files() -> Vec<(String, File)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../bugs");
    let files = fs::read_dir(directory).unwrap();
    let read = |path: &Path| {
        let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
        let file = toml::from_str(&fs::read_to_string(path).unwrap());
        (name, file.unwrap_or_else(|error| panic!("{}: {error}", path.display())))
    };
    let mut files: Vec<(String, File)> = files.map(|file| read(&file.unwrap().path())).collect();
    files.sort_by(|(one, _), (other, _)| one.cmp(other));
    files
}
