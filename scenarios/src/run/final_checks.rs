//! Final checks of a run, after all faults are healed. They make losses visible.
//!
//! 0. All requests of the operator end, and leave the requested state.
//! 1. A write to each shard, until it is `ok`, shows that the shard works again.
//! 2. One read of each key shows the remaining values. Every range of slots can be read.
//! 3. After a quiet period, the log of each writer and the state of each member are recorded.

use std::sync::Arc;
use std::time::Duration;

use checker::{EventKind, NodeEventKind};
use kv::client::Client;
use kv_core::placement::ShardOverview;
use kv_core::{Level, SlotRange, slot_of};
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

/// Runs the final checks. Returns what has not recovered in time.
pub(super) async fn run(run: &RunContext) -> Vec<Failure> {
    let session = u64::from(run.scenario.workload.clients);
    let within = run.scenario.workload.recovery_timeout;
    let mut shards: Vec<u32> = run.scenario.shards().collect();
    let mut probes: Vec<(u32, String)> =
        shards.iter().copied().zip(run.scenario.probe_keys()).collect();
    let mut ranges = SlotRange::partition(run.scenario.cluster.config.shards).unwrap_or_default();
    if run.scenario.has_operator() {
        match run.operator.check_rest().await {
            Ok(Some(cluster)) => {
                let number = |it: &ShardOverview| u32::try_from(it.shard.0).unwrap_or(u32::MAX);
                let probe = |it| Some((number(it), key_in(*it.slots.first()?)));
                probes = cluster.shards.iter().filter_map(probe).collect();
                shards = cluster.shards.iter().map(number).collect();
                ranges = cluster.shards.into_iter().flat_map(|it| it.slots).collect();
            }
            Ok(None) => {}
            Err(what) => return vec![Failure::Operator { what }],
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
    let mut failures = reported.await.expect("the last session reports");
    if failures.is_empty() {
        failures.extend(
            run.operator.with_client(|client| read_ranges(client, ranges, within)).await.flatten(),
        );
    }
    let written_at = run.record.now();
    sleep(SILENCE).await;
    write_down(run, &shards, run.record.now().saturating_sub(written_at)).await;
    failures
}

/// A key in one of these slots that no client uses.
fn key_in(slots: SlotRange) -> String {
    let mut candidates = (0..).map(|number| format!("probe{number}"));
    let key = candidates.find(|key| slots.contains(slot_of(key.as_bytes())));
    key.expect("some key hashes into every slot")
}

/// Reads a key at both ends of each range. Returns the first slot that is not served in time.
async fn read_ranges(
    mut client: Client,
    ranges: Vec<SlotRange>,
    within: Duration,
) -> Option<Failure> {
    client.set_timeout(within);
    for slot in ranges.iter().flat_map(|range| [range.start(), range.end() - 1]) {
        let key = key_in(SlotRange::new(slot, slot + 1)?);
        if client.get(key.into(), Level::Quorum).await.ok().is_none() {
            return Some(Failure::Unreadable { what: format!("slot {slot}") });
        }
    }
    None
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
    /// Probes the shards and reads the keys. Returns what did not work in time.
    async fn work(mut self) -> Vec<Failure> {
        let mut failures = Vec::new();
        for (shard, key) in std::mem::take(&mut self.probes) {
            if !self.probe(&key).await {
                failures.push(Failure::NotRecovered { shard: u64::from(shard) });
            }
            self.keys.push(key);
        }
        for key in &self.keys {
            while self.session.read(key).await.kind != EventKind::Ok {
                if self.record.now() >= self.give_up_at {
                    if failures.is_empty() {
                        failures.push(Failure::Unreadable { what: format!("the key {key}") });
                    }
                    break;
                }
                sleep(RETRY_AFTER).await;
            }
        }
        failures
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
