//! Reads the field that gives a fault its type, such as `kill` or `network`, and checks its values.

use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeValue, ValueDeserializer};

use super::written::{self, Names};
use crate::problem::{Located, Problem, contradiction, of_toml};
use crate::spec::scenario::{Action, DiskFault, Fault, FaultKind, LinkConditions, Scenario};
use crate::spec::system::ArgumentKind;

/// The fields of `partition`, for messages.
const PARTITIONS: &str = "isolate (with or without from), split, one_way, bridge, ring";

/// A fault whose targets are still names, with the position of its field.
pub(crate) type WrittenFault = Spanned<Fault<Names>>;

/// Such a field, as it is written.
pub(crate) struct Field<'a> {
    pub(crate) kind: FaultKind,
    pub(crate) value: Spanned<DeValue<'a>>,
}

impl<'a> Field<'a> {
    pub(super) fn parse<T: Deserialize<'a>>(self) -> Located<Spanned<T>> {
        let span = self.value.span();
        match T::deserialize(ValueDeserializer::from(self.value)) {
            Ok(value) => Ok(Spanned::new(span, value)),
            Err(error) => Err((error.span().unwrap_or(span), of_toml(error).1)),
        }
    }

    /// Reads a fault whose value is nothing but its targets.
    pub(super) fn targets(
        self,
        fault: impl FnOnce(Names) -> Fault<Names>,
    ) -> Located<WrittenFault> {
        let names = self.parse()?;
        Ok(Spanned::new(names.span(), fault(names.into_inner())))
    }
}

pub(super) fn action(field: Field<'_>, scenario: &Scenario) -> Located<WrittenFault> {
    let action = Action::of(scenario.system(), field.kind.name());
    if action.rule.takes != ArgumentKind::Argument {
        return field.targets(|names| Fault::Action(Action { target: Some(names), ..action }));
    }

    let span = field.value.span();
    let argument = Some(field.parse()?.into_inner());
    Ok(Spanned::new(span, Fault::Action(Action { argument, ..action })))
}

pub(super) fn partition(written: Spanned<written::Partition>) -> Located<WrittenFault> {
    let span = written.span();
    let written::Partition { isolate, from, split, one_way, bridge, ring } = written.into_inner();

    let fault = match (isolate, from, split, one_way, bridge, ring) {
        (Some(group), from, None, None, None, None) => Fault::Isolate { group, from },
        (None, None, Some(groups), None, None, None) if groups.len() < 2 => {
            let why =
                "needs at least two groups, such as [[\"leader\"], [\"follower\", \"clients\"]]";
            return Err((span, Problem::contradiction("split", why)));
        }
        (None, None, Some(groups), None, None, None) => Fault::Split(groups),
        (None, None, None, Some(written::OneWay { from, to }), None, None) => {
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

pub(super) fn network(written: Spanned<written::Network>) -> Located<WrittenFault> {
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
        late_copy: written.late_copy.map(|delay| delay.0),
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
        let why = "changes nothing; give at least one of loss, duplicate, reorder, delay, \
                   bandwidth, late_copy";
        return Err((span, Problem::contradiction("network", why)));
    }

    Ok(Spanned::new(span, Fault::Network { conditions, from: written.from, to: written.to }))
}

pub(super) fn disk(scenario: &Scenario, written: Spanned<written::Disk>) -> Located<WrittenFault> {
    let span = written.span();
    let written::Disk { node, mut fault, part, files, age } = written.into_inner();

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
