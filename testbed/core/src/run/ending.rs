//! The end of every run, after the last fault has healed. It makes losses visible.
//!
//! 1. The system comes to rest. If the clients have ended idle, it must serve all its data now.
//! 2. A write to each shard, until it is `ok`, shows that the shard works again. Open streams,
//!    also those of the workload, must deliver such a write.
//! 3. Each node that should serve is asked for all data (`ending/reads.rs`).
//! 4. Each kind of operation shows that it works as it did before (`ending/revival.rs`).
//! 5. Each replica shows that it stores new data again (`ending/replicas.rs`).
//!
//! Each step is repeated [with patience](crate::cluster::patience).

mod duties;
mod reads;
mod replicas;
mod revival;

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use checker::text::printable;
use checker::{EventKind, History, NodeEventKind};
use futures::future::join_all;
use parking_lot::Mutex;
use rand::seq::SliceRandom as _;
use tokio::sync::oneshot;
use tokio::time::sleep;

pub(super) use self::revival::works_again;
use super::result::{Failure, Kind, Shortfall};
use crate::cluster::record::RunRecorder;
use crate::cluster::session::Session;
use crate::cluster::{Cluster, Endpoint};
use crate::fault_event::FAILED_OVER;
use crate::plan::{Goal, Plan};
use crate::seed::stream;
use crate::spec::system::Serves;
use crate::units::nanoseconds;
use crate::workload::Check;
use crate::workload::check::RunRecord;

/// Delay before a probe or a final read is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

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
    /// It is kept up to date, since a crash may end the run at any moment.
    pub(super) shortfall: &'a Mutex<Option<Shortfall>>,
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
        if self.plan.goal == Goal::NextWrite {
            return self.await_write(&probes).await;
        }

        let settled_at = self.record.now();
        let mut failures = Vec::new();
        let mut sessions = Vec::new();
        let mut is_readable = true;
        if workload.kind.has_final_reads() {
            sessions = self.sessions().await;
            self.record.note(None, NodeEventKind::other("healed", []));
            let mut needs_write = false;
            if workload.kind.is_eventual() {
                sleep(workload.convergence).await;
            } else {
                needs_write = self.needs_write(&mut sessions).await;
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

            let unreadable = self.read_in_rounds(&mut sessions, &probes).await.err();
            is_readable = unreadable.is_none();

            // Without events, the check `answers_again` tells of this, and names the node.
            if failures.is_empty() && self.plan.scenario.variant().events.is_some() {
                failures.extend(unreadable.map(Failure::from));
            }
            if *self.shortfall.lock() == Some(Shortfall::Stuck) {
                let what = "writes are acknowledged after the last fault, but do not show";
                failures.push(Failure::new(Kind::Unfinished, what));
            }
            if needs_write && is_readable && self.shortfall.lock().is_none() {
                let what = "some data could not be read within recovery_timeout after the last \
                            fault, but only after a further write";
                failures.push(Failure::new(Kind::Unfinished, what));
            }
        }

        failures.extend(self.ending.inspect(self.record, failures.is_empty()).await);

        if failures.is_empty() && is_readable && self.plan.scenario.checks().has_answers_again() {
            failures.extend(self.revive(sessions).await);
            if failures.is_empty() {
                failures.extend(self.await_replicas(settled_at).await);
            }
        }
        failures
    }

    /// Blames a single node that does not work again, unless an operator may have told it to stop.
    fn stuck_node(&self, what: String) -> Failure {
        let mut actions = self.plan.scenario.actions();
        if actions.any(|action| action.rule.is_command() && action.rule.service.is_none()) {
            let doubt = "check whether an action has told the node to refuse";
            return Failure::new(Kind::MayBeStuck, format!("{what}; {doubt}"));
        }
        Failure::new(Kind::Unfinished, what)
    }

    /// Notes the time at which the system takes writes again.
    async fn await_write(&self, probes: &[(u32, String)]) -> Vec<Failure> {
        let failures = self.probe(&mut self.sessions().await, probes).await;
        if failures.is_empty() {
            self.record.note(None, NodeEventKind::other(FAILED_OVER, []));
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

        let wait = self.record.patience.wait();
        let standstill = self.plan.scenario.checks().claims().recovery;
        loop {
            let streams = std::mem::take(sessions).into_iter().map(|mut session| {
                self.on_machine_of(session.number(), async move {
                    catch_up(&mut session, standstill).await;
                    session
                })
            });
            *sessions = join_all(streams).await;

            // A stream whose connection has died in silence need never catch up.
            let lags = sessions.iter_mut().any(|session| session.generator.catch_up().is_some());
            if !lags || wait.is_over() || !self.violates(Check::is_of_stalled_streams) {
                return true;
            }
            wait.pause(RETRY_AFTER).await;
        }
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
        let wait = self.record.patience.wait();
        for (shard, key) in probes.iter().cloned() {
            let session = sessions[0].number();
            let within_ns = nanoseconds(self.record.patience.limit);
            self.record.note(None, NodeEventKind::Probe { shard, session, key, within_ns });
        }

        let mut failures = Vec::new();
        for (shard, key) in probes {
            let mut attempts = 0;
            while let Some(error) = self.try_probe(sessions, key).await {
                attempts += 1;

                // Each session gets a turn, even if the others have used up the time.
                if wait.is_over() && attempts % sessions.len() == 0 {
                    // The default key may belong to any of the fixed shards.
                    let knows_shard = self.plan.scenario.variant().has_moving_shards();
                    failures.push(not_recovered(knows_shard.then_some(*shard), &error));
                    break;
                }
                if attempts % sessions.len() == 0 {
                    wait.pause(RETRY_AFTER).await;
                } else {
                    sleep(RETRY_AFTER).await;
                }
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

    /// Whether the history so far violates one of the wanted checks.
    fn violates(&self, is_wanted: impl Fn(Check) -> bool) -> bool {
        // The checks report a history that contradicts itself.
        let Ok(history) = self.record.with_history(History::from_events) else { return false };
        let events = self.record.with_events(<[_]>::to_vec);

        let mut checkers = self.plan.scenario.checks().checkers();
        checkers.retain(|checker| is_wanted(checker.check));
        let recorded = RunRecord::new(&history, &events, &checkers);
        checkers
            .iter()
            .flat_map(|checker| checker.decide(&recorded))
            .any(|verdict| verdict.is_violated())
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

/// The failure of a shard, or of a system without shards, that takes no write.
fn not_recovered(shard: Option<u32>, error: &str) -> Failure {
    let label = shard.map(|shard| format!("shard {shard}"));
    let detail = format!(
        "{} accepted no write within recovery_timeout after the last fault; the last error is: {}",
        label.as_deref().unwrap_or("the cluster"),
        printable(error)
    );
    Failure { label, ..Failure::new(Kind::NotRecovered, detail) }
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
