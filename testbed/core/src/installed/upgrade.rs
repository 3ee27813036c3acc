//! The programs of an upgrade. One that is missing must be found before the run, in which it would
//! look like a crash of the new version.

use std::path::Path;

use super::fill_in;
use crate::problem::Problem;
use crate::spec::scenario::change::{Parameters, assignments};
use crate::spec::scenario::{Scenario, search_path};

impl Scenario {
    /// Checks that an upgrade is given, and that restarts can bring it about.
    pub(crate) fn check_upgrade(&self) -> Result<(), Problem> {
        let upgrade = self.upgrade();
        if upgrade.is_empty() {
            return Err(Problem::invalid(
                "no upgrade is given; add --upgrade NAME=VALUE, such as --upgrade \
                 program=/path/to/new/server, or [upgrade] to the system file",
            ));
        }

        for name in upgrade.keys() {
            if let Some(why) = self.why_fixed(name) {
                return Err(Problem::Invalid(format!("the upgrade has {name}, which {why}")));
            }
        }
        if self.upgraded_hosts().is_empty() {
            return Err(Problem::Invalid(format!(
                "the upgrade changes nothing, since the cluster starts with {}; give the old \
                 values with --set, and the new ones with --upgrade",
                assignments(&upgrade)
            )));
        }
        Ok(())
    }

    /// Checks that this machine has the programs that hosts need with these values.
    pub(crate) fn check_installed_with(&self, values: &Parameters) -> Result<(), Problem> {
        let new = self.starting_with(values);
        let refuse =
            |why| Err(Problem::Invalid(format!("cannot change to {}: {why}", assignments(values))));
        if let Some(Err(missing)) = new.installed_version() {
            return refuse(missing.to_string());
        }

        // Most system files have no `[install]`, but their old commands show which words are files.
        for host in self.services_and_nodes() {
            let scope = self.scope_of(host);
            let dir = scope.dir();
            let missing = self.commands(host).into_iter().find_map(|command| {
                let old = fill_in(scope, command, &Parameters::new());
                missing_file(&old, &fill_in(scope, command, values), dir)
            });
            if let Some(file) = missing {
                return refuse(format!(
                    "{file} does not exist; correct the value (commands run in {})",
                    dir.display()
                ));
            }
        }
        Ok(())
    }

    /// A sentence with the new values and any change of the version, if there is an upgrade.
    #[must_use]
    pub fn describe_upgrade(&self) -> Option<String> {
        if !self.may_upgrade() {
            return None;
        }

        let upgrade = self.upgrade();
        let versions =
            match (self.installed_version(), self.starting_with(&upgrade).installed_version()) {
                (Some(Ok(old)), Some(Ok(new))) if old != new => {
                    format!(", from \"{old}\" to \"{new}\"")
                }
                _ => String::new(),
            };
        Some(format!("the upgrade sets {}{versions}", assignments(&upgrade)))
    }

    /// The same scenario with these values from the start.
    fn starting_with(&self, values: &Parameters) -> Self {
        let mut scenario = self.clone();
        scenario.cluster.parameters.extend(values.clone());
        scenario
    }
}

/// A word of the new command that names nothing, where the old one names a file or a program.
fn missing_file(old: &str, new: &str, dir: &Path) -> Option<String> {
    let words = |command: &str| -> Vec<String> {
        let words = command.split_whitespace().filter_map(|word| word.rsplit('=').next());
        words.map(|word| word.trim_matches(['\'', '"', ';']).to_owned()).collect()
    };
    let old = words(old);
    let new = words(new);

    let mut previous = "exec";
    for (old_word, new_word) in old.iter().zip(&new) {
        // Elsewhere, a plain word such as `yes` has the name of a program only by chance.
        let is_program = matches!(previous, "exec" | "&&");
        let is_path = previous == "cd" || old_word.contains(['/', '.']);
        let exists = |word: &str| {
            let is_in_path =
                || std::env::split_paths(&search_path()).any(|bin| bin.join(word).is_file());
            dir.join(word).is_file() || dir.join(word).is_dir() || (is_program && is_in_path())
        };

        previous = old_word;
        if old_word == new_word {
            continue;
        }

        let is_literal = !new_word.contains(['$', '~', '{', '*', '`']);
        let may_be_shifted = old.len() != new.len();
        let is_comparable = !may_be_shifted || new_word.contains('/');
        let was_file = (is_program || is_path) && exists(old_word);
        if was_file && is_literal && is_comparable && !exists(new_word) {
            return Some(new_word.clone());
        }
        if may_be_shifted {
            break; // The remaining words do not correspond.
        }
    }
    None
}
