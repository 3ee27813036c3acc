//! Checks that a run of user programs is deterministic: records the inputs of a run, and compares
//! two runs event by event.

pub mod calls;
pub mod suspects;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{Hash, Hasher as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use checker::Event;
use checker::text::{seconds, shortened};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use crate::cluster::messages::Message;
use crate::run::result::RunResult;
use crate::spec::scenario::Scenario;

/// Name of the file with the fingerprint, in the directory of a run.
pub(crate) const FILE: &str = "inputs.json";

/// A larger file is known by its size and its time, not by its content.
const HASHED_MAX: u64 = 64 << 20;

/// Maximum number of changed inputs that are named.
const NAMED_MAX: usize = 5;

/// What a run in virtual time depends on, besides its scenario and its seed.
#[derive(Clone, Debug, Default)]
pub struct Inputs {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The environment of the nodes.
    pub environment: BTreeMap<String, String>,
    /// The paths that they have tried to read or to run.
    pub files: BTreeSet<PathBuf>,
}

/// Hashes of the inputs. The values of variables are not kept, since they may be secrets.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    version: String,
    command: Vec<String>,
    environment: BTreeMap<String, String>,
    files: BTreeMap<String, String>,
}

/// The SipHash-1-3 of a value, in hexadecimal. Names of files contain it, so the algorithm is
/// named: that of the standard library may change with the compiler.
pub fn hash(value: impl Hash) -> String {
    let mut hasher = SipHasher13::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

fn hash_of_file(path: &Path) -> Option<String> {
    let metadata = path.metadata().ok().filter(fs::Metadata::is_file)?;
    // Packages change the files of the system, and with them their times.
    let is_large =
        metadata.len() > HASHED_MAX || (path.starts_with("/usr") && metadata.len() > 1 << 20);
    Some(if is_large {
        hash((metadata.len(), metadata.mtime()))
    } else {
        hash(fs::read(path).ok()?)
    })
}

impl Inputs {
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        let file = |path: &PathBuf| {
            Some((
                path.components().collect::<PathBuf>().display().to_string(),
                hash_of_file(path)?,
            ))
        };
        Fingerprint {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            command: self.command.clone(),
            environment: self
                .environment
                .iter()
                .map(|(name, it)| (name.clone(), hash(it)))
                .collect(),
            files: self
                .files
                .iter()
                .filter(|path| !suspects::is_of_kernel(path))
                .filter_map(file)
                .collect(),
        }
    }
}

impl Fingerprint {
    /// The inputs that differ from those of a later run.
    fn changes(&self, later: &Self) -> Vec<String> {
        let mut changes = Vec::new();
        changes.extend((self.version != later.version).then(|| "the version of splitbrain".into()));
        changes.extend((self.command != later.command).then(|| "the command".into()));
        let files = self
            .files
            .iter()
            .filter(|(path, old)| hash_of_file(Path::new(path)).as_ref() != Some(old));
        changes.extend(files.map(|(path, _)| path.clone()));
        let names: BTreeSet<_> = self.environment.keys().chain(later.environment.keys()).collect();
        let names =
            names.into_iter().filter(|it| self.environment.get(*it) != later.environment.get(*it));
        changes.extend(names.map(|name| format!("the variable {name}")));
        changes
    }
}

/// All that a run shows, by time. Stderr is left out, so that it may be used for debugging.
fn observations(history: &[Event], messages: &[Message]) -> Vec<(u64, String)> {
    let operations = history.iter().map(|it| {
        let key = it.key.as_ref().map_or(String::new(), |key| format!(" of {key}"));
        let error = it.error.as_ref().map_or(String::new(), |error| format!(" ({error})"));
        (
            it.time,
            format!(
                "client {}: {} {}{key} {}{error}",
                it.session.unwrap_or(0),
                it.kind,
                it.f,
                it.value
            ),
        )
    });
    let messages = messages
        .iter()
        .map(|it| (it.sent.unwrap_or(0), format!("{} sends to {}: {}", it.from, it.to, it.text)));
    let mut all: Vec<_> = messages.chain(operations).collect();
    all.sort_by_key(|(time, _)| *time);
    all
}

/// The first difference between two runs, in words.
fn difference(first: &[(u64, String)], second: &[(u64, String)]) -> Option<String> {
    let index = (0..first.len().max(second.len())).find(|it| first.get(*it) != second.get(*it))?;
    let [before, now] = [first, second].map(|it| match it.get(index) {
        Some((time, what)) => format!("at {:.6} s, {}", *time as f64 / 1e9, shortened(what, 200)),
        None => "nothing more happens".to_owned(),
    });
    let time = [first, second].iter().filter_map(|it| Some(it.get(index)?.0)).min()?;
    Some(format!("diverges at {}\n  before: {before}\n  now:    {now}", seconds(time)))
}

/// Where a second run differs from the first, if it does.
#[must_use]
pub fn divergence(first: &RunResult, second: &RunResult) -> Option<String> {
    let [before, now] = [first, second].map(|run| observations(&run.history, &run.messages));
    if let Some(difference) = difference(&before, &now) {
        Some(difference)
    } else if first.failures != second.failures {
        Some("ends differently".to_owned())
    } else if first.digest != second.digest {
        Some("has the same operations, but other system calls or output".to_owned())
    } else {
        None
    }
}

/// Compares a replay with the run that is recorded in a directory. `None` if there is none.
pub fn compare(dir: &Path, scenario: &Scenario, replay: &RunResult) -> Option<String> {
    fn lines<T: DeserializeOwned>(path: &Path) -> Vec<T> {
        let bytes = fs::read(path).unwrap_or_default();
        serde_json::Deserializer::from_slice(&bytes).into_iter().map_while(Result::ok).collect()
    }
    let recorded: Fingerprint = serde_json::from_slice(&fs::read(dir.join(FILE)).ok()?).ok()?;
    let mut changes = recorded.changes(&replay.inputs.as_ref()?.fingerprint());
    if fs::read_to_string(dir.join("system.toml")).ok() != scenario.system().text {
        changes.insert(0, "the system file".to_owned());
    }
    if fs::read_to_string(dir.join("scenario.toml")).ok() != Some(scenario.to_toml()) {
        changes.insert(0, "the scenario or its flags".to_owned());
    }
    if changes.len() > NAMED_MAX {
        let more = changes.split_off(NAMED_MAX).len();
        changes.push(format!("and {more} more"));
    }

    // Of the messages between servers, the directory has only a selection.
    let (compared, before, now) = if scenario.has_stdio_nodes() {
        ("operations and messages", lines(&dir.join("messages.jsonl")), &replay.messages[..])
    } else {
        ("operations", Vec::new(), &[][..])
    };
    let first = observations(&lines(&dir.join("history.jsonl")), &before);
    let difference = difference(&first, &observations(&replay.history, now));

    let dir = dir.display();
    let mut text = String::new();
    if !changes.is_empty() {
        text += &format!(
            "The replay's inputs differ from those of the recorded run: {}\n",
            changes.join(", ")
        );
    }
    Some(match difference {
        None => text + &format!("The replay has the same {compared} as the run in {dir}.\n"),
        Some(difference) => {
            text + &format!("Compared with the run in {dir}, the replay {difference}\n")
        }
    })
}
