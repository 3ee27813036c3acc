//! Shows that every kind of operation works again after the last fault, about as well as before.
//!
//! The probes and the final reads cover only some functions, and the clients may have had no time
//! for the others. So the final sessions draw operations until each of those has got an answer, and
//! until [luck is ruled out](crate::run::standard).
//!
//! This is the very last step, since a write could hide a loss from the final reads. No read covers
//! these operations, so they stay out of the history. An event tells of each function that works.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use checker::text::printable;
use checker::{EventKind, History, NodeEvent, NodeEventKind};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::duties::{self, Duty, Trials};
use super::{FinalPhase, RETRY_AFTER};
use crate::cluster::Endpoint;
use crate::cluster::session::Session;
use crate::fault_event::FaultPeriods;
use crate::run::result::{Failure, Kind};
use crate::run::standard::{SERIES_MAX, Trial};
use crate::run::statistics::has_only_reads;
use crate::spec::scenario::Scenario;
use crate::workload::{Completion, Function, Invocation};

/// A session gives up after this many draws in a row without a wanted function. A generator need
/// not draw a function ever again.
const DRAWS_MAX: usize = 200;

/// A session draws at most this many operations only to confirm answers that nothing contradicts.
/// Some functions are drawn too seldom for a whole series.
const CONFIRMING_DRAWS_MAX: usize = 24;

/// Number of attempts that must fail, however long each of them takes.
const ATTEMPTS_MIN: usize = 5;

/// After a relapse, a session keeps to the rate of the workload, but waits no longer than this.
const USUAL_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The kind of the event that tells of a function.
const WORKS_AGAIN: &str = "works_again";

/// Whether a function has got an answer in this step.
pub(in crate::run) fn works_again(events: &[NodeEvent], function: &str) -> bool {
    let wanted = event(function);
    events.iter().any(|event| event.kind == wanted)
}

fn event(function: &str) -> NodeEventKind {
    NodeEventKind::other(WORKS_AGAIN, [("f", function.into())])
}

/// What the sessions have found out so far.
#[derive(Default)]
struct Findings {
    /// The duties that are not fulfilled.
    open: BTreeSet<Duty>,
    /// The duties that have got an answer.
    answered: BTreeSet<Duty>,
    trials: Trials,
    /// The duties for which some attempt has ended with `fail`.
    failed: BTreeSet<Duty>,
}

impl Findings {
    /// Whether an open duty speaks against the system. Otherwise it only lacks a longer series.
    fn is_in_doubt(&self, duty: &Duty) -> bool {
        !self.answered.contains(duty) || !self.trials.are_clean(duty)
    }

    /// Whether a duty is open for more than bad luck.
    fn is_unmet(&self, duty: &Duty) -> bool {
        let is_decided = !self.answered.contains(duty) || self.trials.are_complete(duty);
        self.open.contains(duty) && self.is_in_doubt(duty) && is_decided
    }
}

/// A duty that a session has tried in vain for all of `recovery_timeout`.
struct Stuck {
    duty: Duty,
    /// The error of the last attempt.
    error: String,
}

impl FinalPhase<'_> {
    /// Tries the functions that are not known to work. `sessions` is empty if there were no final
    /// reads.
    pub(super) async fn revive(&self, mut sessions: Vec<Session>) -> Option<Failure> {
        // The checks report a history that contradicts itself.
        let history = self.record.with_history(History::from_events).ok()?;
        let faults = self.record.with_events(FaultPeriods::of);
        let is_whole = self.record.lost().is_empty() && self.damaged.is_empty();
        let (mut duties, trials) = duties::open(&self.plan.scenario, &history, &faults, is_whole);
        drop(history);

        duties.retain(|duty| duty.node.is_none_or(|node| self.is_intact(node)));
        if duties.is_empty() {
            return None;
        }
        if sessions.is_empty() {
            sessions = self.sessions().await;
        }
        // The nodes would report writes that the history lacks.
        if self.plan.scenario.variant().events.is_some() {
            self.record.ignore_nodes();
        }

        let open = duties.iter().cloned().collect();
        let answered = duties.iter().filter(|duty| !duty.lacks_answer).cloned().collect();
        let findings = Findings { open, answered, trials, ..Findings::default() };
        let findings = Arc::new(Mutex::new(findings));
        let turn = Arc::new(tokio::sync::Mutex::new(()));
        let tries = sessions.into_iter().map(|mut session| {
            // The final reads have used up the old generator.
            session.renew_generator();
            let number = session.number();
            let scenario = self.plan.scenario.clone();
            let revival =
                Revival { session, scenario, findings: findings.clone(), turn: turn.clone() };
            self.on_machine_of(number, revival.draw())
        });
        let stuck = join_all(tries).await;

        let findings = findings.lock();
        for duty in &findings.answered {
            if duty.node.is_none() && duty.lacks_answer {
                self.record.note(None, event(&duty.function));
            }
        }

        let stuck = stuck.into_iter().flatten().filter(|stuck| findings.is_unmet(&stuck.duty));
        stuck.map(|stuck| self.failure(&stuck, &findings)).min_by_key(Failure::is_vacuous)
    }

    /// Blames the system for a duty, unless it may be right to refuse.
    fn failure(&self, Stuck { duty, error }: &Stuck, findings: &Findings) -> Failure {
        let function = &duty.function;
        let place = duty.node.map_or(String::new(), |node| format!(" at {}", Endpoint::Node(node)));
        let standard = findings.trials.standards.get(function).copied().unwrap_or_default();
        let best = findings.trials.of(duty).map(Trial::latest).max_by_key(|series| series.answered);
        let series = best.filter(|_| findings.answered.contains(duty));

        let outcome = match series {
            Some(series) => format!(
                "{function} has not recovered{place} within recovery_timeout after the last fault: \
                 {} of its last {} attempts have succeeded, and {} of {} before the faults",
                series.answered, series.attempts, standard.answered, standard.attempts
            ),
            None => format!(
                "no {function} succeeded{place} within recovery_timeout after the last fault"
            ),
        };
        let what = format!("{outcome}; the last error is: {}", printable(error));

        let doubt = if series.is_some() && !standard.is_measured() {
            "let the first fault come later, to show how well the system serves without it"
        } else if findings.failed.contains(duty) && self.plan.scenario.workload.kind.is_custom() {
            "if it is right to refuse, say so in a reply that is ok"
        } else if duty.node.is_some() {
            return self.stuck_node(what);
        } else {
            return Failure::new(Kind::Unfinished, what);
        };
        Failure::new(Kind::MayBeStuck, format!("{what}; {doubt}"))
    }
}

/// The work of one session.
struct Revival {
    session: Session,
    scenario: Arc<Scenario>,
    findings: Arc<Mutex<Findings>>,
    /// Transactions take turns, so that they cause no more conflicts than those of the workload.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Revival {
    fn node(&self) -> u64 {
        self.scenario.sessions().node_of(self.session.number())
    }

    /// The first open duty of this session's node that meets a condition.
    fn duty(&self, is_wanted: impl Fn(&Findings, &Duty) -> bool) -> Option<Duty> {
        let findings = self.findings.lock();
        let mut own = findings.open.iter().filter(|duty| duty.is_of(self.node()));
        own.find(|duty| is_wanted(&findings, duty)).cloned()
    }

    /// Performs operations, and closes each duty that is fulfilled. The other functions are
    /// performed, too, since a `cas` needs a value, and an `ack` an element.
    async fn draw(mut self) -> Option<Stuck> {
        let patience = self.session.patience();
        let wait = patience.wait();
        let mut attempts: BTreeMap<String, usize> = BTreeMap::new();
        let mut other_draws = 0;
        let mut late_errors = 0;
        let mut late_attempts = 0;
        let mut follow_up = None;

        for draws in 0.. {
            let needs_more = |findings: &Findings, duty: &Duty| {
                draws < CONFIRMING_DRAWS_MAX || findings.is_in_doubt(duty)
            };
            if self.duty(needs_more).is_none()
                || other_draws >= DRAWS_MAX
                || late_errors >= ATTEMPTS_MIN
            {
                break;
            }

            // What leads up to a function may take time, as an unlock needs a lease to expire.
            let has_suspect = self.duty(|_, duty| duty.is_suspect).is_some();
            if other_draws > DRAWS_MAX / 2 && (!attempts.is_empty() || has_suspect) {
                sleep(RETRY_AFTER).await;
            }

            let is_late = wait.is_over();
            let is_drawn = follow_up.is_none();
            let invocation = follow_up.take().unwrap_or_else(|| self.session.draw());
            let completion = self.perform(&invocation).await;
            if is_drawn {
                follow_up = self.session.generator.follow_up();
            }
            other_draws += 1;

            let function = invocation.function.name();
            if invocation.function == Function::TXN && has_only_reads(&invocation.value) {
                continue;
            }
            let has_relapsed = self.note(function, &completion);
            let unmet =
                self.duty(|findings, duty| duty.function == function && findings.is_in_doubt(duty));

            if is_answered(&completion) {
                if has_relapsed && unmet.is_some() {
                    other_draws = 0;
                    sleep(self.usual_pause()).await; // The system may limit the rate of a client.
                }
                continue;
            }

            if let Some(duty) = unmet {
                other_draws = 0;
                late_errors = 0;
                late_attempts += usize::from(is_late);
                let failed = attempts.entry(duty.function.clone()).or_default();
                *failed += 1;

                // The series of another node may never end, if that has ceased to draw.
                let is_over =
                    self.findings.lock().is_unmet(&duty) || late_attempts > 2 * SERIES_MAX;
                if is_late && *failed >= ATTEMPTS_MIN && is_over {
                    return Some(Stuck { duty, error: completion.error.unwrap_or_default() });
                }
            } else if self.may_be_right(&completion) {
                continue;
            } else if is_late {
                late_errors += 1; // This node does not serve what leads up to the wanted functions.
            }
            wait.pause(RETRY_AFTER).await;
        }
        None
    }

    async fn perform(&mut self, invocation: &Invocation) -> Completion {
        let is_transaction = invocation.function == Function::TXN;
        let _turn = if is_transaction { Some(self.turn.lock().await) } else { None };
        self.session.perform_unrecorded(invocation).await
    }

    /// Adds an attempt to the findings. Returns whether its function has relapsed at this node.
    fn note(&self, function: &str, completion: &Completion) -> bool {
        let node = self.node();
        let counts = is_answered(completion) || self.may_be_right(completion);
        let findings = &mut *self.findings.lock();
        let has_relapsed = findings.trials.push(function, node, counts);

        let is_tried = |duty: &&Duty| duty.is_of(node) && duty.function == function;
        for duty in Vec::from_iter(findings.open.iter().filter(is_tried).cloned()) {
            let has_failed = completion.kind == EventKind::Fail;
            if is_answered(completion) || (has_failed && duty.may_fail) {
                findings.answered.insert(duty.clone());
            } else if has_failed {
                findings.failed.insert(duty.clone());
            }

            if counts && findings.answered.contains(&duty) && findings.trials.confirm(&duty) {
                findings.open.remove(&duty);
            }
        }
        has_relapsed
    }

    /// Whether it is the failure of a function of the user, which may be right to fail.
    fn may_be_right(&self, completion: &Completion) -> bool {
        completion.kind == EventKind::Fail && self.scenario.workload.kind.is_custom()
    }

    /// The time between two operations of a client of the workload.
    fn usual_pause(&self) -> Duration {
        let pause = Duration::try_from_secs_f64(self.scenario.workload.ops_per_second.recip());
        pause.map_or(USUAL_PAUSE_MAX, |pause| pause.min(USUAL_PAUSE_MAX))
    }
}

fn is_answered(completion: &Completion) -> bool {
    completion.kind == EventKind::Ok || completion.refusal.is_some()
}
