//! A session: one client of the workload, in a closed loop of random or scripted operations.
//!
//! A session invokes an operation, waits for the completion and for a think time, and continues.
//! After an indeterminate outcome it continues as a new process, since the old operation may still
//! take effect at any time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use checker::{EventKind, Level};
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::{sleep, timeout};

use super::patience::Patience;
use super::record::{ClientId, RunRecorder};
use crate::plan::{Omitted, Plan};
use crate::seed::stream;
use crate::spec::scenario::Scenario;
use crate::workload::{Client, Completion, Function, Generator, Invocation, Operations};

/// Maximum time that a client with a steady rate makes up for, after a slow operation.
const CATCH_UP_MAX: Duration = Duration::from_millis(20);

/// Time after its deadline within which a client must return. A client that takes longer has a bug.
const GRACE: Duration = Duration::from_secs(10);

/// Session of one client with the system.
pub struct Session {
    plan: Plan,
    record: Arc<RunRecorder>,
    client: Box<dyn Client>,
    operations: Operations,
    pub(crate) generator: Box<dyn Generator>,
    /// The keys whose final reads need not be repeated.
    pub(crate) verified_keys: BTreeSet<String>,
    rng: StdRng,
    /// Whether `rng` is that of a fork.
    has_forked: bool,
    client_id: ClientId,
}

impl Session {
    /// Creates a session.
    #[must_use]
    pub fn new(
        operations: &Operations,
        session: u64,
        plan: Plan,
        record: Arc<RunRecorder>,
        client: Box<dyn Client>,
    ) -> Self {
        let scenario = plan.scenario.clone();
        let workload = &scenario.workload;
        Self {
            client: adapted(operations, client, &scenario, &record),
            operations: operations.clone(),
            generator: operations.generator(record.shared.clone(), workload.is_reader(session)),
            rng: stream(plan.seed, "session", session),
            verified_keys: BTreeSet::new(),
            has_forked: false,
            client_id: ClientId { session, process: session },
            plan,
            record,
        }
    }

    /// Number of the session, from 0.
    pub(crate) fn number(&self) -> u64 {
        self.client_id.session
    }

    /// Time since the workload began.
    pub(crate) fn now(&self) -> Duration {
        self.record.now()
    }

    /// How long the end of the run waits.
    pub(crate) fn patience(&self) -> Arc<Patience> {
        self.record.patience.clone()
    }

    /// Number of operations of all sessions.
    pub(crate) fn operations_so_far(&self) -> usize {
        self.record.with_history(|events| events.len().div_ceil(2))
    }

    /// Replaces the client by one that wraps it, outside of every deadline.
    pub(crate) fn wrap_client(self, wrap: impl FnOnce(Box<dyn Client>) -> Box<dyn Client>) -> Self {
        Self { client: wrap(self.client), ..self }
    }

    /// Continues with a new generator, of all kinds of operation.
    pub(crate) fn renew_generator(&mut self) {
        self.generator = self.operations.generator(self.record.shared.clone(), false);
    }

    /// Continues with another client.
    pub(crate) fn reconnect(&mut self, client: Box<dyn Client>) {
        self.client = adapted(&self.operations, client, &self.plan.scenario, &self.record);
    }

    /// Performs operations until the workload is over: those of the script if there is one,
    /// otherwise random ones.
    pub async fn work(&mut self) {
        if self.plan.scenario.workload.script.is_empty() {
            self.draw_operations().await;
        } else {
            self.follow_script().await;
        }
    }

    async fn follow_script(&mut self) {
        let scenario = self.plan.scenario.clone();
        let workload = &scenario.workload;
        let end = workload.duration;
        let session = self.number();

        for step in workload.script.iter().filter(|step| u64::from(step.client) == session) {
            sleep(step.at.saturating_sub(self.now())).await;
            if self.is_over() {
                return;
            }
            self.perform_single(step.function, &step.key, step.level).await;
        }

        sleep(end.saturating_sub(self.now())).await;
    }

    async fn draw_operations(&mut self) {
        let end = self.plan.scenario.workload.duration;
        let is_steady = self.plan.scenario.variant().client().has_steady_rate();
        let has_beat =
            self.plan.scenario.workload.together || self.plan.scenario.workload.burst > 1;
        let mut due = Duration::ZERO;
        let mut rest_of_burst = 0;

        loop {
            self.follow_fork();
            let mut think = self.think_time();
            if rest_of_burst > 0 {
                rest_of_burst -= 1;
                think = Duration::ZERO;
            } else if has_beat {
                rest_of_burst = self.plan.scenario.workload.burst.saturating_sub(1);
                think = self.time_until_beat();
            } else if is_steady {
                // As in Jepsen, the rate counts from one request to the next.
                due = (due + think).max(self.client_time().saturating_sub(CATCH_UP_MAX));
                think = due.saturating_sub(self.client_time());
            }
            let pause = self.generator.pause(&mut self.rng);
            think = self.under_load(think) + pause;
            if !has_beat && let Some(rest) = self.think_until_fork(think, pause).await {
                think = rest;
                due = self.plan.scenario.workload.load.client_time(self.now() + rest);
            }

            self.record.sleep_in_workload(think.min(end.saturating_sub(self.now()))).await;
            if self.is_over() || self.record.has_ended_early() {
                return;
            }

            // A skipped operation is drawn, too, so that the later ones stay the same.
            let invocation = self.draw();
            if self.record.shared.breakdown().is_some() {
                return;
            }
            if self.now() < self.plan.scenario.workload.skip {
                continue;
            }
            self.perform(&invocation).await;
            self.follow_up().await;
        }
    }

    /// The time on the clock that follows the `load`.
    fn client_time(&self) -> Duration {
        self.plan.scenario.workload.load.client_time(self.now())
    }

    /// How long a pause on that clock lasts.
    fn under_load(&self, pause: Duration) -> Duration {
        let workload = &self.plan.scenario.workload;
        let now = self.now();
        let end = workload.load.run_time(workload.load.client_time(now) + pause);
        end.unwrap_or(workload.duration).saturating_sub(now)
    }

    /// Whether the time for the operations of the workload is over.
    fn is_over(&self) -> bool {
        let now = self.now();
        now >= self.plan.scenario.workload.duration || self.plan.omits(Omitted::Operations, now)
    }

    /// Changes to another random stream once the run has reached its fork.
    fn follow_fork(&mut self) {
        if let Some(fork) = self.plan.fork
            && !self.has_forked
            && fork.at <= self.now()
        {
            self.rng = stream(fork.salt, "session", self.number());
            self.has_forked = true;
        }
    }

    /// If the run forks within a wait, sleeps until then, and draws the rest of it anew. The
    /// generator's `pause` stays. Otherwise a request would be certain long before it is sent.
    async fn think_until_fork(&mut self, wait: Duration, pause: Duration) -> Option<Duration> {
        let fork = self.plan.fork.filter(|_| !self.has_forked)?;
        let until_fork = fork.at.saturating_sub(self.now());
        if wait <= until_fork || self.plan.scenario.workload.duration <= fork.at {
            return None;
        }
        self.record.sleep_in_workload(until_fork).await;
        self.follow_fork();

        // The rest of an evenly distributed time is distributed like the shorter of two.
        let rest = self.think_time().min(self.think_time());
        Some(self.under_load(rest) + pause.saturating_sub(until_fork))
    }

    /// Performs the operation that belongs to the last one, if there is one.
    pub(crate) async fn follow_up(&mut self) {
        if let Some(invocation) = self.generator.follow_up() {
            self.perform(&invocation).await;
        }
    }

    /// Returns a time between zero and twice the mean, evenly distributed, so that clients are not
    /// synchronized.
    fn think_time(&mut self) -> Duration {
        let mean = 1.0 / self.plan.scenario.workload.ops_per_second;
        Duration::from_secs_f64(self.rng.random_range(0.0..=2.0 * mean))
    }

    /// The time until the next of the moments at which all idle clients send.
    fn time_until_beat(&self) -> Duration {
        let workload = &self.plan.scenario.workload;
        let period = Duration::from_secs_f64(f64::from(workload.burst) / workload.ops_per_second);
        let since_last_ns = self.client_time().as_nanos() % period.as_nanos();
        period - Duration::from_nanos(since_last_ns as u64)
    }

    /// Performs a single operation on a register.
    ///
    /// # Panics
    /// If the workload has no scripts.
    pub async fn perform_single(&mut self, function: Function, key: &str, level: Option<Level>) {
        let invocation = self.generator.scripted(function, key, level);
        self.perform(&invocation.expect("only a workload with scripts gets one")).await;
    }

    /// Draws the next operation.
    pub(crate) fn draw(&mut self) -> Invocation {
        self.follow_fork();
        self.generator.next(&mut self.rng)
    }

    /// Performs an operation, and leaves it out of the history.
    pub(crate) async fn perform_unrecorded(&mut self, invocation: &Invocation) -> Completion {
        self.client.prepare().await;
        let completion = self.client.invoke(invocation).await;
        self.generator.observe(invocation, &completion);
        completion
    }

    /// Performs and records an operation. Returns its outcome and its result.
    pub(crate) async fn perform(&mut self, invocation: &Invocation) -> Completion {
        self.client.prepare().await;
        self.record.invoke(self.client_id, invocation);
        let completion = self.client.invoke(invocation).await;
        self.generator.observe(invocation, &completion);
        self.record.complete(self.client_id, invocation, &completion);

        // With this step, no two sessions ever use the same process number.
        if completion.kind == EventKind::Info {
            self.client_id.process += self.plan.scenario.sessions().count();
        }
        completion
    }
}

/// Gives a client its deadline, and fits it to the workload.
fn adapted(
    operations: &Operations,
    client: Box<dyn Client>,
    scenario: &Scenario,
    record: &RunRecorder,
) -> Box<dyn Client> {
    let client = Box::new(DeadlineGuard { client, deadline: scenario.workload.deadline });
    operations.adapt(client, &record.shared)
}

/// A client that panics instead of missing its deadline.
struct DeadlineGuard {
    client: Box<dyn Client>,
    deadline: Duration,
}

#[async_trait::async_trait]
impl Client for DeadlineGuard {
    async fn prepare(&mut self) {
        self.client.prepare().await;
    }

    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        timeout(self.deadline + GRACE, self.client.invoke(invocation))
            .await
            .expect("a client answers at its deadline at the latest")
    }
}
