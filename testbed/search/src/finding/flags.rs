//! The flags of a finding. They must select the same programs in another place, and have `${NAME}`
//! in place of each of the user's values.

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};

use checker::text::printable;
use testbed::error::FindingError;
use testbed::run::redaction::{Redaction, placeholder};
use testbed::run::subject::Subject;
use testbed::run::variables::{self, DOT_ENV, Variables};
use testbed::secrets::{self, Piece};
use testbed::spec::scenario::Scenario;
use testbed::spec::system::path_words;

/// The variables that stand for the working directory and the home directory.
pub(super) const DIRECTORIES: [&str; 2] = ["PWD", "HOME"];

/// The flags as a manifest has them.
pub(super) struct Portable {
    pub(super) flags: Subject,
    /// The variables that the receiver's environment fills in.
    pub(super) variables: BTreeSet<String>,
    /// The names that stand for secrets. The receiver has to pass those flags again.
    pub(super) withheld: BTreeSet<String>,
    /// The values to which the arguments and the settings refer.
    pub(super) values: Variables,
}

impl Portable {
    pub(super) fn of(scenario: &Scenario) -> Self {
        let mut flags = Subject::of(scenario);
        let env = std::mem::take(&mut flags.env);
        let has = |flags: &mut Subject, name: &str| {
            flags.values_mut().any(|value| value.contains(&placeholder(name)))
        };

        // A script may have `${HOME}` itself, and that must stay as it is.
        let mut directories = Vec::from(DIRECTORIES);
        directories.retain(|name| !has(&mut flags, name));

        let mut original = flags.clone();
        let mut values = Variables::new();
        let mut withheld = BTreeSet::new();
        let masking = Redaction::of_secrets();
        for (before, word) in flags.given_mut() {
            *word = with_references(&before, word, &mut values);

            // What is left of a secret is escaped or encoded, so its value cannot be put back.
            let masked = masking.text_after(&before, word);
            if masked != *word {
                let names =
                    secrets::known().iter().map(|secret| secret.name.clone()).collect::<Vec<_>>();
                withheld
                    .extend(names.into_iter().filter(|name| masked.contains(&placeholder(name))));
                *word = masked;
            }
        }

        // A reference must not be mistaken for the same text in a script.
        withheld.extend(values.keys().filter(|name| has(&mut original, name)).cloned());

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
        variables.extend(values.keys().cloned());
        flags.env = env.into_keys().map(|name| (name.clone(), placeholder(&name))).collect();
        Self { flags, variables, withheld, values }
    }
}

/// Puts `${NAME}` in place of the secrets in a word, and adds them to `values`.
fn with_references(before: &str, word: &str, values: &mut Variables) -> String {
    let written = |piece| match piece {
        Piece::Text(text) => text.to_owned(),
        Piece::Secret(secret) => {
            values.insert(secret.name.clone(), secret.value);
            placeholder(&secret.name)
        }
    };
    secrets::pieces(before, word).into_iter().map(written).collect()
}

/// The flags that a finding of this scenario lacks, even in the present environment.
pub(super) fn unrecorded(scenario: &Scenario) -> Subject {
    let withheld = Portable::of(scenario).withheld;
    let is_lacking = |piece: Piece<'_>| match piece {
        Piece::Text(_) => false,
        Piece::Secret(secret) => {
            withheld.contains(&secret.name) || !present(&secret.name).contains(&secret.value)
        }
    };

    let all = Subject::of(scenario);
    let mut flags =
        all.only(|before, word| secrets::pieces(before, word).into_iter().any(is_lacking));
    flags.env = all.env;
    flags.env.retain(|name, value| !present(name).contains(value));
    flags
}

/// The values that a name has in the environment, and in `.env`.
pub(super) fn present(name: &str) -> Vec<String> {
    value_of(name).into_iter().chain(variables::of_file(DOT_ENV.as_ref()).remove(name)).collect()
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

/// The error for values of `--env` that nothing supplies.
pub(super) fn needs_env(names: &[String]) -> FindingError {
    let flags = Vec::from_iter(names.iter().map(|name| format!("--env {name}=VALUE")));
    FindingError::Env(printable(&flags.join(" ")).into_owned())
}
