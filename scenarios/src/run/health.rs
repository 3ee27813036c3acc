//! Signs that a simulated cluster is not well, although every guarantee holds: it is slow, it
//! elects or rolls back too often, or a node distrusts data that no fault has damaged. A store that
//! heals everything after a while would show nothing else.
//!
//! The bounds belong to the simulated network and disks. In 100 seeds of every scenario, half of
//! the operations without a recent fault took at most 37 ms, and nine of ten at most 80 ms.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use checker::{EventKind, NodeEvent, NodeEventKind};
use kv::config::Timing;
use kv_core::Event;
use kv_core::invariants::Incarnation;

use crate::result::{Failover, Failure, RunResult};
use crate::scenario::{DiskFault, Fault, FaultKind, Scenario, Target};

/// Time after a fault in which operations may be slow.
const RECOVERY: Duration = Duration::from_secs(5);
/// Fewer operations than this show nothing: a single slow sync may delay a tenth of them.
const OPERATIONS_MIN: usize = 200;
/// Maximum time of half of the operations, and of nine in ten.
const TIMES_MAX: [(usize, Duration); 2] =
    [(50, Duration::from_millis(50)), (90, Duration::from_millis(150))];
/// Maximum percentage of operations that need several requests. Usually at most 9 % do.
const REPEATED_PERCENT_MAX: usize = 20;
/// Maximum number of writes without a reply, if clients always reach the nodes. A node whose disk
/// is slow may miss a deadline of each client.
const UNANSWERED_PER_CLIENT: usize = 1;
/// Maximum time between the end of a writer's session and the promotion of the next writer. Half of
/// them take 200 ms, and 99 of 100 at most 500 ms. A slow disk may add a second.
const FAILOVER_MAX: Duration = Duration::from_millis(1500);
/// Maximum time in which a restarted node rejoins its shard. It ends the session of its killed
/// process, and need not wait until that has expired.
const RESTART_MAX: Duration = Duration::from_secs(2);
/// Maximum number of elections, and of rollbacks, for each fault, and in a run without any.
const PER_FAULT: usize = 3;
/// Maximum number of snapshots that members install beyond those after faults. After a fault, a
/// minority of the members may need one each.
const SNAPSHOTS_MORE: usize = 2;

/// Time after a repair within which its end may not be durable.
const REPAIR_NOTED: u64 = 2_000_000_000;

/// Number of a node's first process.
const FIRST: u64 = 1;

/// Checks a run of the fenced protocol.
pub(crate) fn check(scenario: &Scenario, played: &RunResult) -> Vec<Failure> {
    let faults = Faults::of(played);
    let found = [
        slow_operations(played, &faults),
        too_many(scenario, played, &faults),
        distrusted_data(scenario, played),
        repeated_repair(played),
        slow_failover(scenario, played),
        slow_restart(scenario, played),
        repeated_requests(played, &faults),
        unanswered_writes(scenario, played),
    ];
    found.into_iter().flatten().collect()
}

/// The times at which faults were active, in nanoseconds.
struct Faults(Vec<(u64, u64)>);

impl Faults {
    fn of(played: &RunResult) -> Self {
        let mut faults: BTreeMap<String, (u64, u64)> = BTreeMap::new();
        for event in &played.events {
            if let NodeEventKind::Other { kind, fields } = &event.kind
                && kind == "fault"
                && let Some(number) = fields.get("fault")
            {
                let (_, end) = faults.entry(number.to_string()).or_insert((event.time, event.time));
                *end = event.time;
            }
        }
        Self(faults.into_values().collect())
    }

    /// Whether a fault was active in this time, or shortly before.
    fn touch(&self, from: u64, upto: u64) -> bool {
        let recovery = RECOVERY.as_nanos() as u64;
        self.0.iter().any(|(begin, end)| *begin <= upto && from <= end + recovery)
    }
}

fn slow_operations(played: &RunResult, faults: &Faults) -> Option<Failure> {
    let operations = played.operations();
    let calm = operations.filter(|(begun, event)| !faults.touch(*begun, event.time));
    let times = calm.map(|(begun, event)| Duration::from_nanos(event.time - begun));
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable();
    if times.len() < OPERATIONS_MIN {
        return None;
    }
    TIMES_MAX.iter().find_map(|(percent, bound)| {
        let time = times[times.len() * percent / 100];
        (time > *bound).then(|| Failure::Slow {
            what: format!(
                "without a recent fault, {percent} % of the operations may take {} ms, and they took up to {} ms",
                bound.as_millis(),
                time.as_millis()
            ),
        })
    })
}

/// A shard that was without a writer for too long, although nothing kept its members from electing
/// one.
fn slow_failover(scenario: &Scenario, played: &RunResult) -> Option<Failure> {
    let has = |kind| scenario.faults.iter().any(|it| it.fault.kind() == kind);
    let max = match has(FaultKind::SlowDisk) {
        _ if has(FaultKind::SlowCoordination) => return None,
        true => 2 * FAILOVER_MAX, // The disk may be too slow for the first election.
        false => FAILOVER_MAX,
    };
    let mut slow = played.failovers.iter().filter(|failover| failover.time - failover.waited > max);
    let (at, failover) = slow.find_map(|it| Some((healthy_promotion(played, it)?, it)))?;
    Some(Failure::Slow {
        what: format!(
            "at {:.3} s, shard {} has a writer again {} ms after the session of the last one has ended; enough healthy members need at most {} ms",
            at as f64 / 1e9,
            failover.shard.0,
            (failover.time - failover.waited).as_millis(),
            max.as_millis(),
        ),
    })
}

/// The time at which the new writer was promoted, if enough members were healthy since the end of
/// the old one's session.
fn healthy_promotion(played: &RunResult, failover: &Failover) -> Option<u64> {
    let shard = u32::try_from(failover.shard.0).ok()?;
    let promoted = |event: &&NodeEvent| {
        event.kind.shard() == Some(shard)
            && event.kind.node_event() == Some(&Event::Promoted(failover.epoch))
    };
    let at = played.events.iter().find(promoted)?.time;
    let since = at.checked_sub(u64::try_from(failover.time.as_nanos()).ok()?)?;
    checker::could_replace(&played.events, shard, failover.old.0, (since, at)).then_some(at)
}

/// A restarted node that rejoined its shard late, although it reached the coordination service all
/// the time.
fn slow_restart(scenario: &Scenario, played: &RunResult) -> Option<Failure> {
    let is_quick = |kind| {
        use FaultKind as Kind;
        matches!(
            kind,
            Kind::Kill
                | Kind::PowerLoss
                | Kind::Restart
                | Kind::Stop
                | Kind::Partition
                | Kind::Network
        )
    };
    let mut kinds = scenario.faults.iter().map(|it| it.fault.kind());
    if !kinds.all(is_quick) {
        return None;
    }
    let mut disconnected = Vec::new();
    let mut started = BTreeMap::new();
    played.events.iter().find_map(|event| {
        if let NodeEventKind::Links {
            down,
            without_coordination,
            ..
        } = &event.kind
        {
            disconnected.clone_from(down);
            disconnected.extend(without_coordination.iter().flatten());
            started.retain(|node, _| !disconnected.contains(node));
        }
        let node = event.node?;
        let process = Incarnation {
            node,
            incarnation: event.incarnation,
        };
        match event.kind.node_event()? {
            Event::Started { .. }
                if played.undelayed.contains(&process) && !disconnected.contains(&node.0) =>
            {
                started.insert(node.0, event.time);
                None
            }
            Event::ShardRecord(_) => {
                let time = Duration::from_nanos(event.time - started.remove(&node.0)?);
                (time > RESTART_MAX).then(|| Failure::Slow {
                    what: format!(
                        "at {:.3} s, {node} has rejoined its shard {} ms after its restart; it may take {} ms",
                        event.time as f64 / 1e9,
                        time.as_millis(),
                        RESTART_MAX.as_millis(),
                    ),
                })
            }
            _ => None,
        }
    })
}

/// Clients that need several requests for many of their operations, although no fault is recent:
/// they do not learn where the writers are.
fn repeated_requests(played: &RunResult, faults: &Faults) -> Option<Failure> {
    let ended = played.history.iter().filter(|event| event.kind != EventKind::Invoke);
    let ended = ended.filter(|event| !faults.touch(event.time, event.time));
    let repeated = played.repeated.iter().filter(|at| !faults.touch(**at, **at));
    let (ended, repeated) = (ended.count(), repeated.count());
    let is_frequent = repeated * 100 > ended * REPEATED_PERCENT_MAX;
    (ended >= OPERATIONS_MIN && is_frequent).then(|| Failure::Slow {
        what: format!("without a recent fault, {repeated} of {ended} operations needed several requests; at most {REPEATED_PERCENT_MAX} % may"),
    })
}

/// Clients that get no reply by their deadlines, although the nodes run and are reachable. A writer
/// replies even if it knows no outcome.
fn unanswered_writes(scenario: &Scenario, played: &RunResult) -> Option<Failure> {
    let spares_clients = |fault: &Fault| {
        let mut targets = fault.targets().into_iter().flat_map(|group| group.0);
        matches!(fault.kind(), FaultKind::Partition | FaultKind::Network)
            && targets.all(|target| target != Target::Clients)
    };
    if !scenario.faults.iter().all(|it| spares_clients(&it.fault)) {
        return None;
    }
    let errors = played.history.iter().filter_map(|it| it.error.as_deref());
    let count =
        errors.filter(|it| it.starts_with("no answer from") || it.starts_with("lost ")).count();
    let most = UNANSWERED_PER_CLIENT * scenario.workload.clients as usize;
    (count > most).then(|| Failure::Slow {
        what: format!("{count} writes got no reply from a reachable node by their deadlines; at most {most} may"),
    })
}

fn too_many(scenario: &Scenario, played: &RunResult, faults: &Faults) -> Option<Failure> {
    let count = |is_counted: fn(&Event) -> bool| {
        // The first writers are not the result of an election.
        let events = played.events.iter().filter(|event| event.time > 0);
        let events = events.filter_map(|event| event.kind.node_event());
        events.filter(|event| is_counted(event)).count()
    };
    let times = faults.0.iter().map(|(begin, end)| end - begin);
    let times = Duration::from_nanos(times.sum());
    // As long as a fault prevents a quorum, each writer releases its role after this timeout (R17).
    let repeated = times.as_secs() / Timing::default().quorum_timeout.as_secs();
    let faults = faults.0.len();
    let minority = (scenario.cluster.config.replication_factor - 1) / 2;
    let most = PER_FAULT * (faults + 1) + repeated as usize;
    let counted = [
        ("elections", count(|event| matches!(event, Event::Promoted(_))), most),
        ("rollbacks", count(|event| matches!(event, Event::RolledBack { .. })), most),
        (
            "snapshots",
            count(|event| matches!(event, Event::Installed { .. })),
            faults * minority.max(1) + SNAPSHOTS_MORE,
        ),
    ];
    let mut counted = counted.into_iter();
    let (what, count, most) = counted.find(|(_, count, most)| count > most)?;
    let what = format!("{count} {what} after {faults} faults; at most {most} are needed");
    Some(Failure::Slow { what })
}

/// A node that repairs its disk or refuses a snapshot, although nothing has damaged any data. A
/// power loss may damage a snapshot that is being received, and the next process refuses it.
fn distrusted_data(scenario: &Scenario, played: &RunResult) -> Option<Failure> {
    let damages = |fault: &Fault| match fault {
        Fault::Disk { fault, .. } => !matches!(
            fault,
            DiskFault::Full
                | DiskFault::LowSpace
                | DiskFault::TornTail
                | DiskFault::PowerLossInCheckpoint
                | DiskFault::PowerLossInSnapshot
        ),
        Fault::Clone(_) => true, // The copy lacks what the original has written since.
        _ => false,
    };
    if scenario.faults.iter().any(|it| damages(&it.fault)) {
        return None;
    }
    let mut faults = scenario.faults.iter().map(|it| it.fault.kind());
    let loses_power = faults.any(|kind| matches!(kind, FaultKind::PowerLoss | FaultKind::Disk));
    played.events.iter().find_map(|event| {
        let what = match event.kind.node_event()? {
            Event::DataLost { .. } => "repairs its disk, which has lost nothing",
            Event::SnapshotRefused { .. } if !loses_power || event.incarnation == FIRST => {
                "refuses an intact snapshot"
            }
            Event::CommitConflict { .. } => "was sent another entry in place of a committed one",
            _ => return None,
        };
        let node = event.node.map_or(0, |node| node.0);
        let seconds = event.time as f64 / 1e9;
        let what = format!("at {seconds:.3} s, n{node} {what}");
        Some(Failure::Invariant { what })
    })
}

/// A node that repairs its disk again, although no disk has failed since the last repair.
fn repeated_repair(played: &RunResult) -> Option<Failure> {
    let mut failing = BTreeSet::new();
    let mut repaired = BTreeMap::new();
    played.events.iter().find_map(|event| {
        if let NodeEventKind::Other { kind, fields } = &event.kind {
            let text = |name| fields.get(name).and_then(|field| field.as_str());
            let kinds = [FaultKind::Disk, FaultKind::Clone].map(FaultKind::name);
            if kind == "fault" && text("kind").is_some_and(|kind| kinds.contains(&kind)) {
                let number = fields.get("fault").map(ToString::to_string);
                match text("phase") {
                    Some("begin") => failing.insert(number),
                    _ => failing.remove(&number),
                };
                repaired.clear();
            }
        }
        let node = event.node?;
        match event.kind.node_event()? {
            Event::RepairFinished if failing.is_empty() => {
                repaired.insert(node, event.time);
                None
            }
            Event::DataLost { .. } if event.time > repaired.get(&node)? + REPAIR_NOTED => {
                let seconds = event.time as f64 / 1e9;
                let what = format!(
                    "at {seconds:.3} s, {node} repairs its disk again, which has lost nothing since the last repair"
                );
                Some(Failure::Invariant { what })
            }
            _ => None,
        }
    })
}
