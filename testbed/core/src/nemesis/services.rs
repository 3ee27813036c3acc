//! The wait for services that a fault has started again.
//!
//! A service counts as healed only when it answers, because the guarantees that depend on it apply
//! from then on.

use std::time::Duration;

use tokio::time::sleep;

use super::targets::ResolvedTargets;
use super::{FaultResult, Nemesis};
use crate::cluster::Endpoint;
use crate::cluster::patience::backoff;
use crate::units::HumanDuration;

/// The first and the longest delay between two probes. Each probe starts a program.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_millis(800);

impl Nemesis {
    /// Waits until the services among the targets of a healed fault answer. Returns the result of
    /// the fault if one does not.
    pub(super) async fn wait_for_services(&self, targets: &ResolvedTargets) -> Option<FaultResult> {
        let mut failure = None;
        for &service in targets.services.iter().filter(|service| targets.contains(**service)) {
            failure = failure.or(self.wait_for_service(service).await);
        }
        failure
    }

    async fn wait_for_service(&self, service: Endpoint) -> Option<FaultResult> {
        // Other faults may slow its start down until the workload ends.
        let system = self.plan.scenario.variant();
        let default = system.start_timeout().max(self.record.patience.limit);
        let timeout = system.start_timeout.map_or(default, |stated| stated.0);
        let began = self.record.now();
        let give_up_at = began + self.time_left() + timeout;
        let mut delay = RETRY_MIN;

        // If another fault kills or pauses the service, the end of that fault resumes the wait.
        while self.active.lock().await.is_starting(service) {
            let why_not = self.cluster.why_not_ready(service).await;

            let mut active = self.active.lock().await;
            let Some(why) = why_not else {
                active.starting.remove(&service);
                self.note_links_of(&mut active);
                break;
            };
            if self.record.now() >= give_up_at {
                active.starting.remove(&service);
                self.record.patience.exhaust();
                let timeout = HumanDuration(timeout);
                let what = format!("{service} is not ready {timeout} after the last fault: {why}");
                let must_answer = self.plan.scenario.promises().must_recover()
                    && !active.damaged.contains(&service);
                return must_answer.then_some(FaultResult::NotRecovered(what));
            }
            drop(active);

            sleep(delay).await;
            delay = (2 * delay).min(backoff(RETRY_MAX, self.record.now() - began));
        }
        None
    }
}
