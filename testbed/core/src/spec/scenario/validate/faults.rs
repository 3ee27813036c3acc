//! Validates faults: one start, one type, at most one end, existing targets, and consistent times.

mod kind;
mod targets;
mod times;

use std::collections::BTreeMap;

use toml::Spanned;

pub(super) use self::kind::{take_kinds, with_kinds};
use super::{size, trust, upgrade};
use crate::problem::{Located, Problem, Span, contradiction};
use crate::spec::scenario::fault::read::Field;
use crate::spec::scenario::file::fault::{self as file, FaultFields, Until};
use crate::spec::scenario::{
    Call, ConnectionFault, DiskFault, End, Fault, Group, PartId, Point, Scenario, ScheduledFault,
    Side, Start, Target,
};

/// Validates the faults and refuses duplicates. Faults may overlap. An effect that two of them have
/// lasts until both have ended.
pub(super) fn all(
    scenario: &Scenario,
    written: Vec<Spanned<FaultFields>>,
    kinds: Vec<Vec<Field<'_>>>,
) -> Located<Vec<ScheduledFault>> {
    size::check_count(scenario.faults.len() + written.len()).map_err(|problem| (0..0, problem))?;

    let mut stated = Vec::new();
    for (written, kinds) in written.into_iter().zip(kinds) {
        stated.push((written.span(), scheduled_fault(scenario, written, kinds)?));
    }
    size::check_overlap(&stated)?;

    // Those of `rolling` come first. Only faults that are due at the same time can be the same.
    let mut faults: Vec<ScheduledFault> = Vec::new();
    let mut by_start: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (span, fault) in scenario.faults.iter().map(|fault| (0..0, fault.clone())).chain(stated) {
        let simultaneous = by_start.entry(fault.due()).or_default();
        if let Some(twin) = simultaneous.iter().find(|other| faults[**other] == fault) {
            let why =
                format!("is the same as fault {}, and adds nothing to it; remove one", twin + 1);
            return Err((span, Problem::contradiction("this fault", why)));
        }
        simultaneous.push(faults.len());
        faults.push(fault);
    }
    Ok(faults)
}

/// Validates one `[[fault]]`.
fn scheduled_fault(
    scenario: &Scenario,
    written: Spanned<FaultFields>,
    kinds: Vec<Field<'_>>,
) -> Located<ScheduledFault> {
    let table_at = written.span();
    let written = written.into_inner();

    let fault = kind::read(scenario, kinds, &table_at)?;
    let fault_at = fault.span();
    let at_fault = |problem| (fault_at.clone(), problem);
    let fault = targets::read(scenario, fault.into_inner()).map_err(at_fault)?;

    let point = point(scenario, &written, &fault, &fault_at)?;
    let start = times::start(scenario, &written, table_at)?;
    let start_by = times::start_by(&written, &start)?;
    let end = times::end(scenario, &written, &start, &fault)?;
    let mut scheduled = ScheduledFault { start, point, start_by, fault, change: None, end };
    if let Some(parameters) = &written.parameters {
        let change = upgrade::change(scenario, &scheduled, parameters.get_ref());
        scheduled.change = Some(change.map_err(|problem| (parameters.span(), problem))?);
    }

    if scheduled.start == Start::StartUp {
        check_start_up(&scheduled).map_err(at_fault)?;
    }
    if let Fault::Disk { fault: DiskFault::OldCopy(age), .. } = scheduled.fault {
        scheduled.check_age("age", age, &scenario.workload).map_err(at_fault)?;
    }
    scenario.sut.hooks.check_fault(scenario, &scheduled).map_err(at_fault)?;
    if let Fault::Action(action) = &scheduled.fault {
        trust::check_argument(scenario.system(), action).map_err(at_fault)?;
    }
    Ok(scheduled)
}

/// Checks that a fault can happen while the cluster starts for the first time.
fn check_start_up(scheduled: &ScheduledFault) -> Result<(), Problem> {
    let refuse = |why: &str| Err(Problem::contradiction("a fault of the start-up", why));

    let (Fault::Kill(hit) | Fault::PowerLoss(hit)) = &scheduled.fault else {
        return refuse("is a crash; use `kill` or `power_loss`");
    };
    let Some(point) = &scheduled.point else {
        return refuse("waits for a system call; add `point`");
    };
    if scheduled.end != End::WithTheWorkload {
        return refuse("ends at once; remove its end");
    }

    if point.to.is_some() {
        return refuse("cannot select messages by their receivers; replace `to` by `matching`");
    }

    // No role is taken yet, and the services start before the nodes.
    let named = || hit.0.iter().chain(&point.node.0).filter(|target| **target != Target::Caller);
    let is_role = |target: &Target| matches!(target, Target::Of(_, pick) if pick.is_role());
    if named().all(|target| {
        matches!(
            *target,
            Target::ALL | Target::ANY | Target::Node(_) | Target::Of(PartId::Kind(_), _)
        )
    }) || named().all(|target| target.service().is_some() && !is_role(target))
    {
        return Ok(());
    }
    refuse("names either services, or nodes without a role; use `all`, `any` or `node(ID)`")
}

/// Validates the point of a fault, if it has one. `span` is the position of the fault's type.
fn point(
    scenario: &Scenario,
    written: &FaultFields,
    fault: &Fault,
    span: &Span,
) -> Located<Option<Point>> {
    let is_caller = |group: &Group| group.0.contains(&Target::Caller);
    let hits_caller = fault.targets().iter().any(is_caller);
    let precedes_message =
        written.point.as_ref().is_some_and(|point| point.get_ref().before == Some(Call::Send));
    if fault.hits_one_connection() && !precedes_message {
        let why = "is that of a message which is about to be sent; use a `point` with before = \
                   \"send\" (and `reply_to` for a reply), or name a target";
        return Err((span.clone(), Problem::contradiction(ConnectionFault::OF_POINT, why)));
    }

    let Some(point) = &written.point else {
        let why = "is the node that reaches a point; add `point`, or name another target";
        let problem = Problem::contradiction("caller", why);
        return if hits_caller { Err((span.clone(), problem)) } else { Ok(None) };
    };

    let file::Point { before, after, matching, nth, node, to, reply_to } = point.get_ref();
    let refuse = |problem| Err((point.span(), problem));

    let (side, call) = match (*before, *after) {
        (Some(call), None) => (Side::Before, call),
        (None, Some(call)) => (Side::After, call),
        _ => {
            let given = [("before", before.is_some()), ("after", after.is_some())];
            return refuse(Problem::exactly_one("point", &given, "before, after"));
        }
    };
    if *nth == Some(0) {
        return refuse(Problem::range("nth", 0, "1 or more"));
    }
    if let Some(until) = &written.until
        && let Until::Time(end) = until.get_ref()
        && written.start_by.as_ref().is_none_or(|start_by| start_by.get_ref() > end)
    {
        let why = "may come before the point; give the length of the fault with `for`, or add a \
                   `start_by` that is not later";
        return Err(contradiction(until, "until", why));
    }

    // By default, the calls of the fault's own target count.
    let node = match node {
        Some(names) => {
            targets::group(scenario, names).map_err(|problem| (point.span(), problem))?
        }
        None if hits_caller => Target::ALL.into(),
        None => fault.targets().into_iter().next().unwrap_or(Target::ALL.into()),
    };
    let may_watch_clients = scenario.command().is_some() && !hits_caller;
    let watches_clients = node.0.contains(&Target::Clients);
    if node.0.is_empty() || is_caller(&node) || (watches_clients && !may_watch_clients) {
        let why = "counts the calls of nodes and services; name some, such as node = \"all\"";
        return refuse(Problem::contradiction("point", why));
    }
    if hits_caller {
        let of_watched = fault.clone().map(|_| node.clone());
        targets::check_types(scenario, &of_watched).map_err(|problem| (point.span(), problem))?;
    }

    let at_point = |problem| (point.span(), problem);
    let to =
        to.as_ref().map(|names| targets::group(scenario, names)).transpose().map_err(at_point)?;
    if to.as_ref().is_some_and(|to| to.0.is_empty() || is_caller(to)) {
        let why = "selects the receivers of a message; name nodes, services or `clients`";
        return refuse(Problem::contradiction("to", why));
    }

    let point = Point {
        side,
        call,
        matching: matching.clone(),
        nth: nth.unwrap_or(1),
        node,
        to,
        reply_to: reply_to.clone(),
    };
    if point.needs_connection() && call != Call::Send {
        let why = format!("has `to` or `reply_to`, but a {call} is no message; use \"send\"");
        return refuse(Problem::contradiction("point", why));
    }
    point.targets().try_for_each(|target| target.check(scenario.topology())).map_err(at_point)?;
    Ok(Some(point))
}
