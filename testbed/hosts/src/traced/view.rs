//! What the programs of a system see of this machine. All of it is the same in every run.

use std::hash::Hash;

use root::{Entry, Root};
use testbed::run::variables::Variables;
use tracer::{Command, Credentials};

use super::job::Job;
use super::search_path::SEARCH_PATH;
use crate::host::files::USER_VARIABLES;
use crate::host::launch::{Purpose, Script};
use crate::host::layout::Layout;

/// The variable that tells `setup` that costly preparations pay off, since its result is cached.
const VIRTUAL_TIME: &str = "SPLITBRAIN_VIRTUAL_TIME";

/// The variables of every program.
const FIXED: [(&str, &str); 5] = [
    ("LANG", "C.UTF-8"),
    ("TZ", "UTC"),
    // LeakSanitizer, which comes with AddressSanitizer, needs `ptrace` for itself.
    ("LSAN_OPTIONS", "detect_leaks=0"),
    // These spare runtimes files that no later run would use.
    ("PYTHONDONTWRITEBYTECODE", "1"),
    ("_JAVA_OPTIONS", "-XX:-UsePerfData"),
];

/// The environment and the files of all programs of a run.
#[derive(Clone)]
pub(super) struct View {
    /// The program of the nodes and its arguments, unless a system file has them.
    pub(super) command_line: Vec<String>,
    /// Whether the machines have a network.
    pub(super) is_connected: bool,
    pub(super) environment: Variables,
    pub(super) root: Root,
}

impl View {
    /// `passed` has the variables of the user that programs get.
    pub(super) fn of(layout: &Layout, passed: &Variables) -> Self {
        let mut root = layout.root().clone();
        let search_path = SEARCH_PATH.install(&mut root);

        // Some programs ignore `TZ`.
        root.put("/etc/localtime", Entry::Link("/usr/share/zoneinfo/UTC".into()));
        root.put("/etc/timezone", Entry::File("UTC\n".to_owned()));

        let seen =
            |(name, value): (&String, &String)| (name.clone(), layout.seen_value(name, value));
        let mut environment = Variables::from_iter(passed.iter().map(seen));
        let stated = FIXED.into_iter().chain(USER_VARIABLES).chain([("PATH", &*search_path)]);
        environment.extend(stated.map(|(name, value)| (name.to_owned(), value.to_owned())));

        let mut command_line = Vec::new();
        if let Some(node) = layout.node_command() {
            let program =
                SEARCH_PATH.link_to(&node.path).unwrap_or_else(|| root.seen_path(&node.path));
            command_line.push(program.display().to_string());
            command_line.extend(node.arguments.iter().map(|word| layout.seen_text(word)));
            environment.extend(node.environment.iter().cloned());
        }
        Self { is_connected: command_line.is_empty(), command_line, environment, root }
    }

    /// All that decides which files of the host a program finds, and which variables.
    pub(super) fn identity(&self) -> impl Hash {
        (&self.environment, Vec::from_iter(self.root.moved()), &*SEARCH_PATH)
    }

    /// The command of a job, without its seed.
    pub(super) fn command(&self, layout: &Layout, job: &Job) -> Command {
        let container = layout.container(job.host);
        let mut environment =
            container.as_ref().map_or(&self.environment, |own| &own.environment).clone();
        if matches!(job.purpose, Purpose::Setup { .. }) {
            environment.insert(VIRTUAL_TIME.to_owned(), "1".to_owned());
        }

        let mut working_dir = layout.working_dir();
        if let Purpose::Command { environment: own, dir, .. } = &job.purpose {
            environment.extend(own.iter().cloned());
            working_dir = dir;
        }

        let mut command = match &job.script {
            Script::Shell(text) => Command::shell(text),
            Script::Words(words) => Command {
                program: words[0].clone().into(),
                arguments: words[1..].iter().map(Into::into).collect(),
                ..Command::default()
            },
        };
        command.working_dir = Some(layout.seen_path(working_dir));

        if let Some(container) = container {
            let account = &container.account;
            command.working_dir = Some(container.working_dir.clone());
            command.credentials = Credentials::new(account.owner, account.further_groups.clone());
            command.is_container = job.is_server();
            command.has_input = job.is_server() && container.has_input;
        }
        if let Purpose::Node(node) = &job.purpose {
            command.program = self.command_line[0].clone().into();
            command.arguments = self.command_line[1..].iter().map(Into::into).collect();
            environment.extend(node.environment.iter().cloned());
        }

        Command {
            name: job.name(),
            environment: environment
                .into_iter()
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            has_input: command.has_input
                || matches!(
                    job.purpose,
                    Purpose::Client { .. } | Purpose::ProbeClient | Purpose::Node(_)
                ),
            may_keep_data: job.is_server() || matches!(job.purpose, Purpose::Client { .. }),
            is_test: job.is_command(),
            merges_output: matches!(job.purpose, Purpose::Server { .. } | Purpose::Command { .. }),
            ..command
        }
    }
}
