//! Short-lived commands and requests of a system file: probes, roles and actions.

mod containers;
mod invariant;
mod output;
mod request;
mod role;
mod services;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use testbed::cluster::Endpoint;
use testbed::cluster::patience::backoff;
use testbed::spec::scenario::{Part, Scope};
use testbed::spec::system::Probe;
use testbed::units::HumanDuration;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

pub(super) use self::output::Output;
use super::diagnosis;
use crate::client::ProbeClients;
use crate::error::{Error, NotYet};
use crate::host::Hosts;
use crate::host::launch::{Launch, Purpose, Script};
use crate::host::layout::Layout;

/// Pause before a probe is tried again.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);
/// In virtual time, a new process costs more than waiting. There the pause triples, up to this.
const VIRTUAL_RETRY_MAX: Duration = Duration::from_millis(2700);
/// The same for a request, which costs less than an idle cluster does in a longer pause.
const REQUEST_RETRY_MAX: Duration = Duration::from_millis(300);
/// Time within which `ready` must end.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// The default of `start_timeout` in virtual time. It allows for a slow first election.
const VIRTUAL_START_TIMEOUT: Duration = Duration::from_secs(180);

/// Time that the commands at the end of a run have beyond `recovery_timeout`.
const ENDING_TIMEOUT: Duration = Duration::from_secs(70);
/// Least time by which the command of a role must lag behind the others to count as hanging.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(400);

/// Whether `setup` has still to run when a cluster starts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub(crate) enum Setup {
    Due,
    /// It is left for the nodes, and for the services that depend on others.
    DueForDependents,
    Done,
    /// The disks are those that [`Prober::start_once`] has left.
    Started,
}

/// Runs the commands of one cluster.
#[derive(Clone, Copy)]
pub(crate) struct Prober<'a> {
    pub(crate) layout: &'a Arc<Layout>,
    pub(crate) hosts: &'a Arc<dyn Hosts>,
    pub(crate) clients: &'a ProbeClients,
}

impl Prober<'_> {
    /// Runs a script on the machine `at`, until it ends or the timeout kills it.
    pub(super) async fn run(self, script: String, at: Endpoint, timeout: Duration) -> Output {
        self.run_as(script.into(), |stdout| Purpose::Helper { stdout }, at, timeout).await
    }

    /// The same for any purpose. `purpose` gets the file for stdout.
    async fn run_as(
        self,
        script: Script,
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

    /// Runs a probe once for a host. `more` has further placeholders of a command.
    pub(super) async fn ask(
        self,
        probe: &Probe,
        more: &[(&str, String)],
        host: Endpoint,
        timeout: Duration,
    ) -> Output {
        match probe {
            Probe::Command(command) => {
                let script = self.layout.render(command, host, more);
                let script = self.layout.in_dir_of(self.layout.scope(host), script);
                self.run_as(script.into(), |stdout| Purpose::Probe { stdout }, host, timeout).await
            }
            Probe::Request { request, expect } => {
                self.request(request, expect.as_ref(), host, timeout).await
            }
        }
    }

    /// Runs a probe of the end of a run. A command waits for the cluster by itself, and a request
    /// is repeated for as long as the cluster may take to recover.
    pub(super) async fn ask_at_end(self, probe: &Probe, host: Endpoint) -> Output {
        let timeout = self.layout.scenario().workload.usual_recovery();
        let deadline = Instant::now() + timeout;
        let more = [("timeout_ms", timeout.as_millis().to_string())];

        loop {
            let output = self.ask(probe, &more, host, timeout + ENDING_TIMEOUT).await;
            let is_decided = probe.is_command() || output.is_ok() || output.lacks_program();
            if is_decided || Instant::now() >= deadline {
                return output;
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Runs the probe of a role at each of these hosts, without waiting for those that hang once
    /// the answer is clear.
    ///
    /// After the first success, the others get some more time, since they may have the role, too.
    /// Until then, those that have answered are asked again: one of them may win an election.
    /// `note` gets each answer when it comes.
    pub(super) async fn until_clear(
        self,
        probe: &Probe,
        hosts: Vec<Endpoint>,
        timeout: Duration,
        note: impl Fn(Endpoint, &Output),
    ) -> Vec<(Endpoint, Output)> {
        let ask = |host, pause| async move {
            sleep(pause).await;
            let began = Instant::now();
            let output = self.ask(probe, &[], host, timeout).await;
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
            note(host, &output);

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
    pub(crate) async fn is_ready(self, probe: &Probe, hosts: Vec<Endpoint>) -> Result<(), NotYet> {
        let timeout = READY_TIMEOUT.min(self.start_timeout());
        let outputs = join_all(hosts.iter().map(|host| self.ask(probe, &[], *host, timeout))).await;
        for (host, output) in hosts.into_iter().zip(outputs) {
            if !output.is_ok() {
                let lacks_program = output.lacks_program();
                return Err(NotYet::Probe { host, how: output.how, lacks_program });
            }
        }
        Ok(())
    }

    pub(super) fn start_timeout(self) -> Duration {
        let system = self.layout.system();
        if self.hosts.is_virtual() && system.start_timeout.is_none() {
            return system.start_timeout().max(VIRTUAL_START_TIMEOUT);
        }
        system.start_timeout()
    }

    /// Repeats an attempt until it succeeds, a process exits, or the system's start timeout ends.
    /// `probe` is what the attempt runs, if it runs one.
    pub(crate) async fn wait<F>(
        self,
        probe: Option<&Probe>,
        attempt: impl Fn() -> F,
    ) -> Result<(), Error>
    where
        F: Future<Output = Result<(), NotYet>>,
    {
        let pause_max =
            if probe.is_none_or(Probe::is_command) { VIRTUAL_RETRY_MAX } else { REQUEST_RETRY_MAX };
        self.retry(pause_max, attempt).await
    }

    /// The same with a limit for the pauses in virtual time.
    async fn retry<F>(self, pause_max: Duration, attempt: impl Fn() -> F) -> Result<(), Error>
    where
        F: Future<Output = Result<(), NotYet>>,
    {
        let began = Instant::now();
        let deadline = began + self.start_timeout();
        let mut pause = RETRY_AFTER;
        loop {
            let Err(reason) = attempt().await else { return Ok(()) };
            self.give_up_if_due(reason, deadline)?;

            sleep_until(deadline.min(Instant::now() + pause)).await;
            if self.hosts.is_virtual() {
                pause = (3 * pause).min(backoff(pause_max, began.elapsed()));
            }
        }
    }

    /// Returns an error if no further attempt should follow one that has failed for this reason.
    fn give_up_if_due(self, reason: NotYet, deadline: Instant) -> Result<(), Error> {
        // This comes first: the exit of a server is the likely cause of the failed attempt.
        for (host, state) in self.hosts.states() {
            if let Some(how) = state.ended.filter(|_| !state.restarts) {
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

    /// Starts the services, waits for them, starts the nodes, and runs `bootstrap`.
    pub(crate) async fn start_hosts(self, setup: Setup) -> Result<(), Error> {
        self.start_services(setup).await?;

        if setup < Setup::Done {
            self.set_up(self.layout.nodes()).await?;
        }

        let scope = self.layout.scenario().topology().scope();
        self.layout.note_given_files(Endpoint::Clients);
        self.start_nodes(scope).await?;
        if setup == Setup::Started && self.nodes_start_once() {
            return Ok(());
        }
        self.bootstrap(scope).await
    }

    /// Does all that only the first start of a system has to do.
    pub(super) async fn start_once(self) -> Result<(), Error> {
        let scope = self.layout.scenario().topology().scope();
        if self.nodes_start_once() {
            self.start_hosts(Setup::Due).await?;
            self.wait_for_kinds(scope).await?;
            return self.wait_for_containers(&scope.parts()).await;
        }

        self.start_services(Setup::Due).await?;
        self.wait_for_containers(&scope.services()).await?;
        self.set_up(self.layout.nodes()).await
    }

    /// Whether that includes the nodes. Those without an image have `setup` for such work.
    fn nodes_start_once(self) -> bool {
        self.layout.nodes().any(|node| self.layout.has_image(node))
    }

    /// The hosts of all parts, each after those on which it depends.
    pub(super) fn start_order(self) -> Vec<Endpoint> {
        let scope = self.layout.scenario().topology().scope();
        let parts = service_rounds(scope).into_iter().chain(kind_rounds(scope)).flatten();
        parts.flat_map(|part| part.hosts).collect()
    }

    /// Starts hosts for the first time.
    fn start_all(self, hosts: &[Endpoint]) -> Result<(), Error> {
        hosts.iter().try_for_each(|&host| {
            self.layout.note_given_files(host);
            self.hosts.start(host)
        })
    }

    /// Starts the nodes of a file. A kind waits for those on which it depends.
    async fn start_nodes(self, scope: Scope<'_>) -> Result<(), Error> {
        let kinds = scope.kinds();
        if kinds.is_empty() {
            self.wait_for_containers(&scope.services()).await?;
            return self.start_all(&scope.nodes());
        }

        for round in kind_rounds(scope) {
            for kind in &round {
                let is_awaited =
                    |other: &&Part<'_>| needs(kind, other) && !other.starts_in_background();
                for other in kinds.iter().filter(is_awaited) {
                    self.wait_for_probe(other).await?;
                }
                self.wait_for_dependencies(kind).await?;
                self.start_all(&kind.hosts)?;
            }
            self.let_open_ports(&round).await;
        }
        Ok(())
    }

    /// Waits until the `ready` probe of a kind or a service succeeds on its hosts, if it has one.
    async fn wait_for_probe(self, part: &Part<'_>) -> Result<(), Error> {
        let Some(ready) = &part.section.ready else { return Ok(()) };
        self.wait(Some(ready), || self.is_ready(ready, part.hosts.clone())).await
    }

    /// The same for each kind of a file.
    pub(super) async fn wait_for_kinds(self, scope: Scope<'_>) -> Result<(), Error> {
        for kind in scope.kinds() {
            self.wait_for_probe(&kind).await?;
        }
        Ok(())
    }

    /// Runs `setup` for one host after the other.
    pub(crate) async fn set_up(self, hosts: impl Iterator<Item = Endpoint>) -> Result<(), Error> {
        for host in hosts {
            let Some(setup) = self.layout.setup(host) else { continue };
            let script = self.layout.render(setup, host, &[]);
            let script = self.layout.in_dir_of(self.layout.scope(host), script);
            let purpose = |stdout| Purpose::Setup { stdout };
            let output = self.run_as(script.into(), purpose, host, self.start_timeout()).await;
            if !output.is_ok() {
                let how = output.how_with_stdout() + &diagnosis::of_exited(&**self.hosts, host);
                return Err(Error::Setup { host, how });
            }
        }
        Ok(())
    }

    /// Runs `bootstrap` until it succeeds: for the cluster, or for the first node of each shard if
    /// it has a placeholder of a node.
    async fn bootstrap(self, scope: Scope<'_>) -> Result<(), Error> {
        let Some(command) = &scope.variant.bootstrap else { return Ok(()) };

        let mut hosts: Vec<_> = scope.fixed_shards().iter().map(|shard| shard[0]).collect();
        if !scope.variant.node_placeholders().iter().any(|name| command.uses(name)) {
            hosts = vec![if scope.service.is_some() { hosts[0] } else { Endpoint::Clients }];
        }

        for host in hosts {
            let attempt = || async move {
                let script = self.layout.in_dir_of(scope, self.layout.render(command, host, &[]));
                let output = self.run(script, host, self.start_timeout()).await;
                if output.is_ok() {
                    return Ok(());
                }

                let how = output.how_with_stdout();
                Err(NotYet::Bootstrap { host, how, lacks_program: output.lacks_program() })
            };
            self.wait(None, attempt).await?;
        }
        Ok(())
    }
}

/// Whether a kind starts after another one.
fn needs(kind: &Part<'_>, other: &Part<'_>) -> bool {
    kind.scope.variant.dependencies(kind.own_name).contains(&other.own_name)
}

fn kind_rounds(scope: Scope<'_>) -> Vec<Vec<Part<'_>>> {
    rounds(scope.kinds(), needs)
}

fn service_rounds(scope: Scope<'_>) -> Vec<Vec<Part<'_>>> {
    rounds(scope.all_services(), |service, other| service.dependencies().contains(&other.name))
}

/// Sorts parts into rounds, so that each needs only those of earlier rounds.
fn rounds<'a>(
    mut waiting: Vec<Part<'a>>,
    needs: impl Fn(&Part<'a>, &Part<'a>) -> bool,
) -> Vec<Vec<Part<'a>>> {
    let mut rounds = Vec::new();
    while !waiting.is_empty() {
        let is_free = |part: &Part<'a>| !waiting.iter().any(|other| needs(part, other));
        let (free, rest): (Vec<_>, Vec<_>) = waiting.iter().cloned().partition(is_free);
        assert!(!free.is_empty(), "the parts of a valid file have no cycle");

        rounds.push(free);
        waiting = rest;
    }
    rounds
}
