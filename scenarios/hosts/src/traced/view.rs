//! What the programs of a system see of this machine. All of it is the same in every run.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use nix::unistd::getuid;
use testbed::spec::scenario::search_path;
use tracer::{Command, Config, MOUNT_POINT, User};

use super::job::Job;
use crate::error::{Error, unusable};
use crate::host::launch::Purpose;
use crate::host::layout::{Layout, PROXIES, STAGE};
use crate::host::{environment, user, visible};

/// The last part of the path at which programs see the sandbox.
const SANDBOX_NAME: &str = "run";

/// The path at which programs see the sandbox.
pub(super) fn seen_sandbox() -> PathBuf {
    Path::new(MOUNT_POINT).join(SANDBOX_NAME)
}

/// The environment, the directories and the user of all programs of a run.
#[derive(Clone, Hash)]
pub(super) struct View {
    pub(super) environment: BTreeMap<String, String>,
    working_dir: PathBuf,
    /// What the system needs of this machine's `/tmp`, and of the other private directories.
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
        let sources = visible::sources(layout, &working_dir);

        let mut environment = environment::reduced(&sources);
        environment.insert("PATH".to_owned(), search_path().to_string_lossy().into_owned());
        environment.retain(|name, _| {
            !PROXIES.contains(&&*name.to_lowercase()) && name != STAGE && name != "TMPDIR"
        });

        let visible = visible::paths(&sources, &environment, &working_dir);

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
