//! Short-lived commands of a system file: probes, roles and actions.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::layout::Layout;
use super::process::{last_lines, open_log, tail};
use crate::host::Hosts;
use crate::host::program::{Launch, Purpose};
use testbed::cluster::Endpoint;
use testbed::spec::system::Template;
use testbed::units::HumanDuration;

/// Pause before a probe is tried again.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);
/// In virtual time, waiting is free and probing is not. There the pause triples, up to this.
const VIRTUAL_RETRY_MAX: Duration = Duration::from_millis(2700);
/// Time within which `ready` must end, and a cluster must be ready by default.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Least time by which the command of a role must lag behind the others to count as hanging.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(400);
/// Maximum size of the output that is read.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;

/// Result of a command.
pub(crate) struct Output {
    /// The exit code; `None` after a signal or the timeout.
    pub(super) code: Option<i32>,
    /// Whether it was killed at the timeout.
    pub(super) is_late: bool,
    pub(super) stdout: Vec<u8>,
    pub(super) stderr: String,
    /// How it has ended, with the end of its stderr.
    pub(super) how: String,
}

impl Output {
    pub(super) fn is_ok(&self) -> bool {
        self.code == Some(0)
    }

    /// Whether the shell lacks a program, so that another attempt is useless.
    pub(super) fn is_hopeless(&self) -> bool {
        matches!(self.code, Some(126 | 127)) || missing_program(&self.stderr).is_some()
    }
}

/// The line in which the shell reports a program that it cannot run. In a pipeline, the exit code
/// does not show that.
fn missing_program(stderr: &str) -> Option<&str> {
    let lacks = |line: &str| line.ends_with("not found") || line.ends_with("Permission denied");
    stderr.lines().find(|line| line.starts_with("sh: ") && lacks(line))
}

/// Why a cluster is not ready.
pub(crate) struct NotYet {
    pub(super) why: String,
    /// Whether waiting is useless.
    pub(super) is_hopeless: bool,
}

/// Whether `setup` has still to run when a cluster starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setup {
    Due,
    Done,
}

/// Runs the commands of one cluster.
#[derive(Clone, Copy)]
pub(crate) struct Prober<'a> {
    pub layout: &'a Arc<Layout>,
    pub(crate) hosts: &'a Arc<dyn Hosts>,
}

impl Prober<'_> {
    /// Runs a command with the placeholders of a host, on the machine `at`.
    pub(super) async fn run(
        self,
        (command, more): (&Template, &[(&str, String)]),
        (host, at): (Endpoint, Endpoint),
        timeout: Duration,
    ) -> Output {
        let script = self.layout.render(command, host, more);
        self.finish(script, |stdout| Purpose::Helper { stdout }, at, timeout).await
    }

    /// Starts a command on the machine `at`, and waits for its end.
    async fn finish(
        self,
        script: String,
        purpose: fn(File) -> Purpose,
        at: Endpoint,
        timeout: Duration,
    ) -> Output {
        let start = || {
            let stdout = self.nameless_file()?;
            let launch = Launch {
                script,
                purpose: purpose(stdout.try_clone()?),
                log: self.nameless_file()?,
            };
            io::Result::Ok((self.hosts.spawn(at, launch)?, stdout))
        };
        let (mut process, stdout) = match start() {
            Ok(started) => started,
            Err(error) => {
                let (stdout, stderr, how) =
                    (Vec::new(), String::new(), format!("cannot start it: {error}"));
                return Output { code: Some(126), is_late: false, stdout, stderr, how };
            }
        };

        let _ = timeout_at(Instant::now() + timeout, process.wait()).await;
        let (status, stderr) = (process.ended(), process.log());
        let hangs = || {
            format!("it did not finish within {}{}", HumanDuration(timeout), last_lines(&stderr))
        };
        Output {
            code: status.and_then(|status| status.code()),
            is_late: status.is_none(),
            stdout: tail(&stdout, 0, OUTPUT_BYTES_MAX),
            how: match missing_program(&stderr) {
                Some(line) => format!(
                    "a program is missing, so install it or correct its name{}",
                    last_lines(line)
                ),
                None => process.exit_summary().filter(|_| status.is_some()).unwrap_or_else(hangs),
            },
            stderr,
        }
    }

    /// Runs a probe at each of these hosts at the same time.
    pub(super) async fn each(
        self,
        probe: (&Template, &[(&str, String)]),
        hosts: Vec<Endpoint>,
        timeout: Duration,
    ) -> Vec<(Endpoint, Output)> {
        let run = |host| async move { (host, self.run(probe, (host, host), timeout).await) };
        join_all(hosts.into_iter().map(run)).await
    }

    /// Runs the command of a role at each of these hosts, without waiting for those that hang once
    /// the answer is clear.
    ///
    /// After the first success, the others get some more time, since they may have the role, too.
    /// Until then, those that have answered are asked again: one of them may win an election.
    pub(super) async fn until_clear(
        self,
        command: &Template,
        hosts: Vec<Endpoint>,
        timeout: Duration,
    ) -> Vec<(Endpoint, Output)> {
        let ask = |host, pause| async move {
            sleep(pause).await;
            let began = Instant::now();
            let output = self.run((command, &[]), (host, host), timeout).await;
            (host, output, began.elapsed())
        };
        let mut asked: FuturesUnordered<_> =
            hosts.iter().map(|host| ask(*host, Duration::ZERO)).collect();
        let mut outputs = BTreeMap::new();
        let mut clear_at = None;

        while outputs.len() < hosts.len() {
            let answer = match clear_at {
                Some(clear_at) => timeout_at(clear_at, asked.next()).await.ok().flatten(),
                None => asked.next().await,
            };
            let Some((host, output, took)) = answer else { break };
            if output.is_ok() {
                clear_at.get_or_insert(Instant::now() + took.max(STRAGGLER_TIMEOUT));
            } else if clear_at.is_none() {
                asked.push(ask(host, STRAGGLER_TIMEOUT));
            }
            outputs.insert(host, output);
        }
        outputs.into_iter().collect()
    }

    /// A file for the output of a command. A pipe would stay open in processes that it starts.
    fn nameless_file(self) -> io::Result<File> {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let name = format!(".output-{}", NUMBER.fetch_add(1, Ordering::Relaxed));
        let path = self.layout.sandbox().dir().join(name);
        open_log(&path).and_then(|file| std::fs::remove_file(&path).map(|()| file))
    }

    /// Runs a `ready` probe once for some hosts.
    pub(crate) async fn is_ready(
        self,
        probe: &Template,
        hosts: Vec<Endpoint>,
    ) -> Result<(), NotYet> {
        let outputs = self.each((probe, &[]), hosts, READY_TIMEOUT.min(self.start_timeout())).await;
        let Some((host, output)) = outputs.into_iter().find(|(_, it)| !it.is_ok()) else {
            return Ok(());
        };
        let why = format!("the probe `ready`{} fails: {}", of_host(host), output.how);
        Err(NotYet { why, is_hopeless: output.is_hopeless() })
    }

    fn start_timeout(self) -> Duration {
        self.layout.system().start_timeout.map_or(START_TIMEOUT, |it| it.0)
    }

    /// Repeats an attempt until it succeeds, a process exits, or the system's start timeout ends.
    pub(crate) async fn wait<F>(self, attempt: impl Fn() -> F) -> Result<(), String>
    where
        F: Future<Output = Result<(), NotYet>>,
    {
        let deadline = Instant::now() + self.start_timeout();
        let mut pause = RETRY_AFTER;
        loop {
            let Err(NotYet { why, is_hopeless }) = attempt().await else { return Ok(()) };
            let mut states = self.hosts.states().into_iter();
            if let Some((host, how)) = states.find_map(|(host, state)| Some((host, state.ended?))) {
                return Err(format!("{host} has exited: {how}"));
            }
            if is_hopeless {
                return Err(why);
            }
            if Instant::now() >= deadline {
                self.hosts.write_logs();
                let first = self.layout.system().process.iter().find_map(|it| it.name.as_deref());
                let log = [None, first, Some("1")].map(|it| self.layout.log(Endpoint::Node(1), it));
                let log = log.iter().find_map(|it| std::fs::read(it).ok());
                let log =
                    log.map(|it| format!("\nn1 runs{}", last_lines(&String::from_utf8_lossy(&it))));
                let after = HumanDuration(self.start_timeout());
                return Err(format!(
                    "after {after} (start_timeout), {why}{}",
                    log.unwrap_or_default()
                ));
            }

            sleep_until(deadline.min(Instant::now() + pause)).await;
            if self.hosts.is_virtual() {
                pause = (3 * pause).min(VIRTUAL_RETRY_MAX);
            }
        }
    }

    /// Waits until a service answers.
    pub(super) async fn wait_for_service(self, name: &'static str) -> Result<(), String> {
        match self.layout.system().services.get(name).and_then(|it| it.ready.as_ref()) {
            Some(ready) => self.wait(|| self.is_ready(ready, vec![Endpoint::Service(name)])).await,
            None => Ok(()),
        }
    }

    /// Starts the services, waits for them, starts the nodes, and runs `bootstrap`.
    pub(crate) async fn start_hosts(self, setup: Setup) -> Result<(), String> {
        self.layout.services().try_for_each(|service| self.hosts.start(service))?;
        for name in self.layout.system().services.names() {
            self.wait_for_service(name).await?;
        }
        if setup == Setup::Due {
            self.set_up_nodes().await?;
        }
        self.layout.nodes().try_for_each(|node| self.hosts.start(node))?;
        self.bootstrap().await
    }

    /// Runs `setup` for one node after the other.
    pub(crate) async fn set_up_nodes(self) -> Result<(), String> {
        let Some(setup) = &self.layout.system().setup else { return Ok(()) };
        for node in self.layout.nodes() {
            let script = self.layout.render(setup, node, &[]);
            let purpose = |stdout| Purpose::Setup { stdout };
            let output = self.finish(script, purpose, node, self.start_timeout()).await;
            if !output.is_ok() {
                return Err(format!("`setup` of {node} fails: {}", output.how));
            }
        }
        Ok(())
    }

    /// Runs `bootstrap` until it succeeds: for the cluster, or for the first node of each group if
    /// it has a placeholder of a node.
    async fn bootstrap(self) -> Result<(), String> {
        let system = self.layout.system();
        let Some(command) = &system.bootstrap else { return Ok(()) };

        let hosts = self.layout.hosts_of(command);
        let group_size = (hosts.len() / usize::from(system.group_count())).max(1);
        for host in hosts.into_iter().step_by(group_size) {
            let attempt = || async move {
                let output = self.run((command, &[]), (host, host), self.start_timeout()).await;
                if output.is_ok() {
                    return Ok(());
                }

                // Tools such as `redis-cli` print their errors on stdout.
                let mut why = format!("`bootstrap`{} fails: {}", of_host(host), output.how);
                if !output.stdout.trim_ascii().is_empty() {
                    let printed = last_lines(&String::from_utf8_lossy(&output.stdout));
                    why += &printed.replacen("; its log", "\nits stdout", 1);
                }
                Err(NotYet { why, is_hopeless: output.is_hopeless() })
            };
            self.wait(attempt).await?;
        }
        Ok(())
    }
}

/// Names the host of a probe in a message, unless the probe is about the whole cluster.
pub(super) fn of_host(host: Endpoint) -> String {
    if host == Endpoint::Clients { String::new() } else { format!(" of {host}") }
}
