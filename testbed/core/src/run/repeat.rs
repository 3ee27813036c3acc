//! Checks that a run of user programs is deterministic: records the inputs of a run, and compares
//! two runs event by event.

pub mod calls;
pub mod recorded;
pub mod suspects;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{Hash, Hasher as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use checker::Event;
use checker::text::{seconds, shortened};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use crate::cluster::messages::Message;
use crate::run::redaction::{Redaction, placeholder};
pub use crate::run::result::Inputs;
use crate::run::result::RunResult;
use crate::run::subject::normalized;

/// Name of the file with the fingerprint, in the directory of a run.
pub(crate) const FILE: &str = "inputs.json";

/// Size in bytes above which a file is known by its size and its time, not by its content.
const HASHED_MAX: u64 = 64 << 20;

/// Size in bytes above which a file is no mere list of settings, and is not searched for secrets.
const SEARCHED_MAX: u64 = 16 << 10;

/// Hashes of the inputs. Variables may be secrets, and so have only a [`hint`].
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    version: String,
    command: Vec<String>,
    environment: BTreeMap<String, String>,
    files: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    images: BTreeMap<String, String>,
    #[serde(default)]
    platform: BTreeMap<String, String>,
}

/// The SipHash-1-3 of a value, in hexadecimal. Names of files contain it, so the algorithm is
/// named: that of the standard library may change with the compiler.
pub fn hash(value: impl Hash) -> String {
    let mut hasher = SipHasher13::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// Eight bits of the hash of a value: enough to notice nearly every change, but too few to confirm
/// a guess of a password.
pub fn hint(value: impl Hash) -> String {
    hash(value)[..2].to_owned()
}

pub fn hash_of_file(path: &Path) -> Option<String> {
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

/// The same for a hash that others may see. That of a file such as `.env` would confirm a guess of
/// its password, so it leaves out the secrets.
pub fn public_hash_of_file(path: &Path) -> Option<String> {
    without_secrets(path).map(hash).or_else(|| hash_of_file(path))
}

/// The content of a small file without its secrets, if it has any.
pub fn without_secrets(path: &Path) -> Option<Vec<u8>> {
    path.metadata().ok().filter(|file| file.is_file() && file.len() <= SEARCHED_MAX)?;
    let redacted = Redaction::of_secrets().file(Path::new(""), &fs::read(path).ok()?)?;
    Some(redacted.into_bytes())
}

fn hints(inputs: &Inputs) -> BTreeMap<String, String> {
    inputs.environment.iter().map(|(name, value)| (name.clone(), hint(value))).collect()
}

impl Fingerprint {
    /// Hashes the inputs of a run, with its files as they are now.
    pub(crate) fn of(inputs: &Inputs, redaction: &Redaction) -> Self {
        let environment = hints(inputs);

        let mut files = BTreeMap::new();
        for path in inputs.files.iter().filter(|path| !suspects::is_of_kernel(path)) {
            if let Some(hash) = public_hash_of_file(path) {
                files.insert(redaction.text(&normalized(path)), hash);
            }
        }

        let version = env!("CARGO_PKG_VERSION").to_owned();
        let command = redaction.words(&inputs.command);
        let images = inputs.images.iter().map(|(name, id)| (redaction.text(name), id.clone()));
        let images = images.collect();
        let platform = inputs.platform.clone();
        Self { version, command, environment, files, images, platform }
    }

    /// How the platform of a later run differs, each fact with the words that only one run has.
    fn other_platform(&self, later: &Inputs) -> Vec<String> {
        let only_in = |own: &str, other: &str| {
            let words = own.split(' ').filter(|word| !other.split(' ').any(|other| other == *word));
            shortened(&Vec::from_iter(words).join(" "), 80)
        };

        let mut changes = Vec::new();
        for (name, now) in &later.platform {
            if let Some(before) = self.platform.get(name).filter(|before| *before != now) {
                changes.push(format!(
                    "{name} (before: {:?}, now: {:?})",
                    only_in(before, now),
                    only_in(now, before)
                ));
            }
        }
        changes
    }

    fn changed_variables(&self, later: &BTreeMap<String, String>) -> Vec<String> {
        let names: BTreeSet<_> = self.environment.keys().chain(later.keys()).collect();
        names
            .into_iter()
            .filter(|name| self.environment.get(*name) != later.get(*name))
            .cloned()
            .collect()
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

        let others = later.images.iter().filter(|(name, now)| self.images.get(*name) != Some(now));
        changes.extend(others.map(|(name, _)| format!("the image {name}")));

        // The later run may not have opened all of these files, so they are hashed again.
        let home = std::env::var("HOME").unwrap_or_default();
        for (path, recorded) in &self.files {
            let again = || public_hash_of_file(path.replace(&placeholder("HOME"), &home).as_ref());
            if later.files.get(path).cloned().or_else(again).as_ref() != Some(recorded) {
                changes.push(path.clone());
            }
        }

        let variables = self.changed_variables(&later.environment);
        changes.extend(variables.iter().map(|name| format!("the variable {name}")));

        // They may be the cause of a divergence, as `__pycache__` can be, or only its effect.
        let further = later.files.keys().filter(|path| !self.files.contains_key(*path));
        changes.extend(further.map(|path| format!("{path} (not read before)")));
        changes
    }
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

/// The first difference between two runs, in words. The first run may have been redacted.
fn difference(
    first: &[Observation],
    second: &[Observation],
    redaction: &Redaction,
) -> Option<String> {
    let is_same = |(before, now): &(&Observation, &Observation)| {
        before == now
            || before.time == now.time && redaction.text(&before.what) == redaction.text(&now.what)
    };
    let equal = first.iter().zip(second).take_while(is_same).count();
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

/// Whether two histories are the same before a time in nanoseconds.
pub(crate) fn is_same_before(time: u64, first: &[Event], second: &[Event]) -> bool {
    let early =
        |history| observations(history, &[]).into_iter().take_while(|seen| seen.time < time);
    early(first).eq(early(second))
}

/// Where a second run differs from the first, if it does.
#[must_use]
pub fn divergence(first: &RunResult, second: &RunResult) -> Option<String> {
    let before = observations(&first.history, &first.messages);
    let now = observations(&second.history, &second.messages);

    if let Some(difference) = difference(&before, &now, &Redaction::default()) {
        Some(difference)
    } else if first.failures != second.failures {
        Some("ends differently".to_owned())
    } else if first.digest != second.digest {
        Some("has the same operations, but other system calls or output".to_owned())
    } else {
        None
    }
}
