//! Shows that every kind of operation works again after the last fault.
//!
//! The probes and the final reads cover only some functions, and the clients may have had no time
//! for the others. So the final sessions draw operations until each of those has got an answer.
//!
//! This is the very last step, since a write could hide a loss from the final reads. No read covers
//! these operations, so they stay out of the history. An event tells of each function that works.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use checker::text::printable;
use checker::{EventKind, History, NodeEvent, NodeEventKind, Operation, Refusal};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{FinalPhase, RETRY_AFTER};
use crate::cluster::session::Session;
use crate::fault_event::FaultPeriods;
use crate::run::result::Failure;
use crate::workload::WorkloadKind;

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

/// Whether an outcome shows that the system serves a function.
fn is_answer(workload: &WorkloadKind, outcome: EventKind, refusal: Option<Refusal>) -> bool {
    // In a user's workload, `fail` may be right for ever, as when the last ticket is sold.
    let may_fail = refusal.is_some() || matches!(workload, WorkloadKind::Custom(_));
    outcome == EventKind::Ok || (outcome == EventKind::Fail && may_fail)
}

/// A function that a session has tried in vain for all of `recovery_timeout`.
struct Stuck {
    function: String,
    /// The error of the last attempt.
    error: String,
}

impl FinalPhase<'_> {
    /// Tries the functions that are not known to work. One answer at any node is enough, since a
    /// replica may refuse writes. `sessions` is empty if there were no final reads.
    pub(super) async fn revive(&self, mut sessions: Vec<Session>) -> Option<Failure> {
        let doubtful = self.doubtful_functions();
        if doubtful.is_empty() {
            return None;
        }
        if sessions.is_empty() {
            sessions = self.sessions().await;
        }

        let wanted = Arc::new(Mutex::new(doubtful.clone()));
        let workload = &self.scenario.workload;
        let tries = sessions.into_iter().map(|mut session| {
            // The final reads have used up the old generator.
            session.generator = workload.kind.generator(self.record.shared.clone(), false);
            let number = session.number();
            let kind = workload.kind.clone();
            self.on_machine_of(
                number,
                draw(session, kind, wanted.clone(), workload.recovery_timeout),
            )
        });
        let stuck = join_all(tries).await;

        let wanted = wanted.lock();
        for function in doubtful.difference(&wanted) {
            self.record.note(None, event(function));
        }

        let Stuck { function, error } =
            stuck.into_iter().flatten().find(|stuck| wanted.contains(&stuck.function))?;
        let what = format!(
            "no {function} succeeded within recovery_timeout after the last fault; the last error \
             is: {}",
            printable(&error)
        );
        Some(Failure::Unfinished { what })
    }

    /// The functions whose last call began before the last fault was over, or got no answer.
    fn doubtful_functions(&self) -> BTreeSet<String> {
        let Some(healed_at) = self.record.with_events(FaultPeriods::of).end() else {
            return BTreeSet::new();
        };
        // The checks report a history that contradicts itself.
        let Ok(history) = self.record.with_history(History::from_events) else {
            return BTreeSet::new();
        };

        let mut last_calls: BTreeMap<&str, &Operation> = BTreeMap::new();
        for call in history.operations() {
            last_calls.insert(call.f().trim_start_matches("final-"), call);
        }

        last_calls.retain(|_, call| {
            call.invocation().time < healed_at
                || !is_answer(&self.scenario.workload.kind, call.outcome(), call.refusal())
        });
        last_calls.into_keys().map(str::to_owned).collect()
    }
}

/// Performs operations, and removes each function that gets an answer from `wanted`. The other
/// functions are performed, too, since a `cas` needs a value, and an `ack` an element.
async fn draw(
    mut session: Session,
    workload: WorkloadKind,
    wanted: Arc<Mutex<BTreeSet<String>>>,
    timeout: Duration,
) -> Option<Stuck> {
    let give_up_at = session.now() + timeout;
    let mut attempts: BTreeMap<String, usize> = BTreeMap::new();
    let mut other_draws = 0;
    let mut late_errors = 0;
    let mut follow_up = None;

    while !wanted.lock().is_empty() && other_draws < DRAWS_MAX && late_errors < ATTEMPTS_MIN {
        let is_late = session.now() >= give_up_at;
        let is_drawn = follow_up.is_none();
        let invocation = follow_up.take().unwrap_or_else(|| session.draw());
        let completion = session.perform_unrecorded(&invocation).await;
        if is_drawn {
            follow_up = session.generator.follow_up();
        }
        other_draws += 1;

        let function = invocation.function.name().to_owned();
        if is_answer(&workload, completion.kind, completion.refusal) {
            wanted.lock().remove(&function);
            continue;
        }

        if wanted.lock().contains(&function) {
            other_draws = 0;
            let failed = attempts.entry(function.clone()).or_default();
            *failed += 1;
            if is_late && *failed >= ATTEMPTS_MIN {
                return Some(Stuck { function, error: completion.error.unwrap_or_default() });
            }
        } else if is_late {
            late_errors += 1; // This node does not serve what leads up to the wanted functions.
        }
        sleep(RETRY_AFTER).await;
    }
    None
}
