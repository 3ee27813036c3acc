//! The programs of an upgrade. One that is missing must be found before the run, in which it would
//! look like a crash of the new version.

use std::path::Path;

use super::{NotInstalled, search_path, version};
use crate::problem::Problem;
use crate::spec::scenario::{Parameters, Scenario, Topology, Upgrade, assignments};

/// Checks that this machine has the programs that hosts need with these values.
pub fn check_change(topology: Topology<'_>, values: &Parameters) -> Result<(), Problem> {
    let refuse =
        |why| Err(Problem::Invalid(format!("cannot change to {}: {why}", assignments(values))));
    if let Some(Err(missing)) = version_with(topology, values) {
        return refuse(missing.to_string());
    }

    // Most system files have no `[install]`, but their old commands show which words are files.
    let upgrade = Upgrade { topology };
    for host in topology.hosts() {
        let dir = topology.scope_of(host).dir();
        let old = upgrade.commands_with(host, &Parameters::new());
        let new = upgrade.commands_with(host, values);
        if let Some(file) = old.iter().zip(&new).find_map(|(old, new)| missing_file(old, new, dir))
        {
            return refuse(format!(
                "{file} does not exist; correct the value (commands run in {})",
                dir.display()
            ));
        }
    }
    Ok(())
}

/// A sentence with the new values and any change of the version.
#[must_use]
pub fn describe_upgrade(scenario: &Scenario) -> String {
    let topology = scenario.topology();
    let values = scenario.upgrade().values();
    let versions = match (version(topology), version_with(topology, &values)) {
        (Some(Ok(old)), Some(Ok(new))) if old != new => format!(", from \"{old}\" to \"{new}\""),
        _ => String::new(),
    };
    format!("the upgrade sets {}{versions}", assignments(&values))
}

/// The versions in a cluster that has these values from the start.
fn version_with(
    topology: Topology<'_>,
    values: &Parameters,
) -> Option<Result<String, NotInstalled>> {
    let mut cluster = topology.cluster.clone();
    cluster.parameters.extend(values.clone());
    version(Topology { cluster: &cluster, ..topology })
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
