//! Bursts of load, and the checks that overload only slows a cluster down (R45 to R47).
//!
//! Most checks apply to a run in which nothing fails: it has no tail latency, and its only faults
//! are links with a bandwidth, one burst, a new replica and moves. In such a run:
//!
//! - no writer loses its role or rolls back, and no outcome is unknown;
//! - the burst gets at least half of what the slowest link can carry;
//! - a write is fast again soon after the burst;
//! - a snapshot or a move sends about one copy.
//!
//! One more check applies with failures, too. `availability` takes a link with a bandwidth for a
//! failed one. Here it excuses a wait only as far as it carries new data meanwhile.

use std::time::Duration;

use bytes::Bytes;
use checker::node_events::{ShardEvent, Transition};
use checker::{EventKind, Guarantee, History, NodeEventKind};
use futures::future::join_all;
use kv::client::Client;
use kv::error::Outcome;
use kv_core::limits::VALUE_BYTES_MAX;
use kv_testbed::data::PRIVATE_PREFIX;
use kv_testbed::order::{AdminAction, Order, Resharding};
use testbed::run::result::{Failure, Kind, RunResult};
use testbed::spec::scenario::{Expectation, Fault, LinkConditions, Scenario};
use testbed::units::Bandwidth;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::SimCluster;
use crate::system::action::{self, LOAD, Load};
use crate::system::{Settings, is_fenced};

/// Number of keys that the clients of a burst share.
const KEYS: u32 = 8;
/// Shortest timeout of these clients: the default of the store's client.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// Shortest deadline that leaves room for the writer's window, apart from the values ahead.
const DEADLINE_MIN: Duration = Duration::from_secs(1);
/// Time after a burst within which its queues are gone.
const RECOVERY: Duration = Duration::from_secs(2);
/// Longest time of a write after that, apart from the values ahead of it.
const LATENCY_MAX: Duration = Duration::from_millis(300);
/// Number of values that may be on a link ahead of a write, with its own.
const VALUES_AHEAD: u32 = 4;
/// Bytes that a write may send besides its value, in messages of its own.
const WRITE_BYTES: u64 = 300;
/// Maximum number of copies that a snapshot or a move sends.
const COPIES_MAX: f64 = 1.2;
/// A link with a longer queue delays heartbeats so much that it counts as a failure.
const QUEUE_MAX: Duration = Duration::from_millis(250);
/// So does a link with less bandwidth (`docs/store/overload.md`).
const BANDWIDTH_MIN: Bandwidth = Bandwidth(1_000_000);

/// The outcomes of the writes of one client of a burst.
#[derive(Default)]
struct Outcomes {
    ok: u64,
    unknown: u64,
}

impl SimCluster {
    /// Runs a burst of load. The error says what went wrong, if the checks apply.
    pub(super) async fn burst(&self, load: Load, length: Duration) -> Result<(), Failure> {
        let timeout = self.scenario.workload.deadline.max(TIMEOUT_MIN);
        let end = Instant::now() + length;
        let work = move |mut client: Client| {
            client.set_timeout(timeout);
            let write =
                |number: u32| write_until(client.new_session(number.into()), number, load, end);
            join_all((0..load.clients).map(write))
        };
        let outcomes = self.with_client(work).await;

        let Some(bandwidth) = slowest_link_without_failures(&self.scenario) else { return Ok(()) };

        // The last values are still on their way at the end.
        let values_ahead = bandwidth.time_for(largest_value(&self.scenario)) * VALUES_AHEAD;
        let write_time = bandwidth.time_for(load.value_bytes.0 + WRITE_BYTES);
        let write_time = write_time.max(Load::INTERVAL / load.clients);
        let possible = length.saturating_sub(values_ahead).div_duration_f64(write_time) as u64;

        let ok: u64 = outcomes.iter().map(|client| client.ok).sum();
        let unknown: u64 = outcomes.iter().map(|client| client.unknown).sum();
        if ok < possible / 2 || unknown > 0 {
            let what = format!(
                "under load, {ok} writes were ok and {unknown} had an unknown outcome; nothing has \
                 failed, and the links can carry {possible}"
            );
            return Err(Failure::new(Kind::BrokenPromise, what));
        }

        sleep(RECOVERY).await;
        let limit = LATENCY_MAX + values_ahead;
        let write = move |mut client: Client| async move {
            client.set_timeout(limit);
            client.set(key(0), Bytes::new()).await.ok()
        };

        // A move may have frozen the key.
        let has_commands = self.scenario.faults.iter().any(|other| other.fault.is_command());
        if !has_commands && self.with_client(write).await.is_none() {
            let what = format!("{RECOVERY:?} after the load, a write takes more than {limit:.1?}");
            return Err(Failure::new(Kind::BrokenPromise, what));
        }
        Ok(())
    }

    /// Finds a wait for a write that the bandwidth does not explain. The load began at `origin`.
    pub(super) async fn check_waits(&self, result: &RunResult, origin: Instant) -> Option<Failure> {
        let conditions: Vec<_> = self
            .scenario
            .faults
            .iter()
            .filter_map(|scheduled| match scheduled.fault {
                Fault::Network { conditions, .. } => Some(conditions),
                _ => None,
            })
            .collect();

        let is_promised =
            self.scenario.promises().expected(Guarantee::Availability) == Expectation::Holds;
        if conditions.is_empty() || !conditions.iter().all(is_only_limited) || !is_promised {
            return None;
        }

        // The checker excuses every wait during a slow link, so hide those links from it.
        let mut events = result.events.clone();
        for event in &mut events {
            if let NodeEventKind::Links { slow_links, .. } = &mut event.kind {
                slow_links.clear();
            }
        }

        let transfers = self.cluster.lock().await.network().transfers();
        let timeout = self.scenario.workload.availability_timeout;
        let at = |nanoseconds| origin + Duration::from_nanos(nanoseconds);
        let history = History::from_events(&result.history).ok()?;

        checker::gaps(&history, &events).iter().find_map(|gap| {
            let waited = Duration::from_nanos(gap.waited_ns);
            if waited <= timeout {
                return None;
            }

            let useful = transfers.useful_time(&(at(gap.from_ns)..at(gap.to_ns)));
            let what = format!(
                "from {:.3} s on, clients waited {waited:.1?} for a write to shard {}, and the \
                 links carried new data for only {useful:.1?} of that",
                gap.from_ns as f64 / 1e9,
                gap.shard
            );
            (waited > timeout + 2 * useful).then_some(Failure::new(Kind::BrokenPromise, what))
        })
    }

    /// Checks a finished run, if nothing has failed in it.
    pub(super) async fn check_overload(&self, result: &RunResult) -> Option<Failure> {
        slowest_link_without_failures(&self.scenario)?;

        let transfers = self.cluster.lock().await.network().transfers();
        let repeated = transfers.copies().find(|(_, copies)| *copies > COPIES_MAX);
        let disruption = result.events.iter().find_map(|recorded| {
            let NodeEventKind::Node(ShardEvent { event, .. }) = &recorded.kind else { return None };
            let what = match event {
                Transition::Demoted { .. } => "loses the writer role",
                Transition::RolledBack { .. } => "rolls writes back",
                _ => return None,
            };
            Some(format!("at {:.3} s, n{} {what}", recorded.time as f64 / 1e9, recorded.node?))
        });

        let what = if let Some((node, copies)) = repeated {
            format!("{node} was sent {copies:.1} copies of a snapshot or of moving slots")
        } else if let Some(disruption) = disruption {
            disruption
        } else {
            let unknown = result.history.iter().find(|event| event.kind == EventKind::Info)?;
            format!("at {:.3} s, a write has an unknown outcome", unknown.time as f64 / 1e9)
        };
        Some(Failure::new(Kind::BrokenPromise, format!("{what}, although nothing has failed")))
    }
}

/// Runs one client of a burst. It abandons its last write at the end.
async fn write_until(mut client: Client, number: u32, load: Load, end: Instant) -> Outcomes {
    let value = Bytes::from(vec![b'x'; load.value_bytes.0 as usize]);
    let mut outcomes = Outcomes::default();
    while Instant::now() < end {
        let next_at = Instant::now() + Load::INTERVAL;
        match timeout(end - Instant::now(), client.set(key(number), value.clone())).await {
            Ok(Outcome::Ok(_)) => outcomes.ok += 1,
            Ok(Outcome::Info(_)) => outcomes.unknown += 1,
            Ok(Outcome::Fail(_)) | Err(_) => {}
        }
        sleep_until(next_at.min(end)).await;
    }
    outcomes
}

fn key(client: u32) -> Bytes {
    [PRIVATE_PREFIX, format!("load{}", client % KEYS).as_bytes()].concat().into()
}

/// Size of the largest value that a scenario asks for, in bytes.
pub(super) fn largest_value(scenario: &Scenario) -> u64 {
    if Settings::of(scenario).shape.has_extreme_sizes {
        return VALUE_BYTES_MAX as u64;
    }
    Load::all(scenario).map(|load| load.value_bytes.0).fold(scenario.workload.value_bytes, u64::max)
}

/// Whether a link has a bandwidth and a queue that the store must cope with, and no other fault.
fn is_only_limited(conditions: &LinkConditions) -> bool {
    let others = LinkConditions { bandwidth: None, queue: None, ..*conditions };
    others == LinkConditions::default()
        && conditions.queue.unwrap_or(LinkConditions::QUEUE) <= QUEUE_MAX
        && conditions.bandwidth >= Some(BANDWIDTH_MIN)
}

/// The lowest bandwidth of a scenario. `None` if it has none, or if something may fail in it.
fn slowest_link_without_failures(scenario: &Scenario) -> Option<Bandwidth> {
    let mut bandwidths = Vec::new();
    for scheduled in &scenario.faults {
        match &scheduled.fault {
            Fault::Network { conditions, .. } if is_only_limited(conditions) => {
                bandwidths.extend(conditions.bandwidth)
            }
            Fault::Action(action) if action.name == LOAD => {}
            Fault::Action(action) => match action::order(action, 0).ok()? {
                Order::Admin(AdminAction::AddReplica(_))
                | Order::Reshard(Resharding::Move { .. }) => {}
                _ => return None,
            },
            _ => return None,
        }
    }

    // No store can answer a client whose deadline is shorter than the transfer of a value.
    let slowest = bandwidths.into_iter().min()?;
    let has_time = slowest.time_for(largest_value(scenario)) * VALUES_AHEAD + DEADLINE_MIN
        <= scenario.workload.deadline;
    let is_steady = !Settings::of(scenario).tail_latency && Load::all(scenario).count() <= 1;
    (has_time && is_steady && is_fenced(scenario)).then_some(slowest)
}
