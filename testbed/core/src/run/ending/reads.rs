//! The final reads, which tell late data from lost data.
//!
//! A replica may lag, and a job may wait in a queue that no read shows. So the reads are repeated
//! while something is missing. If it never comes, a new write shows why: the system is *stuck* if
//! that is missing too, and has otherwise *lost* the data.

use std::collections::BTreeSet;
use std::time::Duration;

use checker::outcome::{self, Data};
use checker::{Event, EventKind, Guarantee, History, NodeEventKind, Value};
use futures::future::join_all;
use tokio::time::sleep;

use super::{FinalPhase, RETRY_AFTER};
use crate::cluster::ResolvedFault;
use crate::cluster::patience::{CLOCKS_SKIPPED, SKIPPED_TIME, backoff};
use crate::cluster::session::Session;
use crate::plan::Goal;
use crate::run::result::{Failure, Kind, Shortfall};
use crate::spec::scenario::{Expectation, MachineFault, Transport};
use crate::units::{Offset, nanoseconds};
use crate::workload::{Check, Invocation};

/// Shortest delay between two rounds of final reads.
const ROUND_AFTER: Duration = Duration::from_secs(1);

/// Time for which all replicas must agree on their data to count as having caught up.
const AGREEMENT_LASTS: Duration = Duration::from_secs(3);

/// Number of further writes to a system that seems stuck. A dead connection may swallow one each.
const FURTHER_PROBES: usize = 8;

/// The time in which a system must notice that its clocks have skipped. Celery looks every 100 s.
const AFTER_SKIP: Duration = Duration::from_secs(120);

/// Bound on the final reads of a node, for each operation of the run.
const ANSWERS_PER_OPERATION_MAX: usize = 4;

/// A final read did not succeed in time.
pub(super) struct Unreadable {
    /// Its key, if it has one.
    key: Option<String>,
}

impl From<Unreadable> for Failure {
    fn from(Unreadable { key }: Unreadable) -> Self {
        let what = key.map_or("the data".to_owned(), |key| format!("the key {key}"));
        Self::new(Kind::Unreadable, what)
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
    /// Reads an idle system before a write can set it going again. Returns whether some of its data
    /// has stayed out of reach until our patience has ended.
    pub(super) async fn needs_write(&self, sessions: &mut Vec<Session>) -> bool {
        // The final reads of a queue empty it, so they cannot be repeated.
        let workload = &self.plan.scenario.workload;
        if !workload.ends_idle() || workload.kind.data() == Data::Nothing {
            return false;
        }

        let wait = self.record.patience.wait();
        let is_readable = self.read_in_rounds(sessions, &[]).await.is_ok();
        let mut shortfall = self.shortfall.lock();

        // These reads are much of the cost of a short run. With events, the checks want them later.
        let has_events = self.plan.scenario.variant().events.is_some();
        if is_readable
            && shortfall.is_none()
            && workload.kind.data() == Data::Registers
            && !has_events
            && !workload.kind.is_custom()
        {
            for session in sessions {
                let reads = session.generator.final_reads(&[]);
                session.verified_keys = reads.into_iter().filter_map(|read| read.key).collect();
            }
        }

        *shortfall = shortfall.map(|_| Shortfall::Pending);
        !is_readable || (shortfall.is_some() && wait.is_over() && self.is_worth_waiting())
    }

    /// Reads all data at each node, until nothing is missing or waiting no longer helps.
    pub(super) async fn read_in_rounds(
        &self,
        sessions: &mut Vec<Session>,
        probes: &[(u32, String)],
    ) -> Result<(), Unreadable> {
        let scenario = &self.plan.scenario;
        let workload = &scenario.workload;
        // Even the most consistent queue or lock waits for its timers.
        let may_lag = (scenario.promises().may_be_stale() || workload.kind.data() == Data::Nothing)
            && !workload.must_converge_in_time();

        let mut wait = self.record.patience.wait();
        let mut timeout = workload.usual_recovery();
        let usual_end = self.record.now() + timeout;
        let mut agreement: Option<Agreement> = None;
        let mut may_probe = true;
        let mut may_skip = self.may_skip_time();
        loop {
            let is_in_time = !wait.is_over();
            let answers = self.read_round(sessions, probes, timeout).await;
            if answers.is_err() && is_in_time && self.follow_leaders(sessions).await {
                continue;
            }

            let mut answers = answers?;
            if !may_lag || !self.is_data_missing() {
                *self.shortfall.lock() = None;
                return Ok(());
            }

            // While the nodes differ or their data changes, they may still be catching up.
            let now = self.record.now();
            answers.dedup();
            agreement = match (<[_; 1]>::try_from(answers), agreement) {
                (Ok([data]), Some(earlier)) if data == earlier.data => Some(earlier),
                (Ok([data]), _) => Some(Agreement { data, since: now }),
                (Err(_), _) => None,
            };
            let is_agreed =
                agreement.as_ref().is_some_and(|agreed| now >= agreed.since + AGREEMENT_LASTS);

            let is_stuck = self.is_worth_waiting() && self.lacks_last_probe();
            if wait.is_over() && !is_stuck && std::mem::take(&mut may_skip) {
                self.skip_time().await;
                wait.extend(AFTER_SKIP);
            }

            let has_waited_enough = if self.is_worth_waiting() {
                wait.is_over() || (is_agreed && self.applies_in_order() && !is_stuck)
            } else {
                is_agreed || now >= usual_end
            };
            let shortfall = match (has_waited_enough, is_stuck) {
                (false, _) => Shortfall::Pending,
                (true, true) => Shortfall::Stuck,
                (true, false) => Shortfall::Lost,
            };
            *self.shortfall.lock() = Some(shortfall);
            if shortfall != Shortfall::Pending {
                return Ok(());
            }

            if is_stuck && wait.is_half_over() && std::mem::take(&mut may_probe) {
                for (_, key) in probes.iter().cycle().take(FURTHER_PROBES) {
                    self.try_probe(sessions, key).await;
                }
            }
            timeout = Duration::ZERO; // From now on, this loop does the waiting.
            wait.pause(ROUND_AFTER).await;
        }
    }

    /// Reads all data at each node once.
    async fn read_round(
        &self,
        sessions: &mut Vec<Session>,
        probes: &[(u32, String)],
        timeout: Duration,
    ) -> Result<Vec<Vec<Value>>, Unreadable> {
        let reads = std::mem::take(sessions).into_iter().map(|mut session| {
            let probed = Vec::from_iter(probes.iter().map(|(_, key)| key.clone()));
            self.on_machine_of(session.number(), async move {
                let answers = read_all(&mut session, &probed, timeout).await;
                (session, answers)
            })
        });

        let answers: Vec<Answers>;
        (*sessions, answers) = join_all(reads).await.into_iter().unzip();
        answers.into_iter().collect()
    }

    /// Whether the system is an application in virtual time that has promised no deadline.
    fn may_skip_time(&self) -> bool {
        let scenario = &self.plan.scenario;
        self.plan.goal == Goal::Verdict
            && scenario.workload.recovery_timeout.is_none()
            && scenario.profile().transport == Transport::Tcp
            && !self.cluster.is_real_time()
            && !self.applies_in_order()
    }

    /// Sets all wall clocks forward. Queues take the jobs of a dead worker back only after hours,
    /// which would cost minutes to simulate.
    async fn skip_time(&self) {
        let offset = Offset { nanos: nanoseconds(SKIPPED_TIME).cast_signed() };
        for host in self.plan.scenario.topology().hosts() {
            let step = ResolvedFault::Machine(host, MachineFault::Clock { offset, drift_ppm: 0 });
            if self.cluster.inject(&step).await.is_err() {
                return;
            }
        }
        self.record.note(None, NodeEventKind::other(CLOCKS_SKIPPED, []));
    }

    /// Whether a long wait could change the outcome. Registers that lack a write are not
    /// linearizable, even if it comes later.
    fn is_worth_waiting(&self) -> bool {
        let scenario = &self.plan.scenario;
        let has_failed = scenario.workload.kind.data() == Data::Registers
            && scenario.promises().expected(Guarantee::Linearizable) == Expectation::Holds;
        !has_failed && !scenario.checks().promise_nothing()
    }

    /// Whether no write can still appear once all nodes have a later one. That holds for the
    /// databases that have a built-in client.
    fn applies_in_order(&self) -> bool {
        let client = self.plan.scenario.variant().client();
        client.builtin.is_some() && !client.is_http()
    }

    fn is_data_missing(&self) -> bool {
        match self.plan.scenario.workload.kind.data() {
            Data::Nothing => self.violates(Check::may_be_late),
            data => self.record.with_history(|events| lacks_write(data, events)),
        }
    }

    /// Whether a node lacks the last write that was acknowledged after the workload.
    fn lacks_last_probe(&self) -> bool {
        let scenario = &self.plan.scenario;
        let data = scenario.workload.kind.data();
        if data == Data::Counter {
            return false; // A sum does not show which add it lacks.
        }

        let is_probe = |event: &Event| {
            event.kind == EventKind::Ok
                && !event.is_final
                && !scenario.sessions().is_of_workload(event.process)
        };
        self.record.with_history(|events| {
            // Nothing runs beside a probe, so its invocation is the event before its completion.
            let completion = events.iter().rposition(is_probe);
            completion.is_some_and(|index| lacks_write(data, &events[index - 1..]))
        })
    }
}

/// Whether these events violate `no_lost_write`. The checks report those that make no history.
fn lacks_write(data: Data, events: &[Event]) -> bool {
    let Ok(history) = History::from_events(events) else { return false };
    outcome::no_lost_write(data, &history, &[]).is_ok_and(|verdict| verdict.is_violated())
}

/// Performs the final reads of one node. It gives up after `timeout` without anything new.
async fn read_all(session: &mut Session, probed: &[String], timeout: Duration) -> Answers {
    let mut answers = Vec::new();
    let mut reads = session.generator.final_reads(probed);
    reads.retain(|read| read.key.as_ref().is_none_or(|key| !session.verified_keys.contains(key)));

    // A wrong node may never run out of new answers.
    let answers_max = ANSWERS_PER_OPERATION_MAX * session.operations_so_far();
    let mut known = BTreeSet::new();
    let mut last_progress = session.now();

    while !reads.is_empty() {
        let mut has_news = false;
        for read in &reads {
            let answer = unordered(read_one(session, read).await?);
            session.follow_up().await;
            has_news |= known.insert(answer.clone());
            answers.push(answer);
        }

        let further = session.generator.further_reads();
        if further.is_empty() || (has_news && answers.len() < answers_max) {
            last_progress = session.now();
        } else if session.now() < last_progress + timeout {
            sleep(backoff(RETRY_AFTER, session.now() - last_progress)).await;
        } else {
            break; // The node answers, but lacks the rest. The checks report that.
        }
        reads = further;
    }
    Ok(answers)
}

/// Repeats a final read until it is `ok`, or our patience ends.
async fn read_one(session: &mut Session, read: &Invocation) -> Result<Value, Unreadable> {
    let read = Invocation { is_final: true, ..read.clone() };
    let patience = session.patience();
    let wait = patience.wait();

    loop {
        let completion = session.perform(&read).await;
        if completion.kind == EventKind::Ok {
            return Ok(completion.value);
        }
        if wait.is_over() {
            return Err(Unreadable { key: read.key });
        }
        wait.pause(RETRY_AFTER).await;
    }
}

/// Sorts a list. Nodes that agree may still list the elements of a set in different orders.
fn unordered(value: Value) -> Value {
    let Some(elements) = value.as_list() else { return value };
    let mut elements = elements.to_vec();
    elements.sort_by_key(Value::as_i64);
    elements.into_iter().collect()
}
