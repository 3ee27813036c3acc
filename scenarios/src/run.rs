//! One run, from the first operation to the last.
//!
//! ```text
//!  cluster ready     workload (clients and nemesis side by side)      all healed   probes   final reads   silence
//! ──────┼──────────────────────────────────────────────────────────────────┼──────────┼──────────┼────────────┼──
//! ```
//!
//! The final checks (`run/final_checks.rs`) make losses visible.

mod directed;
mod final_checks;
mod promises;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use checker::Guarantee;
use tokio::time::{sleep, timeout};

use crate::backend::{NodeStatus, RunFn, TestCluster};
use crate::nemesis::{FaultResult, Nemesis};
use crate::operator::Operator;
use crate::record::RunRecorder;
use crate::result::{Failure, RunResult};
use crate::scenario::{Expected, Scenario};
use crate::workload::Session;

/// Time within which every shard of a new cluster must have a writer that serves.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Poll interval for the state of the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the function that runs a scenario on a test cluster.
#[must_use]
pub fn script(scenario: &Arc<Scenario>, seed: u64) -> RunFn {
    let scenario = scenario.clone();
    Box::new(move |cluster| Box::pin(run(scenario, cluster, seed)))
}

async fn run(scenario: Arc<Scenario>, cluster: Arc<dyn TestCluster>, seed: u64) -> RunResult {
    if let Err(why) = ready(&scenario, &*cluster).await {
        let failures = vec![Failure::NotReady { why }];
        return RunResult {
            events: cluster.drain(),
            failures,
            artifacts: cluster.artifacts().await,
            ..RunResult::default()
        };
    }
    let record = RunRecorder::begin(cluster.clone());
    let nemesis = Nemesis::new(scenario.clone(), cluster.clone(), record.clone(), seed);
    let mut run = RunContext {
        operator: nemesis.operator().clone(),
        scenario,
        cluster,
        record,
        seed,
        damaged: BTreeSet::new(),
        failures: Vec::new(),
    };
    let is_directed = !run.scenario.steps.is_empty();
    if is_directed {
        let missed = directed::run(&run).await;
        run.failures.extend(missed);
    } else {
        run.workload(&nemesis).await
    }
    let counts = run.record.counts();
    if !is_directed {
        run.judge_counts(counts.reads, counts.writes);
    }
    let not_recovered = final_checks::run(&run).await;
    // If the scenario does not expect recovery, only the verdict on that guarantee counts.
    let expect = &run.scenario.expect;
    if expect.of(run.scenario.fencing(), Guarantee::Recovery) == Expected::Holds {
        run.failures.extend(not_recovered);
        let unfinished = run.cluster.unfinished().await.into_iter();
        let unfinished = unfinished.map(|what| Failure::Unfinished { what });
        run.failures.extend(unfinished);
    }
    let violation = run.record.violation().map(|what| Failure::Invariant { what });
    run.failures.splice(..0, violation);
    let stopped = run.cluster.failures().await;
    let stopped = stopped
        .into_iter()
        .filter(|(node, _)| !run.damaged.contains(node))
        .map(|(node, why)| Failure::NodeStopped { node, why });
    run.failures.splice(..0, stopped); // A stopped node explains the other failures.
    let failed = run.cluster.failed_faults().into_iter().map(|why| Failure::FaultFailed { why });
    run.failures.extend(failed);
    let (history, events) = run.record.finish();
    run.failures.extend(promises::check(&run.scenario, &history, &events));
    RunResult {
        history,
        events,
        messages: run.record.messages(),
        ok_reads: counts.reads,
        ok_writes: counts.writes,
        failures: run.failures,
        artifacts: run.cluster.artifacts().await,
    }
}

/// Waits until every shard has a writer that serves.
async fn ready(scenario: &Scenario, cluster: &dyn TestCluster) -> Result<(), String> {
    let all_serve = async {
        loop {
            let statuses = cluster.statuses().await;
            // While messages are held, no writer can serve. It is enough then that every node knows
            // the shard.
            let is_known = |shard| {
                statuses.values().filter(|it| it.shard == Some(shard)).count() == statuses.len()
            };
            let has_writer = |shard| {
                cluster.shard(shard).is_some()
                    && if scenario.steps.is_empty() {
                        writer(&statuses, shard).is_some()
                    } else {
                        is_known(shard)
                    }
            };
            if scenario.shards().all(has_writer) {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(READY_TIMEOUT, all_serve).await.is_ok() {
        return Ok(());
    }
    let stopped = cluster.failures().await;
    let stopped = stopped.iter().map(|(node, why)| format!("n{node} stopped: {why}"));
    let why = stopped.collect::<Vec<_>>().join("; ");
    Err(if why.is_empty() { "some shard has no writer that serves".to_owned() } else { why })
}

/// Serving writer of a shard, if there is one. If several nodes claim the role, the one with the
/// highest epoch.
fn writer(statuses: &BTreeMap<u64, NodeStatus>, shard: u32) -> Option<(u64, &NodeStatus)> {
    let statuses = statuses.iter().map(|(node, status)| (*node, status));
    let writers =
        statuses.filter(|(_, status)| status.shard == Some(shard) && status.writer_of.is_some());
    writers.max_by_key(|(node, status)| (status.writer_of, status.committed, *node))
}

struct RunContext {
    scenario: Arc<Scenario>,
    cluster: Arc<dyn TestCluster>,
    record: Arc<RunRecorder>,
    operator: Arc<Operator>,
    seed: u64,
    /// Nodes that may stop, because their data is damaged.
    damaged: BTreeSet<u64>,
    failures: Vec<Failure>,
}

impl RunContext {
    /// Waits for the immediate effects of an operation.
    async fn settle(&self) {
        sleep(2 * POLL_INTERVAL).await;
    }

    fn session(&self, session: u64) -> Session {
        let client = self.cluster.client(session);
        Session::new(session, self.scenario.clone(), self.record.clone(), client, self.seed)
    }

    /// Runs the clients and the nemesis at the same time. All faults are healed when this returns.
    async fn workload(&mut self, nemesis: &Arc<Nemesis>) {
        nemesis.begin().await;
        let faults: Vec<_> = (0..self.scenario.faults.len())
            .map(|index| tokio::spawn(nemesis.clone().run(index)))
            .collect();
        let mut sessions = Vec::new();
        for session in 0..u64::from(self.scenario.workload.clients) {
            let work = Box::pin(self.session(session).work());
            sessions.push(self.cluster.spawn(session, work).await);
        }
        for session in sessions {
            session.await.expect("a session does not panic");
        }
        for (index, fault) in faults.into_iter().enumerate() {
            let result = fault.await.expect("the nemesis does not panic");
            let what = || self.scenario.faults[index].fault.to_string();
            let fault = index + 1;
            match result {
                FaultResult::Fired => {}
                FaultResult::Failed(why) => {
                    self.failures.push(Failure::Operator { what: format!("{}: {why}", what()) })
                }
                FaultResult::Never => {
                    self.failures.push(Failure::NeverFired { fault, what: what() })
                }
                FaultResult::NodeKeptRunning(node) => {
                    self.failures.push(Failure::NodeKeptRunning { node, what: what() })
                }
            }
        }
        self.damaged = nemesis.damaged().await;
    }

    fn judge_counts(&mut self, reads: u64, writes: u64) {
        let min_ok = self.scenario.workload.min_ok;
        if reads + writes < min_ok {
            self.failures.push(Failure::TooFewOk { ok: reads + writes, min_ok });
        }
        // A script chooses its operations, and need not have both reads and writes.
        let is_script = !self.scenario.workload.script.is_empty();
        if reads == 0 && !(is_script && writes > 0) {
            self.failures.push(Failure::NoOkRead);
        }
        if writes == 0 && !(is_script && reads > 0) {
            self.failures.push(Failure::NoOkWrite);
        }
    }
}
