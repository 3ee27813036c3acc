//! Times a failover by the role of the leader. That needs no workload, so it works for services and
//! for commands, too.

use std::time::Duration;

use checker::NodeEventKind;

use super::resolve::{Injection, resolve};
use super::targets::ResolvedTargets;
use super::{Nemesis, wanted};
use crate::fault_event::{FAILED_OVER, Phase};

/// Shortest delay between two questions for the leader.
const ASK_AFTER: Duration = Duration::from_millis(100);

impl Nemesis {
    /// Injects a fault that aims at a leader, and notes when another host leads. It never heals.
    pub(crate) async fn replace_leader(&self, index: usize) {
        let scheduled = &self.plan.scenario.faults[index];
        self.wait_for_start(&scheduled.start).await;

        let Some(old) = self.next_leader(index, None).await else { return };
        let Injection::Hold(faults) = resolve(&scheduled.fault, &old) else {
            unreachable!("only a fault that lasts can keep a leader away")
        };
        self.note(Phase::Begin, index, &old);
        self.inject_all(index, &faults).await;

        if self.next_leader(index, Some(&old)).await.is_some() {
            self.record.note(None, NodeEventKind::other(FAILED_OVER, []));
        }
    }

    /// Waits until the target of a fault stands for some host other than the old one.
    async fn next_leader(
        &self,
        index: usize,
        old: Option<&ResolvedTargets>,
    ) -> Option<ResolvedTargets> {
        let scenario = &self.plan.scenario;
        let wanted = wanted(&scenario.faults[index]);
        let is_new = |found: &ResolvedTargets| old.is_none_or(|old| old.roles().ne(found.roles()));

        let wait = self.record.patience.wait();
        loop {
            let roles = self.cluster.roles(&wanted).await;
            let found =
                ResolvedTargets::find(&wanted, scenario, &roles, self.seed(), index).filter(is_new);
            if found.is_some() || wait.is_over() {
                return found;
            }
            wait.pause(ASK_AFTER).await;
        }
    }
}
