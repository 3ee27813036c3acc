//! Faults that never end: their nodes are lost for good.
//!
//! A system promises nothing once it has lost more nodes than it can. Which nodes a role stands for
//! is known only during the run, so the limit is enforced here, also for drawn and shrunk faults.

use std::collections::BTreeSet;

use super::targets::ResolvedTargets;
use super::{FaultResult, Nemesis};
use crate::cluster::{Endpoint, ResolvedFault};
use crate::fault_event::Phase;

impl Nemesis {
    /// Injects the faults without healing them, if the system can lose their nodes.
    pub(super) async fn lose(
        &self,
        index: usize,
        faults: &[ResolvedFault],
        targets: &ResolvedTargets,
    ) -> FaultResult {
        if let Err(why) = self.reserve(index, targets).await {
            return self.omit_loss(index, why);
        }

        self.note(Phase::Begin, index, targets);
        self.inject_all(index, faults).await;

        self.record.sleep_in_workload(self.time_left()).await;
        self.note(Phase::Stays, index, targets);
        FaultResult::Fired
    }

    /// Records the nodes of a fault as lost, or says why they cannot be.
    async fn reserve(&self, index: usize, targets: &ResolvedTargets) -> Result<(), String> {
        let active = self.active.lock().await;
        let scheduled = &self.plan.scenario.faults[index];

        // An action may have taken a member out, and may need the victim to bring it back.
        let has_action = active.faults().any(|fault| matches!(fault, ResolvedFault::Action(_)));
        if has_action && scheduled.start_by.is_some() {
            return Err("an action was still in progress".to_owned());
        }

        let mut lost: BTreeSet<Endpoint> =
            self.record.lost().into_iter().map(Endpoint::Node).collect();
        lost.extend(scheduled.fault.targets().iter().flat_map(|group| targets.endpoints(group)));
        if lost.iter().any(|host| host.node().is_none()) {
            return Err("only nodes can be lost, and a service has reached the point".to_owned());
        }

        let most = usize::from(self.plan.scenario.can_lose());
        for members in targets.shards() {
            if members.iter().filter(|member| lost.contains(member)).count() > most {
                return Err(self.too_many_losses());
            }
        }

        for kind in self.plan.scenario.topology().scope().kinds() {
            if kind.hosts.iter().all(|node| lost.contains(node)) {
                return Err(format!("no node of the kind {} would be left", kind.name));
            }
        }

        self.record.lose(lost.into_iter().filter_map(Endpoint::node).collect());
        Ok(())
    }

    pub(super) fn too_many_losses(&self) -> String {
        format!(
            "the system cannot lose that many nodes (can_lose is {})",
            self.plan.scenario.can_lose()
        )
    }

    /// The result of a loss that does not take place. The user is told unless it was drawn.
    pub(super) fn omit_loss(&self, index: usize, why: String) -> FaultResult {
        if self.plan.scenario.faults[index].start_by.is_none() {
            return FaultResult::NoEffect(why);
        }

        if !self.plan.scenario.generated.contains(index) {
            let what = self.describe(index);
            self.findings.omit(index, format!("fault {} ({what}) was left out: {why}", index + 1));
        }
        FaultResult::Skipped
    }
}
