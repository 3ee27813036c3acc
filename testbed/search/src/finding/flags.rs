//! The flags of a finding. They must select the same programs in another place, without a secret.
//!
//! Nothing here infers a variable from an equal value: elsewhere, it would have another one.

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};

use testbed::run::redaction::{Redaction, placeholder};
use testbed::run::subject::Subject;
use testbed::spec::scenario::Scenario;
use testbed::spec::system::path_words;

/// The variables that stand for the working directory and the home directory.
const DIRECTORIES: [&str; 2] = ["PWD", "HOME"];

/// The flags as a manifest has them.
pub(super) struct Portable {
    pub(super) flags: Subject,
    /// The variables that the receiver's environment fills in.
    pub(super) variables: BTreeSet<String>,
    /// The names that stand for secrets. The receiver has to pass those flags again.
    pub(super) withheld: BTreeSet<String>,
}

impl Portable {
    pub(super) fn of(scenario: &Scenario) -> Self {
        let mut flags = Subject::of(scenario);
        let has = |flags: &mut Subject, name| {
            flags.values_mut().any(|value| value.contains(&placeholder(name)))
        };

        // A script may have `${HOME}` itself, and that must stay as it is.
        let mut directories = Vec::from(DIRECTORIES);
        directories.retain(|name| !has(&mut flags, name));

        // The test bed looks these files up itself, so a relative path means the same.
        if directories == DIRECTORIES {
            let paths = Redaction::of_paths(scenario);
            for file in
                [&mut flags.system, &mut flags.bin, &mut flags.workload].into_iter().flatten()
            {
                *file = paths.text(file);
            }
        }
        for name in &directories {
            flags.values_mut().for_each(|value| *value = with_directory(value, name));
        }
        directories.retain(|name| has(&mut flags, name));
        let mut variables = BTreeSet::from_iter(directories.into_iter().map(str::to_owned));

        let secrets = Redaction::of_secrets();
        for (name, value) in flags.env.iter_mut().filter(|(_, value)| secrets.changes(value)) {
            *value = placeholder(name);
            variables.insert(name.clone());
        }

        let mut withheld = BTreeSet::new();
        for value in flags.values_mut().filter(|value| secrets.changes(value)) {
            *value = secrets.text(value);
            withheld.extend(secrets.variables_in(value).map(str::to_owned));
        }
        Self { flags, variables, withheld }
    }
}

/// The flags that a finding of this scenario lacks, even in the present environment.
pub(super) fn unrecorded(scenario: &Scenario) -> Subject {
    let secrets = Redaction::of_secrets();
    let mut flags = Subject::of(scenario).only(|value| secrets.changes(value));
    flags.env.retain(|name, value| value_of(name).as_ref() != Some(value));
    flags
}

/// The value of a variable. Only a shell keeps `PWD` up to date.
pub(super) fn value_of(name: &str) -> Option<String> {
    match name {
        "PWD" => env::current_dir().ok()?.into_os_string().into_string().ok(),
        _ => env::var(name).ok(),
    }
}

/// Lets the paths of existing files in a directory begin with its variable.
fn with_directory(text: &str, name: &str) -> String {
    let Some(dir) = value_of(name).map(PathBuf::from).filter(|dir| dir.parent().is_some()) else {
        return text.to_owned();
    };
    let replaced = |word: &str| {
        let below = Path::new(word).strip_prefix(&dir).ok()?;
        let rest = word.strip_prefix(dir.to_str()?)?;
        (!below.is_empty() && Path::new(word).exists()).then(|| placeholder(name) + rest)
    };

    // The whole text may be one path with spaces.
    replaced(text).unwrap_or_else(|| {
        let mut result = String::new();
        let mut rest = text;
        for word in path_words(text.as_bytes()) {
            let (before, after) = rest.split_once(word).expect("the words are in order");
            result += before;
            result += replaced(word).as_deref().unwrap_or(word);
            rest = after;
        }
        result + rest
    })
}
