//! What the programs of a system see of this machine. All of it is the same in every run.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use nix::unistd::getuid;
use testbed::installed::search_path;
use testbed::spec::scenario::Scope;
use testbed::spec::system::NodeCommand;
use tracer::{Command, Config, Isolation, MOUNT_POINT, User};

use super::job::Job;
use crate::error::{Error, unusable};
use crate::host::launch::Purpose;
use crate::host::layout::{Layout, PROXIES, STAGE};
use crate::host::{environment, user, visible};

/// The last part of the path at which programs see the sandbox.
const SANDBOX_NAME: &str = "run";

/// The variable that tells `setup` that costly preparations pay off, since its result is cached.
const VIRTUAL_TIME: &str = "SPLITBRAIN_VIRTUAL_TIME";

/// Bytes that a hermetic node may keep in its `/tmp` and the like. They are in memory.
const HERMETIC_BYTES_MAX: u64 = 32 << 20;

/// The path at which programs see a sandbox. With namespaces, it is the same in every run.
pub(super) fn seen_sandbox(sandbox: &Path) -> PathBuf {
    match tracer::probe() {
        Ok(Isolation::None) => sandbox.to_owned(),
        _ => Path::new(MOUNT_POINT).join(SANDBOX_NAME),
    }
}

/// The environment, the directories and the user of all programs of a run.
#[derive(Clone, Default, Hash)]
pub(super) struct View {
    /// The program of the nodes and its arguments, unless a system file has them.
    pub(super) command_line: Vec<String>,
    /// Whether the machines have a network and `{shared}`.
    pub(super) is_connected: bool,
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
        if let Some(node) = layout.node_command() {
            return Ok(Self::of_node(node, working_dir));
        }

        let sources = visible::sources(layout, &working_dir);
        let mut environment = environment::reduced(&sources);
        environment.insert("PATH".to_owned(), search_path().to_string_lossy().into_owned());
        environment.retain(|name, _| {
            !PROXIES.contains(&&*name.to_lowercase()) && name != STAGE && name != "TMPDIR"
        });

        let mut visible = visible::paths(&sources, &environment, &working_dir);
        if let Some(command) = layout.scenario().command() {
            visible.extend(visible::of_command(command));
        }

        // All machines have one user. A server only needs that it is not root.
        let name = layout.scenario().topology().scopes().into_iter().find_map(Scope::user);
        let name = name.filter(|_| getuid().is_root());
        let account = name.map(user::account).transpose()?.map(|user| Account {
            name: user.name,
            uid: user.uid.as_raw(),
            gid: user.gid.as_raw(),
        });
        Ok(Self {
            environment,
            working_dir,
            visible,
            account,
            is_connected: true,
            ..Self::default()
        })
    }

    /// The view of nodes that have only their pipes.
    fn of_node(node: &NodeCommand, working_dir: PathBuf) -> Self {
        let command_line = [&[node.path.display().to_string()], &node.arguments[..]].concat();
        let mut environment = environment::of_node(node);
        environment.remove("TMPDIR");
        environment.extend(node.environment.iter().cloned());

        let view = Self { command_line, environment, working_dir, ..Self::default() };
        if node.is_sandboxed {
            return view;
        }

        let sources = visible::with_scripts(view.command_line.clone(), &view.working_dir);
        let mut visible = visible::paths(&sources, &view.environment, &view.working_dir);

        // A whole argument is a path even if it has spaces.
        let arguments = view.command_line.iter().flat_map(fs::canonicalize);
        visible.extend(arguments.filter_map(|path| visible::mount_for(&path)));
        Self { visible, ..view }
    }

    /// Completes the config of a tracer.
    pub(super) fn config(&self, layout: &Layout, rest: Config) -> Config {
        let is_hermetic = layout.scenario().topology().is_hermetic();
        Config {
            directory: layout.sandbox().dir().to_owned(),
            name: SANDBOX_NAME.to_owned(),
            visible: self.visible.iter().cloned().collect(),
            private_bytes_max: is_hermetic.then_some(HERMETIC_BYTES_MAX),
            is_hermetic,
            user: self.account.as_ref().map(|&Account { uid, gid, .. }| User { uid, gid }),
            ..rest
        }
    }

    /// The command of a job, without its seed.
    pub(super) fn command(&self, layout: &Layout, job: &Job) -> Command {
        let mut environment = self.environment.clone();
        if let (Some(account), Purpose::Server { .. } | Purpose::Setup { .. }) =
            (&self.account, &job.purpose)
            && layout.scope(job.host).user().is_some()
        {
            environment.insert("HOME".to_owned(), layout.seen_dir(job.host).display().to_string());
            environment.insert("USER".to_owned(), account.name.clone());
            environment.insert("LOGNAME".to_owned(), account.name.clone());
        }

        if matches!(job.purpose, Purpose::Setup { .. }) {
            environment.insert(VIRTUAL_TIME.to_owned(), "1".to_owned());
        }

        let mut working_dir = &self.working_dir;
        if let Purpose::Command { environment: own, dir, .. } = &job.purpose {
            environment.extend(own.iter().cloned());
            working_dir = dir;
        }

        let mut command = Command::shell(&job.script);
        if let Purpose::Node(node) = &job.purpose {
            command.program.clone_from(&node.path);
            command.arguments = node.arguments.iter().map(Into::into).collect();
            environment.extend(node.environment.iter().cloned());
        }

        Command {
            name: job.name(),
            environment: environment
                .into_iter()
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            working_dir: Some(working_dir.clone()),
            has_input: matches!(
                job.purpose,
                Purpose::Client { .. } | Purpose::ProbeClient | Purpose::Node(_)
            ),
            may_keep_data: job.is_server() || matches!(job.purpose, Purpose::Client { .. }),
            merges_output: matches!(job.purpose, Purpose::Server { .. } | Purpose::Command { .. }),
            ..command
        }
    }
}
