//! Finds the field that an error is about, and recognizes a right field in the wrong table.
//!
//! In TOML a line belongs to the last header above it, so this happens whenever someone appends a
//! top-level field to a file. The schema of the format says where the field belongs.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{Problem, Span, UNNAMED, similar_field};
use crate::schema::{Format, Table};

/// A key of a file.
struct Entry<'a> {
    /// The keys that lead to its table.
    table: Vec<&'a str>,
    table_at: Span,
    name: &'a str,
    key_at: Span,
    value_at: Span,
    is_table: bool,
}

/// Adds the table to which a field belongs, if the error is about a field in another one.
pub(super) fn explain(
    format: Format,
    text: &str,
    span: Span,
    mut problem: Problem,
) -> (Span, Problem) {
    let Ok(document) = DeTable::parse(text) else { return (span, problem) };
    let document = Spanned::new(0..0, DeValue::Table(document.into_inner()));
    let mut entries = Vec::new();
    collect(&document, &[], &mut entries);
    entries.sort_by_key(|entry| entry.key_at.start);

    // An error that has only the position of a table may name one of its fields.
    if let Problem::Range { field, .. } | Problem::Contradiction { field, .. } = &problem
        && let Some(entry) = entries.iter().find(|own| own.table_at == span && own.name == field)
    {
        return (entry.key_at.clone(), problem);
    }

    let culprit = entries.iter().find(|entry| match &problem {
        // The error of a probe or a parameter has only the position of its table.
        Problem::UnknownField { name, .. } => entry.name == name && entry.key_at.end > span.start,
        _ => !entry.is_table && (entry.key_at == span || entry.value_at == span),
    });
    let Some(entry) = culprit else { return (span, problem) };
    if let Problem::Range { field, .. } = &mut problem
        && field == UNNAMED
    {
        entry.name.clone_into(field);
    }

    // Where users choose the keys, one may have the name of some remote field by chance.
    let depth_max = match &problem {
        Problem::UnknownField { name, allowed } if similar_field(name, allowed).is_some() => {
            return (entry.key_at.clone(), problem);
        }
        Problem::UnknownField { .. } => usize::MAX,
        _ if entry.table.len() > 1 => return (span, problem),
        _ => usize::from(entry.key_at == span),
    };

    let mut homes = format.tables();
    homes.retain(|table| table.has(entry.name));
    let is_at_home = homes.iter().any(|table| table.is_at(&entry.table));
    let depth = homes.first().map_or(0, |table| table.path.len());
    if homes.is_empty() || is_at_home || depth > depth_max {
        return (entry.key_at.clone(), problem);
    }

    // The tables just below the one in which the field is written are likely, too.
    homes.retain(|table| {
        let is_below = table.path.split_last().is_some_and(|(_, parent)| parent == entry.table);
        table.path.len() == depth || (is_below && table.path.len() <= depth_max)
    });
    let places: Vec<String> = homes.iter().map(place).collect();
    let field = entry.name.to_owned();
    let problem = Problem::Misplaced { problem: problem.into(), field, place: places.join(" or ") };
    (entry.key_at.clone(), problem)
}

fn collect<'a>(outer: &'a Spanned<DeValue<'a>>, path: &[&'a str], entries: &mut Vec<Entry<'a>>) {
    for element in outer.get_ref().as_array().into_iter().flatten() {
        collect(element, path, entries);
    }

    for (key, value) in outer.get_ref().as_table().into_iter().flatten() {
        let name: &str = key.get_ref();
        entries.push(Entry {
            table: path.to_vec(),
            table_at: outer.span(),
            name,
            key_at: key.span(),
            value_at: value.span(),
            is_table: value.get_ref().is_table(),
        });
        collect(value, &[path, &[name]].concat(), entries);
    }
}

fn place(table: &Table) -> String {
    match table.path.join(".") {
        path if path.is_empty() => "above the first table".to_owned(),
        path if table.is_repeated => format!("in [[{path}]]"),
        path => format!("in [{path}]"),
    }
}
