//! The variables of the user that a run depends on. In virtual time programs get few, since each is
//! an input of the run, and may be a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{env, fs};

use memchr::memmem;
use parking_lot::Mutex;

use super::redaction::strings;
use super::subject::Subject;
use crate::error::Error;
use crate::secrets;
use crate::spec::scenario::Scenario;
use crate::spec::system::{NodeCommand, System, path_words, text};
use crate::workload::shell_line;

/// Values by their names.
pub type Variables = BTreeMap<String, String>;

/// The file in which Compose, and many programs, look for further variables.
pub const DOT_ENV: &str = ".env";

/// Variables that programs do not get, in either case. A proxy cannot reach the cluster.
pub const PROXIES: [&str; 3] = ["http_proxy", "https_proxy", "all_proxy"];

/// The variables that tell a runtime where its code is. Without them, another program would run.
const OF_CODE: &str = "BUNDLE_GEMFILE BUNDLE_PATH CLASSPATH DOTNET_ROOT ERL_LIBS GEM_HOME GEM_PATH \
                       LD_LIBRARY_PATH LD_PRELOAD NIX_LD NIX_LD_LIBRARY_PATH NODE_PATH PERL5LIB \
                       PYTHONHOME PYTHONPATH RUBYLIB RUBYOPT VIRTUAL_ENV";

/// The variables that a machine sets itself.
const OF_MACHINE: &str = "_JAVA_OPTIONS HOME LANG LOGNAME LSAN_OPTIONS PATH PWD \
                          PYTHONDONTWRITEBYTECODE SPLITBRAIN_STAGE TZ USER";

/// The variables that differ from shell to shell. Many programs have their names.
const VOLATILE: &str = "_ COLORFGBG COLORTERM COLUMNS DISPLAY HOSTNAME LANGUAGE LINES LS_COLORS \
                        OLDPWD SHELL SHLVL SPLITBRAIN_TODAY SSH_AGENT_PID SSH_AUTH_SOCK SSH_CLIENT \
                        SSH_CONNECTION SSH_TTY STY TERM TERM_PROGRAM TERM_PROGRAM_VERSION \
                        TERM_SESSION_ID TERMCAP TERMINFO TERMINFO_DIRS TMPDIR TMUX TMUX_PANE \
                        WAYLAND_DISPLAY WINDOW WINDOWID";
/// The same for whole families.
const VOLATILE_STARTS: [&str; 3] = ["DBUS_", "LC_", "XDG_"];

/// A compiled program has any shorter name by chance, such as `CI`.
const COMPILED_NAME_MIN: usize = 3;

/// A larger file is not searched for the names of variables and files.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

fn has(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

/// Whether a variable tells a runtime where its code is.
#[must_use]
pub fn locates_code(name: &str) -> bool {
    has(OF_CODE, name)
}

/// Whether a machine has its own value of a variable.
#[must_use]
pub fn is_of_machine(name: &str) -> bool {
    has(OF_MACHINE, name)
}

/// The variables of the environment that programs get in virtual time.
#[must_use]
pub fn passed(scenario: &Scenario) -> Variables {
    with_values(passed_names(scenario))
}

/// Those, the variables of a Compose file, and those of `--env`. A later one overrides.
#[must_use]
pub fn given(scenario: &Scenario) -> Variables {
    if scenario.profile().is_built_in {
        return Variables::new();
    }

    let mut variables = passed(scenario);
    for scope in scenario.topology().scopes() {
        variables.extend(scope.system.variables.clone());
    }
    variables.extend(Subject::of(scenario).env);
    variables
}

/// The variables of the environment that the command or its scripts name. It gets them only in real
/// time.
#[must_use]
pub fn named_by_command(scenario: &Scenario) -> Variables {
    let Some(command) = scenario.command() else { return Variables::new() };
    let mut files = scripts_named_by(&words_of(&command.words), Path::new("."));
    files.extend(command.words.iter().map(|word| word.clone().into_bytes()));
    with_values(named_in(&files))
}

fn with_values(names: BTreeSet<String>) -> Variables {
    names.into_iter().filter_map(|name| env::var(&name).ok().map(|value| (name, value))).collect()
}

/// Keeps the values that the programs of a scenario get out of all further output.
///
/// # Errors
/// If one of them is no text.
pub fn admit(scenario: &Scenario) -> Result<(), Error> {
    if let Some(name) = passed_names(scenario).iter().find(|name| env::var(name).is_err()) {
        let why =
            format!("cannot pass on the variable {name}: it is not UTF-8; change or unset it");
        return Err(Error::Usage(why));
    }

    secrets::note_variables(given(scenario));
    for scope in scenario.topology().scopes() {
        note_system(scope.system);
    }

    // Its generator and its checks run outside the machines.
    if scenario.workload.kind.file().is_some() {
        secrets::note_environment();
    }
    Ok(())
}

/// Notes the names that a user's system file defines, and the passwords that are written in it.
pub fn note_system(system: &System) {
    let (Some(dir), Some(file)) = (&system.dir, &system.text) else { return };
    secrets::note_variables(of_file(&dir.join(DOT_ENV)));

    for text in strings::of(file).unwrap_or_default() {
        if text.earlier.is_empty() {
            secrets::note_field(text.key(), &text.value);
        } else {
            let words = [&text.earlier[..], std::slice::from_ref(&text.value)].concat();
            secrets::note_field("", &shell_line(&words));
        }

        // A saved scenario must be able to name a choice.
        let is_choice = text.keys.iter().any(|key| key == "parameters") && text.key() == "values";
        secrets::note_public(text.keys.into_iter().chain(is_choice.then_some(text.value)));
    }
}

/// The variables of a file such as `.env`, without expansions. A missing file has none.
#[must_use]
pub fn of_file(path: &Path) -> Variables {
    let variable = |line: &str| {
        let (name, value) = line.trim().trim_prefix("export ").split_once('=')?;
        let value = value.trim();
        let in_quotes = |quote| Some(value.strip_prefix(quote)?.rsplit_once(quote)?.0);
        let value = in_quotes('"').or(in_quotes('\'')).or(value.split(" #").next())?;

        let name = name.trim();
        let is_name = !name.is_empty() && name.bytes().all(is_in_name);
        is_name.then(|| (name.to_owned(), value.to_owned()))
    };
    let bytes = fs::read(path).unwrap_or_default();
    user_files::decode_lossy(&bytes).lines().filter_map(variable).collect()
}

/// The words of some texts that may be paths.
#[must_use]
pub fn words_of(texts: &[String]) -> BTreeSet<String> {
    // A whole line is a path even if it has spaces.
    let lines = texts.iter().filter(|text| !text.contains('\n')).cloned();
    let words = texts.iter().flat_map(|text| path_words(text.as_bytes())).map(str::to_owned);
    lines.chain(words).collect()
}

/// The contents of the small files that these words name.
#[must_use]
pub fn scripts_named_by(words: &BTreeSet<String>, dir: &Path) -> Vec<Vec<u8>> {
    let is_script = |path: &PathBuf| {
        path.metadata()
            .is_ok_and(|file| file.is_file() && (1..=SCRIPT_BYTES_MAX).contains(&file.len()))
    };
    words.iter().map(|word| dir.join(word)).filter(is_script).flat_map(fs::read).collect()
}

/// The system files of a scenario with their parameters, by the directories in which they run.
#[must_use]
pub fn system_texts(scenario: &Scenario) -> Vec<(&Path, Vec<String>)> {
    let mut all = Vec::new();
    for scope in scenario.topology().scopes() {
        let values = scope.variant.parameters.names().filter_map(|name| scope.parameter(name));
        let upgrade = scenario.upgrade().values();
        let texts = values.chain(upgrade.values().map(text)).chain(scope.system.text.clone());
        all.push((scope.dir(), texts.collect()));
    }
    all
}

fn passed_names(scenario: &Scenario) -> BTreeSet<String> {
    if let Some(node) = scenario.system().node_command() {
        return named_by_node(node);
    }

    let mut files = Vec::new();
    let mut stated = BTreeSet::new();
    for (dir, texts) in system_texts(scenario) {
        files.extend(scripts_named_by(&words_of(&texts), dir));
        stated.extend(names().filter(|name| texts.iter().any(|text| passes_on(text, name))));
        files.extend(texts.into_iter().map(String::into_bytes));
    }
    &named_in(&files) | &stated
}

/// The names in the environment that programs can get.
fn names() -> impl Iterator<Item = String> {
    env::vars_os().flat_map(|(name, _)| name.into_string()).filter(|name| !is_of_machine(name))
}

/// Whether a text has `NAME=$NAME`, which asks even for a variable that is usually left out.
fn passes_on(text: &str, name: &str) -> bool {
    text.split(&format!("{name}=")).skip(1).any(|value| {
        let reference = value.trim_start_matches(['\\', '"']).strip_prefix('$');
        reference.is_some_and(|rest| rest.trim_prefix('{').starts_with(name))
    })
}

/// The variables that locate code, and those whose names occur in these contents of files.
fn named_in(files: &[Vec<u8>]) -> BTreeSet<String> {
    let is_passed = |name: &String| {
        let is_volatile = has(VOLATILE, name)
            || VOLATILE_STARTS.iter().any(|start| name.starts_with(start))
            || PROXIES.contains(&&*name.to_lowercase());
        locates_code(name) || (!is_volatile && files.iter().any(|file| has_name(file, name)))
    };
    names().filter(is_passed).collect()
}

fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn has_name(file: &[u8], name: &str) -> bool {
    // Compilers put one string right after another.
    if file.starts_with(b"\x7fELF") {
        return name.len() >= COMPILED_NAME_MIN && memmem::find(file, name.as_bytes()).is_some();
    }

    let is_end = |byte: Option<&u8>| !byte.copied().is_some_and(is_in_name);
    memmem::find_iter(file, name.as_bytes())
        .any(|start| is_end(file[..start].last()) && is_end(file.get(start + name.len())))
}

/// The same for the program of a node and its arguments.
fn named_by_node(program: &NodeCommand) -> BTreeSet<String> {
    // The selection searches the whole program, so it is made once for all runs.
    static KNOWN: Mutex<BTreeMap<Vec<PathBuf>, BTreeSet<String>>> = Mutex::new(BTreeMap::new());

    // The program may be an interpreter, and its script an argument.
    let mut paths = vec![program.path.clone()];
    paths.extend(program.arguments.iter().map(PathBuf::from).filter(|path| path.is_file()));
    let select = |paths: &Vec<PathBuf>| named_in(&Vec::from_iter(paths.iter().flat_map(fs::read)));

    KNOWN.lock().entry(paths).or_insert_with_key(select).clone()
}
