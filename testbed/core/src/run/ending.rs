//! The end of every run, after the last fault has healed. It makes losses visible.
//!
//! 1. The system comes to rest.
//! 2. A write to each shard, until it is `ok`, shows that the shard works again. Open streams,
//!    also those of the workload, must deliver such a write.
//! 3. Each node that should serve is asked for all data.
//! 4. The other kinds of operations show that they work again (`ending/revival.rs`).
//!
//! If the system file allows stale reads, a node may lack data that it is about to get. So the
//! reads are repeated while something is missing. An eventually consistent workload instead gives
//! the nodes a fixed time to converge, as in Maelstrom.

mod duties;
mod revival;

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use checker::outcome::Data;
use checker::{EventKind, Guarantee, History, NodeEventKind, Value};
use futures::future::join_all;
use rand::seq::SliceRandom as _;
use tokio::sync::oneshot;
use tokio::time::sleep;

pub(super) use self::revival::works_again;
use super::result::Failure;
use crate::cluster::record::RunRecorder;
use crate::cluster::session::Session;
use crate::cluster::{Cluster, Endpoint};
use crate::plan::Plan;
use crate::seed::stream;
use crate::spec::system::Serves;
use crate::units::nanoseconds;
use crate::workload::Invocation;
use crate::workload::check::{Checker, RunRecord};

/// Delay before a probe or a final read is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Delay between two rounds of final reads.
const ROUND_AFTER: Duration = Duration::from_secs(1);

/// Time for which all nodes must agree on their data before what they lack counts as lost.
const AGREEMENT_LASTS: Duration = Duration::from_secs(3);

/// Bound on the final reads of a node, for each operation of the run.
const ANSWERS_PER_OPERATION_MAX: usize = 4;

/// What a system adds to the end of a run.
#[async_trait]
pub trait Ending: Sync {
    /// Waits until the cluster is at rest after the last fault. Returns a key of each shard that
    /// no client uses, by the number of the shard.
    async fn settle(&self, _record: &RunRecorder) -> Result<Vec<(u32, String)>, Failure> {
        Ok(vec![(0, "probe".to_owned())])
    }

    /// Looks for the leaders again. Returns whether one has changed, so that new clients would be
    /// bound to other nodes.
    async fn has_new_leader(&self) -> bool {
        false
    }

    /// Records the final state, after the final reads. `has_recovered` tells whether these have
    /// succeeded. Returns what is wrong with the cluster.
    async fn inspect(&self, _record: &RunRecorder, _has_recovered: bool) -> Vec<Failure> {
        Vec::new()
    }
}

/// The last phase of one run.
pub(super) struct FinalPhase<'a> {
    pub(super) plan: &'a Plan,
    pub(super) record: &'a Arc<RunRecorder>,
    pub(super) cluster: &'a dyn Cluster,
    pub(super) ending: &'a dyn Ending,
    /// Hosts that may refuse to run, because a bit of their data has flipped.
    pub(super) damaged: &'a BTreeSet<Endpoint>,
}

/// A final read did not succeed in time.
struct Unreadable {
    /// Its key, if it has one.
    key: Option<String>,
}

impl From<Unreadable> for Failure {
    fn from(Unreadable { key }: Unreadable) -> Self {
        Self::Unreadable { what: key.map_or("the data".to_owned(), |key| format!("the key {key}")) }
    }
}

/// The results of the final reads of one node.
type Answers = Result<Vec<Value>, Unreadable>;

/// Data that all nodes have returned in each round since some time.
struct Agreement {
    data: Vec<Value>,
    since: Duration,
}

impl FinalPhase<'_> {
    /// Returns what has not worked in time. `watchers` are the sessions of the workload that have a
    /// stream.
    pub(super) async fn run(&self, mut watchers: Vec<Session>) -> Vec<Failure> {
        let workload = &self.plan.scenario.workload;
        let probes = match self.ending.settle(self.record).await {
            Ok(probes) => probes,
            Err(failure) => return vec![failure],
        };

        let mut failures = Vec::new();
        let mut sessions = Vec::new();
        let mut is_readable = true;
        if workload.kind.has_final_reads() {
            sessions = self.sessions().await;
            self.record.note(None, NodeEventKind::other("healed", []));
            if workload.kind.is_eventual() {
                sleep(workload.convergence).await;
            } else {
                failures = self.probe(&mut sessions, &probes).await;
            }

            // The workload may have ended too soon to show that a fault has killed a stream.
            if failures.is_empty() {
                watchers.retain(|watcher| {
                    self.is_intact(self.plan.scenario.sessions().node_of(watcher.number()))
                });
                self.follow_streams(&mut watchers).await;
            }
            drop(watchers);

            // A stream that has caught up must also deliver what is written afterwards.
            if failures.is_empty() && self.follow_streams(&mut sessions).await {
                failures = self.probe(&mut sessions, &probes).await;
                self.follow_streams(&mut sessions).await;
            }

            // The last writes, and the probes, may need this time to reach all nodes.
            let settle = self.plan.scenario.variant().settle.0;
            if !settle.is_zero() {
                sleep(settle).await;
            }

            let probed: Vec<String> = probes.into_iter().map(|(_, key)| key).collect();
            let unreadable = self.read_in_rounds(&mut sessions, &probed).await.err();
            is_readable = unreadable.is_none();

            // Without events, the check `answers_again` tells of this, and names the node.
            if failures.is_empty() && self.plan.scenario.variant().events.is_some() {
                failures.extend(unreadable.map(Failure::from));
            }
        }

        failures.extend(self.ending.inspect(self.record, failures.is_empty()).await);

        if failures.is_empty() && is_readable && self.plan.scenario.checks().has_answers_again() {
            failures.extend(self.revive(sessions).await);
        }
        failures
    }

    /// If only the leaders serve and one has changed, binds the sessions to the present ones. An
    /// election may well come after the last fault. Returns whether it has done so.
    async fn follow_leaders(&self, sessions: &mut [Session]) -> bool {
        let has_moved = self.plan.scenario.variant().client().serves == Some(Serves::Leader)
            && self.ending.has_new_leader().await;
        if has_moved {
            for session in sessions {
                session.reconnect(self.cluster.client(session.number()));
            }
        }
        has_moved
    }

    /// Lets the stream of each session catch up. Returns `false` if the workload has no streams.
    async fn follow_streams(&self, sessions: &mut Vec<Session>) -> bool {
        if sessions.iter_mut().all(|session| session.generator.catch_up().is_none()) {
            return false;
        }

        let patience = self.plan.scenario.checks().claims().recovery;
        let streams = std::mem::take(sessions).into_iter().map(|mut session| {
            self.on_machine_of(session.number(), async move {
                catch_up(&mut session, patience).await;
                session
            })
        });
        *sessions = join_all(streams).await;
        true
    }

    /// A session for each node that should serve. Their order differs between seeds, so that no
    /// node is always the last to be read.
    async fn sessions(&self) -> Vec<Session> {
        let Some(operations) = self.plan.scenario.workload.kind.operations() else {
            return Vec::new();
        };

        let mut numbers: Vec<u64> = (self.plan.scenario.workload.clients.into()
            ..self.plan.scenario.sessions().count())
            .collect();
        let seed = self.plan.seed_at(self.record.now());
        numbers.shuffle(&mut stream(seed, "final reads", 0));
        if self.plan.scenario.variant().serves() == Serves::All {
            let lost = self.record.lost();
            numbers
                .retain(|session| !lost.contains(&self.plan.scenario.sessions().node_of(*session)));
        }
        if !self.damaged.is_empty() && self.plan.scenario.variant().serves() == Serves::All {
            self.spare_damaged(&mut numbers).await;
        }

        let ready = numbers.into_iter().map(|number| async move {
            let mut client = self.cluster.client(number);
            client.prepare().await;
            Session::new(operations, number, self.plan.clone(), self.record.clone(), client)
        });
        join_all(ready).await
    }

    /// Whether a node is neither lost for good, nor has damaged data.
    fn is_intact(&self, node: u64) -> bool {
        !self.record.lost().contains(&node) && !self.damaged.contains(&Endpoint::Node(node))
    }

    /// Removes the sessions of nodes that have found their data damaged and have exited, unless no
    /// session would be left.
    async fn spare_damaged(&self, sessions: &mut Vec<u64>) {
        let exited = self.cluster.exited().await;
        let should_serve = |session: &u64| {
            let node = Endpoint::Node(self.plan.scenario.sessions().node_of(*session));
            !(self.damaged.contains(&node) && exited.contains_key(&node))
        };

        if sessions.iter().any(should_serve) {
            sessions.retain(should_serve);
        }
    }

    /// Writes to each shard until that is `ok`. The sessions take turns, since a replica that
    /// serves reads may refuse writes.
    async fn probe(&self, sessions: &mut Vec<Session>, probes: &[(u32, String)]) -> Vec<Failure> {
        let within = self.plan.scenario.workload.recovery_timeout;
        let give_up_at = self.record.now() + within;
        for (shard, key) in probes.iter().cloned() {
            let session = sessions[0].number();
            let within_ns = nanoseconds(within);
            self.record.note(None, NodeEventKind::Probe { shard, session, key, within_ns });
        }

        let mut failures = Vec::new();
        for (shard, key) in probes {
            let mut attempts = 0;
            while let Some(error) = self.try_probe(sessions, key).await {
                attempts += 1;

                // Each session gets a turn, even if the others have used up the time.
                if self.record.now() >= give_up_at && attempts >= sessions.len() {
                    // The default key may belong to any of the fixed shards.
                    let knows_shard = self.plan.scenario.variant().has_moving_shards();
                    let shard = knows_shard.then_some(u64::from(*shard));
                    failures.push(Failure::NotRecovered { shard, error });
                    break;
                }
                sleep(RETRY_AFTER).await;
                self.follow_leaders(sessions).await;
            }
        }
        failures
    }

    /// Lets the first session probe once, and makes it the last. Returns the error, if any.
    async fn try_probe(&self, sessions: &mut Vec<Session>, key: &str) -> Option<String> {
        let probe = sessions[0].generator.probe(key)?;
        let mut session = sessions.remove(0);

        let (session, completion) = self
            .on_machine_of(session.number(), async move {
                let completion = session.perform(&probe).await;
                (session, completion)
            })
            .await;

        sessions.push(session);
        (completion.kind != EventKind::Ok).then(|| completion.error.unwrap_or_default())
    }

    /// Reads all data at each node, until nothing is missing or waiting no longer helps.
    async fn read_in_rounds(
        &self,
        sessions: &mut Vec<Session>,
        probed: &[String],
    ) -> Result<(), Unreadable> {
        let workload = &self.plan.scenario.workload;
        let has_rounds =
            self.plan.scenario.promises().may_be_stale() && !workload.kind.is_eventual();
        let give_up_at = self.record.now() + workload.recovery_timeout;
        let mut agreement: Option<Agreement> = None;

        loop {
            let is_in_time = self.record.now() < give_up_at;
            let rounds = std::mem::take(sessions).into_iter().map(|mut session| {
                let probed = probed.to_vec();
                let timeout = workload.recovery_timeout;
                self.on_machine_of(session.number(), async move {
                    let answers = read_all(&mut session, &probed, timeout).await;
                    (session, answers)
                })
            });
            let answers: Vec<Answers>;
            (*sessions, answers) = join_all(rounds).await.into_iter().unzip();
            if answers.iter().any(Result::is_err)
                && is_in_time
                && self.follow_leaders(sessions).await
            {
                continue;
            }
            let mut answers = answers.into_iter().collect::<Result<Vec<_>, _>>()?;

            let now = self.record.now();
            if !has_rounds || now >= give_up_at || !self.is_data_missing() {
                return Ok(());
            }

            // While the nodes differ or their data changes, they may still be catching up.
            answers.dedup();
            agreement = match (<[_; 1]>::try_from(answers), agreement) {
                (Ok([data]), Some(earlier)) if data == earlier.data => Some(earlier),
                (Ok([data]), _) => Some(Agreement { data, since: now }),
                (Err(_), _) => None,
            };
            if agreement.as_ref().is_some_and(|agreed| now >= agreed.since + AGREEMENT_LASTS) {
                return Ok(());
            }

            sleep(ROUND_AFTER).await;
        }
    }

    /// Whether the history so far violates `no_lost_write`.
    fn is_data_missing(&self) -> bool {
        // The checks report a history that contradicts itself.
        let Ok(history) = self.record.with_history(History::from_events) else { return false };
        let checker = match self.plan.scenario.workload.kind.data() {
            Data::Nothing => self
                .plan
                .scenario
                .checks()
                .checkers()
                .into_iter()
                .find(|checker| checker.check == Guarantee::NoLostWrite),
            data => Some(Checker::no_lost_write(data)),
        };

        let verdict =
            checker.and_then(|checker| checker.decide(&RunRecord::new(&history, &[], &[])).ok());
        verdict.is_some_and(|verdict| verdict.is_violated())
    }

    /// Runs some work on the machine of a session's client.
    async fn on_machine_of<T: Send + 'static>(
        &self,
        session: u64,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let (report, reported) = oneshot::channel();
        let work = Box::pin(async move {
            let _ = report.send(work.await); // The receiver is gone only if the run is over.
        });

        let task = self.cluster.spawn(session, work).await;
        task.await.expect("a final session does not panic");
        reported.await.expect("a final session reports")
    }
}

/// Follows a stream until it has caught up, or has stood still for `patience`. The checks of the
/// workload judge that.
async fn catch_up(session: &mut Session, patience: Duration) {
    // A wrong stream may move for ever, and never arrive.
    let give_up_at = session.now() + 3 * patience;
    let mut last_request = None;
    let mut moved_at = session.now();

    while let Some(request) = session.generator.catch_up() {
        if last_request.is_some() {
            sleep(RETRY_AFTER).await;
        }
        let asked_at = session.now();
        session.perform(&request).await;

        if last_request.as_ref() != Some(&request) {
            last_request = Some(request);
            moved_at = session.now();
        }
        if asked_at >= give_up_at.min(moved_at + patience) {
            return;
        }
    }
}

/// Performs the final reads of one node. It gives up after `timeout` without anything new.
async fn read_all(session: &mut Session, probed: &[String], timeout: Duration) -> Answers {
    let mut answers = Vec::new();
    let mut reads = session.generator.final_reads(probed);
    // A wrong node may never run out of new answers.
    let answers_max = ANSWERS_PER_OPERATION_MAX * session.operations_so_far();
    let mut known = BTreeSet::new();
    let mut last_progress = session.now();

    while !reads.is_empty() {
        let mut has_news = false;
        for read in &reads {
            let answer = unordered(read_one(session, read, timeout).await?);
            session.follow_up().await;
            has_news |= known.insert(answer.clone());
            answers.push(answer);
        }

        let further = session.generator.further_reads();
        if further.is_empty() || (has_news && answers.len() < answers_max) {
            last_progress = session.now();
        } else if session.now() < last_progress + timeout {
            sleep(RETRY_AFTER).await;
        } else {
            break; // The node answers, but lacks the rest. The checks report that.
        }
        reads = further;
    }
    Ok(answers)
}

/// Repeats a final read until it is `ok`, or `timeout` has passed.
async fn read_one(
    session: &mut Session,
    read: &Invocation,
    timeout: Duration,
) -> Result<Value, Unreadable> {
    let read = Invocation { is_final: true, ..read.clone() };
    let give_up_at = session.now() + timeout;

    loop {
        let completion = session.perform(&read).await;
        if completion.kind == EventKind::Ok {
            return Ok(completion.value);
        }
        if session.now() >= give_up_at {
            return Err(Unreadable { key: read.key });
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Sorts a list. Nodes that agree may still list the elements of a set in different orders.
fn unordered(value: Value) -> Value {
    let Some(elements) = value.as_list() else { return value };
    let mut elements = elements.to_vec();
    elements.sort_by_key(Value::as_i64);
    elements.into_iter().collect()
}
