//! Validates faults: one start, one type, at most one end, existing targets, and consistent times.

use std::time::Duration;

use kv_core::Fencing;
use toml::Spanned;

use super::{Located, Span, exercise};
use crate::scenario::fault::file::{self, FaultFields};

use crate::scenario::{
    AdminAction, BitFlipTarget, Cluster, DiskFault, End, Fault, FaultKind, Group, HumanDuration,
    LinkConditions, NoSuchTarget, Problem, Resharding, ScheduledFault, Start, Target, Workload,
    WriterEvent,
};

/// Cluster and workload against which a fault is checked.
pub(super) struct Rules<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) workload: &'a Workload,
}

const STARTS: &str = "at, when, after";
/// Minimum size of a ring. In a smaller one, each node still reaches all others.
const RING_NODES_MIN: usize = 4;
const PARTITIONS: &str = "isolate (with or without from), split, one_way, bridge, ring";

impl Rules<'_> {
    pub(super) fn fault(&self, written: Spanned<FaultFields>) -> Located<ScheduledFault> {
        let span = written.span();
        let mut written = written.into_inner();
        let (fault, fault_at) = self.kind(&mut written, &span)?;
        for target in fault.targets().iter().flat_map(|group| &group.0) {
            let config = &self.cluster.config;
            let shards = self.cluster.shards_max();
            let exists = target.check(shards, config.replication_factor, self.cluster.nodes);
            exists.map_err(|problem| (fault_at.clone(), problem.into()))?;
        }
        let start = self.start(&written, span)?;
        let start_by = start_by(&written, &start)?;
        let end = self.end(&written, &start, fault.kind())?;
        let fault = ScheduledFault { start, start_by, fault, end };
        match self.is_over_before_it_hits(&fault) {
            Some(problem) => Err((fault_at, problem)),
            None => Ok(fault),
        }
    }

    /// Refuses an `old-copy` whose copy reaches its age only after the fault must have ended.
    fn is_over_before_it_hits(&self, fault: &ScheduledFault) -> Option<Problem> {
        let from = match fault.start {
            Start::At(at) => at,
            Start::When(_) | Start::After(_) => Duration::ZERO,
        };
        let duration = self.workload.duration;
        let over = match fault.end {
            End::Until(end) => end,
            End::For(lasting) => duration.saturating_sub(lasting),
            End::WithTheWorkload => duration,
        };
        let delay = fault.fault.delay();
        (!delay.is_zero() && from + delay >= over).then(|| Problem::Contradiction {
            field: if fault.fault.kind() == FaultKind::Disk { "age" } else { "backup" },
            why: format!(
                "({}) is too long: the copy is that old only at {} or later, when the node has to be up again",
                HumanDuration(delay),
                HumanDuration(over)
            ),
        })
    }

    fn start(&self, written: &FaultFields, span: Span) -> Located<Start> {
        match (&written.at, &written.when, &written.after) {
            (Some(at), None, None) if at.get_ref().0 >= self.workload.duration => {
                Err(contradiction(
                    at,
                    "at",
                    format!(
                        "is not before the end of the workload ({}): the fault would never fire",
                        HumanDuration(self.workload.duration)
                    ),
                ))
            }
            (Some(at), None, None) => Ok(Start::At(at.get_ref().0)),
            (None, Some(when), None) if when.get_ref().shard >= self.cluster.shards_max() => {
                let target = Target::Writer(when.get_ref().shard);
                let shards = self.cluster.shards_max();
                Err((when.span(), NoSuchTarget::Shard { target, shards }.into()))
            }
            (None, Some(when), None)
                if when.get_ref().turn == WriterEvent::ElectionStarted
                    && self.cluster.config.replication_factor < 2 =>
            {
                let target = Target::Elector(when.get_ref().shard);
                Err((when.span(), NoSuchTarget::NoElection { target }.into()))
            }
            (None, Some(when), None) => Ok(Start::When(*when.get_ref())),
            (None, None, Some(after)) => {
                match exercise::never_reached(self.workload, *after.get_ref()) {
                    Some(why) => {
                        let why = format!("never comes to {why}");
                        Err(contradiction(after, "after", why))
                    }
                    None => Ok(Start::After(*after.get_ref())),
                }
            }
            (at, when, after) => {
                let given =
                    [("at", at.is_some()), ("when", when.is_some()), ("after", after.is_some())];
                Err((span, exactly_one("a fault", &given, STARTS)))
            }
        }
    }

    fn end(&self, written: &FaultFields, start: &Start, kind: FaultKind) -> Located<End> {
        if let Some((field, span)) = written
            .until
            .as_ref()
            .map(|until| ("until", until.span()))
            .or(written.lasting.as_ref().map(|lasting| ("for", lasting.span())))
            && kind.is_instantaneous()
            && !(kind.is_command() && field == "for")
        {
            let why = format!("is not allowed for {kind}, which is over at once; remove it");
            return Err((span, Problem::Contradiction { field, why }));
        }
        match (&written.until, &written.lasting) {
            (None, None) => Ok(End::WithTheWorkload),
            (None, Some(lasting)) if lasting.get_ref().0.is_zero() => {
                Err(contradiction(lasting, "for", "is zero".to_owned()))
            }
            (None, Some(lasting)) => self.lasting(lasting, start),
            (Some(until), Some(_)) => Err(contradiction(
                until,
                "until",
                "and for cannot both be given; remove one".to_owned(),
            )),
            (Some(until), None) => self.until(until, start),
        }
    }

    fn lasting(&self, lasting: &Spanned<HumanDuration>, start: &Start) -> Located<End> {
        let (given, duration) = (*lasting.get_ref(), self.workload.duration);
        let from = match start {
            Start::At(at) => *at,
            Start::When(_) | Start::After(_) => Duration::ZERO,
        };
        if from + given.0 > duration {
            let from = match start {
                Start::At(at) => format!(" from {} on", HumanDuration(*at)),
                Start::When(_) | Start::After(_) => String::new(),
            };
            let why = format!(
                "({given}){from} is longer than the workload ({}), with which everything heals; remove it to last until then",
                HumanDuration(duration)
            );
            return Err(contradiction(lasting, "for", why));
        }
        Ok(End::For(given.0))
    }

    fn until(&self, until: &Spanned<HumanDuration>, start: &Start) -> Located<End> {
        let end = until.get_ref().0;
        match start {
            Start::At(at) if end <= *at => {
                let why = format!("({}) is not after at ({})", until.get_ref(), HumanDuration(*at));
                Err(contradiction(until, "until", why))
            }
            Start::At(_) if end > self.workload.duration => {
                let why = format!(
                    "({}) is after the end of the workload ({}), when everything heals",
                    until.get_ref(),
                    HumanDuration(self.workload.duration)
                );
                Err(contradiction(until, "until", why))
            }
            Start::At(_) => Ok(End::Until(end)),
            Start::When(_) | Start::After(_) => Err(contradiction(
                until,
                "until",
                "needs at; a fault that fires by an event lasts `for` a time".to_owned(),
            )),
        }
    }

    /// Reads the type of the fault with its targets. Returns its position, too.
    fn kind(&self, written: &mut FaultFields, span: &Span) -> Located<(Fault, Span)> {
        let mut found: Vec<(Fault, Span)> = Vec::new();
        let mut simple = |group: Option<Spanned<Group>>, fault: fn(Group) -> Fault| {
            found.extend(group.map(|group| {
                let span = group.span();
                (fault(group.into_inner()), span)
            }));
        };
        simple(written.power_loss.take(), Fault::PowerLoss);
        simple(written.kill.take(), Fault::Kill);
        simple(written.restart.take(), Fault::Restart);
        simple(written.stop.take(), Fault::Stop);
        simple(written.pause.take(), Fault::Pause);
        simple(written.suspend.take(), Fault::Suspend);
        simple(written.clone.take(), Fault::Clone);
        simple(written.session_loss.take(), Fault::SessionLoss);
        simple(written.replace_member.take(), Fault::ReplaceMember);
        simple(written.drain.take(), Fault::Drain);
        simple(written.remove_member.take(), Fault::RemoveMember);
        simple(written.lost_disks.take(), Fault::LostDisks);
        found.extend(written.admin.take().map(|it| (Fault::Admin(*it.get_ref()), it.span())));
        found.extend(written.lost_records.take().map(|written| {
            let file::LostRecords { backup, while_running } = *written.get_ref();
            (Fault::LostRecords { backup: backup.map(|age| age.0), while_running }, written.span())
        }));
        found.extend(written.reshard.take().map(|resharding| {
            let span = resharding.span();
            (Fault::Reshard(resharding.into_inner()), span)
        }));
        let others = [
            written.partition.take().map(partition),
            written.network.take().map(network),
            written.clock.take().map(clock),
            written.slow_coordination.take().map(slow_coordination),
            written.slow_disk.take().map(slow_disk),
            written.disk.take().map(|disk| self.disk(disk)),
        ];
        for other in others.into_iter().flatten() {
            found.push(other?);
        }
        if found.len() != 1 {
            let is_given = |kind| found.iter().any(|(fault, _)| fault.kind() == kind);
            let given = FaultKind::ALL.map(|kind| (kind.name(), is_given(kind)));
            let allowed = FaultKind::ALL.map(FaultKind::name).join(", ");
            return Err((span.clone(), exactly_one("a fault", &given, &allowed)));
        }
        let (fault, span) = found.remove(0);
        check_targets(&fault).map_err(|problem| (span.clone(), problem.into()))?;
        let has_no_effect = has_no_effect(&fault)
            .or_else(|| self.is_ring_too_small(&fault))
            .or_else(|| self.cannot_replace(&fault));
        match has_no_effect {
            Some((field, why)) => Err((span, Problem::Contradiction { field, why })),
            None => Ok((fault, span)),
        }
    }

    fn disk(&self, written: Spanned<file::Disk>) -> Located<(Fault, Span)> {
        let span = written.span();
        let file::Disk { node, fault, part, age } = written.into_inner();
        let name = fault.name();
        let only = |kind: &str| format!("is only for {kind}, and this is {name}; remove it");
        if let Some(age) = age.as_ref().filter(|_| fault.age().is_none()) {
            return Err(contradiction(age, "age", only("old-copy")));
        }
        if let Some(part) = part.as_ref().filter(|_| fault.part().is_none()) {
            return Err(contradiction(part, "where", only("bit-flip")));
        }
        let fault = match (fault, part, age) {
            (DiskFault::BitFlip(_), Some(part), _) => DiskFault::BitFlip(part.into_inner()),
            (DiskFault::BitFlip(_), None, _) => {
                let why = "needs where; allowed: sealed, tail, engine".to_owned();
                return Err((span, Problem::Contradiction { field: name, why }));
            }
            (_, _, Some(age)) if age.get_ref().0.is_zero() => {
                return Err(contradiction(&age, "age", "is zero".to_owned()));
            }
            (_, _, Some(age)) => DiskFault::OldCopy(age.into_inner().0),
            (fault, _, None) => fault,
        };
        let storage = &self.cluster.storage;
        let lacks = match fault {
            DiskFault::BitFlip(BitFlipTarget::Sealed) if storage.segment_bytes.is_none() => {
                Some(("segment_bytes", "no file of the log is ever full in a run, and none sealed"))
            }
            DiskFault::PowerLossInCheckpoint
            | DiskFault::PowerLossInSnapshot
            | DiskFault::BitFlip(BitFlipTarget::Engine)
                if storage.checkpoint_bytes.is_none() =>
            {
                Some(("checkpoint_bytes", "no run reaches a checkpoint"))
            }
            _ => None,
        };
        if let Some((size, without)) = lacks {
            let why = format!("needs {size} in [cluster], such as \"8KiB\": without it {without}");
            return Err((span, Problem::Contradiction { field: name, why }));
        }
        Ok((Fault::Disk { node, fault }, span))
    }

    /// Returns the field and the reason if no member can be replaced.
    fn cannot_replace(&self, fault: &Fault) -> Option<(&'static str, String)> {
        let kind = fault.kind();
        if kind.needs_fencing() && self.cluster.config.fencing == Fencing::None {
            return Some((kind.name(), "needs fencing = \"epoch\"".to_owned()));
        }
        let (Fault::ReplaceMember(group) | Fault::Drain(group)) = fault else {
            return self.cannot_reshard(fault);
        };
        let config = &self.cluster.config;
        let members = usize::from(config.shards) * config.replication_factor;
        let why = if usize::from(self.cluster.nodes) <= members {
            format!("needs an idle node: set nodes in [cluster] to more than {members}")
        } else if group.0.len() != 1 || !group.0[0].is_single() {
            "takes one member at a time; name one".to_owned()
        } else {
            return None;
        };
        Some((kind.name(), why))
    }

    /// Returns the field and the reason if slots cannot move like this.
    fn cannot_reshard(&self, fault: &Fault) -> Option<(&'static str, String)> {
        let shards_max = self.cluster.shards_max();
        let no_shard =
            |shard| format!("names shard {shard}, and there are never more than {shards_max}");
        let resharding = match *fault {
            Fault::Reshard(resharding) => resharding,
            Fault::Admin(AdminAction::AddReplica(shard) | AdminAction::SetQuorum { shard, .. }) => {
                return (shard >= shards_max).then(|| ("admin", no_shard(shard)));
            }
            Fault::RemoveMember(ref group) if group.0.len() != 1 || !group.0[0].is_single() => {
                return Some(("remove_member", "takes one member at a time; name one".to_owned()));
            }
            _ => return None,
        };
        let config = &self.cluster.config;
        let members = usize::from(config.shards) * config.replication_factor;
        let spare = usize::from(self.cluster.nodes) - members;
        let why = match resharding {
            Resharding::AddShards if spare < config.replication_factor => format!(
                "needs the nodes of a whole shard: set nodes in [cluster] to at least {}",
                members + config.replication_factor
            ),
            Resharding::Remove(shard) | Resharding::Move { to: shard, .. }
                if shard >= shards_max =>
            {
                no_shard(shard)
            }
            _ => return None,
        };
        Some(("reshard", why))
    }

    /// Returns the field and the reason if a ring cuts no link.
    fn is_ring_too_small(&self, fault: &Fault) -> Option<(&'static str, String)> {
        let Fault::Ring(group) = fault else {
            return None;
        };
        let n = self.cluster.config.replication_factor;
        let count = |target: &Target| match target {
            Target::All => usize::from(self.cluster.nodes),
            Target::Shard(_) => n,
            Target::Majority(_) => n / 2 + 1,
            Target::Minority(_) => n - (n / 2 + 1),
            Target::Coordination | Target::Clients => 0,
            _ => 1,
        };
        let nodes: usize = group.0.iter().map(count).sum();
        let why = format!(
            "needs at least {RING_NODES_MIN} nodes, or it cuts nothing; {group} is {nodes} here"
        );
        (nodes < RING_NODES_MIN).then_some(("ring", why))
    }
}

/// Refuses empty groups and targets that the fault cannot have. A ring consists of nodes; other
/// partitions take every target. `kill` and `pause` take nodes and the coordination service. All
/// other faults take nodes only.
fn check_targets(fault: &Fault) -> Result<(), NoSuchTarget> {
    let is_process = matches!(fault, Fault::Kill(_) | Fault::Pause(_));
    let is_any = fault.kind() == FaultKind::Partition && !matches!(fault, Fault::Ring(_));
    for group in fault.targets() {
        if group.0.is_empty() {
            return Err(NoSuchTarget::Empty);
        }
        for target in group.0 {
            match target {
                _ if is_any || target.is_node() => {}
                Target::Coordination if is_process => {}
                _ if is_process => return Err(NoSuchTarget::NotAServer { target }),
                _ => return Err(NoSuchTarget::NotANode { target }),
            }
        }
    }
    Ok(())
}

/// Returns the field and the reason if a fault affects no link for any assignment of its roles, or
/// splits a target from itself.
fn has_no_effect(fault: &Fault) -> Option<(&'static str, String)> {
    let is_single = |group: &Group| group.0.iter().all(Target::is_single);
    match fault {
        Fault::Isolate { group, from: Some(from) }
            if from.0.iter().all(|target| group.0.contains(target)) =>
        {
            let why = format!("cuts {group} off from itself; name another target in from");
            Some(("isolate", why))
        }
        Fault::OneWay { from, to: Some(to) } if from == to && is_single(from) => {
            let why = format!("cuts {from} off from itself; name another target in to");
            Some(("one_way", why))
        }
        Fault::Network { from: Some(from), to: Some(to), .. } if from == to && is_single(from) => {
            let why = format!("changes the link from {from} to itself; name another target in to");
            Some(("network", why))
        }
        Fault::Split(groups) => {
            let mut seen: Vec<Target> = Vec::new();
            for group in groups {
                if let Some(target) = group.0.iter().find(|target| seen.contains(target)) {
                    let why = format!("has {target} on two sides; leave it on one");
                    return Some(("split", why));
                }
                seen.extend(&group.0);
            }
            None
        }
        _ => None,
    }
}

/// Returns the latest start (`start_by`), which must be after `at`.
fn start_by(written: &FaultFields, start: &Start) -> Located<Option<Duration>> {
    let Some(start_by) = &written.start_by else {
        return Ok(None);
    };
    match start {
        Start::At(at) if start_by.get_ref().0 <= *at => {
            let why = format!("({}) is not after at ({})", start_by.get_ref(), HumanDuration(*at));
            Err(contradiction(start_by, "start_by", why))
        }
        _ => Ok(Some(start_by.get_ref().0)),
    }
}

fn contradiction<T>(at: &Spanned<T>, field: &'static str, why: String) -> (Span, Problem) {
    (at.span(), Problem::Contradiction { field, why })
}

fn exactly_one(what: &'static str, given: &[(&str, bool)], allowed: &str) -> Problem {
    let given: Vec<&str> =
        given.iter().filter(|(_, there)| *there).map(|(name, _)| *name).collect();
    Problem::ExactlyOne {
        what,
        given: if given.is_empty() { "none".to_owned() } else { given.join(", ") },
        allowed: allowed.to_owned(),
    }
}

fn partition(written: Spanned<file::Partition>) -> Located<(Fault, Span)> {
    let span = written.span();
    let file::Partition { isolate, from, split, one_way, bridge, ring } = written.into_inner();
    let fault = match (isolate, from, split, one_way, bridge, ring) {
        (Some(group), from, None, None, None, None) => Fault::Isolate { group, from },
        (None, None, Some(groups), None, None, None) if groups.len() < 2 => {
            let why = "needs at least two groups, such as [[\"writer(0)\"], [\"replica(0, 0)\", \"clients\"]]";
            let (field, why) = ("split", why.to_owned());
            return Err((span, Problem::Contradiction { field, why }));
        }
        (None, None, Some(groups), None, None, None) => Fault::Split(groups),
        (None, None, None, Some(file::OneWay { from, to }), None, None) => {
            Fault::OneWay { from, to }
        }
        (None, None, None, None, Some(group), None) => Fault::Bridge(group),
        (None, None, None, None, None, Some(group)) => Fault::Ring(group),
        (isolate, from, split, one_way, bridge, ring) => {
            let given = [
                ("isolate", isolate.is_some()),
                ("from", from.is_some()),
                ("split", split.is_some()),
                ("one_way", one_way.is_some()),
                ("bridge", bridge.is_some()),
                ("ring", ring.is_some()),
            ];
            return Err((span, exactly_one("partition", &given, PARTITIONS)));
        }
    };
    Ok((fault, span))
}

fn network(written: Spanned<file::Network>) -> Located<(Fault, Span)> {
    let span = written.span();
    let written = written.into_inner();
    let conditions = LinkConditions {
        loss: written.loss,
        duplicate: written.duplicate,
        reorder: written.reorder,
        delay: written.delay.0,
    };
    for (field, rate) in [
        ("loss", conditions.loss),
        ("duplicate", conditions.duplicate),
        ("reorder", conditions.reorder),
    ] {
        if !(0.0..=1.0).contains(&rate) {
            let problem = Problem::Range {
                field,
                given: format!("{rate:?}"),
                allowed: "probabilities from 0.0 to 1.0".to_owned(),
            };
            return Err((span, problem));
        }
    }
    if conditions == LinkConditions::default() {
        let why = "changes nothing; give at least one of loss, duplicate, reorder, delay";
        let (field, why) = ("network", why.to_owned());
        return Err((span, Problem::Contradiction { field, why }));
    }
    let (from, to) = (written.from, written.to);
    let fault = Fault::Network { conditions, from, to };
    Ok((fault, span))
}

fn clock(written: Spanned<file::Clock>) -> Located<(Fault, Span)> {
    let span = written.span();
    let file::Clock { node, offset, drift_ppm } = written.into_inner();
    if !(-900_000..=1_000_000).contains(&drift_ppm) {
        let problem = Problem::Range {
            field: "drift_ppm",
            given: drift_ppm.to_string(),
            allowed: "-900000 (a tenth of the speed) to 1000000 (twice the speed)".to_owned(),
        };
        return Err((span, problem));
    }
    let offset = offset.0;
    if offset.is_zero() && drift_ppm == 0 {
        let why = "changes nothing; give at least one of offset, drift_ppm".to_owned();
        let field = "clock";
        return Err((span, Problem::Contradiction { field, why }));
    }
    let fault = Fault::Clock { node, offset, drift_ppm };
    Ok((fault, span))
}

fn slow_coordination(written: Spanned<HumanDuration>) -> Located<(Fault, Span)> {
    match written.get_ref().0 {
        Duration::ZERO => Err(without_delay(&written, "slow_coordination")),
        delay => Ok((Fault::SlowCoordination(delay), written.span())),
    }
}

fn slow_disk(written: Spanned<file::SlowDisk>) -> Located<(Fault, Span)> {
    if written.get_ref().delay.0.is_zero() {
        return Err(without_delay(&written, "slow_disk"));
    }
    let span = written.span();
    let file::SlowDisk { node, delay } = written.into_inner();
    let delay = delay.0;
    Ok((Fault::SlowDisk { node, delay }, span))
}

fn without_delay<T>(written: &Spanned<T>, field: &'static str) -> (Span, Problem) {
    let why = "changes nothing; give a delay".to_owned();
    contradiction(written, field, why)
}
