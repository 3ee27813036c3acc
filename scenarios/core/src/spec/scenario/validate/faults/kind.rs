//! Validates the field that gives a fault its type, such as `kill` or `network`, and its values.

use std::time::Duration;

use serde::Deserialize as _;
use toml::Spanned;
use toml::de::{DeValue, ValueDeserializer};

use super::Actions;
use crate::name::Name;
use crate::problem::{Located, Problem, Span, contradiction, listed, of_toml};
use crate::spec::scenario::file::fault::{self as file, FaultFields, Names};
use crate::spec::scenario::{Action, DiskFault, Fault, FaultKind, Holds, LinkConditions, Scenario};
use crate::spec::system::ArgumentKind;
use crate::units::HumanDuration;

/// Maximum time for which a thread is held back. A hold may outlast its fault.
const HOLD_MAX: Duration = Duration::from_secs(5);

/// The fields of `partition`, for messages.
const PARTITIONS: &str = "isolate (with or without from), split, one_way, bridge, ring";

/// A fault whose targets are still names, with the position of its field.
type WrittenFault = Spanned<Fault<Names>>;

/// Takes the type of a fault out of its fields and its actions. There must be exactly one.
pub(super) fn take(
    scenario: &Scenario,
    written: &mut FaultFields,
    actions: Actions<'_>,
    table_at: &Span,
) -> Located<WrittenFault> {
    let of_targets = |field: &mut Option<Spanned<Names>>, fault: fn(Names) -> Fault<Names>| {
        let names = field.take()?;
        Some(Ok(Spanned::new(names.span(), fault(names.into_inner()))))
    };
    let common = [
        of_targets(&mut written.power_loss, Fault::PowerLoss),
        of_targets(&mut written.kill, Fault::Kill),
        of_targets(&mut written.restart, Fault::Restart),
        of_targets(&mut written.stop, Fault::Stop),
        of_targets(&mut written.pause, Fault::Pause),
        of_targets(&mut written.suspend, Fault::Suspend),
        of_targets(&mut written.clone, Fault::Clone),
        written.partition.take().map(partition),
        written.network.take().map(network),
        written.clock.take().map(clock),
        written.slow_disk.take().map(slow_disk),
        written.slow_threads.take().map(slow_threads),
        written.disk.take().map(|fields| disk(scenario, fields)),
    ];

    let mut found = common.into_iter().flatten().collect::<Located<Vec<_>>>()?;
    for (name, value) in actions {
        found.push(action(scenario, name, value)?);
    }

    if found.len() != 1 {
        return Err((table_at.clone(), not_exactly_one(scenario, &found)));
    }
    Ok(found.remove(0))
}

/// The error of a fault with several types, or none.
fn not_exactly_one(scenario: &Scenario, found: &[WrittenFault]) -> Problem {
    let actions = scenario.system().base().actions.names().map(Name::new).map(FaultKind::Action);
    let kinds: Vec<_> = FaultKind::COMMON.into_iter().chain(actions).collect();
    let is_given = |kind| found.iter().any(|fault| fault.get_ref().kind() == kind);

    let fields: Vec<_> = kinds.iter().map(|kind| (kind.name(), is_given(*kind))).collect();
    let allowed = listed(fields.iter().map(|(name, _)| name));
    Problem::exactly_one("a fault", &fields, &allowed)
}

fn action(scenario: &Scenario, name: Name, value: Spanned<DeValue<'_>>) -> Located<WrittenFault> {
    let span = value.span();
    let value = ValueDeserializer::from(value);
    let at_value = |error| {
        let (_, problem) = of_toml(error);
        (span.clone(), problem)
    };

    let mut action = Action::of(scenario.system(), &name);
    if action.rule.takes == ArgumentKind::Argument {
        action.argument = Some(toml::Value::deserialize(value).map_err(at_value)?);
    } else {
        action.target = Some(Names::deserialize(value).map_err(at_value)?);
    }
    Ok(Spanned::new(span, Fault::Action(action)))
}

fn partition(written: Spanned<file::Partition>) -> Located<WrittenFault> {
    let span = written.span();
    let file::Partition { isolate, from, split, one_way, bridge, ring } = written.into_inner();

    let fault = match (isolate, from, split, one_way, bridge, ring) {
        (Some(group), from, None, None, None, None) => Fault::Isolate { group, from },
        (None, None, Some(groups), None, None, None) if groups.len() < 2 => {
            let why =
                "needs at least two groups, such as [[\"leader\"], [\"follower\", \"clients\"]]";
            return Err((span, Problem::contradiction("split", why)));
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
            return Err((span, Problem::exactly_one("partition", &given, PARTITIONS)));
        }
    };
    Ok(Spanned::new(span, fault))
}

fn network(written: Spanned<file::Network>) -> Located<WrittenFault> {
    let span = written.span();
    let written = written.into_inner();
    let conditions = LinkConditions {
        loss: written.loss,
        duplicate: written.duplicate,
        reorder: written.reorder,
        reorder_delay: written.reorder_delay.map(|delay| delay.0),
        delay: written.delay.0,
        bandwidth: written.bandwidth,
        queue: written.queue.map(|queue| queue.0),
    };

    for (field, rate) in [
        ("loss", conditions.loss),
        ("duplicate", conditions.duplicate),
        ("reorder", conditions.reorder),
    ] {
        if !(0.0..=1.0).contains(&rate) {
            let problem =
                Problem::range(field, format!("{rate:?}"), "probabilities from 0.0 to 1.0");
            return Err((span, problem));
        }
    }

    if conditions.reorder_delay.is_some() && conditions.reorder == 0.0 {
        let why = "applies to the messages that are reordered; give their share as `reorder`";
        return Err((span, Problem::contradiction("reorder_delay", why)));
    }
    if conditions.queue.is_some() && conditions.bandwidth.is_none() {
        let why = "applies to a link with a limit; give that as `bandwidth`";
        return Err((span, Problem::contradiction("queue", why)));
    }
    if conditions == LinkConditions::default() {
        let why =
            "changes nothing; give at least one of loss, duplicate, reorder, delay, bandwidth";
        return Err((span, Problem::contradiction("network", why)));
    }

    Ok(Spanned::new(span, Fault::Network { conditions, from: written.from, to: written.to }))
}

fn clock(written: Spanned<file::Clock>) -> Located<WrittenFault> {
    let span = written.span();
    let file::Clock { node, offset, drift_ppm } = written.into_inner();

    if !(-900_000..=1_000_000).contains(&drift_ppm) {
        let allowed = "-900000 (a tenth of the speed) to 1000000 (twice the speed)";
        return Err((span, Problem::range("drift_ppm", drift_ppm, allowed)));
    }
    if offset.0.is_zero() && drift_ppm == 0 {
        let why = "changes nothing; give at least one of offset, drift_ppm";
        return Err((span, Problem::contradiction("clock", why)));
    }
    Ok(Spanned::new(span, Fault::Clock { node, offset: offset.0, drift_ppm }))
}

fn slow_disk(written: Spanned<file::SlowDisk>) -> Located<WrittenFault> {
    let span = written.span();
    let file::SlowDisk { node, delay: HumanDuration(delay) } = written.into_inner();

    if delay.is_zero() {
        return Err((span, Problem::contradiction("slow_disk", "changes nothing; give a delay")));
    }
    Ok(Spanned::new(span, Fault::SlowDisk { node, delay }))
}

fn slow_threads(written: Spanned<file::SlowThreads>) -> Located<WrittenFault> {
    let span = written.span();
    let file::SlowThreads { node, one_in, delay } = written.into_inner();

    if one_in == 0 {
        return Err((span, Problem::range("one_in", one_in, "1 or more")));
    }
    if delay.0.is_zero() || delay.0 > HOLD_MAX {
        let allowed = format!("more than 0, up to {}", HumanDuration(HOLD_MAX));
        return Err((span, Problem::range("delay", delay, allowed)));
    }
    Ok(Spanned::new(span, Fault::SlowThreads { node, holds: Holds { one_in, delay: delay.0 } }))
}

fn disk(scenario: &Scenario, written: Spanned<file::Disk>) -> Located<WrittenFault> {
    let span = written.span();
    let file::Disk { node, mut fault, part, files, age } = written.into_inner();

    let name = fault.name();
    let is_bit_flip = matches!(fault, DiskFault::BitFlip(_));
    let only_for = |kind: &str| format!("is only for {kind}, and this is {name}; remove it");
    if fault.age().is_none()
        && let Some(age) = &age
    {
        return Err(contradiction(age, "age", only_for("old-copy")));
    }
    if !is_bit_flip && let Some(part) = &part {
        return Err(contradiction(part, "where", only_for("bit-flip")));
    }
    if !is_bit_flip && let Some(files) = &files {
        return Err(contradiction(files, "files", only_for("bit-flip")));
    }

    // So far the fault has only its name. The other fields replace its default values.
    if let Some(age) = age {
        if age.get_ref().0.is_zero() {
            return Err(contradiction(&age, "age", "is zero"));
        }
        fault = DiskFault::OldCopy(age.into_inner().0);
    }
    if is_bit_flip {
        fault = match (part, files) {
            (Some(part), None) => DiskFault::BitFlip(part.into_inner()),
            (None, Some(files)) => DiskFault::BitFlipIn(files.into_inner()),
            (Some(_), Some(files)) => {
                let why = "selects files, and so does where; remove one";
                return Err(contradiction(&files, "files", why));
            }
            (None, None) => {
                let why = if scenario.profile().is_built_in {
                    "needs where; allowed: sealed, tail, engine"
                } else {
                    "needs a pattern, such as files = \"*.wal\""
                };
                return Err((span, Problem::contradiction(name, why)));
            }
        };
    }
    Ok(Spanned::new(span, Fault::Disk { node, fault }))
}
