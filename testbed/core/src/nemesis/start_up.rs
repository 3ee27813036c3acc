//! Crashes in the first start of a cluster: `when = "start-up"`.
//!
//! They come before the run has a recorder or a nemesis, and the hosts start again at once. The
//! nemesis later learns from the events whether they have fired.

use checker::NodeEventKind;
use futures::future::join_all;

use super::resolve::{Injection, resolve};
use super::targets::ResolvedTargets;
use super::{FaultResult, Nemesis, fault_event, wanted};
use crate::cluster::{Cluster, Roles};
use crate::fault_event::Phase;
use crate::spec::scenario::{Scenario, Start};

/// Injects the crashes of the start-up at their points, and passes their events to `note`. Poll it
/// before the first host starts, and drop it when the cluster is ready.
pub async fn crashes(
    scenario: &Scenario,
    cluster: &dyn Cluster,
    seed: u64,
    note: &(dyn Fn(NodeEventKind) + Sync),
) -> ! {
    let indexes =
        (0..scenario.faults.len()).filter(|index| scenario.faults[*index].start == Start::StartUp);
    join_all(indexes.map(|index| crash(scenario, cluster, seed, index, note))).await;
    std::future::pending().await
}

/// Returns `None` if the backend cannot inject the fault, which then has never fired.
async fn crash(
    scenario: &Scenario,
    cluster: &dyn Cluster,
    seed: u64,
    index: usize,
    note: &(dyn Fn(NodeEventKind) + Sync),
) -> Option<()> {
    let scheduled = &scenario.faults[index];
    let point = scheduled.point.as_ref()?;
    let wanted = wanted(scheduled);
    let mut targets = ResolvedTargets::find(&wanted, scenario, &Roles::default(), seed, index)?;

    let caller = cluster.reach(targets.point(point, &scheduled.fault)).await.ok()?;
    targets.set_caller(caller, &scheduled.fault);
    let Injection::Hold(faults) = resolve(&scheduled.fault, &targets) else { return None };

    note(fault_event(scenario, Phase::Begin, index, &targets));
    for fault in &faults {
        cluster.inject(fault).await.ok()?;
    }
    for fault in &faults {
        cluster.heal(fault).await.ok()?;
    }
    note(fault_event(scenario, Phase::End, index, &targets));
    Some(())
}

impl Nemesis {
    /// What has become of a fault of the start-up.
    pub(super) fn result_of_start_up(&self, index: usize) -> FaultResult {
        if self.record.has_healed(index) {
            FaultResult::Fired
        } else if self.plan.scenario.faults[index].start_by.is_some() {
            FaultResult::Skipped
        } else {
            FaultResult::Never
        }
    }
}
