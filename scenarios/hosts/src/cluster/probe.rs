//! Short-lived commands of a system file: probes, roles and actions.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use testbed::cluster::Endpoint;
use testbed::spec::scenario::Start;
use testbed::spec::system::Template;
use testbed::units::HumanDuration;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::diagnosis;
use crate::error::{Error, NotYet};
use crate::host::Hosts;
use crate::host::excerpt::{last_lines, last_lines_of};
use crate::host::launch::{Launch, Process, Purpose};
use crate::host::layout::Layout;
use crate::host::process::tail;

/// Pause before a probe is tried again.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);
/// In virtual time, waiting is free and probing is not. There the pause triples, up to this.
const VIRTUAL_RETRY_MAX: Duration = Duration::from_millis(2700);
/// Time within which `ready` must end.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// Least time by which the command of a role must lag behind the others to count as hanging.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(400);
/// Maximum size of the output that is read.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;

/// Exit codes of a shell that cannot run a program, and that cannot find it.
const NOT_EXECUTABLE: i32 = 126;
const NOT_FOUND: i32 = 127;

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
    fn not_started(error: &io::Error) -> Self {
        Self {
            code: Some(NOT_EXECUTABLE),
            is_late: false,
            stdout: Vec::new(),
            stderr: String::new(),
            how: format!("cannot start it: {error}"),
        }
    }

    /// Collects the result of a program that has ended, or has used up this timeout.
    fn of(program: &mut dyn Process, stdout: &File, timeout: Duration) -> Self {
        let status = program.ended();
        let stderr = program.log();
        let stdout = tail(stdout, 0, OUTPUT_BYTES_MAX);

        let how = if let Some(line) = missing_program(&stderr) {
            format!("a program is missing, so install it or correct its name{}", last_lines(line))
        } else if status.is_some()
            && let Some(summary) = program.exit_summary()
        {
            summary
        } else {
            let details = last_lines(&stderr) + &program.remarks();
            format!("it did not finish within {}{details}", HumanDuration(timeout))
        };

        let code = status.and_then(|status| status.code());
        Self { code, is_late: status.is_none(), stdout, stderr, how }
    }

    /// Tools such as `redis-cli` print their errors on stdout.
    fn how_with_stdout(&self) -> String {
        if self.stdout.trim_ascii().is_empty() {
            return self.how.clone();
        }
        self.how.clone() + &last_lines_of("stdout", &String::from_utf8_lossy(&self.stdout))
    }

    pub(super) fn is_ok(&self) -> bool {
        self.code == Some(0)
    }

    /// Whether the shell lacks a program, so that another attempt is useless.
    pub(super) fn lacks_program(&self) -> bool {
        matches!(self.code, Some(NOT_EXECUTABLE | NOT_FOUND))
            || missing_program(&self.stderr).is_some()
    }
}

/// The line in which the shell reports a program that it cannot run. In a pipeline, the exit code
/// does not show that.
fn missing_program(stderr: &str) -> Option<&str> {
    let lacks = |line: &str| line.ends_with("not found") || line.ends_with("Permission denied");
    stderr.lines().find(|line| line.starts_with("sh: ") && lacks(line))
}

/// Whether `setup` has still to run when a cluster starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setup {
    Due,
    /// That of the services is done. That of the nodes needs them running.
    DueForNodes,
    Done,
}

/// Runs the commands of one cluster.
#[derive(Clone, Copy)]
pub(crate) struct Prober<'a> {
    pub(crate) layout: &'a Arc<Layout>,
    pub(crate) hosts: &'a Arc<dyn Hosts>,
}

impl Prober<'_> {
    /// Runs a script on the machine `at`, until it ends or the timeout kills it.
    pub(super) async fn run(self, script: String, at: Endpoint, timeout: Duration) -> Output {
        self.run_as(script, |stdout| Purpose::Helper { stdout }, at, timeout).await
    }

    /// The same for any purpose. `purpose` gets the file for stdout.
    async fn run_as(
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
            Err(error) => return Output::not_started(&error),
        };

        let _ = timeout_at(Instant::now() + timeout, process.wait()).await;
        Output::of(&mut *process, &stdout, timeout)
    }

    /// Runs a probe at each of these hosts at the same time. `more` has further placeholders.
    pub(super) async fn run_at_each(
        self,
        probe: &Template,
        more: &[(&str, String)],
        hosts: Vec<Endpoint>,
        timeout: Duration,
    ) -> Vec<(Endpoint, Output)> {
        let run = |host| async move {
            let script = self.layout.render(probe, host, more);
            (host, self.run(script, host, timeout).await)
        };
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
            let output = self.run(self.layout.render(command, host, &[]), host, timeout).await;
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
        self.layout.sandbox().open()?.nameless_file(&name)
    }

    /// Runs a `ready` probe once for some hosts.
    pub(crate) async fn is_ready(
        self,
        probe: &Template,
        hosts: Vec<Endpoint>,
    ) -> Result<(), NotYet> {
        let timeout = READY_TIMEOUT.min(self.start_timeout());
        for (host, output) in self.run_at_each(probe, &[], hosts, timeout).await {
            if !output.is_ok() {
                let lacks_program = output.lacks_program();
                return Err(NotYet::Probe { host, how: output.how, lacks_program });
            }
        }
        Ok(())
    }

    fn start_timeout(self) -> Duration {
        self.layout.system().start_timeout()
    }

    /// Repeats an attempt until it succeeds, a process exits, or the system's start timeout ends.
    pub(crate) async fn wait<F>(self, attempt: impl Fn() -> F) -> Result<(), Error>
    where
        F: Future<Output = Result<(), NotYet>>,
    {
        let deadline = Instant::now() + self.start_timeout();
        let mut pause = RETRY_AFTER;
        loop {
            let Err(reason) = attempt().await else { return Ok(()) };
            self.give_up_if_due(reason, deadline)?;

            sleep_until(deadline.min(Instant::now() + pause)).await;
            if self.hosts.is_virtual() {
                pause = (3 * pause).min(VIRTUAL_RETRY_MAX);
            }
        }
    }

    /// Returns an error if no further attempt should follow one that has failed for this reason.
    fn give_up_if_due(self, reason: NotYet, deadline: Instant) -> Result<(), Error> {
        // This comes first: the exit of a server is the likely cause of the failed attempt.
        for (host, state) in self.hosts.states() {
            if let Some(how) = state.ended {
                let how = how + &diagnosis::of_exited(&**self.hosts, host);
                return Err(Error::Exited { host, how });
            }
        }

        if reason.is_hopeless() {
            return Err(Error::NeverReady(reason));
        }
        if Instant::now() >= deadline {
            let running = self.hosts.states().into_keys();
            return Err(Error::StartTimeout {
                timeout: HumanDuration(self.start_timeout()),
                diagnosis: diagnosis::of_silent(&**self.hosts, running, reason.suspect()),
                reason: Box::new(reason),
            });
        }
        Ok(())
    }

    /// Runs the `ready` probe of a service once, if it has one.
    pub(super) async fn is_service_ready(self, host: Endpoint) -> Result<(), NotYet> {
        match self.layout.system().service(host.into()).and_then(|service| service.ready.as_ref()) {
            Some(ready) => self.is_ready(ready, vec![host]).await,
            None => Ok(()),
        }
    }

    /// Starts the services, waits for them, starts the nodes, and runs `bootstrap`.
    pub(crate) async fn start_hosts(self, setup: Setup) -> Result<(), Error> {
        if setup == Setup::Due {
            self.set_up(self.layout.services()).await?;
        }

        for service in self.layout.services() {
            self.layout.note_given_files(service);
            self.hosts.start(service)?;
        }
        for service in self.layout.services() {
            self.wait_for_first_start(service).await?;
        }

        if setup != Setup::Done {
            self.set_up(self.layout.nodes()).await?;
        }

        self.layout.note_given_files(Endpoint::Clients);
        for node in self.layout.nodes() {
            self.layout.note_given_files(node);
            self.hosts.start(node)?;
        }
        self.bootstrap().await
    }

    /// Waits until a service is ready, and ends its start-up: the nodes and their `setup` may rely
    /// on a service that has answered its probe.
    async fn wait_for_first_start(self, service: Endpoint) -> Result<(), Error> {
        self.wait(|| self.is_service_ready(service)).await?;

        let definition = self.layout.system().service(service.into());
        let has_probe = definition.is_some_and(|service| service.ready.is_some());
        let Some(hardware) = self.hosts.hardware().filter(|_| has_probe) else { return Ok(()) };
        hardware.end_start_up(service);

        // It may have reached a point right after its answer.
        let may_have_crashed = self.layout.scenario().faults.iter().any(|fault| {
            let mut watched = fault.point.iter().flat_map(|point| &point.node.0);
            fault.start == Start::StartUp && watched.any(|target| *target == service.into())
        });
        if may_have_crashed {
            sleep(RETRY_AFTER).await;
            self.wait(|| self.is_service_ready(service)).await?;
        }
        Ok(())
    }

    /// Runs `setup` for one host after the other.
    pub(crate) async fn set_up(self, hosts: impl Iterator<Item = Endpoint>) -> Result<(), Error> {
        for host in hosts {
            let Some(setup) = self.layout.setup(host) else { continue };
            let script = self.layout.render(setup, host, &[]);
            let purpose = |stdout| Purpose::Setup { stdout };
            let output = self.run_as(script, purpose, host, self.start_timeout()).await;
            if !output.is_ok() {
                let how = output.how_with_stdout() + &diagnosis::of_exited(&**self.hosts, host);
                return Err(Error::Setup { host, how });
            }
        }
        Ok(())
    }

    /// Runs `bootstrap` until it succeeds: for the cluster, or for the first node of each group if
    /// it has a placeholder of a node.
    async fn bootstrap(self) -> Result<(), Error> {
        let system = self.layout.system();
        let Some(command) = &system.bootstrap else { return Ok(()) };

        let hosts = self.layout.hosts_of(command);
        let group_size = (hosts.len() / usize::from(system.group_count())).max(1);
        for host in hosts.into_iter().step_by(group_size) {
            let attempt = || async move {
                let script = self.layout.render(command, host, &[]);
                let output = self.run(script, host, self.start_timeout()).await;
                if output.is_ok() {
                    return Ok(());
                }

                let how = output.how_with_stdout();
                Err(NotYet::Bootstrap { host, how, lacks_program: output.lacks_program() })
            };
            self.wait(attempt).await?;
        }
        Ok(())
    }
}
