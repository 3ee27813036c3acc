//! Final checks of a run, after all faults are healed. They make losses visible.
//!
//! 1. A write to each shard, until it is `ok`, shows that the shard works again.
//! 2. One read of each key shows the remaining values.
//! 3. After a quiet period, the log of each writer and the state of each member are recorded.

use std::sync::Arc;
use std::time::Duration;

use checker::{EventKind, NodeEventKind};
use kv_core::{SlotRange, slot_of};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::{RunContext, writer};
use crate::backend::NodeStatus;
use crate::record::RunRecorder;
use crate::result::Failure;
use crate::workload::Session;

/// Delay before a probe or a final read is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// Quiet period before the members' states are compared: several heartbeats of an idle writer.
const SILENCE: Duration = Duration::from_secs(3);

/// Runs the final checks. Returns the shards that took no write in time.
pub(super) async fn run(run: &RunContext) -> Vec<Failure> {
    let session = u64::from(run.scenario.workload.clients);
    let within = run.scenario.workload.recovery_timeout;
    let mut shards: Vec<u32> = run.scenario.shards().collect();
    let mut probes: Vec<(u32, String)> =
        shards.iter().copied().zip(run.scenario.probe_keys()).collect();
    if run.scenario.reshards() {
        match run.cluster.slots().await {
            Ok(slots) => {
                probes = slots.iter().filter_map(probe).collect();
                shards = slots.into_keys().collect();
            }
            Err(why) => return vec![Failure::FaultFailed { why }],
        }
    }
    let healed_at = run.record.now();
    run.record.note(None, NodeEventKind::other("healed", []));
    for (shard, key) in probes.clone() {
        let within_ns = u64::try_from(within.as_nanos()).unwrap_or(u64::MAX);
        run.record.note(None, NodeEventKind::Probe { shard, session, key, within_ns });
    }
    let last = LastSession {
        session: run.session(session),
        record: run.record.clone(),
        probes,
        keys: run.scenario.keys(),
        give_up_at: healed_at + within,
    };
    let (report, reported) = oneshot::channel();
    let work = Box::pin(async move {
        let _ = report.send(last.work().await); // The receiver is gone only if the run is over.
    });
    let task = run.cluster.spawn(session, work).await;
    task.await.expect("the last session does not panic");
    let not_recovered = reported.await.expect("the last session reports");
    let written_at = run.record.now();
    sleep(SILENCE).await;
    write_down(run, &shards, run.record.now().saturating_sub(written_at)).await;
    let failure = |shard| Failure::NotRecovered { shard };
    not_recovered.into_iter().map(failure).collect()
}

/// A key of the shard that no client uses. `None` if the shard has no slots.
fn probe((shard, slots): (&u32, &Vec<SlotRange>)) -> Option<(u32, String)> {
    let first = slots.first()?;
    let mut candidates = (0..).map(|number| format!("probe{number}"));
    let key = candidates.find(|key| first.contains(slot_of(key.as_bytes())));
    Some((*shard, key?))
}

/// Records the log of each writer and the state of each member.
async fn write_down(run: &RunContext, shards: &[u32], quiet: Duration) {
    let statuses = run.cluster.statuses().await;
    for &shard in shards {
        if let Some((node, status)) = writer(&statuses, shard) {
            let kind = NodeEventKind::FinalLog {
                shard,
                runs: status.runs.clone(),
                committed: status.committed,
            };
            run.record.note(Some(node), kind);
        }
        for member in run.cluster.shard(shard).into_iter().flat_map(|roles| roles.members) {
            let kind = final_state(statuses.get(&member), shard, quiet);
            run.record.note(Some(member), kind);
        }
    }
}

fn final_state(status: Option<&NodeStatus>, shard: u32, quiet: Duration) -> NodeEventKind {
    let applied_in = |status: &NodeStatus| {
        let holds = |(_, first, last): &&_| (*first..=*last).contains(&status.committed);
        let run = status.runs.iter().find(holds);
        run.map_or(0, |(epoch, ..)| *epoch)
    };
    NodeEventKind::FinalState {
        shard,
        epoch: status.map_or(0, applied_in),
        committed: status.map_or(0, |status| status.committed),
        digest: status.map_or(0, |status| status.digest.map_or(0, u64::from)),
        live: status.is_some(),
        quiet_ns: u64::try_from(quiet.as_nanos()).unwrap_or(u64::MAX),
    }
}

/// Session that probes every shard and reads all keys.
struct LastSession {
    session: Session,
    record: Arc<RunRecorder>,
    /// One key of each shard.
    probes: Vec<(u32, String)>,
    keys: Vec<String>,
    give_up_at: Duration,
}

impl LastSession {
    /// Probes the shards and reads the keys. Returns the shards that took no write.
    async fn work(mut self) -> Vec<u64> {
        let mut not_recovered = Vec::new();
        for (shard, key) in std::mem::take(&mut self.probes) {
            if !self.probe(&key).await {
                not_recovered.push(u64::from(shard));
            }
            self.keys.push(key);
        }
        for key in &self.keys {
            while self.session.read(key).await.kind != EventKind::Ok {
                if self.record.now() >= self.give_up_at {
                    break;
                }
                sleep(RETRY_AFTER).await;
            }
        }
        not_recovered
    }

    /// Writes a key until the write is `ok`. Returns whether that happened in time.
    async fn probe(&mut self, key: &str) -> bool {
        while self.session.write(key).await.kind != EventKind::Ok {
            if self.record.now() >= self.give_up_at {
                return false;
            }
            sleep(RETRY_AFTER).await;
        }
        true
    }
}
