//! Shows that every kind of operation works again after the last fault.
//!
//! The probes and the final reads cover only some functions, and the clients may have had no time
//! for the others. So the final sessions draw operations until each of those has got an answer.
//!
//! This is the very last step, since a write could hide a loss from the final reads. No read covers
//! these operations, so they stay out of the history. An event tells of each function that works.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use checker::text::printable;
use checker::{EventKind, History, NodeEvent, NodeEventKind};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::duties::{self, Duty};
use super::{FinalPhase, RETRY_AFTER};
use crate::cluster::Endpoint;
use crate::cluster::session::Session;
use crate::fault_event::FaultPeriods;
use crate::run::result::Failure;
use crate::run::statistics::has_only_reads;
use crate::spec::scenario::Scenario;
use crate::workload::Function;

/// A session gives up after this many draws in a row without a wanted function. A generator need
/// not draw a function ever again.
const DRAWS_MAX: usize = 200;

/// Number of attempts that must fail, however long each of them takes.
const ATTEMPTS_MIN: usize = 5;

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
    /// The duties that have got no answer.
    open: BTreeSet<Duty>,
    /// The duties for which some attempt has ended with `fail`.
    failed: BTreeSet<Duty>,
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
        let mut duties = duties::open(&self.plan.scenario, &history, &faults);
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
        let findings = Arc::new(Mutex::new(Findings { open, ..Findings::default() }));
        let tries = sessions.into_iter().map(|mut session| {
            // The final reads have used up the old generator.
            session.renew_generator();
            let number = session.number();
            self.on_machine_of(number, draw(session, self.plan.scenario.clone(), findings.clone()))
        });
        let stuck = join_all(tries).await;

        let Findings { open, failed } = &*findings.lock();
        for duty in duties.iter().filter(|duty| duty.node.is_none() && !open.contains(duty)) {
            self.record.note(None, event(&duty.function));
        }

        let stuck = stuck.into_iter().flatten().filter(|stuck| open.contains(&stuck.duty));
        stuck
            .map(|stuck| self.failure(&stuck, failed.contains(&stuck.duty)))
            .min_by_key(Failure::is_vacuous)
    }

    /// Blames the system for a duty, unless it may be right to refuse.
    fn failure(&self, Stuck { duty, error }: &Stuck, has_failed: bool) -> Failure {
        let place = duty.node.map(|node| format!(" at {}", Endpoint::Node(node)));
        let what = format!(
            "no {} succeeded{} within recovery_timeout after the last fault; the last error is: {}",
            duty.function,
            place.unwrap_or_default(),
            printable(error)
        );

        let mut actions = self.plan.scenario.actions();
        let has_commands =
            actions.any(|action| action.rule.is_command() && action.rule.service.is_none());
        let doubt = if has_failed && self.plan.scenario.workload.kind.is_custom() {
            "if it is right to refuse, say so in a reply that is ok"
        } else if duty.node.is_some() && has_commands {
            "check whether an action has told the node to refuse"
        } else {
            return Failure::Unfinished { what };
        };
        Failure::MayBeStuck { what: format!("{what}; {doubt}") }
    }
}

/// Performs operations, and closes each duty that gets an answer. The other functions are
/// performed, too, since a `cas` needs a value, and an `ack` an element.
async fn draw(
    mut session: Session,
    scenario: Arc<Scenario>,
    findings: Arc<Mutex<Findings>>,
) -> Option<Stuck> {
    let node = scenario.sessions().node_of(session.number());
    let is_own = |duty: &Duty| duty.node.is_none_or(|wanted| wanted == node);
    let has_work = || findings.lock().open.iter().any(is_own);

    let patience = session.patience();
    let wait = patience.wait();
    let mut attempts: BTreeMap<String, usize> = BTreeMap::new();
    let mut other_draws = 0;
    let mut late_errors = 0;
    let mut follow_up = None;

    while has_work() && other_draws < DRAWS_MAX && late_errors < ATTEMPTS_MIN {
        // What leads up to a function may take time, as an unlock needs a lease to expire.
        let has_suspect =
            || findings.lock().open.iter().any(|duty| is_own(duty) && duty.is_suspect);
        if other_draws > DRAWS_MAX / 2 && (!attempts.is_empty() || has_suspect()) {
            sleep(RETRY_AFTER).await;
        }

        let is_late = wait.is_over();
        let is_drawn = follow_up.is_none();
        let invocation = follow_up.take().unwrap_or_else(|| session.draw());
        let completion = session.perform_unrecorded(&invocation).await;
        if is_drawn {
            follow_up = session.generator.follow_up();
        }
        other_draws += 1;

        let function = invocation.function.name();
        if invocation.function == Function::TXN && has_only_reads(&invocation.value) {
            continue;
        }
        let is_tried = |duty: &Duty| is_own(duty) && duty.function == function;
        if completion.kind == EventKind::Ok || completion.refusal.is_some() {
            findings.lock().open.retain(|duty| !is_tried(duty));
            continue;
        }
        if completion.kind == EventKind::Fail {
            let Findings { open, failed } = &mut *findings.lock();
            open.retain(|duty| !(is_tried(duty) && duty.may_fail));
            failed.extend(open.iter().filter(|duty| is_tried(duty)).cloned());
        }

        let unmet = findings.lock().open.iter().find(|duty| is_tried(duty)).cloned();
        if let Some(duty) = unmet {
            other_draws = 0;
            late_errors = 0;
            let failed = attempts.entry(duty.function.clone()).or_default();
            *failed += 1;
            if is_late && *failed >= ATTEMPTS_MIN {
                return Some(Stuck { duty, error: completion.error.unwrap_or_default() });
            }
        } else if completion.kind == EventKind::Fail && scenario.workload.kind.is_custom() {
            continue; // Another function of a user may be right to fail.
        } else if is_late {
            late_errors += 1; // This node does not serve what leads up to the wanted functions.
        }
        wait.pause(RETRY_AFTER).await;
    }
    None
}
