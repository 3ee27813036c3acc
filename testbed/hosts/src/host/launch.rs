//! A command of a system file that runs on a host, in real or in virtual time.

use std::fmt;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use testbed::cluster::Endpoint;
use testbed::spec::system::NodeCommand;
use testbed::workload::shell_line;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::unix::pipe::{Receiver, Sender};
use tokio::time::{Instant, sleep};

#[cfg(target_os = "linux")]
use super::descendant::{Descendant, Workers};
use super::excerpt::last_lines;
use super::layout::Layout;
use super::log_pipe::LogPipe;
use super::pipes::NodePipes;
use super::process::{ProcessGroup, ending, fatal_signal, is_crash, tail};
use super::{assertions, strays};
use crate::error::{Error, cannot_start};

/// Maximum length of a client's reply in bytes.
pub(crate) const REPLY_BYTES_MAX: usize = 16 << 20;
/// Maximum number of bytes at the end of a log that are searched. A backtrace can be long.
pub(crate) const TAIL_BYTES_MAX: u64 = 1 << 20;
/// Poll interval for the end of a process.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The environment variables with the directory of a node on pipes, and with the names in each
/// group. `init` has only the fields that Maelstrom sends, since a node may refuse others.
const DATA_DIR: &str = "SPLITBRAIN_DATA_DIR";
const GROUPS: &str = "SPLITBRAIN_GROUPS";

/// A command to start.
pub(crate) struct Launch {
    pub(crate) script: Script,
    pub(crate) purpose: Purpose,
    /// The file that gets its stderr.
    pub(crate) log: File,
}

/// What a command runs. It has no placeholders.
pub(crate) enum Script {
    /// A text for `sh`.
    Shell(String),
    /// A program and its arguments. An image need not have a shell.
    Words(Vec<String>),
}

impl From<String> for Script {
    fn from(text: String) -> Self {
        Self::Shell(text)
    }
}

impl From<Vec<String>> for Script {
    fn from(words: Vec<String>) -> Self {
        Self::Words(words)
    }
}

/// The text for `sh`.
impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shell(text) => f.write_str(text),
            Self::Words(words) => f.write_str(&shell_line(words)),
        }
    }
}

/// What a command is for. That decides its user, its stdin and its stdout.
pub(crate) enum Purpose {
    /// A process of a node or a service, with its name if there are several. Its stdout goes to
    /// its log.
    Server { name: Option<String> },
    /// A node whose three streams go to the [`Relay`](super::relay::Relay). It has neither a script
    /// nor a log.
    Node(NodeCommand),
    /// The `setup` of a node or a service.
    Setup { stdout: File },
    /// The client of a session, which answers requests.
    Client { session: u64 },
    /// A command of the workload, with further variables and its working directory. Its stdout goes
    /// to its log.
    Command { session: u64, environment: Vec<(String, String)>, dir: PathBuf },
    /// The client that answers the questions of probes and roles.
    ProbeClient,
    /// The command of a probe or a role.
    Probe { stdout: File },
    /// An action, an observer or `bootstrap`.
    Helper { stdout: File },
}

impl Purpose {
    /// The name of the file with the assertions of a server or a client, in its host's directory.
    pub(crate) fn assertions_file(&self) -> Option<String> {
        let program = match self {
            Self::Server { name } => name.as_deref().unwrap_or("server").replace('/', "_"),
            Self::Node(_) => String::new(),
            Self::Client { session } | Self::Command { session, .. } => format!("client-{session}"),
            Self::Setup { .. } | Self::ProbeClient | Self::Probe { .. } | Self::Helper { .. } => {
                return None;
            }
        };
        Some(program + assertions::SUFFIX)
    }
}

impl Launch {
    /// Starts the processes of a node or a service, each by a call of `start`.
    pub(crate) fn start_servers<P>(
        layout: &Layout,
        host: Endpoint,
        start: impl Fn(Self) -> io::Result<P>,
    ) -> Result<Vec<P>, Error> {
        layout.started.lock().insert(host, Instant::now());
        let mut launches = Vec::new();
        if let Some(node) = layout.node_command() {
            launches.push(Self::of_node(layout, host, node.clone()).map_err(cannot_start(host))?);
        }
        for server in layout.servers(host) {
            let log = layout.log(host, server.name.as_deref());
            let script = match server.run {
                Some(run) => {
                    layout.in_dir_of(layout.scope(host), layout.render_own(run, host)).into()
                }
                None => layout.container(host).expect("it has an image").command.clone().into(),
            };
            let log = layout.sandbox().append(&log).and_then(at_new_line);
            launches.push(Self {
                script,
                log: log.map_err(cannot_start(host))?,
                purpose: Purpose::Server { name: server.name },
            });
        }

        launches.into_iter().map(|launch| start(launch).map_err(cannot_start(host))).collect()
    }

    fn of_node(layout: &Layout, host: Endpoint, mut node: NodeCommand) -> io::Result<Self> {
        node.environment.push((DATA_DIR.to_owned(), layout.seen_dir(host).display().to_string()));
        let topology = layout.scenario().topology();
        if topology.shards() > 1 {
            let names: Vec<String> = layout.nodes().map(|node| node.to_string()).collect();
            let groups = serde_json::json!(Vec::from_iter(names.chunks(topology.members().into())));
            node.environment.push((GROUPS.to_owned(), groups.to_string()));
        }

        let log = File::open("/dev/null")?;
        Ok(Self { script: String::new().into(), purpose: Purpose::Node(node), log })
    }
}

/// Ends the line that a killed program has left unfinished in its log. Otherwise a pattern with `^`
/// would miss the first line of the next program.
fn at_new_line(mut log: File) -> io::Result<File> {
    if tail(&log, 0, 1).last().is_some_and(|byte| *byte != b'\n') {
        io::Write::write_all(&mut log, b"\n")?;
    }
    Ok(log)
}

/// A running command with all its descendants. Dropping it kills them.
#[async_trait]
pub(crate) trait Process: Send {
    /// The exit status of its first process, if that has ended.
    fn ended(&mut self) -> Option<ExitStatus>;

    /// How its processes have ended since it was asked to stop.
    fn ends_in_shutdown(&self) -> Vec<ExitStatus> {
        Vec::new()
    }

    /// Whether it has ended because of a crash, which a handler or a script may have turned into
    /// any exit code.
    fn has_crashed(&self) -> bool {
        false
    }

    /// In real time: how those of its other processes have crashed that it has outlived.
    fn crashes_of_workers(&mut self) -> Vec<String> {
        Vec::new()
    }

    /// Whether one of those ends is lost, and may have been a crash. Ask during the shutdown too.
    fn hides_an_end(&mut self) -> bool {
        false
    }

    /// Whether any of its processes still runs.
    fn is_alive(&mut self) -> bool;

    /// Waits for the end of its first process.
    async fn wait(&mut self);

    /// Sends a line to a client, and appends the next line that it prints to `reply`. That line
    /// is incomplete if the client ends or the call is cancelled.
    async fn exchange(&mut self, request: &str, reply: &mut Vec<u8>);

    /// The end of what it has written to its log.
    fn log(&self) -> String;

    /// Further lines for a message, with what the tracer has seen of it.
    fn remarks(&self) -> String {
        String::new()
    }

    /// The names for which the tracer has seen it ask DNS.
    fn unresolved_names(&self) -> Vec<String> {
        Vec::new()
    }

    /// Describes how it has ended, with the last lines of its log. `None` while it runs.
    fn exit_summary(&mut self) -> Option<String> {
        let status = self.ended()?;
        Some(self.summary(status))
    }

    /// The same, but only if it has crashed with a signal such as `SIGSEGV`.
    fn crash_summary(&mut self) -> Option<String> {
        let mut ends = vec![self.ended()?];

        // A shell dies of the signal to stop, and so cannot pass on how its server ends.
        if fatal_signal(ends[0]).is_some() {
            ends.extend(self.ends_in_shutdown());
        }
        let crash = ends.iter().find(|status| is_crash(**status));
        crash.or(ends.first().filter(|_| self.has_crashed())).map(|status| self.summary(*status))
    }

    /// Describes an end of one of its processes, with the last lines of its log.
    fn summary(&self, status: ExitStatus) -> String {
        ending(status) + &last_lines(&self.log()) + &self.remarks()
    }
}

/// The part of a log that one program writes.
pub(crate) struct Log {
    file: File,
    /// The offset in bytes at which the part begins.
    start: u64,
}

impl Log {
    /// The part that is written from now on.
    pub(crate) fn rest_of(file: &File) -> io::Result<Self> {
        Ok(Self { file: file.try_clone()?, start: file.metadata()?.len() })
    }

    pub(crate) fn tail(&self) -> String {
        String::from_utf8_lossy_owned(tail(&self.file, self.start, TAIL_BYTES_MAX))
    }
}

/// A program in real time.
pub(crate) struct NativeProcess {
    pub(crate) process: ProcessGroup,
    pub(crate) node_pipes: Option<NodePipes>,
    log: Log,
    log_pipe: Arc<LogPipe>,
    pipes: Option<Pipes>,
    /// The other processes that it had when it was asked to stop.
    #[cfg(target_os = "linux")]
    stopping: Vec<Descendant>,
    #[cfg(target_os = "linux")]
    workers: Workers,
}

/// The stdin and the stdout of a client.
struct Pipes {
    requests: Sender,
    replies: BufReader<Receiver>,
}

impl NativeProcess {
    /// Starts a command in the network of the calling thread. `confine` gets it just before that.
    pub(crate) fn start(
        layout: &Layout,
        host: Endpoint,
        launch: Launch,
        confine: impl FnOnce(&mut Command) -> io::Result<()>,
    ) -> io::Result<Self> {
        let Launch { script, purpose, log } = launch;
        let script = script.to_string();
        let mut command = match &purpose {
            Purpose::Node(node) => {
                let mut command = Command::new(&node.path);
                command.args(&node.arguments).envs(node.environment.iter().cloned());
                command
            }
            // With the trap, the shell outlasts its server's shutdown, and passes on its status.
            Purpose::Server { .. } => {
                layout.server_shell(&format!("trap exit TERM; {script}"), host)?
            }
            Purpose::Setup { .. } => layout.server_shell(&script, host)?,
            Purpose::Client { .. }
            | Purpose::ProbeClient
            | Purpose::Probe { .. }
            | Purpose::Command { .. }
            | Purpose::Helper { .. } => layout.shell(&script),
        };

        #[cfg(target_os = "linux")]
        assertions::rotation::watch(&layout.dir(host))?;
        let outputs =
            assertions::Outputs::prepare(layout, host, purpose.assertions_file().as_deref());

        // Through a descriptor of the host's /dev/null, root could change that file.
        let (no_input, _) = io::pipe()?;
        let (log_pipe, to_log) = LogPipe::open(log.try_clone()?)?;
        command.stdin(no_input).stderr(to_log.try_clone()?);

        let mut node_pipes = None;
        match purpose {
            Purpose::Node(_) => {
                node_pipes = Some(NodePipes::create(&mut command)?);
                command.env(strays::MARK, layout.dir(host))
            }
            Purpose::Server { .. } => command.stdout(to_log).env(strays::MARK, layout.dir(host)),
            Purpose::Setup { stdout } | Purpose::Probe { stdout } | Purpose::Helper { stdout } => {
                command.stdout(stdout)
            }
            Purpose::Command { environment, dir, .. } => {
                command.stdout(to_log).envs(environment).current_dir(dir)
            }
            Purpose::Client { .. } | Purpose::ProbeClient => {
                command.stdin(Stdio::piped()).stdout(Stdio::piped())
            }
        };

        command.envs(outputs.variables());
        confine(&mut command)?;
        let log = Log::rest_of(&log)?;
        Ok(Self {
            process: ProcessGroup::spawn(&mut command)?,
            node_pipes,
            log,
            log_pipe,
            pipes: None,
            #[cfg(target_os = "linux")]
            stopping: Vec::new(),
            #[cfg(target_os = "linux")]
            workers: Workers::default(),
        })
    }

    /// Prepares [`Process::ends_in_shutdown`]. Call it just before the signal to stop.
    #[cfg(target_os = "linux")]
    pub(crate) fn watch_shutdown(&mut self) {
        let first = self.process.group();
        let mut processes = strays::members_and_descendants(first);
        processes.retain(|process| *process != first);

        self.stopping.extend(processes.into_iter().filter_map(Descendant::watch));
    }

    /// Registers its pipes, if it has any, with the runtime of the calling thread.
    pub(crate) fn attach(mut self) -> io::Result<Box<dyn Process>> {
        let child = self.process.child();
        if let Some((stdin, stdout)) = child.stdin.take().zip(child.stdout.take()) {
            self.pipes = Some(Pipes {
                requests: Sender::from_owned_fd(stdin.into())?,
                replies: BufReader::new(Receiver::from_owned_fd(stdout.into())?),
            });
        }
        Ok(Box::new(self))
    }
}

#[async_trait]
impl Process for NativeProcess {
    fn ended(&mut self) -> Option<ExitStatus> {
        // Whoever learns of its end must find its last words in the log.
        self.process.ended().inspect(|_| _ = self.log_pipe.flush())
    }

    #[cfg(target_os = "linux")]
    fn ends_in_shutdown(&self) -> Vec<ExitStatus> {
        self.stopping.iter().filter_map(Descendant::ended).collect()
    }

    #[cfg(target_os = "linux")]
    fn crashes_of_workers(&mut self) -> Vec<String> {
        // A server that is still there has outlived the ends that the last look has found.
        if self.ended().is_none() {
            for status in self.workers.look(self.process.group()) {
                let how = self.summary(status);
                self.workers.crashes.push(how);
            }
        }
        self.workers.crashes.clone()
    }

    #[cfg(target_os = "linux")]
    fn hides_an_end(&mut self) -> bool {
        if self.ended().and_then(fatal_signal).is_none() {
            return false;
        }

        self.stopping.iter_mut().for_each(Descendant::note_end_of_command);
        self.stopping.iter().any(Descendant::has_ended_unseen)
    }

    fn is_alive(&mut self) -> bool {
        self.process.is_alive()
    }

    async fn wait(&mut self) {
        while self.ended().is_none() {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn exchange(&mut self, request: &str, reply: &mut Vec<u8>) {
        let Pipes { requests, replies } = self.pipes.as_mut().expect("a client has pipes");

        // If the process has exited, the read finds that, after what it has printed.
        let _ = requests.write_all(request.as_bytes()).await;
        let _ = replies.take(REPLY_BYTES_MAX as u64).read_until(b'\n', reply).await;
    }

    fn log(&self) -> String {
        self.log_pipe.flush();
        self.log.tail()
    }
}
