//! The catalogue of planted bugs: mistakes in the product, which prove that the checks can fail.
//!
//! `sim/bugs/README.md` describes the files.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, ensure};
use serde::Deserialize;

use crate::cutter::Change;
use crate::files::{entries, is_toml, read_toml};

/// Directory of the catalogue, with one file for each area.
pub const BUGS: &str = "sim/bugs";

/// A planted bug.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bug {
    /// The rule of `docs/store/protocol.md` that it breaks, or the part of the store.
    pub rule: String,
    /// The mistake.
    pub title: String,
    /// The changed pieces.
    pub place: Vec<Change>,
    /// Whether the test command plants it.
    #[serde(default)]
    pub ci: bool,
    /// Whether its author knew neither the checks nor the scenarios.
    #[serde(default)]
    pub blind: bool,
    /// The scenario that finds it.
    scenario: Option<String>,
    /// The number of seeds within which that scenario fails.
    seeds: Option<u64>,
    /// The reason why no scenario finds it.
    pub missed: Option<String>,
    /// The search that finds it in the model of a shard; read by `sim/model/tests/planted/`.
    model: Option<toml::Table>,
    /// The same for the model of resharding.
    resharding: Option<toml::Table>,
}

impl Bug {
    /// The scenario that finds it, and its budget of seeds.
    pub fn budget(&self) -> Option<(&str, u64)> {
        self.scenario.as_deref().zip(self.seeds)
    }

    /// Whether it changes the store. Some bugs change only a model.
    pub fn is_in_store(&self) -> bool {
        self.place.iter().any(|place| place.file.starts_with("kv/"))
    }
}

/// All bugs, by name.
///
/// # Errors
/// Names the file that cannot be read, and the bug whose fields do not fit together.
pub fn all(root: &Path) -> anyhow::Result<BTreeMap<String, Bug>> {
    let mut bugs = BTreeMap::new();
    for path in entries(&root.join(BUGS))?.iter().filter(|path| is_toml(path)) {
        let file = path.display();
        let of_file: BTreeMap<String, Bug> = read_toml(path).with_context(|| file.to_string())?;

        for (name, bug) in of_file {
            ensure!(
                bug.scenario.is_some() == bug.seeds.is_some_and(|seeds| seeds > 0),
                "{file}: `{name}` needs both `scenario` and `seeds` of at least 1, or neither"
            );
            let has_model = bug.model.is_some() || bug.resharding.is_some();
            ensure!(
                !bug.ci || bug.scenario.is_some() || has_model,
                "{file}: `{name}` has `ci = true`, but no `scenario` or model that finds it"
            );

            ensure!(!bugs.contains_key(&name), "{file}: another file has a bug `{name}`, too");
            bugs.insert(name, bug);
        }
    }
    Ok(bugs)
}

/// The names of the bugs that the model of a shard finds.
pub fn of_model(root: &Path) -> anyhow::Result<Vec<String>> {
    let mut bugs = all(root)?;
    bugs.retain(|_, bug| bug.model.is_some());
    Ok(bugs.into_keys().collect())
}
