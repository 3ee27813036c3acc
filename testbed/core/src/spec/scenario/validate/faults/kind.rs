//! Finds the field that gives a fault its type. The table of faults says how it is read.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::name::Name;
use crate::problem::{Located, Problem, Span, listed};
use crate::spec::scenario::fault::read::{Field, WrittenFault};
use crate::spec::scenario::{FaultKind, Scenario};
use crate::spec::system::System;

/// The common kinds, and the actions of a system.
fn kinds(system: &System) -> impl Iterator<Item = FaultKind> {
    let actions = system.base().actions.names().map(Name::new).map(FaultKind::Action);
    FaultKind::COMMON.into_iter().chain(actions)
}

/// Removes such fields from the faults of a file. Returns those of each fault.
pub(crate) fn take_kinds<'a>(system: &System, file: &mut DeTable<'a>) -> Vec<Vec<Field<'a>>> {
    let Some(DeValue::Array(faults)) = file.get_mut("fault").map(Spanned::get_mut) else {
        return Vec::new();
    };

    let take = |fault: &mut Spanned<DeValue<'a>>| {
        let DeValue::Table(fields) = fault.get_mut() else { return Vec::new() };
        kinds(system)
            .filter_map(|kind| Some(Field { kind, value: remove(fields, kind.name())? }))
            .collect()
    };
    faults.iter_mut().map(take).collect()
}

/// Removes a field. The action of a service has a dot in its name, which TOML reads as a table.
fn remove<'a>(fields: &mut DeTable<'a>, name: &str) -> Option<Spanned<DeValue<'a>>> {
    if let Some(value) = fields.remove(name) {
        return Some(value);
    }

    let (service, rest) = name.split_once('.')?;
    let DeValue::Table(table) = fields.get_mut(service)?.get_mut() else { return None };
    let value = remove(table, rest)?;
    if table.is_empty() {
        fields.remove(service);
    }
    Some(value)
}

/// Adds their names to an error that lists the other fields of a fault.
pub(crate) fn with_kinds(system: &System, (span, mut problem): (Span, Problem)) -> (Span, Problem) {
    if let Problem::UnknownField { allowed, .. } = &mut problem
        && allowed.iter().any(|field| field == "when")
    {
        allowed.extend(kinds(system).map(|kind| kind.to_string()));
    }
    (span, problem)
}

/// Reads a fault from these fields. There must be exactly one.
pub(super) fn read(
    scenario: &Scenario,
    fields: Vec<Field<'_>>,
    table_at: &Span,
) -> Located<WrittenFault> {
    match <[Field<'_>; 1]>::try_from(fields) {
        Ok([field]) => field.read(scenario),
        Err(fields) => {
            let given = listed(fields.iter().map(|field| field.kind));
            let allowed = listed(kinds(scenario.system()));
            Err((table_at.clone(), Problem::ExactlyOne { what: "a fault", given, allowed }))
        }
    }
}
