//! One run, from the first operation to the last. A backend calls its phases in this order:
//!
//! ```text
//!  begin           workload                                  final_checks                     finish
//!    │  clients and nemesis side by side │ all healed, settle, probes, final reads, inspect │
//! ───┼───────────────────────────────────┼──────────────────────────────────────────────────┼──
//! ```
//!
//! The final checks make losses visible. A write to each shard, until it is `ok`, shows that the
//! shard works again. One read of each key then shows the remaining values.

pub mod backend;
mod cause;
mod promises;
pub mod repeat;
pub mod result;
pub mod runner;
pub mod statistics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use checker::NodeEventKind;
use futures::future::join_all;
use rand::seq::SliceRandom as _;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::cluster::messages::Message;
use crate::cluster::record::{Counts, RunRecorder};
use crate::cluster::{Client, Cluster};
use crate::nemesis::{Actions, Nemesis, clients, effect};
use crate::run::result::{Failure, RunResult};
use crate::seed::stream;
use crate::spec::scenario::{Scenario, WorkloadKind};
use crate::units::nanoseconds;
use crate::workload::{RETRY_AFTER, Session};

/// A run in progress.
pub struct Run {
    /// Its scenario.
    pub scenario: Arc<Scenario>,
    /// Its recorder.
    pub record: Arc<RunRecorder>,
    /// What has gone wrong so far.
    pub failures: Vec<Failure>,
    cluster: Arc<dyn Cluster>,
    seed: u64,
    /// Operations that were `ok` before the final checks.
    counts: Option<Counts>,
    /// Nodes that may stop, because their data is damaged.
    damaged: BTreeSet<u64>,
    /// Faults that began late.
    notes: Vec<String>,
}

/// What a system adds to the final checks.
#[async_trait]
pub trait Ending: Sync {
    /// Waits until the cluster is at rest after the last fault. Returns a key of each shard that
    /// no client uses, by the number of the shard.
    async fn settle(&self, record: &RunRecorder) -> Result<Vec<(u32, String)>, Failure>;

    /// Records the final state, after the final reads. `has_recovered` tells whether these have
    /// succeeded. Returns what is wrong with the cluster.
    async fn inspect(&self, record: &RunRecorder, has_recovered: bool) -> Vec<Failure>;
}

impl Run {
    /// Begins a run on a cluster that is ready. All recorded times are relative to here.
    #[must_use]
    pub fn begin(scenario: Arc<Scenario>, cluster: Arc<dyn Cluster>, seed: u64) -> Self {
        let record = RunRecorder::begin(cluster.clone(), &scenario);
        let (failures, damaged) = (Vec::new(), BTreeSet::new());
        Self { scenario, record, failures, cluster, seed, counts: None, damaged, notes: Vec::new() }
    }

    /// Creates the session of a number.
    #[must_use]
    pub fn session(&self, session: u64, client: Box<dyn Client>) -> Session {
        Session::new(session, self.scenario.clone(), self.record.clone(), client, self.seed)
    }

    /// Runs the clients and the nemesis at the same time. All faults are healed when this returns.
    pub async fn workload(&mut self, actions: Arc<dyn Actions>) {
        let (scenario, cluster) = (self.scenario.clone(), self.cluster.clone());
        let nemesis =
            Nemesis::new(scenario.clone(), cluster, self.record.clone(), actions, self.seed);
        nemesis.begin().await;
        let faults = 0..scenario.faults.len();
        let faults: Vec<_> = faults.map(|index| tokio::spawn(nemesis.clone().run(index))).collect();
        let mut sessions = Vec::new();
        for session in 0..u64::from(scenario.workload.clients) {
            let cluster = self.cluster.clone();
            let connect = move || cluster.client(session);
            let work = nemesis.session(connect, |client| self.session(session, client)).work();
            let work = Box::pin(work);
            sessions.push(self.cluster.spawn(session, work).await);
        }
        for session in sessions {
            session.await.expect("a session does not panic");
        }

        let mut results = Vec::new();
        for fault in faults {
            results.push(fault.await.expect("the nemesis does not panic"));
        }
        self.failures.extend(nemesis.failures(results));
        self.notes = nemesis.notes();
        self.damaged = nemesis.damaged().await;
        self.check_counts();
    }

    fn check_counts(&mut self) {
        let (Counts { reads, writes }, workload) = (self.record.counts(), &self.scenario.workload);
        if reads + writes < workload.min_ok {
            self.failures.push(Failure::TooFewOk { ok: reads + writes, min_ok: workload.min_ok });
        }
        if self.scenario.is_of_programs() {
            return; // The check `progress` says more.
        }
        // A script chooses its operations, and a set needs only the final read.
        let needs_both = workload.script.is_empty() && workload.kind != WorkloadKind::Set;
        if reads == 0 && (needs_both || writes == 0) {
            self.failures.push(Failure::NoOkRead);
        }
        if writes == 0 && (workload.script.is_empty() || reads == 0) {
            self.failures.push(Failure::NoOkWrite);
        }
    }

    /// Runs the final checks.
    pub async fn final_checks(&mut self, ending: &dyn Ending) {
        self.counts = Some(self.record.counts());
        let failures = match ending.settle(&self.record).await {
            Ok(probes) => {
                let mut failures = self.probe_and_read(probes).await;
                failures.extend(ending.inspect(&self.record, failures.is_empty()).await);
                failures
            }
            Err(failure) => vec![failure],
        };
        // If the scenario does not expect recovery, only the verdict on that guarantee counts.
        if self.scenario.must_recover() {
            self.failures.extend(failures);
        }
    }

    /// Runs the final checks of stdio nodes. If the workload is eventually consistent, the nodes
    /// first get time to converge.
    pub async fn final_reads_at_each_node(&mut self) {
        self.counts = Some(self.record.counts());
        let (kind, has_faults) = (self.scenario.workload.kind, !self.scenario.faults.is_empty());
        if !(kind.is_eventual() || (kind == WorkloadKind::LinKv && has_faults)) {
            return;
        }
        self.record.note(None, NodeEventKind::other("healed", []));
        if kind.is_eventual() {
            sleep(self.scenario.description().settle.0).await;
        }
        let mut sessions =
            Vec::from_iter(self.scenario.workload.clients.into()..self.scenario.sessions());
        sessions.shuffle(&mut stream(self.seed, "final reads", 0));
        join_all(sessions.into_iter().map(|it| self.session(it, self.cluster.client(it)).finish()))
            .await;
    }

    /// Returns what has not worked in time.
    async fn probe_and_read(&self, probes: Vec<(u32, String)>) -> Vec<Failure> {
        let workload = &self.scenario.workload;
        let (session, within) = (u64::from(workload.clients), workload.recovery_timeout);
        let give_up_at = self.record.now() + within;
        self.record.note(None, NodeEventKind::other("healed", []));
        for (shard, key) in probes.clone() {
            let within_ns = nanoseconds(within);
            self.record.note(None, NodeEventKind::Probe { shard, session, key, within_ns });
        }

        let (mut last, record) =
            (self.session(session, self.cluster.client(session)), self.record.clone());
        let (report, reported) = oneshot::channel();
        let work = Box::pin(async move {
            let mut failures = Vec::new();
            for (shard, key) in &probes {
                while !last.probe(key).await {
                    if record.now() >= give_up_at {
                        failures.push(Failure::NotRecovered { shard: u64::from(*shard) });
                        break;
                    }
                    sleep(RETRY_AFTER).await;
                }
            }
            let probed: Vec<String> = probes.into_iter().map(|(_, key)| key).collect();
            for read in last.final_reads(&probed) {
                while !last.perform(&read).await {
                    if record.now() >= give_up_at {
                        let what =
                            read.key.map_or("the data".into(), |key| format!("the key {key}"));
                        failures
                            .extend(failures.is_empty().then_some(Failure::Unreadable { what }));
                        break;
                    }
                    sleep(RETRY_AFTER).await;
                }
            }
            let _ = report.send(failures); // The receiver is gone only if the run is over.
        });
        self.cluster.spawn(session, work).await.await.expect("the last session does not panic");
        reported.await.expect("the last session reports")
    }

    /// Ends the run. `exited` lists the nodes that stopped on their own. The times of `messages`
    /// are relative to the start of the cluster.
    #[must_use]
    pub fn finish(mut self, exited: BTreeMap<u64, String>, messages: Vec<Message>) -> RunResult {
        let stopped = exited.into_iter().filter(|(node, _)| !self.damaged.contains(node));
        let stopped = stopped.map(|(node, why)| Failure::NodeStopped { node, why });
        let violation = self.record.violation().map(|what| Failure::Invariant { what });
        self.failures.splice(..0, stopped.chain(violation)); // These explain the other failures.

        let counts = self.counts.unwrap_or_else(|| self.record.counts());
        let (mut history, events) = self.record.finish();
        clients::separate_sessions(&mut history);
        self.failures.extend(promises::check(&self.scenario, &self.record, &history, &events));
        self.failures.extend(effect::without_traffic(&self.scenario, &history, &events));
        RunResult {
            notes: self.notes,
            history,
            events,
            messages: self.record.align(messages),
            ok_reads: counts.reads,
            ok_writes: counts.writes,
            failures: self.failures,
            ..RunResult::default()
        }
    }
}
