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
pub use crate::run::result::Inputs;
use crate::run::result::RunResult;
use crate::spec::scenario::{Scenario, Transport};

/// Name of the file with the fingerprint, in the directory of a run.
pub(crate) const FILE: &str = "inputs.json";

/// Size in bytes above which a file is known by its size and its time, not by its content.
const HASHED_MAX: u64 = 64 << 20;

/// Maximum number of changed inputs that are named.
const NAMED_MAX: usize = 5;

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

impl Fingerprint {
    /// Hashes the inputs of a run, with its files as they are now.
    pub(crate) fn of(inputs: &Inputs) -> Self {
        let mut environment = BTreeMap::new();
        for (name, value) in &inputs.environment {
            environment.insert(name.clone(), hash(value));
        }

        let mut files = BTreeMap::new();
        for path in inputs.files.iter().filter(|path| !suspects::is_of_kernel(path)) {
            if let Some(hash) = hash_of_file(path) {
                files.insert(normalized(path), hash);
            }
        }

        let version = env!("CARGO_PKG_VERSION").to_owned();
        Self { version, command: inputs.command.clone(), environment, files }
    }

    /// The inputs that differ from those of a later run.
    fn changes(&self, later: &Self) -> Vec<String> {
        let mut changes = Vec::new();
        if self.version != later.version {
            changes.push("the version of splitbrain".to_owned());
        }
        if self.command != later.command {
            changes.push("the command".to_owned());
        }

        // The later run may not have opened all of these files, so they are hashed again.
        for (path, recorded) in &self.files {
            if hash_of_file(Path::new(path)).as_ref() != Some(recorded) {
                changes.push(path.clone());
            }
        }

        let names: BTreeSet<_> = self.environment.keys().chain(later.environment.keys()).collect();
        for name in names {
            if self.environment.get(name) != later.environment.get(name) {
                changes.push(format!("the variable {name}"));
            }
        }
        changes
    }
}

/// A path as text, without repeated slashes and inner `.` components.
fn normalized(path: &Path) -> String {
    path.components().collect::<PathBuf>().display().to_string()
}

/// A message or an event of a client, in words.
#[derive(PartialEq)]
struct Observation {
    /// Time since the workload began, in nanoseconds.
    time: u64,
    what: String,
}

/// All that a run shows, by time. Stderr is left out, so that it may be used for debugging.
fn observations(history: &[Event], messages: &[Message]) -> Vec<Observation> {
    let mut all = Vec::new();
    for Message { from, to, text, sent, .. } in messages {
        let what = format!("{from} sends to {to}: {text}");
        all.push(Observation { time: sent.unwrap_or(0), what });
    }

    for event in history {
        let client = event.session.unwrap_or(0);
        let key = event.key.as_ref().map_or(String::new(), |key| format!(" of {key}"));
        let error = event.error.as_ref().map_or(String::new(), |error| format!(" ({error})"));
        let what =
            format!("client {client}: {} {}{key} {}{error}", event.kind, event.f, event.value);
        all.push(Observation { time: event.time, what });
    }

    all.sort_by_key(|observation| observation.time);
    all
}

/// The first difference between two runs, in words.
fn difference(first: &[Observation], second: &[Observation]) -> Option<String> {
    let equal = first.iter().zip(second).take_while(|(before, now)| before == now).count();
    let before = first.get(equal);
    let now = second.get(equal);
    let time = before.into_iter().chain(now).map(|observation| observation.time).min()?;

    let describe = |observation: Option<&Observation>| match observation {
        Some(Observation { time, what }) => {
            format!("at {:.6} s, {}", *time as f64 / 1e9, shortened(what, 200))
        }
        None => "nothing more happens".to_owned(),
    };
    Some(format!(
        "diverges at {}\n  before: {}\n  now:    {}",
        seconds(time),
        describe(before),
        describe(now)
    ))
}

/// Where a second run differs from the first, if it does.
#[must_use]
pub fn divergence(first: &RunResult, second: &RunResult) -> Option<String> {
    let before = observations(&first.history, &first.messages);
    let now = observations(&second.history, &second.messages);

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
    let changes = changed_inputs(dir, scenario, replay.inputs.as_ref()?)?;

    // Of messages that the nodes record themselves, the directory has only a selection.
    let is_routed = scenario.profile().transport == Transport::Routed;
    let (compared, before, now) = if is_routed {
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

/// Names the inputs that differ from those of a recorded run. `None` if the directory has none.
fn changed_inputs(dir: &Path, scenario: &Scenario, inputs: &Inputs) -> Option<Vec<String>> {
    let recorded: Fingerprint = serde_json::from_slice(&fs::read(dir.join(FILE)).ok()?).ok()?;

    let mut changes = Vec::new();
    if fs::read_to_string(dir.join("scenario.toml")).ok() != Some(scenario.to_toml()) {
        changes.push("the scenario or its flags".to_owned());
    }
    if fs::read_to_string(dir.join("system.toml")).ok() != scenario.system().text {
        changes.push("the system file".to_owned());
    }
    changes.extend(recorded.changes(&Fingerprint::of(inputs)));

    if changes.len() > NAMED_MAX {
        let more = changes.split_off(NAMED_MAX).len();
        changes.push(format!("and {more} more"));
    }
    Some(changes)
}

/// Reads a file of JSON lines, up to the first invalid one. A missing file has none.
fn lines<T: DeserializeOwned>(path: &Path) -> Vec<T> {
    let bytes = fs::read(path).unwrap_or_default();
    serde_json::Deserializer::from_slice(&bytes).into_iter().map_while(Result::ok).collect()
}
