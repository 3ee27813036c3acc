//! The variables and the paths that a system names. A machine has neither the environment of the
//! user nor the host's `/tmp`, except for these.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};
use std::{env, fs};

use nix::unistd::getuid;
use root::TEMPORARY;
use testbed::installed::search_path;
use testbed::run::variables::{self, Variables, scripts_named_by, words_of};
use testbed::spec::scenario::Scenario;
use testbed::spec::system::path_words;

const RUN: &str = "/run";

/// What is in `/run`, or may link there, and is not the state of a server.
const INPUTS_IN_RUN: [&str; 3] = ["/etc/resolv.conf", "/run/media", "/run/secrets"];

/// What the command line, the system files and their scripts name.
#[derive(Default)]
pub(crate) struct Named {
    /// The variables of the user that programs get in virtual time.
    pub(crate) variables: Variables,
    /// The words that may be paths, by the directory from which they lead.
    words: BTreeMap<PathBuf, BTreeSet<String>>,
}

impl Named {
    pub(crate) fn by(scenario: &Scenario) -> Self {
        let here = Path::new(".");
        let mut named = Self { variables: variables::passed(scenario), ..Self::default() };
        for (dir, texts) in variables::system_texts(scenario) {
            named.add(&texts, dir);
        }

        let mut texts = Vec::new();
        if let Some(node) = scenario.system().node_command() {
            texts.push(node.path.display().to_string());
            texts.extend_from_slice(&node.arguments);
            texts.extend(node.environment.iter().map(|(_, value)| value.clone()));
        }
        if let Some(command) = scenario.command() {
            texts.extend_from_slice(&command.words);
            texts.extend(command.built.iter().flat_map(fs::read_to_string));
            texts.extend(command.paths().map(|path| path.display().to_string()));
            texts.extend(command.environment.iter().map(|(_, value)| value.clone()));
        }
        texts.extend(named.variables.values().cloned());
        named.add(&texts, here);
        named
    }

    /// Adds the words of some texts, and of the scripts that those name.
    fn add(&mut self, texts: &[String], dir: &Path) {
        let mut words = words_of(texts);
        let scripts = scripts_named_by(&words, dir);
        words.extend(scripts.iter().flat_map(|script| path_words(script)).map(str::to_owned));

        self.words.entry(fs::canonicalize(dir).unwrap_or_default()).or_default().extend(words);
    }

    fn words(&self) -> impl Iterator<Item = (&Path, &Path)> {
        self.words
            .iter()
            .flat_map(|(dir, words)| words.iter().map(|word| (&**dir, Path::new(word))))
    }

    /// The directories to which the existing paths that begin with `..` go up.
    pub(crate) fn reached_upwards(&self) -> impl Iterator<Item = &Path> {
        self.words().filter_map(|(dir, word)| {
            let parts = word.strip_prefix(dir).unwrap_or(word).components();
            let levels = parts.filter(|part| *part == Component::ParentDir).count();
            dir.ancestors().nth(levels).filter(|_| levels > 0 && dir.join(word).exists())
        })
    }

    /// What machines must see of the host's temporary directories: what is named, also through
    /// links, and the directories of the programs.
    pub(crate) fn temporary_entries(&self) -> BTreeSet<PathBuf> {
        let mut paths = Vec::new();
        for path in self.words().map(|(dir, word)| dir.join(word)) {
            paths.extend(path.exists().then(|| fs::canonicalize(&path).ok()).flatten());
            paths.push(path);
        }

        // A socket or a pid file in /run belongs to a server of the host, and not to a node.
        paths.retain(|path| !path.starts_with(RUN) || is_program(path));
        let mut entries = BTreeSet::from_iter(paths.iter().filter_map(|path| entry_of(path)));

        // A script in /tmp itself may import another one without its extension.
        for (dir, words) in self
            .words
            .iter()
            .filter(|(dir, _)| TEMPORARY.iter().any(|temporary| *dir == *temporary))
        {
            let is_named = |path: &PathBuf| {
                words.contains(&*path.file_stem().unwrap_or_default().to_string_lossy())
            };
            let neighbours = fs::read_dir(dir).into_iter().flatten().flatten();
            entries.extend(neighbours.map(|entry| entry.path()).filter(is_named));
        }
        entries.retain(|entry| !is_foreign(entry));

        let mut dirs = Vec::from_iter(env::split_paths(&search_path()));
        dirs.extend(env::current_exe()); // The built-in clients need it, and it may be in /tmp.
        dirs.extend(self.words.keys().cloned());
        dirs.extend(INPUTS_IN_RUN.iter().flat_map(fs::canonicalize));
        entries.extend(dirs.iter().filter_map(|dir| entry_of(dir)));

        entries.retain(|entry| entry.is_dir() || entry.is_file());
        entries
    }
}

/// Whether a name is free, or another user has taken it.
fn is_foreign(entry: &Path) -> bool {
    !entry.symlink_metadata().is_ok_and(|entry| [0, getuid().as_raw()].contains(&entry.uid()))
}

fn is_program(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// What a machine must get of a temporary directory to see an absolute path, if anything.
fn entry_of(path: &Path) -> Option<PathBuf> {
    let dir = TEMPORARY.into_iter().find(|dir| path.starts_with(dir))?;

    // A machine has the links of /run anyway. Elsewhere it gets the whole entry, such as a virtual
    // environment around its `bin`.
    if dir == RUN {
        return fs::canonicalize(path).ok().filter(|real| real.starts_with(RUN) && real != RUN);
    }
    let name = path.strip_prefix(dir).ok()?.iter().next().filter(|name| *name != "..")?;
    Some(Path::new(dir).join(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_files_are_visible_but_not_the_state_of_servers() {
        let venv = tempfile::tempdir_in("/var/tmp").unwrap();
        let program = venv.path().join("bin/db").display().to_string();
        let source = program + " /run/db/pid /run/lock /tmp /tmp/../etc /tmp/anybody-may-take-it";

        let mut named = Named::default();
        let always = named.temporary_entries();
        named.add(&[source], "/usr".as_ref());
        assert_eq!(&named.temporary_entries() - &always, [venv.path().to_owned()].into());
    }
}
