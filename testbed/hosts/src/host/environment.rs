//! The environment of programs in virtual time. It is an input of a run, so they get only the
//! variables that they may need.

use std::collections::BTreeMap;
use std::path::PathBuf;

use parking_lot::Mutex;
use testbed::spec::system::NodeCommand;

type Variables = BTreeMap<String, String>;

/// Beginnings of the variables that runtimes and version managers need.
const NEEDED: &str = "PATH HOME LANG LC_ TZ LD_ PYTHON PYENV VIRTUAL_ENV CONDA UV_ RUBY RBENV \
                      GEM_ BUNDLE_ NODE NVM_ VOLTA DENO BUN_ JAVA JDK_ CLASSPATH GO RUST CARGO \
                      DOTNET ERL_ ASDF MISE NIX";

/// Beginnings of the variables that differ from shell to shell. Many programs have their names.
const VOLATILE: &str = "_ PWD OLDPWD SHLVL SHELL TERM COLOR LS_COLORS LINES COLUMNS TMUX STY \
                        SSH_ XDG_ DBUS_ DISPLAY WAYLAND WINDOW HOSTNAME";

/// Variables that keep a runtime from using files that an earlier run has left.
const FIXED: [(&str, &str); 2] =
    [("PYTHONDONTWRITEBYTECODE", "1"), ("_JAVA_OPTIONS", "-XX:-UsePerfData")];

/// The variables of runtimes, and those whose names occur in these contents of files.
pub(crate) fn reduced(files: &[Vec<u8>]) -> Variables {
    let is_among =
        |name: &str, all: &str| all.split_whitespace().any(|start| name.starts_with(start));
    let is_named =
        |name: &str| files.iter().any(|file| memchr::memmem::find(file, name.as_bytes()).is_some());

    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| is_among(name, NEEDED) || (!is_among(name, VOLATILE) && is_named(name)))
        .chain(FIXED.map(|(name, value)| (name.into(), value.into())))
        .collect()
}

/// The same for the program of a node.
pub(crate) fn of_node(program: &NodeCommand) -> Variables {
    // The selection searches the whole program, so it is made once for all runs.
    static KNOWN: Mutex<BTreeMap<Vec<PathBuf>, Variables>> = Mutex::new(BTreeMap::new());

    // The program may be an interpreter, and its script an argument.
    let mut paths = vec![program.path.clone()];
    paths.extend(program.arguments.iter().map(PathBuf::from).filter(|path| path.is_file()));
    let select = |paths: &Vec<PathBuf>| {
        let files: Vec<_> = paths.iter().filter_map(|path| std::fs::read(path).ok()).collect();
        reduced(&files)
    };

    KNOWN.lock().entry(paths).or_insert_with_key(select).clone()
}
