//! What the programs of a system see of this machine. All of it is the same in every run.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use nix::unistd::getuid;
use testbed::spec::scenario::search_path;
use testbed::spec::system::{path_words, text};
use tracer::{Command, Config, MOUNT_POINT, User};

use super::job::Job;
use crate::error::{Error, unusable};
use crate::host::launch::Purpose;
use crate::host::layout::{Layout, PROXIES, STAGE};
use crate::host::{environment, user};

/// The last part of the path at which programs see the sandbox.
const SANDBOX_NAME: &str = "run";

/// The directory of which each run has its own.
const TMP: &str = "/tmp";

/// A larger file is not searched for the names of variables and files.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

/// The path at which programs see the sandbox.
pub(super) fn seen_sandbox() -> PathBuf {
    Path::new(MOUNT_POINT).join(SANDBOX_NAME)
}

/// The environment, the directories and the user of all programs of a run.
#[derive(Clone, Hash)]
pub(super) struct View {
    pub(super) environment: BTreeMap<String, String>,
    working_dir: PathBuf,
    /// What the system needs of the machine's `/tmp`.
    visible: BTreeSet<PathBuf>,
    /// The `user` of the system file, if this program runs as root.
    account: Option<Account>,
}

#[derive(Clone, Hash)]
struct Account {
    name: String,
    uid: u32,
    gid: u32,
}

impl View {
    pub(super) fn of(layout: &Layout) -> Result<Self, Error> {
        let working_dir = layout.working_dir();
        let working_dir = fs::canonicalize(working_dir).map_err(unusable(working_dir))?;
        let sources = sources(layout, &working_dir);

        let mut environment = environment::reduced(&sources);
        environment.insert("PATH".to_owned(), search_path().to_string_lossy().into_owned());
        environment.retain(|name, _| {
            !PROXIES.contains(&&*name.to_lowercase()) && name != STAGE && name != "TMPDIR"
        });

        let texts =
            sources.iter().map(Vec::as_slice).chain(environment.values().map(String::as_bytes));
        let mut visible = named_in_tmp(&texts.flat_map(path_words).collect(), &working_dir);
        visible.extend(std::env::current_exe());
        visible.insert(working_dir.clone());
        visible.retain(|path| path.starts_with(TMP) && path != Path::new(TMP));

        let name = layout.system().user.as_ref().filter(|_| getuid().is_root());
        let account = name.map(|name| user::account(name)).transpose()?.map(|user| Account {
            name: user.name,
            uid: user.uid.as_raw(),
            gid: user.gid.as_raw(),
        });
        Ok(Self { environment, working_dir, visible, account })
    }

    /// Completes the config of a tracer.
    pub(super) fn config(&self, layout: &Layout, rest: Config) -> Config {
        Config {
            directory: layout.sandbox().dir().to_owned(),
            name: SANDBOX_NAME.to_owned(),
            has_private_tmp: true,
            visible: self.visible.iter().cloned().collect(),
            user: self.account.as_ref().map(|&Account { uid, gid, .. }| User { uid, gid }),
            ..rest
        }
    }

    /// The command of a job, without its seed.
    pub(super) fn command(&self, layout: &Layout, job: &Job) -> Command {
        let mut environment = self.environment.clone();
        if let (Some(account), Purpose::Server { .. } | Purpose::Setup { .. }) =
            (&self.account, &job.purpose)
        {
            environment.insert("HOME".to_owned(), layout.seen_dir(job.host).display().to_string());
            environment.insert("USER".to_owned(), account.name.clone());
            environment.insert("LOGNAME".to_owned(), account.name.clone());
        }

        Command {
            name: job.name(),
            environment: environment
                .into_iter()
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            working_dir: Some(self.working_dir.clone()),
            has_input: matches!(job.purpose, Purpose::Client { .. }),
            merges_output: job.is_server(),
            ..Command::shell(&job.script)
        }
    }
}

/// The texts that may name variables and files: the system file with the values of its parameters,
/// and the scripts that it names.
fn sources(layout: &Layout, working_dir: &Path) -> Vec<Vec<u8>> {
    let scenario = layout.scenario();
    let values = layout.system().parameters.names().filter_map(|name| scenario.parameter(name));
    let own: Vec<_> =
        values.map(text).chain(scenario.system().text.clone()).map(String::into_bytes).collect();

    let named: BTreeSet<_> = own.iter().flat_map(|text| path_words(text)).collect();
    let is_script = |path: &PathBuf| {
        path.metadata()
            .is_ok_and(|file| file.is_file() && (1..=SCRIPT_BYTES_MAX).contains(&file.len()))
    };
    let scripts = named.into_iter().map(|word| working_dir.join(word)).filter(is_script);
    scripts.filter_map(|path| fs::read(path).ok()).chain(own.iter().cloned()).collect()
}

/// The paths that these words may name in `/tmp`, also through links.
fn named_in_tmp(words: &BTreeSet<&str>, working_dir: &Path) -> BTreeSet<PathBuf> {
    let mut paths = BTreeSet::new();
    for word in words {
        if word.starts_with(TMP) {
            paths.insert(PathBuf::from(word));
        }
        paths.extend(fs::canonicalize(working_dir.join(word)));
    }

    // Of a system in /tmp itself, a script may import another one without its extension.
    if working_dir == Path::new(TMP) {
        let neighbours =
            fs::read_dir(TMP).into_iter().flatten().flatten().map(|entry| entry.path());
        paths.extend(neighbours.filter(|path| {
            path.file_stem().and_then(|stem| stem.to_str()).is_some_and(|stem| words.contains(stem))
        }));
    }

    // The tracer shows a whole entry of /tmp, such as a virtual environment around its `bin`.
    // Its three components are `/`, `tmp` and its name.
    paths.iter().map(|path| path.components().take(3).collect()).collect()
}
