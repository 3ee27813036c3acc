//! Validates the steps of a directed run: each causes one event, at an existing node.

use kv_core::NodeId;
use toml::Spanned;

use super::{Located, out_of_range};
use crate::scenario::directed::{DirectedStep, MessageKind, MessageMatcher, Numbers, StepKind};
use crate::scenario::script::level;
use crate::scenario::{Cluster, Problem, Random, ScheduledFault, Workload, file};

/// Refuses faults, random faults and a script next to the steps of a directed run, and more than
/// one shard.
pub(super) fn check_alone(
    steps: &[Spanned<file::DirectedStep>],
    cluster: &Cluster,
    workload: &Workload,
    faults: &[ScheduledFault],
    random: Option<Random>,
) -> Located<()> {
    let Some(first) = steps.first() else {
        return Ok(());
    };
    let why = if !faults.is_empty() || random.is_some() || !workload.script.is_empty() {
        "is all that happens in a directed run; remove the faults and the script"
    } else if cluster.config.shards != 1 {
        "needs a cluster of one shard; write shards = 1"
    } else {
        return Ok(());
    };
    let (field, why) = ("step", why.to_owned());
    Err((first.span(), Problem::Contradiction { field, why }))
}

pub(super) fn steps(
    cluster: &Cluster,
    written: Vec<Spanned<file::DirectedStep>>,
) -> Located<Vec<DirectedStep>> {
    written.into_iter().map(|written| step(cluster.nodes, written)).collect()
}

fn parse_node(nodes: u16, name: &Spanned<String>, field: &'static str) -> Located<NodeId> {
    let number = name.get_ref().strip_prefix('n');
    let number = number.and_then(|number| number.parse::<u64>().ok());
    match number {
        Some(number) if (1..=u64::from(nodes)).contains(&number) => Ok(NodeId(number)),
        _ => {
            let allowed = format!("\"n1\" to \"n{}\"", nodes);
            Err(out_of_range(name, field, allowed))
        }
    }
}

fn step(nodes: u16, written: Spanned<file::DirectedStep>) -> Located<DirectedStep> {
    let span = written.span();
    let step = written.into_inner();
    let named = [
        ("write", &step.write),
        ("read", &step.read),
        ("sync", &step.sync),
        ("lose_session", &step.lose_session),
        ("expire", &step.expire),
        ("refresh_record", &step.refresh_record),
        ("crash", &step.crash),
        ("rollback", &step.rollback),
        ("set", &step.set),
        ("release", &step.release),
        ("retry", &step.retry),
        ("stop_waiting", &step.stop_waiting),
    ];
    let given: Vec<_> =
        named.into_iter().filter_map(|(name, node)| Some((name, node.as_ref()?))).collect();
    let hold_syncs = step.hold_syncs;
    let what = match (given.as_slice(), &step.deliver) {
        ([], Some(kind)) => StepKind::Deliver(message(nodes, &span, kind, &step)?),
        ([(name, node)], None) => {
            kind_of(nodes, &span, name, parse_node(nodes, node, name)?, &step)?
        }
        _ => {
            let names = given.iter().map(|(name, _)| *name);
            let names: Vec<_> = names.chain(step.deliver.as_ref().map(|_| "deliver")).collect();
            let given = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            let allowed = named.map(|(name, _)| name).join(", ");
            let problem = Problem::ExactlyOne {
                what: "a step",
                given,
                allowed: format!("deliver, {allowed}"),
            };
            return Err((span, problem));
        }
    };
    Ok(DirectedStep { what, hold_syncs })
}

fn kind_of(
    nodes: u16,
    span: &super::Span,
    name: &str,
    node: NodeId,
    step: &file::DirectedStep,
) -> Located<StepKind> {
    Ok(match name {
        "write" => StepKind::Write(node),
        "read" => StepKind::Read(node, read_level(step)?),
        "sync" => StepKind::Sync(node),
        "lose_session" => {
            let seen_by = required(span, &step.seen_by, "seen_by")?;
            StepKind::LoseSession {
                node,
                seen_by: parse_node(nodes, seen_by, "seen_by")?,
                early: step.early,
            }
        }
        "expire" => StepKind::Expire(node),
        "refresh_record" => StepKind::RefreshRecord(node),
        "crash" => StepKind::Crash(node),
        "rollback" => StepKind::Rollback(node),
        "set" => StepKind::Set(node),
        "release" => StepKind::Release(node),
        "retry" => StepKind::Retry(node),
        _ => StepKind::StopWaiting(node),
    })
}

fn message(
    nodes: u16,
    span: &super::Span,
    kind: &Spanned<String>,
    step: &file::DirectedStep,
) -> Located<MessageMatcher> {
    let known = MessageKind::ALL.iter().find(|(_, name)| name == kind.get_ref());
    let Some((kind, _)) = known else {
        let names: Vec<_> = MessageKind::ALL.iter().map(|(_, name)| *name).collect();
        return Err(out_of_range(kind, "deliver", names.join(", ")));
    };
    Ok(MessageMatcher {
        kind: *kind,
        from: parse_node(nodes, required(span, &step.from, "from")?, "from")?,
        to: parse_node(nodes, required(span, &step.to, "to")?, "to")?,
        epoch: *required(span, &step.epoch, "epoch")?.get_ref(),
        numbers: Numbers {
            after: step.after,
            upto: step.upto,
            committed: step.committed,
            round: step.round,
        },
    })
}

fn required<'a, T>(
    span: &super::Span,
    given: &'a Option<T>,
    field: &'static str,
) -> Located<&'a T> {
    given.as_ref().ok_or_else(|| {
        let why = "is missing in this step".to_owned();
        (span.clone(), Problem::Contradiction { field, why })
    })
}

fn read_level(step: &file::DirectedStep) -> Located<checker::Level> {
    let Some(name) = &step.level else {
        return Ok(checker::Level::Lease);
    };
    let allowed = "lease, quorum, local, replica";
    level(name.get_ref()).ok_or_else(|| out_of_range(name, "level", allowed))
}
