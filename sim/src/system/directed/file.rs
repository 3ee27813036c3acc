//! Validates the steps of a directed run: each causes one event, at an existing node.

use kv_core::NodeId;
use serde::Deserialize;
use strum::VariantNames as _;
use testbed::problem::{Located, Problem, Span, of_toml, out_of_range};
use testbed::spec::scenario::{Draws, FAULTS_MAX, Scenario};
use testbed::workload::WorkloadKind;
use testbed::workload::script::level;
use toml::Spanned;

use super::{DirectedStep, MessageKind, MessageMatcher, Numbers, StepKind};

/// The parts of a scenario file that describe a directed run.
#[derive(Deserialize)]
struct File {
    #[serde(default)]
    step: Vec<Spanned<RawStep>>,
    workload: Option<Workload>,
}

#[derive(Deserialize)]
struct Workload {
    clients: Option<Spanned<u32>>,
}

/// `[[step]]`: one step of a directed run. Nodes are named `n1`, `n2`, and so on.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawStep {
    /// Type of the message to deliver. Needs `from`, `to` and `epoch`; further numbers are
    /// optional.
    deliver: Option<Spanned<String>>,
    from: Option<Spanned<String>>,
    to: Option<Spanned<String>>,
    epoch: Option<Spanned<u64>>,
    after: Option<u64>,
    upto: Option<u64>,
    committed: Option<u64>,
    round: Option<u64>,
    write: Option<Spanned<String>>,
    read: Option<Spanned<String>>,
    /// Read level; default lease.
    level: Option<Spanned<String>>,
    sync: Option<Spanned<String>>,
    /// Needs `seen_by`. Takes `early` if the lease is still valid.
    lose_session: Option<Spanned<String>>,
    seen_by: Option<Spanned<String>>,
    #[serde(default)]
    early: bool,
    expire: Option<Spanned<String>>,
    refresh_record: Option<Spanned<String>>,
    crash: Option<Spanned<String>>,
    rollback: Option<Spanned<String>>,
    set: Option<Spanned<String>>,
    release: Option<Spanned<String>>,
    retry: Option<Spanned<String>>,
    stop_waiting: Option<Spanned<String>>,
    /// Whether the node's disk completes no sync before a `sync` step.
    #[serde(default)]
    hold_syncs: bool,
}

/// The steps of a scenario; empty unless it is a directed run.
///
/// # Panics
/// If the scenario was not validated for the store.
#[must_use]
pub fn steps(scenario: &Scenario) -> Vec<DirectedStep> {
    let file: File = toml::from_str(&scenario.sections).expect("`read` has written them");
    file.step
        .into_iter()
        .map(|raw| parse_step(scenario.cluster.nodes, raw))
        .collect::<Located<_>>()
        .expect("`read` has checked them")
}

/// Reads the steps of a file into its scenario, which gets one client for each operation. Refuses
/// faults and a script next to them, and more than one shard.
pub(in crate::system) fn read(text: &str, draws: &Draws, scenario: &mut Scenario) -> Located<()> {
    let file: File = toml::from_str(text).map_err(of_toml)?;
    let Some(first) = file.step.first().map(Spanned::span) else { return Ok(()) };

    if file.step.len() > FAULTS_MAX {
        let allowed = format!("at most {FAULTS_MAX}");
        return Err((first, Problem::range("the number of steps", file.step.len(), allowed)));
    }

    let workload = &scenario.workload;
    let has_operations = !workload.script.is_empty() || workload.kind != WorkloadKind::REGISTER;
    if !scenario.faults.is_empty() || matches!(draws, Draws::Random(_)) || has_operations {
        let why = "is all that happens in a directed run; remove the faults and the script";
        return Err((first, Problem::contradiction("step", why)));
    }
    if scenario.topology().shards() != 1 {
        let why = "needs a cluster of one shard; write shards = 1";
        return Err((first, Problem::contradiction("step", why)));
    }

    let mut operations = 0;
    for raw in file.step {
        let step = parse_step(scenario.cluster.nodes, raw)?;
        operations += u32::from(step.is_operation());
        scenario.sections += &format!("\n[[step]]\n{step}");
    }

    match file.workload.and_then(|workload| workload.clients) {
        Some(clients) if *clients.get_ref() < operations => {
            let allowed = "at least one for each operation that the steps ask for";
            return Err(out_of_range(&clients, "clients", allowed));
        }
        Some(_) => {}
        None => scenario.workload.clients = operations.max(1),
    }
    Ok(())
}

fn parse_node(nodes: u16, name: &Spanned<String>, field: &'static str) -> Located<NodeId> {
    let number = name.get_ref().strip_prefix('n').and_then(|number| number.parse::<u64>().ok());
    match number {
        Some(number) if (1..=u64::from(nodes)).contains(&number) => Ok(NodeId(number)),
        _ => {
            let allowed = format!("\"n1\" to \"n{nodes}\"");
            Err(out_of_range(name, field, allowed))
        }
    }
}

fn parse_step(nodes: u16, raw: Spanned<RawStep>) -> Located<DirectedStep> {
    let span = raw.span();
    let step = raw.into_inner();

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

    let what = match (given.as_slice(), &step.deliver) {
        ([], Some(kind)) => StepKind::Deliver(parse_matcher(nodes, &span, kind, &step)?),
        ([(name, node)], None) => {
            parse_kind(nodes, &span, name, parse_node(nodes, node, name)?, &step)?
        }
        _ => {
            let names: Vec<_> = given
                .iter()
                .map(|(name, _)| *name)
                .chain(step.deliver.as_ref().map(|_| "deliver"))
                .collect();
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

    Ok(DirectedStep { what, hold_syncs: step.hold_syncs })
}

fn parse_kind(
    nodes: u16,
    span: &Span,
    name: &str,
    node: NodeId,
    step: &RawStep,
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

fn parse_matcher(
    nodes: u16,
    span: &Span,
    kind: &Spanned<String>,
    step: &RawStep,
) -> Located<MessageMatcher> {
    let Ok(kind) = kind.get_ref().parse::<MessageKind>() else {
        return Err(out_of_range(kind, "deliver", MessageKind::VARIANTS.join(", ")));
    };

    Ok(MessageMatcher {
        kind,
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

fn required<'a, T>(span: &Span, given: &'a Option<T>, field: &'static str) -> Located<&'a T> {
    given
        .as_ref()
        .ok_or_else(|| (span.clone(), Problem::contradiction(field, "is missing in this step")))
}

fn read_level(step: &RawStep) -> Located<checker::Level> {
    let Some(name) = &step.level else {
        return Ok(checker::Level::Lease);
    };
    let allowed = "lease, quorum, local, replica";
    level(name.get_ref()).ok_or_else(|| out_of_range(name, "level", allowed))
}
