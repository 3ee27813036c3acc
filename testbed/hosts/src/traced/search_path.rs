//! A `PATH` that is the same for every user, and yet finds the programs that the user's does.
//!
//! Its first directory has a link for each program that is not in a directory of the system.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use checker::text::quoted;
use root::{Entry, Root};
use rustix::fs::{Access, access};
use testbed::installed::search_path;
use testbed::secrets::{self, environment};

use crate::host::files::BIN;

const OF_SYSTEM: [&str; 4] = ["/usr/bin", "/bin", "/usr/sbin", "/sbin"];

/// A directory with more entries stays in `PATH`, since each machine would create all its links.
const LINKS_MAX: usize = 1000;

/// Beginnings of the variables by which a version manager chooses a program.
const OF_MANAGERS: [&str; 7] = ["ASDF_", "GOENV_", "JENV_", "MISE_", "NODENV_", "PYENV_", "RBENV_"];

/// That of this process. It is read once for all runs.
pub(super) static SEARCH_PATH: LazyLock<SearchPath> =
    LazyLock::new(|| SearchPath::of(std::env::split_paths(&search_path()).collect()));

#[derive(Hash)]
pub(super) struct SearchPath {
    /// The directories of the user.
    original: Vec<PathBuf>,
    /// Those that programs search after [`BIN`].
    kept: Vec<PathBuf>,
    /// The programs of the others, by their names.
    linked: BTreeMap<OsString, Program>,
}

#[derive(Hash)]
struct Program {
    path: PathBuf,
    is_script: bool,
}

impl SearchPath {
    fn of(original: Vec<PathBuf>) -> Self {
        let mut kept: Vec<PathBuf> = Vec::new();
        let mut linked = BTreeMap::new();

        for dir in &original {
            if OF_SYSTEM.iter().any(|of_system| dir == *of_system) {
                kept.extend(OF_SYSTEM.map(PathBuf::from));
                continue;
            }

            // Through a link, Python would not find its virtual environment.
            let entries =
                Vec::from_iter(fs::read_dir(dir).into_iter().flatten().flatten().take(LINKS_MAX));
            if dir.is_relative()
                || dir.with_file_name("pyvenv.cfg").exists()
                || entries.len() == LINKS_MAX
            {
                kept.push(dir.clone());
                continue;
            }

            for name in entries.iter().map(fs::DirEntry::file_name) {
                let is_shadowed = || kept.iter().any(|earlier| is_program(&earlier.join(&name)));
                let path = dir.join(&name);
                if is_program(&path) && !is_shadowed() {
                    linked
                        .entry(name)
                        .or_insert_with(|| Program { is_script: is_script(&path), path });
                }
            }
        }

        let mut seen = BTreeSet::new();
        kept.retain(|dir| seen.insert(dir.clone()));
        Self { original, kept, linked }
    }

    /// Adds the links to a root, and returns the value of `PATH`.
    pub(super) fn install(&self, root: &mut Root) -> String {
        // A shim searches `PATH` without its own directory, and must not find itself there.
        let mut for_shims = format!("PATH={} ", quoted(&joined(root, &self.original)));
        for (name, value) in BTreeMap::from_iter(environment()) {
            if OF_MANAGERS.iter().any(|start| name.starts_with(start)) {
                // The version that one selects is no secret, and names a directory.
                let is_version = name.ends_with("_VERSION");
                secrets::note_variables((!is_version).then(|| (name.clone(), value.clone())));
                for_shims += &format!("{name}={} ", quoted(&value));
            }
        }

        root.put(BIN, Entry::Directory);
        for (name, Program { path, is_script }) in &self.linked {
            let seen = root.seen_path(path);
            let launcher = |variables: &str| {
                let program = quoted(&seen.to_string_lossy());
                Entry::File(format!("#!/bin/sh\n{variables}exec {program} \"$@\"\n"))
            };

            let entry = if path.parent().is_some_and(|dir| dir.ends_with("shims")) {
                launcher(&for_shims)
            } else if *is_script {
                launcher("") // It may look for its files beside `$0`.
            } else {
                Entry::Link(seen)
            };
            root.put(Path::new(BIN).join(name), entry);
        }
        format!("{BIN}:{}", joined(root, &self.kept))
    }

    /// The path in [`BIN`] of a program of the host, if it has one.
    pub(super) fn link_to(&self, program: &Path) -> Option<PathBuf> {
        let name = program.file_name()?;
        (self.linked.get(name)?.path == program).then(|| Path::new(BIN).join(name))
    }
}

fn joined(root: &Root, dirs: &[PathBuf]) -> String {
    Vec::from_iter(dirs.iter().map(|dir| root.seen_path(dir).display().to_string())).join(":")
}

fn is_program(path: &Path) -> bool {
    access(path, Access::EXEC_OK).is_ok() && path.is_file()
}

fn is_script(path: &Path) -> bool {
    let mut start = [0; 2];
    File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok() && start == *b"#!"
}
