//! One run, from the first operation to the last. Every backend calls its phases in this order:
//!
//! ```text
//!  begin           workload                          final_checks                   finish
//!    │  clients and nemesis side by side │ settle, probes, final reads, inspection    │
//! ───┼───────────────────────────────────┼────────────────────────────────────────────┼──
//!                                    all healed
//! ```
//!
//! [`runner`] then gathers the [`facts`] about what the run has recorded, and [`assess`] finds its
//! symptoms.
//!
//! The two large phases return boxed futures. An `async fn` is compiled in each crate that awaits
//! it, so the simulator's build would spend time on optimizing the whole nemesis.

pub mod assertions;
pub mod assess;
pub mod backend;
mod cause;
pub mod commands;
pub mod cost;
mod deadline;
pub mod effect;
mod elections;
mod ending;
pub mod facts;
mod invariants;
mod majority;
pub mod observer;
mod progress;
mod promises;
mod quiet;
pub mod redaction;
pub mod repeat;
pub mod result;
pub mod runner;
pub mod stacks;
mod standard;
pub mod statistics;
pub mod subject;
mod traffic;
pub mod until;
pub mod variables;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use self::backend::Backend;
use self::commands::Commands;
pub use self::ending::Ending;
use self::ending::FinalPhase;
use self::invariants::Invariant;
use crate::cluster::messages::Message;
use crate::cluster::record::{Counts, RunRecorder};
use crate::cluster::session::Session;
use crate::cluster::{Cluster, Endpoint, TestCase};
use crate::nemesis::{Actions, FaultResult, Nemesis, clients};
use crate::plan::{Goal, Plan};
use crate::run::result::{
    Excuse, Exit, Failure, Kind, LastCommand, RunResult, Sequel, Shortfall, Span, Status, Symptom,
};
use crate::units::nanoseconds;
use crate::workload::{Client, Operations, WorkloadKind};

/// The backend for other plans. They run on clusters of their own, while no time passes in the
/// present run.
pub type Aside = &'static dyn Backend;

/// A run in progress.
pub struct Run {
    /// Its plan.
    pub plan: Plan,
    /// Its recorder.
    pub record: Arc<RunRecorder>,
    /// What has gone wrong so far.
    pub failures: Vec<Failure>,
    /// How to make a control run, if the backend can.
    pub aside: Option<Aside>,
    /// The failures that do not count, and why. They keep no phase from taking place.
    excused: Vec<Failure>,
    excuses: Vec<Excuse>,
    cluster: Arc<dyn Cluster>,
    /// The clients that are ready, until their sessions begin.
    ready: BTreeMap<u64, Box<dyn Client>>,
    /// The sessions whose streams stay open for the final checks.
    watchers: Arc<Mutex<Vec<Session>>>,
    /// Operations that were `ok` before the final checks.
    counts: Option<Counts>,
    /// Hosts that may stop, because their data is damaged.
    damaged: BTreeSet<Endpoint>,
    /// The tests that the commands have reported.
    tests: Vec<TestCase>,
    last_command: LastCommand,
    /// Faults that began late.
    notes: Vec<String>,
    /// What is known about data that the final reads lack.
    shortfall: Mutex<Option<Shortfall>>,
}

impl Run {
    /// Begins a run on a cluster that is ready. All recorded times are relative to here.
    #[must_use]
    pub fn begin(plan: Plan, cluster: Arc<dyn Cluster>) -> Self {
        let record = RunRecorder::begin(cluster.clone(), &plan);
        Self {
            plan,
            record,
            failures: Vec::new(),
            aside: None,
            excused: Vec::new(),
            excuses: Vec::new(),
            cluster,
            ready: BTreeMap::new(),
            watchers: Arc::default(),
            counts: None,
            tests: Vec::new(),
            last_command: LastCommand::default(),
            damaged: BTreeSet::new(),
            notes: Vec::new(),
            shortfall: Mutex::default(),
        }
    }

    /// Begins a run once all its clients are ready. Otherwise a fault could be over before a client
    /// that is slow to start has sent its first request.
    pub async fn begin_with_clients(plan: Plan, cluster: Arc<dyn Cluster>) -> Self {
        if plan.scenario.command().is_some() {
            return Self::begin(plan, cluster);
        }

        let sessions = 0..u64::from(plan.scenario.workload.clients);
        let mut ready: BTreeMap<_, _> =
            sessions.map(|number| (number, cluster.client(number))).collect();
        join_all(ready.values_mut().map(|client| client.prepare())).await;
        Self { ready, ..Self::begin(plan, cluster) }
    }

    /// Runs the `first_` command of a test template. The clock of the faults starts after it, so it
    /// is a run of its own. Returns the result of that run if it has failed.
    pub async fn first_command(
        plan: Plan,
        cluster: Arc<dyn Cluster>,
        actions: Arc<dyn Actions>,
    ) -> Option<RunResult> {
        let first = plan.scenario.templates()?.timeline(plan.seed).first.as_ref()?;
        let mut run = Self::begin(plan.clone(), cluster.clone());
        let nemesis = Nemesis::new(plan.clone(), cluster.clone(), run.record.clone(), actions);

        let commands = Commands::new(&plan.scenario, &*cluster, &nemesis, Vec::new());
        run.failures = commands.run_first(&first.path).await;
        if run.failures.is_empty() {
            return None;
        }
        Some(run.finish(cluster.exited().await, Vec::new()))
    }

    /// Creates the session of a number.
    #[must_use]
    pub fn session(
        &self,
        operations: &Operations,
        session: u64,
        client: Box<dyn Client>,
    ) -> Session {
        Session::new(operations, session, self.plan.clone(), self.record.clone(), client)
    }

    /// Runs the clients and the nemesis at the same time. When this returns, all faults that have
    /// an end are healed.
    pub fn workload(&mut self, actions: Arc<dyn Actions>) -> BoxFuture<'_, ()> {
        Box::pin(self.run_workload(actions))
    }

    async fn run_workload(&mut self, actions: Arc<dyn Actions>) {
        let scenario = self.plan.scenario.clone();
        let cluster = self.cluster.clone();
        let nemesis = Nemesis::new(self.plan.clone(), cluster, self.record.clone(), actions);
        nemesis.begin().await;
        if self.plan.goal == Goal::NextLeader {
            return nemesis.replace_leader(0).await;
        }

        let faults: Vec<_> = (0..scenario.faults.len())
            .map(|index| tokio::spawn(nemesis.clone().run(index)))
            .collect();

        match &scenario.workload.kind {
            WorkloadKind::Operations(operations) => {
                self.run_sessions(operations, &nemesis, faults).await
            }
            WorkloadKind::Command(command) => {
                let cluster = self.cluster.clone();
                let commands = Commands::new(&scenario, &*cluster, &nemesis, faults);
                commands.drive(command, &self.plan, self.aside).await;
                self.tests = commands.take_tests();
                self.last_command = commands.take_last();
                self.notes = commands.take_notes();
                for failure in commands.take_fragile() {
                    self.excuse(failure, Span::ALL, commands::FRAGILE);
                }
                self.failures.extend(commands.finish().await);
            }
        }
        self.notes.extend(nemesis.notes());
        self.damaged = nemesis.damaged().await;
    }

    /// Runs the sessions until the workload is over, and waits for the tasks of the faults.
    async fn run_sessions(
        &mut self,
        operations: &Operations,
        nemesis: &Nemesis,
        faults: Vec<JoinHandle<FaultResult>>,
    ) {
        let scenario = self.plan.scenario.clone();
        let mut sessions = Vec::new();
        for session in 0..u64::from(scenario.workload.clients) {
            let cluster = self.cluster.clone();
            let connect = move || cluster.client(session);
            let client = self.ready.remove(&session).unwrap_or_else(&connect);
            let create = |client| self.session(operations, session, client);
            let mut worker = nemesis.session(client, connect, create);

            let watchers = self.watchers.clone();
            let has_faults = !scenario.faults.is_empty();
            let work = Box::pin(async move {
                worker.work().await;
                if has_faults && worker.generator.catch_up().is_some() {
                    watchers.lock().push(worker);
                }
            });
            sessions.push(self.cluster.spawn(session, work).await);
        }

        quiet::end_when_recovered(&scenario, &self.record, &faults).await;
        for session in sessions {
            session.await.expect("a session does not panic");
        }

        let mut results = Vec::new();
        for fault in faults {
            results.push(fault.await.expect("the nemesis does not panic"));
        }

        self.failures.extend(effect::failures(&scenario, nemesis, results));
        self.failures.extend(traffic::too_few(&scenario, self.record.counts()));
    }

    /// Lets the system recover, and reads all its data.
    pub fn final_checks<'a>(&'a mut self, ending: &'a dyn Ending) -> BoxFuture<'a, ()> {
        Box::pin(self.run_final_checks(ending))
    }

    async fn run_final_checks(&mut self, ending: &dyn Ending) {
        self.counts = Some(self.record.counts());
        if self.failures.iter().any(Failure::is_of_command) {
            return; // The stacks of a hang are those of this moment.
        }
        if self.plan.goal == Goal::NextLeader {
            return;
        }

        let phase = FinalPhase {
            plan: &self.plan,
            record: &self.record,
            cluster: &*self.cluster,
            ending,
            damaged: &self.damaged,
            shortfall: &self.shortfall,
        };
        let watchers = std::mem::take(&mut *self.watchers.lock());
        let mut failures = phase.run(watchers).await;

        // If the scenario does not expect recovery, only the verdict on that guarantee counts.
        let scenario = self.plan.scenario.clone();
        if !scenario.promises().must_recover() {
            let now = nanoseconds(self.record.now());
            let span = Span { from: now, to: Some(now) };
            for failure in failures.extract_if(.., |one| !one.decides_answers_again(&scenario)) {
                let reason = "the scenario does not expect the system to recover";
                self.excuse(Failure { time: Some(now), ..failure }, span, reason);
            }
        }
        let has_recovered = failures.is_empty() && self.failures.iter().all(Failure::is_vacuous);
        self.failures.extend(failures);

        let is_control =
            matches!(self.plan.goal, Goal::NextWrite | Goal::Leftovers | Goal::LeftoversOnDisk);
        if has_recovered && !is_control {
            self.check_invariants().await;
        }
    }

    /// Checks the invariants of all hosts that should run.
    async fn check_invariants(&mut self) {
        let scenario = self.plan.scenario.clone();
        let lost = self.record.lost();

        for invariant in invariants::of(&scenario) {
            let Invariant { name, host, .. } = invariant;
            if host.node().is_some_and(|id| lost.contains(&id)) {
                self.notes.push(format!("the invariant {name} is not checked on the lost {host}"));
                continue;
            }
            match invariant.check(&*self.cluster, &self.record).await {
                Ok(()) => self.notes.push(format!("the invariant {name} holds on {host}")),
                Err(failure) if self.damaged.contains(&host) => {
                    self.excuse(failure, Span::ALL, "a fault has damaged the data of its host");
                }
                Err(failure) => self.failures.push(failure),
            }
        }
    }

    /// Records a failure together with its excuse.
    fn excuse(&mut self, failure: Failure, span: Span, reason: &str) {
        self.excuses.push(Symptom::Failed(failure.clone()).excuse(span, reason));
        self.excused.push(failure);
    }

    /// Ends the run before its phases are over. The result has what has happened so far, and no
    /// failures, since most would only say that the rest is missing.
    #[must_use]
    pub fn stop(self, messages: Vec<Message>) -> RunResult {
        let stopped_at = Some(self.record.now());
        RunResult { stopped_at, failures: Vec::new(), ..self.finish(BTreeMap::new(), messages) }
    }

    /// Ends the run. `exited` lists the hosts that stopped on their own. The times of `messages`
    /// are relative to the start of the cluster.
    #[must_use]
    pub fn finish(
        mut self,
        exited: BTreeMap<Endpoint, String>,
        messages: Vec<Message>,
    ) -> RunResult {
        if let Some(breakdown) = self.record.shared.breakdown() {
            return RunResult::failed(breakdown.into());
        }

        // It may refuse its data, but the nodes that need it fail for no reason of their own.
        for (host, why) in exited.iter().filter(|(host, _)| host.node().is_none()) {
            if self.damaged.contains(host) {
                self.notes.push(format!("{host} does not run on its damaged data: {why}"));
            }
        }

        // A stopped node or a broken invariant explains the other failures, so it comes first.
        let (refusals, stopped): (Vec<_>, Vec<_>) =
            exited.into_iter().partition(|(host, _)| self.damaged.contains(host));
        let stopped = stopped.into_iter().map(|(host, how)| Failure::stopped(host, how));
        let violation = self.record.violation().map(|what| Failure::new(Kind::Invariant, what));
        self.failures.splice(..0, stopped.chain(violation));
        let exits = refusals.into_iter().map(|(host, how)| self.refusal(host, how)).collect();

        let counts = self.counts.unwrap_or_else(|| self.record.counts());
        let (mut history, events) = self.record.finish();
        clients::separate_sessions(&mut history);
        self.failures.extend(promises::check(&self.plan.scenario, &self.record, &history, &events));
        self.failures.extend(effect::without_traffic(&self.plan.scenario, &history, &events));
        self.failures.extend(traffic::stall(&self.plan.scenario, &history, &events));
        self.failures.append(&mut self.excused);

        RunResult {
            notes: self.notes,
            shortfall: self.shortfall.into_inner(),
            waited: self.record.patience.longest_wait(),
            tests: self.tests,
            last_command: self.last_command,
            history,
            events,
            messages: self.record.align(messages),
            ok_reads: counts.reads,
            ok_writes: counts.writes,
            failures: self.failures,
            exits,
            excuses: self.excuses,
            ..RunResult::default()
        }
    }

    /// Excuses a host that is down at the end, since it has found its data damaged.
    fn refusal(&mut self, host: Endpoint, detail: String) -> Exit {
        let time = nanoseconds(self.record.now());
        let span = Span { from: time, to: Some(time) };
        self.excuses.extend(Excuse::of_any_end(host, span, "a fault has damaged its data"));

        Exit {
            host,
            started: 0,
            time,
            status: Status::Error,
            sequel: Sequel::Nothing,
            stays_down: false,
            detail,
        }
    }
}
