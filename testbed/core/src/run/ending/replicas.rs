//! Shows that each replica takes part again after the last fault.
//!
//! A read proves little about a follower, which may pass it on, or may not serve clients at all.
//! But if all members of a shard have written the data to their disks before the faults, each must
//! write the same files again while the others do.

use std::sync::Arc;
use std::time::Duration;

use checker::History;

use super::{FinalPhase, RETRY_AFTER};
use crate::cluster::{Endpoint, Writes};
use crate::fault_event::FaultPeriods;
use crate::problem::listed;
use crate::run::result::Failure;
use crate::run::statistics::only_reads;
use crate::spec::scenario::CallKind;

/// A replica makes each of its usual calls at least once for this many changes. Some group their
/// writes, but a node that writes less, such as a witness, may rightly be silent for long.
const CHANGES_PER_WRITE_MAX: usize = 20;

/// Fewer writes of a node, or changes of the data, do not show that the two go together.
const WRITES_MIN: usize = 3;

/// Number of operations of each session between two looks, so that all nodes get keys.
const OPERATIONS_PER_ROUND: usize = 10;

/// The members of a shard, and how they have stored its data before the first fault.
struct Shard {
    members: Vec<Endpoint>,
    /// The kinds of calls that every member has made regularly.
    usual: Vec<Arc<CallKind>>,
    /// All calls of that time.
    calm: Arc<Writes>,
}

impl Shard {
    /// Whether a member has left out a usual call that another one has made. One with a new kind
    /// of call may only have given its files other names.
    fn is_silent(&self, member: Endpoint, writes: &Writes) -> bool {
        let has = |writes: &Writes, host, kind| {
            writes.get(&host).is_some_and(|own| own.contains_key(kind))
        };
        let is_missed = |kind| {
            !has(writes, member, kind) && self.members.iter().any(|other| has(writes, *other, kind))
        };

        let mut own = writes.get(&member).into_iter().flat_map(|own| own.keys());
        own.all(|kind| has(&self.calm, member, kind)) && self.usual.iter().any(is_missed)
    }
}

impl FinalPhase<'_> {
    /// Goes on changing data until each replica has written since some time, or patience ends.
    pub(super) async fn await_replicas(&self, since: Duration) -> Option<Failure> {
        let shards = self.replicas();
        self.silent(&shards, since)?;

        let mut sessions = self.sessions().await;
        let wait = self.record.patience.wait();
        loop {
            let is_last_round = wait.is_over();
            for session in &mut sessions {
                for _ in 0..OPERATIONS_PER_ROUND {
                    let invocation = session.draw();
                    session.perform_unrecorded(&invocation).await;
                }
            }

            wait.pause(RETRY_AFTER).await;
            let silent = self.silent(&shards, since)?;
            if is_last_round {
                let what = format!(
                    "{} has not taken part again within recovery_timeout after the last fault: it \
                     has stored the data before the faults, but not since, while other nodes \
                     have",
                    listed(&silent)
                );
                return Some(self.stuck_node(what));
            }
            self.follow_leaders(&mut sessions).await;
        }
    }

    /// The shards whose members have all stored the data before the first fault.
    fn replicas(&self) -> Vec<Shard> {
        let scenario = &self.plan.scenario;
        let scope = scenario.topology().scope();
        let faults = self.record.with_events(FaultPeriods::of);
        let Some(calm_until) = faults.0.values().map(|period| period.start).min() else {
            return Vec::new();
        };

        // With events, the checks compare the logs of the nodes. Without fixed shards, nothing
        // says which nodes should hold the data.
        let shards = scope.fixed_shards();
        let applies = scenario.workload.kind.has_final_reads()
            && scenario.variant().events.is_none()
            && !scenario.variant().has_moving_shards()
            && shards.len() == usize::from(scenario.topology().shards());
        let calm = |events: &[_]| {
            let end = events.partition_point(|event: &checker::Event| event.time < calm_until);
            History::from_events(&events[..end]).ok()
        };
        let Some(history) = self.record.with_history(calm).filter(|_| applies) else {
            return Vec::new();
        };

        let mut changes = Vec::from_iter(history.operations());
        changes.retain(|call| call.is_ok() && !only_reads(scenario, call));
        let Some(first) = changes.first().filter(|_| changes.len() >= WRITES_MIN) else {
            return Vec::new();
        };
        let period =
            Duration::from_nanos(first.invocation().time)..Duration::from_nanos(calm_until);
        let writes = Arc::new(self.cluster.writes(period));
        let least = WRITES_MIN.max(changes.len() / shards.len() / CHANGES_PER_WRITE_MAX);

        let serving = scope.serving();
        let shard = |mut members: Vec<Endpoint>| {
            members.retain(|member| serving.contains(member));
            let is_usual = |kind: &&Arc<CallKind>| {
                members
                    .iter()
                    .all(|one| writes.get(one).and_then(|own| own.get(*kind)) >= Some(&least))
            };
            let usual = writes.get(members.first()?)?.keys().filter(is_usual).cloned().collect();
            Some(Shard { members, usual, calm: writes.clone() })
        };
        shards.into_iter().filter_map(shard).filter(|shard| shard.members.len() > 1).collect()
    }

    /// The replicas that have stored nothing since some time, although another one of their shard
    /// has. `None` if there are none.
    fn silent(&self, shards: &[Shard], since: Duration) -> Option<Vec<Endpoint>> {
        if shards.is_empty() {
            return None;
        }

        let writes = self.cluster.writes(since..Duration::MAX);
        let mut silent = Vec::new();
        for shard in shards {
            let intact = shard.members.iter().filter(|member| self.is_intact(member.number()));
            silent.extend(intact.filter(|member| shard.is_silent(**member, &writes)));
        }
        (!silent.is_empty()).then_some(silent)
    }
}
