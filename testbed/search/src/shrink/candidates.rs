//! Proposes smaller scenarios. No function here runs one.
//!
//! A proposal may be invalid, so the caller writes it as text and reads it back first. Times that
//! come from a run are rounded from the start, so that the result is easy to read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use checker::{Event, EventKind, Verdict, Witness};

use testbed::fault_event::FaultEvent;
use testbed::run::result::{RunResult, SeedReport};
use testbed::spec::scenario::{
    End, FaultKind, Group, PartId, Pick, Scenario, ScheduledFault, Start, Target,
};
use testbed::workload::Function;
use testbed::workload::limits::PROGRESS;
use testbed::workload::script::Step;
use testbed::workload::settings::{WorkloadSettings, key_number};

/// Time that is kept before the first fault or operation.
const MARGIN: Duration = Duration::from_millis(500);

/// Rounds a time to the nearest multiple of a unit.
pub(super) fn nearest(time: Duration, unit: Duration) -> Duration {
    let unit = unit.as_nanos().max(1);
    let units = (time.as_nanos() + unit / 2) / unit;
    Duration::from_nanos(u64::try_from(units * unit).unwrap_or(u64::MAX))
}

/// Converts the operations of a run to a script, with times rounded to a unit. A compare-and-set
/// becomes a write, and scans are left out.
pub(super) fn scripted(scenario: &Scenario, history: &[Event], unit: Duration) -> Scenario {
    let clients = u64::from(scenario.workload.clients);
    let invocations = history.iter().filter(|event| event.kind == EventKind::Invoke);
    let steps = invocations.filter_map(|event| {
        // The sessions after those of the clients do the probes and the final reads.
        let session = event.session.filter(|session| *session < clients)?;
        let function = match &*event.f {
            "read" => Function::READ,
            "write" | "cas" => Function::WRITE,
            "delete" => Function::DELETE,
            _ => return None,
        };
        Some(Step {
            at: nearest(Duration::from_nanos(event.time), unit),
            client: u32::try_from(session).ok()?,
            function,
            key: event.key.clone()?,
            level: event.level,
        })
    });

    let default = WorkloadSettings::default_of(scenario.variant().client());
    let script = Vec::from_iter(steps);
    let keys_used = script.iter().map(|step| key_number(&step.key) + 1);
    let workload = WorkloadSettings {
        keys: keys_used.fold(scenario.workload.keys, u32::max),
        script,
        together: false,
        readers: 0, // A script says who reads.
        skip: Duration::ZERO,
        load: default.load,
        mix: default.mix,
        levels: default.levels,
        ops_per_second: default.ops_per_second,
        stated_min_ok: Some(0),
        ..scenario.workload.clone()
    };
    let mut scripted = Scenario { workload, ..scenario.clone() };

    // A script has no such check, and a file may not name a check that it lacks.
    for expected in scripted.expect.values_mut() {
        expected.remove(&PROGRESS);
    }
    scripted
}

/// Lets every fault start at the time at which it fired in a run, instead of its start condition.
/// A point is more exact than any time, so it stays.
pub(super) fn pinned(scenario: &Scenario, result: &RunResult, unit: Duration) -> Scenario {
    let mut smaller = scenario.clone();
    for event in result.events.iter().filter_map(FaultEvent::beginning) {
        if let Some(fault) = smaller.faults.get_mut(event.index)
            && fault.point.is_none()
            && !waits_for_disk(fault)
        {
            fault.start = Start::At(nearest(Duration::from_nanos(event.time), unit));
            fault.start_by = None;
        }
    }

    end_in_time(&mut smaller);
    smaller
}

/// Whether a fault is one of a disk that may never hit.
fn waits_for_disk(scheduled: &ScheduledFault) -> bool {
    scheduled.fault.kind() == FaultKind::Disk && scheduled.start_by.is_some()
}

/// Lets every fault whose nodes are drawn name those that it has hit in a run. It then keeps them
/// if others are removed.
pub(super) fn aimed(scenario: &Scenario, result: &RunResult) -> Scenario {
    let mut smaller = pinned(scenario, result, Duration::from_millis(1));
    let mut fired = BTreeSet::new();
    for event in result.events.iter().filter_map(FaultEvent::beginning) {
        let Some(scheduled) = smaller.faults.get_mut(event.index) else { continue };
        fired.insert(event.index);
        scheduled.fault = scheduled.fault.clone().map(|mut group| {
            group.0 = group.0.into_iter().flat_map(|target| resolved(target, event)).collect();
            group
        });
    }

    let is_kept =
        |index: usize| fired.contains(&index) || scenario.faults[index].start_by.is_none();
    smaller.faults = smaller
        .faults
        .into_iter()
        .enumerate()
        .filter_map(|(index, fault)| is_kept(index).then_some(fault))
        .collect();
    smaller
}

/// The nodes that were drawn for a target when its fault began. A role stays as it is.
fn resolved(target: Target, event: FaultEvent<'_>) -> Vec<Target> {
    let is_drawn = matches!(
        target,
        Target::Idle(_)
            | Target::Of(
                PartId::Nodes | PartId::Shard(_),
                Pick::Any | Pick::Majority | Pick::Minority
            )
    );
    match event.nodes_of(&target.to_string()) {
        Some(nodes) if is_drawn => {
            nodes.into_iter().flat_map(u16::try_from).map(Target::Node).collect()
        }
        _ => vec![target],
    }
}

/// Changes the targets of a fault, and the hosts that its point watches.
pub(super) fn retargeted(
    scheduled: &ScheduledFault,
    change: impl Fn(Group) -> Group,
) -> ScheduledFault {
    let mut changed = scheduled.clone();
    changed.fault = changed.fault.map(&change);
    if let Some(point) = &mut changed.point {
        point.node = change(point.node.clone());
        point.to = point.to.take().map(&change);
    }
    changed
}

/// The times of the first and the last operation in the evidence of each violation.
fn times_of_evidence(report: &SeedReport) -> Vec<Duration> {
    let mut times = Vec::new();
    for (_, verdict) in &report.verdicts {
        let Verdict::Violated(evidence) = verdict else { continue };
        for witness in evidence.events.first().into_iter().chain(evidence.events.last()) {
            if let Witness::Operation { invoke, completion, .. } = witness {
                times.push(Duration::from_nanos(completion.as_ref().unwrap_or(invoke).time));
            }
        }
    }
    times
}

/// Times before which to leave out the operations: shortly before some evidence, or a part
/// of the way to the end.
pub(super) fn skips(scenario: &Scenario, report: &SeedReport) -> BTreeSet<Duration> {
    let WorkloadSettings { skip, duration, .. } = scenario.workload;
    let first = times_of_evidence(report).into_iter().min().unwrap_or(duration).min(duration);

    let times = [100, 500, 2000]
        .map(|ms| first.saturating_sub(Duration::from_millis(ms)))
        .into_iter()
        .chain([(skip + first) / 2]);
    times
        .map(|time| nearest(time, Duration::from_millis(100)))
        .filter(|time| *time > skip)
        .collect()
}

/// Times at which to end a run: soon after some evidence, or after a part of the run.
pub(super) fn ends(scenario: &Scenario, report: &SeedReport) -> BTreeSet<Duration> {
    let now = scenario.workload.duration;
    let times = times_of_evidence(report).into_iter().chain([now / 4, now / 2, now * 3 / 4]);
    times.map(|time| Duration::from_secs(time.as_secs() + 1)).filter(|time| *time < now).collect()
}

/// Ends the workload earlier, without the faults that would begin later. A loss may do so.
pub(super) fn cut(scenario: &Scenario, end: Duration) -> Scenario {
    let mut smaller = lasting(scenario, end);
    smaller.faults.retain(|fault| fault.is_loss() || fault.due() < end);
    smaller
}

/// Ways to run with fewer nodes, clients, random operations and keys.
pub(super) const FEWER: [fn(&Scenario) -> Option<Scenario>; 6] = [
    |scenario| without_nodes(scenario, 2),
    |scenario| without_nodes(scenario, 1),
    |scenario| Some(with_half_the_clients(scenario)),
    |scenario| Some(with_busier_clients(scenario)),
    |scenario| Some(with_half_the_rate(scenario)),
    |scenario| Some(with_half_the_keys(scenario)),
];

fn with_half_the_clients(scenario: &Scenario) -> Scenario {
    let mut smaller = scenario.clone();
    smaller.workload.clients = smaller.workload.clients.div_ceil(2);
    smaller
}

/// Half the clients make all operations, for a failure that needs their number.
fn with_busier_clients(scenario: &Scenario) -> Scenario {
    let mut smaller = with_half_the_clients(scenario);
    let factor = f64::from(scenario.workload.clients) / f64::from(smaller.workload.clients);
    smaller.workload.ops_per_second *= factor;
    smaller
}

fn with_half_the_rate(scenario: &Scenario) -> Scenario {
    let mut smaller = scenario.clone();
    smaller.workload.ops_per_second /= 2.0;
    smaller
}

fn with_half_the_keys(scenario: &Scenario) -> Scenario {
    let mut smaller = scenario.clone();
    smaller.workload.keys = smaller.workload.keys.div_ceil(2);
    smaller
}

/// Removes the last nodes. A fault of those alone hits the last one that is left.
fn without_nodes(scenario: &Scenario, count: u16) -> Option<Scenario> {
    let mut smaller = scenario.clone();
    smaller.cluster.nodes = smaller.cluster.nodes.checked_sub(count).filter(|nodes| *nodes > 0)?;

    // The other nodes would change their groups, or no longer fit the config of the servers.
    if scenario.topology().shards() > 1 || scenario.profile().has_system_file {
        return None;
    }

    // A single node has no links.
    let is_of_links = |scheduled: &ScheduledFault| {
        matches!(scheduled.fault.kind(), FaultKind::Partition | FaultKind::Network)
    };
    if smaller.cluster.nodes == 1 && scenario.faults.iter().any(is_of_links) {
        return None;
    }

    // The user has said what the whole cluster can lose, and not what a smaller one can.
    if scenario.topology().stated_can_lose().is_some()
        && scenario.faults.iter().any(ScheduledFault::is_loss)
    {
        return None;
    }

    let last = u16::try_from(*smaller.topology().nodes().end()).ok()?;
    for scheduled in &mut smaller.faults {
        scheduled.fault = scheduled.fault.clone().map(|mut group| {
            group.0.retain(|target| !matches!(target, Target::Node(id) if *id > last));
            if group.0.is_empty() {
                group.0.push(Target::Node(last));
            }
            group
        });
    }
    Some(smaller)
}

/// Ends faults with the workload if they would last longer.
fn end_in_time(scenario: &mut Scenario) {
    let duration = scenario.workload.duration;
    for fault in &mut scenario.faults {
        let is_late = match (&fault.start, fault.end) {
            (_, End::Until(until)) => until >= duration,
            (Start::At(at), End::For(lasting)) => *at + lasting >= duration,
            (_, End::For(lasting)) => lasting >= duration,
            (_, End::WithTheWorkload | End::Never) => false,
        };
        if is_late {
            fault.end = End::WithTheWorkload;
        }
    }
}

/// Keeps only the operations whose keys are in the evidence of the verdict.
pub(super) fn about_the_evidence(scenario: &Scenario, verdict: &Verdict) -> Option<Scenario> {
    let Verdict::Violated(evidence) = verdict else {
        return None;
    };
    let mut keys = BTreeSet::new();
    for witness in &evidence.events {
        if let Witness::Operation { invoke, .. } = witness {
            keys.extend(invoke.key.clone());
        }
    }

    let mut smaller = scenario.clone();
    let script = &mut smaller.workload.script;
    script.retain(|step| keys.contains(&step.key));
    (!script.is_empty()).then_some(smaller)
}

/// Keeps a single shard and the faults that affect it.
pub(super) fn only_shard(scenario: &Scenario, result: &RunResult, shard: u16) -> Scenario {
    let mut smaller = scenario.clone();
    if let Some(sharding) = &scenario.variant().sharding {
        smaller.cluster.parameters.insert(sharding.shards.get_ref().clone(), 1.into());
    }
    smaller.cluster.nodes = scenario.topology().members();

    let is_of_shard =
        |step: &Step| result.shard_of(&step.key).is_none_or(|owner| owner == u32::from(shard));
    smaller.workload.script.retain(is_of_shard);

    // The remaining shard becomes shard 0. A fault that names any other is removed.
    smaller.faults.retain_mut(|fault| {
        let mut is_kept = true;
        let mut renumber = |named: Option<&mut u16>| {
            if let Some(named) = named {
                is_kept &= *named == shard;
                *named = 0;
            }
        };

        if let Start::When(trigger) = &mut fault.start {
            renumber(trigger.shard.as_mut());
        }
        fault.fault = fault.fault.clone().map(|mut group| {
            for target in &mut group.0 {
                renumber(target.shard_mut());
            }
            group
        });
        is_kept
    });
    smaller
}

/// Removes idle nodes.
pub(super) fn without_idle(scenario: &Scenario) -> Scenario {
    let mut smaller = scenario.clone();
    smaller.cluster.nodes =
        scenario.topology().shards().saturating_mul(scenario.topology().members());
    smaller
}

/// The parts of a script that get consecutive numbers.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Renumber {
    Clients,
    ClientsAndKeys,
}

/// Removes clients without operations and renumbers the others. Removes unused keys at the end of
/// the range.
pub(super) fn renumbered(scenario: &Scenario, what: Renumber) -> Scenario {
    let mut smaller = scenario.clone();
    let script = &mut smaller.workload.script;

    // Clients keep their order, and keys are numbered by their first use.
    let clients: BTreeSet<u32> = script.iter().map(|step| step.client).collect();
    let clients: BTreeMap<u32, u32> = clients.into_iter().zip(0..).collect();
    let mut names: Vec<String> = Vec::new();
    for step in script.iter() {
        if !names.contains(&step.key) {
            names.push(step.key.clone());
        }
    }
    let place = |key: &str| names.iter().position(|name| name == key).unwrap_or(0);

    for step in script.iter_mut() {
        step.client = clients.get(&step.client).copied().unwrap_or(0);
        if what == Renumber::ClientsAndKeys {
            step.key = format!("k{}", place(&step.key));
        }
    }

    let keys = script.iter().map(|step| key_number(&step.key)).max().unwrap_or(0) + 1;
    smaller.workload.clients = u32::try_from(clients.len()).unwrap_or(u32::MAX);
    smaller.workload.keys = keys;
    smaller
}

/// Renumbers the keys, and gives each operation to the first client that asks the same node.
pub(super) fn one_client_per_node(scenario: &Scenario) -> Scenario {
    let mut smaller = renumbered(scenario, Renumber::ClientsAndKeys);
    let script = &mut smaller.workload.script;
    for (step, original) in script.iter_mut().zip(&scenario.workload.script) {
        step.client = original.client % u32::from(scenario.topology().serving_nodes());
    }

    smaller.workload.clients = script.iter().map(|step| step.client + 1).max().unwrap_or(1);
    smaller
}

/// Moves all faults and operations to earlier times, so that little time passes before the first
/// one.
pub(super) fn earlier(scenario: &Scenario) -> Scenario {
    let mut smaller = scenario.clone();
    let first = starts(scenario).min().unwrap_or(Duration::ZERO);
    let by = first.min(scenario.workload.duration).saturating_sub(MARGIN);

    for step in &mut smaller.workload.script {
        step.at -= by;
    }
    for fault in &mut smaller.faults {
        if let Start::At(at) = &mut fault.start {
            *at -= by;
        }
        if let End::Until(until) = &mut fault.end {
            *until = until.saturating_sub(by);
        }
    }

    smaller.workload.duration -= by;
    smaller
}

/// The times of all faults and steps. A fault that waits for a condition may start at once.
fn starts(scenario: &Scenario) -> impl Iterator<Item = Duration> {
    let faults = scenario.faults.iter().map(|fault| match fault.start {
        Start::At(at) => at,
        Start::When(_) | Start::After(_) | Start::StartUp => Duration::ZERO,
    });
    let steps = scenario.workload.script.iter().map(|step| step.at);
    faults.chain(steps)
}

/// Changes the duration of the workload. Faults that would last longer end with it.
pub(super) fn lasting(scenario: &Scenario, duration: Duration) -> Scenario {
    let mut smaller = scenario.clone();
    smaller.workload.duration = duration;
    end_in_time(&mut smaller);
    smaller
}

/// Shorter durations to try. The shortest one that keeps all faults and operations comes first.
pub(super) fn durations(scenario: &Scenario) -> Vec<Duration> {
    let now = scenario.workload.duration;
    let last = starts(scenario).max().unwrap_or(Duration::ZERO);
    let second = Duration::from_secs(1);
    let whole = |time: Duration| Duration::from_secs(time.as_secs() + 1).max(second);

    let mut shorter = vec![whole(last), whole(last + second), whole(last + 3 * second)];
    shorter.push(whole(last + now.saturating_sub(last) / 2));

    shorter.retain(|duration| *duration < now);
    shorter
}

/// Halves the duration of one fault.
pub(super) fn shorter_fault(scenario: &Scenario, index: usize) -> Option<Scenario> {
    let mut smaller = scenario.clone();
    let fault: &mut ScheduledFault = smaller.faults.get_mut(index)?;
    let round = |time: Duration| {
        let tenths = u64::try_from(time.as_millis() / 100).unwrap_or(u64::MAX);
        Duration::from_millis(tenths * 100)
    };

    fault.end = match (&fault.start, fault.end) {
        (Start::At(at), End::Until(until)) => {
            let window = until.checked_sub(*at)?;
            let until = round(*at + window / 2);
            (until > *at).then_some(End::Until(until))?
        }
        (_, End::For(lasting)) => {
            let lasting = round(lasting / 2);
            (!lasting.is_zero()).then_some(End::For(lasting))?
        }
        _ => return None,
    };
    Some(smaller)
}

/// Rounds all times to multiples of a unit, so that the result is easy to read.
pub(super) fn rounded(scenario: &Scenario, unit: Duration) -> Scenario {
    let round = |time: &mut Duration| *time = nearest(*time, unit);
    let mut smaller = scenario.clone();

    for step in &mut smaller.workload.script {
        round(&mut step.at);
    }
    for fault in &mut smaller.faults {
        if let Start::At(at) = &mut fault.start {
            round(at);
        }
        if let End::Until(until) | End::For(until) = &mut fault.end {
            round(until);
        }
    }

    end_in_time(&mut smaller);
    smaller
}
