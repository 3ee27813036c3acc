//! The user's values to which a finding refers. It has only a fingerprint of each, which tells
//! whether a later run has the same value. Another one may hide the bug without fixing it.

use std::collections::BTreeMap;
use std::env;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use argon2::Argon2;
use checker::text::printable;
use parking_lot::Mutex;
use testbed::error::{Error, FindingError};
use testbed::run::redaction::placeholder;
use testbed::run::repeat::recorded;
use testbed::run::result::{Inputs, RunResult};
use testbed::run::subject::Subject;
use testbed::run::variables::{self, DOT_ENV, Variables};
use testbed::secrets::{self, Piece};
use testbed::spec::scenario::Scenario;

use super::flags::{DIRECTORIES, needs_env, value_of};
use super::{Manifest, SavedFinding};

/// What the user writes in place of a fingerprint if the value does not matter.
const ANY: &str = "any";

/// The salt of the fingerprints that this process writes.
static SALT: LazyLock<String> =
    LazyLock::new(|| format!("{:016x}", RandomState::new().hash_one(())));

/// A salt, and 32 bits of Argon2id with its default costs (RFC 9106), as `SALT:HASH`.
fn fingerprint(salt: &str, name: &str, value: &str) -> String {
    // A hash takes tens of milliseconds, and a soak writes its findings again and again.
    static KNOWN: Mutex<BTreeMap<(String, String), u32>> = Mutex::new(BTreeMap::new());

    // A path in the project is the same value in another checkout.
    let mut value = value.to_owned();
    for name in DIRECTORIES {
        if let Some(dir) = value_of(name).filter(|dir| dir.len() > 1) {
            value = value.replace(&dir, &placeholder(name));
        }
    }

    let slow_hash = |(salt, value): &(String, String)| {
        let mut hash = [0; 4];
        let hashed =
            Argon2::default().hash_password_into(value.as_bytes(), salt.as_bytes(), &mut hash);
        hashed.expect("the salt and the hash are long enough");
        u32::from_be_bytes(hash)
    };
    let key = (format!("splitbrain {salt} {name}"), value);
    format!("{salt}:{:08x}", KNOWN.lock().entry(key).or_insert_with_key(slow_hash))
}

/// The fingerprints of the values of a run. `in_flags` has those to which its flags refer.
pub(super) fn fingerprints(
    scenario: &Scenario,
    result: &RunResult,
    is_real_time: bool,
    in_flags: Variables,
) -> Variables {
    // A program may read that file by itself.
    let mut values = Variables::new();
    for file in dot_env_files(scenario) {
        let is_read = |inputs: &Inputs| inputs.files.iter().any(|opened| *opened == file);
        if result.inputs.as_ref().is_some_and(is_read) {
            values.extend(of_dot_env(&file));
        }
    }
    values.extend(in_flags);
    values.extend(given(scenario, is_real_time));

    values.iter().map(|(name, value)| (name.clone(), fingerprint(&SALT, name, value))).collect()
}

fn given(scenario: &Scenario, is_real_time: bool) -> Variables {
    let of_command = is_real_time.then(|| variables::named_by_command(scenario));
    of_command.into_iter().flatten().chain(variables::given(scenario)).collect()
}

/// The values of a `.env` that a program reads by itself. Their names say so, since the file cannot
/// stand in for a variable of the environment.
fn of_dot_env(file: &Path) -> Vec<(String, String)> {
    let values = variables::of_file(file).into_iter();
    values.map(|(name, value)| (format!("{name} in {DOT_ENV}"), value)).collect()
}

fn dot_env_files(scenario: &Scenario) -> Vec<PathBuf> {
    let dirs = env::current_dir().into_iter().chain(scenario.system().dir.clone());
    dirs.map(|dir| dir.join(DOT_ENV)).collect()
}

impl Manifest {
    /// Whether a value may stand for a name. Version 0.5 has recorded no fingerprints.
    pub(super) fn accepts(&self, name: &str, value: &str) -> bool {
        self.fingerprints.get(name).is_none_or(|recorded| {
            let salt = recorded.split(':').next().unwrap_or_default();
            recorded == ANY || *recorded == fingerprint(salt, name, value)
        })
    }

    fn ignores(&self, name: &str) -> bool {
        // A value that the user has written into the flags is meant as the fix.
        let is_edited = self.flags.env.get(name).is_some_and(|value| *value != placeholder(name));
        is_edited || self.fingerprints.get(name).is_some_and(|recorded| recorded == ANY)
    }
}

/// How the values of a scenario differ from those with which a finding was recorded.
#[derive(Default)]
pub struct Differences {
    /// The names that had a value, and have none.
    missing: Vec<String>,
    /// The names that have another value, or had none.
    changed: Vec<String>,
}

impl Differences {
    /// All names. While there is one, a pass shows no fix.
    #[must_use]
    pub fn names(self) -> Vec<String> {
        [self.missing, self.changed].concat()
    }
}

impl SavedFinding {
    /// Compares the values of one of its scenarios with the recorded ones.
    #[must_use]
    pub fn differences(&self, scenario: &Scenario) -> Differences {
        let manifest = &self.manifest;
        let mut differences = Differences::default();
        if !manifest.has_fingerprints {
            return differences;
        }
        let recorded = &manifest.fingerprints;

        let given = given(scenario, manifest.real_time.is_some());
        let mut flags = Subject::of(scenario);
        let files = dot_env_files(scenario);
        let of_files = Variables::from_iter(files.iter().flat_map(|file| of_dot_env(file)));

        for name in recorded.keys().filter(|name| !manifest.ignores(name)) {
            let accepts = |value: &String| manifest.accepts(name, value);
            let is_in_flags = manifest.variables.contains(name) && !DIRECTORIES.contains(&&**name);

            // The value of a variable that the system no longer names may still be there.
            let elsewhere = || of_files.get(name).cloned().or_else(|| env::var(name).ok());
            let is_plain = !is_in_flags && !manifest.flags.env.contains_key(name);
            let value = given.get(name).cloned().or_else(|| is_plain.then(elsewhere).flatten());

            if value.is_none() && !is_in_flags && !variables::locates_code(name) {
                differences.missing.push(name.clone());
            } else if !value.as_ref().map_or(is_in_flags, accepts)
                || (is_in_flags && !values_in(&mut flags).iter().any(accepts))
            {
                differences.changed.push(name.clone());
            }
        }

        // A further --env is the user's choice, and `cargo test` always sets LD_LIBRARY_PATH.
        let is_new = |name: &String| {
            !recorded.contains_key(name)
                && !flags.env.contains_key(name)
                && !variables::locates_code(name)
        };
        differences.changed.extend(given.into_keys().filter(is_new));
        differences
    }

    /// Checks that a scenario of it has a value for each name.
    ///
    /// # Errors
    /// Names those that have none.
    pub fn check_values(&self, scenario: &Scenario) -> Result<(), Error> {
        let missing = self.differences(scenario).missing;
        let (of_flags, others): (Vec<_>, Vec<_>) =
            missing.into_iter().partition(|name| self.manifest.flags.env.contains_key(name));

        if !of_flags.is_empty() {
            return Err(needs_env(&of_flags).of(&self.dir));
        }
        if !others.is_empty() {
            let names = printable(&others.join(", ")).into_owned();
            return Err(FindingError::Variable(names).of(&self.dir));
        }
        Ok(())
    }

    /// The user's variables that a run has had with other values, if the finding has no
    /// fingerprints. The hints of its recorded run show nearly every change.
    #[must_use]
    pub fn changed_by_hints(&self, scenario: &Scenario, inputs: &Inputs) -> Vec<String> {
        if self.manifest.has_fingerprints {
            return Vec::new();
        }
        let stated = Subject::of(scenario).env;

        let mut names = recorded::changed_variables(&self.dir, inputs);
        names.retain(|name| {
            // The recorded run had no directory of code, or one of another checkout.
            let has_code = variables::locates_code(name) && inputs.environment.contains_key(name);
            let is_reference = self.manifest.flags.env.get(name) == Some(&placeholder(name));
            !has_code
                && !variables::is_of_machine(name)
                && (is_reference || !stated.contains_key(name))
                && !self.manifest.ignores(name)
        });
        names
    }
}

/// What may be a recorded value in flags that the user has passed again: a secret, or a whole word.
fn values_in(flags: &mut Subject) -> Vec<String> {
    let mut found = Vec::new();
    let mut words = Vec::new();
    for (before, word) in flags.given_mut() {
        for piece in secrets::pieces(&before, word) {
            if let Piece::Secret(secret) = piece {
                found.push(secret.value);
            }
        }
        words.push(word.clone());
    }
    [found, words].concat()
}
