//! Each host has its own `/tmp` and the like. This finds what a system needs of the real ones.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use nix::unistd::getuid;
use testbed::spec::system::{path_words, text};
use testbed::workload::CommandLine;
use world::PRIVATE_DIRECTORIES;

use super::layout::Layout;

pub(crate) const RUN: &str = "/run";

/// What is in `/run`, or may link there, and is not the state of a server.
const INPUTS_IN_RUN: [&str; 3] = ["/etc/resolv.conf", "/run/media", "/run/secrets"];

/// A larger file is not searched for the names of variables and files.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

/// The texts that may name variables and files: the system file with the values of its parameters,
/// and the scripts that it names.
pub(crate) fn sources(layout: &Layout, working_dir: &Path) -> Vec<Vec<u8>> {
    let mut sources = Vec::new();
    for scope in layout.scenario().topology().scopes() {
        let values = scope.variant.parameters.names().filter_map(|name| scope.parameter(name));
        let upgrade = layout.scenario().upgrade().values();
        let texts =
            values.chain(upgrade.values().map(text)).chain(scope.system.text.clone()).collect();
        if scope.dir() == layout.working_dir() {
            sources.extend(with_scripts(texts, working_dir));
            continue;
        }

        // The words of a file in another directory are paths from there.
        let dir = fs::canonicalize(scope.dir()).unwrap_or_default();
        let own = with_scripts(texts, &dir);
        let named = paths(&own, &BTreeMap::new(), &dir);
        sources.extend(named.into_iter().map(|path| path.into_os_string().into_encoded_bytes()));
        sources.extend(own);
    }
    sources
}

/// Some texts, and the scripts that they name.
pub(crate) fn with_scripts(texts: Vec<String>, working_dir: &Path) -> Vec<Vec<u8>> {
    let own: Vec<_> = texts.into_iter().map(String::into_bytes).collect();
    let named: BTreeSet<_> = own.iter().flat_map(|text| path_words(text)).collect();
    let is_script = |path: &PathBuf| {
        path.metadata()
            .is_ok_and(|file| file.is_file() && (1..=SCRIPT_BYTES_MAX).contains(&file.len()))
    };
    let scripts = named.into_iter().map(|word| working_dir.join(word)).filter(is_script);
    scripts.filter_map(|path| fs::read(path).ok()).chain(own.iter().cloned()).collect()
}

/// The paths in the private directories that all hosts must see: this program, the working
/// directory, and what the sources or the environment name, also through links.
pub(crate) fn paths(
    sources: &[Vec<u8>],
    environment: &BTreeMap<String, String>,
    working_dir: &Path,
) -> BTreeSet<PathBuf> {
    let texts = sources.iter().map(Vec::as_slice).chain(environment.values().map(String::as_bytes));
    let words: BTreeSet<&str> = texts.flat_map(path_words).collect();

    let mut paths = Vec::new();
    for word in &words {
        paths.push(PathBuf::from(word));
        paths.extend(fs::canonicalize(working_dir.join(word)));
    }

    // A socket or a pid file in /run belongs to a server of this machine, and not to a node.
    paths.retain(|path| !path.starts_with(RUN) || is_program(path));
    paths.retain(|path| !is_foreign(path));
    paths.extend(INPUTS_IN_RUN.iter().flat_map(fs::canonicalize));
    paths.extend(environment.get("PATH").into_iter().flat_map(std::env::split_paths));
    paths.extend(std::env::current_exe());
    paths.push(working_dir.to_owned());

    // Of a system in /tmp itself, a script may import another one without its extension.
    if PRIVATE_DIRECTORIES.iter().any(|dir| working_dir == *dir) {
        let neighbours =
            fs::read_dir(working_dir).into_iter().flatten().flatten().map(|entry| entry.path());
        paths.extend(neighbours.filter(|path| !is_foreign(path)).filter(|path| {
            path.file_stem().and_then(|stem| stem.to_str()).is_some_and(|stem| words.contains(stem))
        }));
    }
    paths.iter().filter_map(|path| mount_for(path)).collect()
}

/// The same for the command of a workload.
pub(crate) fn of_command(command: &CommandLine) -> BTreeSet<PathBuf> {
    let dir = std::env::current_dir().unwrap_or_default();
    let mut words = command.words.clone();
    if let Some(templates) = &command.templates {
        words.push(templates.dir.display().to_string());
        words.extend(templates.paths().map(str::to_owned));
    }

    let sources = with_scripts(words, &dir);
    paths(&sources, &command.environment.iter().cloned().collect(), &dir)
}

/// Whether another user has taken the name, or could still take it before a host starts.
fn is_foreign(path: &Path) -> bool {
    let entry = mount_for(path).and_then(|entry| entry.symlink_metadata().ok());
    entry.is_none_or(|entry| ![0, getuid().as_raw()].contains(&entry.uid()))
}

fn is_program(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// What a host must mount to see an absolute path, if anything.
pub(crate) fn mount_for(path: &Path) -> Option<PathBuf> {
    let dir = PRIVATE_DIRECTORIES.into_iter().find(|dir| path.starts_with(dir))?;
    let name = path.strip_prefix(dir).ok()?.iter().next().filter(|name| *name != "..")?;
    let entry = Path::new(dir).join(name);

    // A host has the links of /run anyway. Elsewhere it gets the whole entry, such as a virtual
    // environment around its `bin`.
    if dir == RUN { (!entry.is_symlink()).then(|| path.to_owned()) } else { Some(entry) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_files_are_visible_but_not_the_state_of_servers() {
        let venv = tempfile::tempdir_in("/var/tmp").unwrap();
        let program = venv.path().join("bin/db").display().to_string();
        let source = program + " /run/db/pid /run/lock /tmp /tmp/../etc /tmp/anybody-may-take-it";
        let environment = [("PATH".to_owned(), "/bin:/run/tools/bin".to_owned())].into();
        let work = Path::new("/usr");

        let all = paths(&[source.into_bytes()], &environment, work);
        let named = &all - &paths(&[], &BTreeMap::new(), work);
        assert_eq!(named, ["/run/tools/bin".into(), venv.path().to_owned()].into());
    }
}
