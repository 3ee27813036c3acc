//! Which variables of the user programs get in virtual time. Each is an input of the run, and may
//! be a secret, so they are few.

use std::collections::BTreeMap;
use std::path::PathBuf;

use memchr::memmem;
use parking_lot::Mutex;
use testbed::run::redaction::environment;
use testbed::spec::system::NodeCommand;

pub(crate) type Variables = BTreeMap<String, String>;

/// Variables that programs do not get, in either case. A proxy cannot reach the cluster.
pub(crate) const PROXIES: [&str; 3] = ["http_proxy", "https_proxy", "all_proxy"];

/// The variables that tell a runtime where its code is. Without them, another program would run.
const OF_CODE: &str = "BUNDLE_GEMFILE BUNDLE_PATH CLASSPATH DOTNET_ROOT ERL_LIBS GEM_HOME GEM_PATH \
                       LD_LIBRARY_PATH LD_PRELOAD NIX_LD NIX_LD_LIBRARY_PATH NODE_PATH PERL5LIB \
                       PYTHONHOME PYTHONPATH RUBYLIB RUBYOPT VIRTUAL_ENV";

/// Beginnings of the variables that differ from shell to shell. Many programs have their names.
const VOLATILE: &str = "_ PWD OLDPWD SHLVL SHELL TERM COLOR LS_COLORS LINES COLUMNS TMUX STY \
                        SSH_ XDG_ DBUS_ DISPLAY WAYLAND WINDOW HOSTNAME LANGUAGE LC_ TMPDIR \
                        SPLITBRAIN_STAGE SPLITBRAIN_TODAY";

/// A compiled program has any shorter name by chance, such as `CI`.
const COMPILED_NAME_MIN: usize = 3;

/// The variables that locate code, and those whose names occur in these contents of files.
pub(crate) fn named_in(files: &[Vec<u8>]) -> Variables {
    let is_passed = |name: &str| {
        let is_volatile = VOLATILE.split(' ').any(|start| name.starts_with(start))
            || PROXIES.contains(&&*name.to_lowercase());
        OF_CODE.split(' ').any(|needed| needed == name)
            || (!is_volatile && files.iter().any(|file| has_name(file, name)))
    };
    environment().filter(|(name, _)| is_passed(name)).collect()
}

fn has_name(file: &[u8], name: &str) -> bool {
    // Compilers put one string right after another.
    if file.starts_with(b"\x7fELF") {
        return name.len() >= COMPILED_NAME_MIN && memmem::find(file, name.as_bytes()).is_some();
    }

    let is_in_name =
        |byte: Option<&u8>| byte.is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    memmem::find_iter(file, name.as_bytes())
        .any(|start| !is_in_name(file[..start].last()) && !is_in_name(file.get(start + name.len())))
}

/// The same for the program of a node.
pub(crate) fn of_node(program: &NodeCommand) -> Variables {
    // The selection searches the whole program, so it is made once for all runs.
    static KNOWN: Mutex<BTreeMap<Vec<PathBuf>, Variables>> = Mutex::new(BTreeMap::new());

    // The program may be an interpreter, and its script an argument.
    let mut paths = vec![program.path.clone()];
    paths.extend(program.arguments.iter().map(PathBuf::from).filter(|path| path.is_file()));
    let select =
        |paths: &Vec<PathBuf>| named_in(&Vec::from_iter(paths.iter().flat_map(std::fs::read)));

    KNOWN.lock().entry(paths).or_insert_with_key(select).clone()
}
