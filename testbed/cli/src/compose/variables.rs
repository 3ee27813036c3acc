//! The values that a Compose file takes from outside: from the environment, `.env` and `env_file`.
//!
//! The output of `compose config` no longer shows where a value came from. So the files are read
//! for their names and their literal values, and Compose itself is asked for the rest.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_norway::Value;
use testbed::paths::real_path;
use testbed::run::variables::{self, DOT_ENV, Variables};

use super::project::Project;

/// What a Compose file and those that it includes or extends say.
#[derive(Default)]
pub(super) struct Written {
    /// The variables that they refer to.
    pub(super) names: BTreeSet<String>,
    /// Each `NAME: value` and `NAME=value`.
    stated: BTreeSet<(String, String)>,
    files: BTreeSet<PathBuf>,
}

impl Written {
    pub(super) fn in_files(files: &[PathBuf]) -> Self {
        let mut written = Self::default();
        written.names.insert("COMPOSE_PROFILES".to_owned());
        files.iter().for_each(|file| written.add_file(file));

        // Each checkout has other directories.
        written.names.retain(|name| name != "PWD" && name != "HOME");
        written
    }

    /// Compose reports a file that is missing or invalid.
    fn add_file(&mut self, file: &Path) {
        if self.files.insert(real_path(file))
            && let Ok(text) = user_files::read_text(file)
            && let Ok(value) = serde_norway::from_str(&text)
        {
            self.add(file, "", &value);
        }
    }

    fn add(&mut self, file: &Path, key: &str, value: &Value) {
        let text = match value {
            Value::Null => return,
            Value::Tagged(tagged) => return self.add(file, key, &tagged.value),
            Value::Sequence(items) => {
                return items.iter().for_each(|item| self.add(file, key, item));
            }
            Value::Mapping(fields) => {
                for (name, inner) in fields {
                    self.add(file, name.as_str().unwrap_or_default(), inner);
                }
                return;
            }
            Value::Bool(flag) => flag.to_string(),
            Value::Number(number) => number.to_string(),
            Value::String(text) => text.clone(),
        };

        // `$$` is a plain dollar sign.
        for reference in text.replace("$$", "").split('$').skip(1) {
            let is_in_name = |sign: &char| sign.is_ascii_alphanumeric() || *sign == '_';
            let name = String::from_iter(reference.trim_prefix('{').chars().take_while(is_in_name));
            self.names.extend((!name.is_empty()).then_some(name));
        }
        // That of a secret or a config is the name of a variable, and so is one without a value.
        if key == "environment" && !text.contains(['=', '$']) {
            self.names.insert(text.clone());
        }
        if ["file", "include", "path"].contains(&key) && super::is_file(&text) {
            self.add_file(&file.with_file_name(&text));
        }

        let in_list = text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        self.stated.extend(in_list);
        self.stated.insert((key.to_owned(), text));
    }

    /// All values from outside. `resolved` has those that Compose has found for [`Self::names`].
    pub(super) fn variables(&self, project: &Project, resolved: Variables) -> Variables {
        // An included file has a `.env` of its own.
        let mut all = Variables::new();
        for file in &self.files {
            all.extend(variables::of_file(&file.with_file_name(DOT_ENV)));
        }
        all.retain(|name, _| self.names.contains(name));
        all.extend(resolved);

        for (service, own) in &project.services {
            for (name, value) in &own.environment {
                let Some(value) = value.as_ref().filter(|value| !self.states(name, value)) else {
                    continue;
                };

                // Each service may have an `env_file` of its own.
                let is_taken = all.get(name).is_some_and(|other| other != value);
                let name = if is_taken { format!("{service}.{name}") } else { name.clone() };
                all.insert(name, value.clone());
            }
        }
        all
    }

    /// Whether the files give a variable of a service this value, or one made of [`Self::names`].
    fn states(&self, name: &str, value: &str) -> bool {
        self.refers(name) || self.stated.contains(&(name.to_owned(), value.to_owned()))
    }

    /// Whether the files make a variable of a service of other variables.
    pub(super) fn refers(&self, name: &str) -> bool {
        self.stated.iter().any(|(own, text)| own == name && text.contains('$'))
    }
}
