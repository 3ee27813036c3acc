//! The commands of a system file in the course of a run: its start, its actions, and its end.

mod actions;

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use checker::{EventKind, NodeEvent, NodeEventKind};
use futures::future::join_all;
use testbed::cluster::patience::Wait;
use testbed::cluster::record::RunRecorder;
use testbed::cluster::{Cluster as _, Endpoint};
use testbed::plan::Goal;
use testbed::run::result::{ClaimSource, Failure, Kind, RunResult};
use testbed::run::{Ending, Run};
use testbed::spec::scenario::Scenario;
use testbed::spec::system::{Probe, Role, Serves, Template};
use testbed::workload::Function;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::events::{self, EventTail, InvalidEvent};
use super::probe::{Output, Prober, RETRY_AFTER, Setup};
use super::{ServerCluster, command};
use crate::client::Mapping;
use crate::client::{self, Alarm};
use crate::error::{Error, NotYet, cannot_start, of_host};
use crate::host::clock::number_from_one;
use crate::host::launch::{Launch, Process, Purpose};
use crate::host::layout::Layout;
use crate::host::{Hardware, Hosts, assertions, data};

/// Shortest delay before the probe `settled` is run again. It does some waiting by itself.
const SETTLE_AGAIN_AFTER: Duration = Duration::from_secs(2);

/// Waits until the probe `ready` succeeds, or else an operation through each node that should
/// serve.
pub(crate) async fn wait_until_ready(prober: Prober<'_>, alarm: Alarm) -> Result<(), Error> {
    let scope = prober.layout.scenario().topology().scope();
    prober.wait_for_kinds(scope).await?;
    prober.wait_for_containers(&scope.parts()).await?;

    match &prober.layout.system().probe.ready {
        Some(ready) => {
            let hosts = Layout::hosts_of_probe(scope, ready, scope.serving());
            prober.wait(Some(ready), || prober.is_ready(ready, hosts.clone())).await
        }
        None if scope.nodes().is_empty() => Ok(()),
        None if !client_shows_readiness(prober.layout.scenario()) => {
            let since = Instant::now();
            prober.wait(None, || command::listens(&**prober.hosts, since)).await
        }
        None => {
            let waiting = Mutex::new(scope.serving());
            prober.wait(None, || serves(prober.hosts, &alarm, &waiting)).await
        }
    }
}

/// Whether an operation of the system's client can show that a new cluster is ready. For a
/// command, that is one on a register.
fn client_shows_readiness(scenario: &Scenario) -> bool {
    let system = scenario.variant();
    let client = system.client();
    let requests = scenario.client_capabilities();
    let has_registers = requests.has(Function::READ)
        && requests.has(Function::WRITE)
        && (client.builtin.is_some() || system.workload.is_none());
    system.has_client() && (scenario.command().is_none() || has_registers)
}

/// Tries an operation through each node that has served none yet. They need not succeed at the same
/// time: in a database, they conflict.
async fn serves(
    hosts: &Arc<dyn Hosts>,
    alarm: &Alarm,
    waiting: &Mutex<Vec<Endpoint>>,
) -> Result<(), NotYet> {
    let layout = hosts.layout();
    let scenario = layout.scenario();
    let mut waiting = waiting.lock().await;

    let attempts = waiting.iter().map(|&node| async move {
        let mut client = client::new(hosts, u64::from(scenario.workload.clients), node, alarm);
        client.prepare().await;
        (
            node,
            client.invoke(&scenario.workload.kind.readiness(&scenario.client_capabilities())).await,
        )
    });
    let mut failed = join_all(attempts).await;
    failed.retain(|(_, completion)| completion.kind != EventKind::Ok);

    // If followers refuse, one answer speaks for its whole shard.
    if layout.system().client().serves == Some(Serves::Leader) {
        let silent: Vec<Endpoint> = failed.iter().map(|(node, _)| *node).collect();
        for members in scenario.topology().scope().fixed_shards() {
            let mut asked = members.iter().take(scenario.topology().serving_nodes().into());
            if asked.any(|member| !silent.contains(member)) {
                failed.retain(|(node, _)| !members.contains(node));
            }
        }
    }
    *waiting = failed.iter().map(|(node, _)| *node).collect();

    if let Some(why) = alarm.reason() {
        return Err(NotYet::Broken { why });
    }
    if let Some((node, completion)) = failed.into_iter().next() {
        return Err(NotYet::Operation { node, why: completion.error.unwrap_or_default() });
    }
    Ok(())
}

/// A cluster as its backend sees it.
pub(crate) trait Phases {
    /// Starts the cluster, and takes it through the phases of a run. `stop` is first polled when
    /// the workload begins, and ends the run early if it completes.
    async fn run(self: &Arc<Self>, setup: Setup, stop: impl Future<Output = ()>) -> RunResult;

    /// Runs the probe of the role `leader`, as the last act of a replay.
    async fn ask_leaders(&self) {}

    /// Completes the result of a run whose tasks have ended, with the logs and the data.
    fn complete(&self, result: &mut RunResult);
}

impl Phases for ServerCluster {
    async fn run(self: &Arc<Self>, setup: Setup, stop: impl Future<Output = ()>) -> RunResult {
        self.supervised(self.run_phases(setup, stop)).await
    }

    async fn ask_leaders(&self) {
        self.ask_all(ClaimSource::Replay).await;
    }

    fn complete(&self, result: &mut RunResult) {
        result.claims.append(&mut self.state().answers.claims);
        result.failovers_of_services.append(&mut self.state().roles.failovers);
        result.artifacts = self.artifacts();
        if result.has_contact == Some(false) && self.layout().scenario().command().is_none() {
            // No backend follows what a client sends over a Unix socket.
            result.has_contact.take_if(|_| data::has_socket(self.layout().sandbox().dir()));
        }
        result.restarted = self.describe_restarted();
        self.complete_without_logs(result);
    }
}

impl ServerCluster {
    async fn run_phases(
        self: &Arc<Self>,
        setup: Setup,
        stop: impl Future<Output = ()>,
    ) -> RunResult {
        if let Err(error) = self.with_crashes(self.start(setup)).await {
            let failure = self.failure_to_start(error);
            return RunResult { events: self.drain(), ..RunResult::failed(failure) };
        }

        let plan = self.layout().plan();
        let first = Run::first_command(plan.clone(), self.clone(), self.clone());
        if let Some(failed) = first.await {
            return failed;
        }

        self.find_leaders_of_services().await;
        let mut run = Run::begin_with_clients(plan.clone(), self.clone()).await;
        self.note_workload(run.record.now());
        run.aside = self.hosts.hardware().map(Hardware::aside);
        self.state().answers.begin();
        let packets_before = self.hosts.packets_of_clients();
        if self.hosts.is_virtual() {
            self.layout().note_given_files(Endpoint::Clients); // `bootstrap` may have added some.
        }
        let phases = async {
            run.workload(self.clone()).await;
            run.final_checks(&**self).await;

            let wants_verdict = matches!(plan.goal, Goal::Verdict | Goal::Estimate);
            if wants_verdict && run.failures.is_empty() && plan.scenario.promises().must_recover() {
                run.failures.extend(self.watch_restarted(&run.record).await.err());
            }
        };
        let broken = tokio::select! {
            biased;
            () = stop => return run.stop(self.messages()),
            failure = self.broken() => Some(failure),
            () = phases => None,
            () = self.poll_leaders() => None,
        };

        let mapping = self.alarm.http.assess(broken.is_none());
        if let Mapping::Wrong(what) = mapping {
            let failures = vec![Failure::new(Kind::BadWorkload, what)];
            return RunResult { failures, ..run.finish(Default::default(), self.messages()) };
        }

        // A broken process ends the run immediately, and may explain the other failures.
        let exited = match broken {
            Some(failure) => {
                let others = self.crashes_beside(&failure).await;
                run.failures.splice(..0, [failure].into_iter().chain(others));
                Default::default()
            }
            None => {
                run.failures.append(&mut self.state().shutdown_crashes);
                run.failures.extend(self.state().unclear_shutdown.take());
                run.failures.extend(self.alarm.http.unclear_reply());
                self.exited_for_good().await
            }
        };
        self.explain(&mut run.failures);
        RunResult {
            needs_control: mapping == Mapping::Doubtful,
            has_contact: self.hosts.packets_of_clients().map(|now| Some(now) > packets_before),
            ..run.finish(exited, self.messages())
        }
    }

    /// The hosts that are down at the end of a run. Those that would be started again are recorded
    /// among the exits.
    async fn exited_for_good(&self) -> BTreeMap<Endpoint, String> {
        let mut exited = BTreeMap::new();
        for (host, state) in self.call(|hosts| hosts.states()).await {
            if !self.will_restart(host, &state) {
                let is_new = !self.state().exits.has(host);
                exited.extend(state.ended.filter(|_| is_new).map(|how| (host, how)));
            } else if !self.state().faulty.contains(&host) {
                self.note_exit(host, &state);
            }
        }

        for host in self.unstable().await.into_keys() {
            self.state().exits.note_stays_down(host);
        }
        exited
    }

    /// Adds the assertions and the data to a result, and numbers its events.
    pub(crate) fn complete_without_logs(&self, result: &mut RunResult) {
        let layout = self.layout();
        let shortage =
            || self.resources.shortage(layout.sandbox().dir(), layout.has_seen_sigkill());
        result.shortage = result.shortage.take().or_else(shortage);

        self.complete_exits(result);
        result.assertions = assertions::collect(self.layout());
        result.failures.extend(self.state().missed.failure(&*self.hosts, self.disks()));
        result.interference = result.interference.take().or_else(|| self.hosts.interference());
        self.hosts.export_outputs(result);
        result.notes.extend(self.state().missed.hint_of_scratch(self.layout()));
        if let Some(disks) = self.disks() {
            result.notes.extend(super::reach::hint_of_misplaced_data(self.layout(), disks));
        }

        let is_aborted = result
            .failures
            .iter()
            .any(|failure| matches!(failure.kind, Kind::Interrupted | Kind::NeedsRealTime));
        if let Some(parent) = &self.layout().scenario().sut.keep_data_in
            && !is_aborted
        {
            result.data = data::keep(parent, |dir| self.copy_data(dir));
        }

        number_from_one(result);
    }

    /// Starts all processes, and waits until the cluster is ready.
    pub(crate) async fn start(&self, setup: Setup) -> Result<(), Error> {
        let layout = self.layout();
        let prober = self.prober();
        prober.start_hosts(setup).await?;

        for (number, observer) in (1..).zip(&layout.system().observer) {
            let name = observer.name.clone().unwrap_or_else(|| format!("observer-{number}"));
            let printed = layout.observed(number);
            let process =
                self.spawn_observer(&name, &observer.run, &printed).map_err(cannot_start(&name))?;
            self.state().observers.push(process);
            self.state().tails.push(EventTail::new(printed, None));
        }

        wait_until_ready(prober, self.alarm.clone()).await?;
        if let Some(role) = layout.system().roles.get("leader") {
            let probe = if let Role::Probe(probe) = role { Some(probe) } else { None };
            prober.wait(probe, || self.all_shards_have_leaders()).await?;
        }
        prober.wait(None, || client::rehearse(&self.hosts, &self.alarm)).await?;

        // A server in the background answers its probes, and would then count as crashed. So would
        // a worker or a service whose program is missing, if nothing has waited for it.
        let serving = layout.scenario().topology().scope().serving();
        for (host, state) in self.hosts.states() {
            let was_awaited = serving.contains(&host) && !layout.has_image(host);
            let is_mistake = !state.restarts && (state.has_detached || !was_awaited);
            if let Some(how) = state.ended.filter(|_| is_mistake) {
                let how = how + &super::diagnosis::of_exited(&*self.hosts, host);
                return Err(Error::Exited { host, how });
            }
        }
        Ok(())
    }

    fn spawn_observer(
        &self,
        name: &str,
        command: &Template,
        stdout: &Path,
    ) -> io::Result<Box<dyn Process>> {
        let layout = self.layout();
        let launch = Launch {
            script: layout.render(command, Endpoint::Clients, &[]).into(),
            purpose: Purpose::Helper { stdout: layout.sandbox().append(stdout)? },
            log: layout.sandbox().append(&layout.log(Endpoint::Clients, Some(name)))?,
        };
        self.prober().hosts.spawn(Endpoint::Clients, launch)
    }

    async fn all_shards_have_leaders(&self) -> Result<(), NotYet> {
        for shard in 0..self.layout().scenario().topology().scope().fixed_shard_count() {
            self.holders("leader", shard).await?;
        }
        Ok(())
    }

    /// Waits until a shard has a leader again after the last fault.
    async fn wait_for_leader(&self, shard: u16, wait: &Wait<'_>) -> Result<Option<u64>, Failure> {
        loop {
            match self.holders("leader", shard).await {
                Ok(leaders) => return Ok(leaders.first().copied()),
                Err(_) if !wait.is_over() => wait.pause(RETRY_AFTER).await,
                Err(why) => {
                    let what = format!("until recovery_timeout after the last fault, {why}");
                    return Err(Failure::new(Kind::Unfinished, what));
                }
            }
        }
    }

    /// The events that a command has printed. Its stderr is added to the logs.
    fn events_of(
        &self,
        name: &str,
        host: Endpoint,
        output: &Output,
    ) -> Result<Vec<NodeEvent>, InvalidEvent> {
        if let Ok(mut log) =
            self.layout().sandbox().append(&self.layout().log(Endpoint::Clients, Some(name)))
        {
            let _ = log.write_all(output.stderr.as_bytes());
        }

        events::objects(&output.stdout)
            .filter(|fields| fields.contains_key("event"))
            .map(|fields| events::parse(fields, host.node(), &*self.clock))
            .collect::<Result<_, _>>()
            .map_err(|error| InvalidEvent::Printed { command: name.to_owned(), error })
    }

    /// Runs a probe at the end of a run. Returns its events, and its first failure.
    async fn run_final_probe(
        &self,
        name: &str,
        probe: Option<&Probe>,
    ) -> (Vec<NodeEvent>, Option<Failure>) {
        let Some(probe) = probe else { return (Vec::new(), None) };
        let scope = self.layout().scenario().topology().scope();
        let mut hosts = Layout::hosts_of_probe(scope, probe, scope.serving());
        hosts.retain(|host| !host.node().is_some_and(|node| self.state().lost.contains(&node)));
        let outputs =
            join_all(hosts.iter().map(|host| self.prober().ask_at_end(probe, *host))).await;

        let mut events = Vec::new();
        let mut failure = None;
        for (host, output) in hosts.into_iter().zip(outputs) {
            match self.events_of(name, host, &output) {
                Ok(printed) => events.extend(printed),
                Err(error) => self.alarm.raise(error),
            }

            // A probe that hangs or cannot run has not found a defect of the system.
            let what = format!("the probe `{name}`{} fails: {}", of_host(host), output.how);
            if output.is_late || output.lacks_program() {
                self.alarm.raise(&what);
                failure.get_or_insert(Failure::new(Kind::Broken, what));
            } else if !output.is_ok() {
                failure.get_or_insert(Failure::new(Kind::Operator, what));
            }
        }
        (events, failure)
    }
}

#[async_trait]
impl Ending for ServerCluster {
    async fn settle(&self, record: &RunRecorder) -> Result<Vec<(u32, String)>, Failure> {
        self.state().lost = record.lost();

        let system = self.layout().system();
        let scenario = self.layout().scenario();
        if !scenario.faults.is_empty() && self.layout().plan().goal != Goal::NextWrite {
            sleep(system.settle_time()).await;
        }

        let wait = record.patience.wait();
        self.wait_until_stable(&wait).await?;
        if !scenario.faults.is_empty() {
            self.wait_until_healthy(&wait).await?;
        }

        let events = loop {
            match self.run_final_probe("settled", system.probe.settled.as_ref()).await {
                (events, None) => break events,
                (_, Some(Failure { kind: Kind::Operator, .. })) if !wait.is_over() => {
                    wait.pause(SETTLE_AGAIN_AFTER).await
                }
                (_, Some(failure)) => return Err(failure),
            }
        };

        // An old leader may still answer with data that is about to be dropped.
        if system.roles.get("leader").is_some() {
            let wait = record.patience.wait();
            for shard in 0..scenario.topology().scope().fixed_shard_count() {
                let leader = self.wait_for_leader(shard, &wait).await?;
                self.state().last_leaders.push(leader);
            }
        }

        let probes: Vec<_> = events.iter().filter_map(probe_key).collect();
        Ok(if probes.is_empty() { vec![(0, "probe".to_owned())] } else { probes })
    }

    async fn has_new_leader(&self) -> bool {
        let mut has_changed = false;
        for shard in 0..self.layout().scenario().topology().scope().fixed_shard_count() {
            if let Ok(leaders) = self.holders("leader", shard).await
                && let Some(&leader) = leaders.first()
                && let Some(known) = self.state().last_leaders.get_mut(usize::from(shard))
            {
                has_changed |= known.replace(leader) != Some(leader);
            }
        }
        has_changed
    }

    async fn inspect(&self, record: &RunRecorder, _has_recovered: bool) -> Vec<Failure> {
        self.find_leaders_of_services().await;

        let (events, failure) =
            self.run_final_probe("final", self.layout().system().probe.last.as_ref()).await;
        for event in events {
            record.note(event.node, event.kind);
        }
        failure.into_iter().collect()
    }
}

/// The shard and the key of an event `key`, by which the probe `settled` names a key of a shard.
fn probe_key(event: &NodeEvent) -> Option<(u32, String)> {
    let NodeEventKind::Other { kind, fields } = &event.kind else { return None };
    if kind != "key" {
        return None;
    }

    let shard = fields.get("shard")?.as_u64()?.try_into().ok()?;
    let key = fields.get("key")?.as_str()?;
    Some((shard, key.to_owned()))
}
