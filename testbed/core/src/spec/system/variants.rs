//! Reads the variants of a system. Each is the file with one `[variant.NAME]` merged into it.
//!
//! Tables are merged before they are deserialized, while each value still has its position. So an
//! error in a variant names the line in which the value was written.

use std::sync::LazyLock;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{UNNAMED, Variant, validate};
use crate::name::Name;
use crate::problem::{Located, Problem, contradiction, deserialize, of_toml};
use crate::schema::{Format, Table};

/// The fields that a variant cannot change, since a scenario is read once for all variants.
pub(super) const SHARED: [&str; 7] =
    ["nodes", "workload", "sharding", "triggers", "events", "variant_parameter", "variant"];

/// The same of the fields of `[client]`.
const SHARED_OF_CLIENT: [&str; 4] = ["kind", "operations", "levels", "odd_keys"];

/// One `[variant.NAME]`.
struct VariantSection<'a> {
    /// Position of its name in the file, in bytes.
    position: usize,
    name: Name,
    changes: DeTable<'a>,
}

/// Merges the texts into one file, and returns its variants: at least one, all of them valid.
pub(super) fn read(texts: &[String], faults: &validate::FaultNames) -> Located<Vec<Variant>> {
    let mut base = Spanned::new(0..0, DeTable::new());
    for text in texts {
        merge(base.get_mut(), DeTable::parse(text).map_err(of_toml)?.into_inner());
    }

    check_parameters(base.get_ref(), texts)?;
    let mut written = take_variants(base.get_mut())?;
    if written.is_empty() {
        written.push(VariantSection { position: 0, name: UNNAMED, changes: DeTable::new() });
    }
    let names: Vec<String> = written.iter().map(|variant| variant.name.to_string()).collect();

    let mut variants = Vec::new();
    for VariantSection { name, changes, .. } in written {
        let mut document = base.clone();
        merge(document.get_mut(), changes);

        let description = deserialize(document)?;
        validate::check(&description, &names, faults)?;
        variants.push(Variant { name, description });
    }
    Ok(variants)
}

/// Refuses a top-level field below `[parameters]`, where it would silently have no effect.
fn check_parameters(file: &DeTable<'_>, texts: &[String]) -> Located<()> {
    static TABLES: LazyLock<Vec<Table>> = LazyLock::new(|| Format::System.tables());

    let parameters = file.get("parameters").and_then(|table| table.get_ref().as_table());
    for name in parameters.into_iter().flat_map(DeTable::keys) {
        let is_used = texts.iter().any(|text| text.contains(&format!("{{{name}}}")));
        if !is_used && TABLES.first().is_some_and(|top| top.has(name.get_ref())) {
            return Err(contradiction(name, name.get_ref(), "is a parameter that nothing uses"));
        }
    }
    Ok(())
}

/// Removes the variants from a file, and returns them.
fn take_variants<'a>(file: &mut DeTable<'a>) -> Located<Vec<VariantSection<'a>>> {
    let Some(all) = file.remove("variant") else { return Ok(Vec::new()) };
    let invalid = |span| (span, Problem::invalid("write a variant as [variant.NAME]"));
    let tables = all.get_ref().as_table().ok_or_else(|| invalid(all.span()))?;

    let mut variants = Vec::new();
    for (name, table) in tables {
        let changes = match table.get_ref().as_table() {
            Some(changes) if is_valid_name(name.get_ref()) => changes.clone(),
            _ => return Err(invalid(name.span())),
        };
        check_changes(file, &changes)?;
        variants.push(VariantSection {
            position: name.span().start,
            name: Name::read(name.get_ref(), name.span())?,
            changes,
        });
    }

    // The first variant in the file is the default.
    variants.sort_by_key(|variant| variant.position);
    Ok(variants)
}

fn is_valid_name(name: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    !name.is_empty() && name != "all" && name.chars().all(is_allowed)
}

/// Refuses a variant under which a scenario would mean something else.
fn check_changes(base: &DeTable<'_>, changes: &DeTable<'_>) -> Located<()> {
    let why = "must be the same in all variants; write it outside of them";

    // The parameters of fixed shards decide the number of nodes.
    if let Some(sharding) = base.get("sharding")
        && let Some(parameters) = changes.get("parameters")
        && base.get("events").is_none()
    {
        let parameter = |field: &str| sharding.get_ref().get(field)?.get_ref().as_str();
        for name in ["shards", "members"].into_iter().filter_map(parameter) {
            if let Some(change) = parameters.get_ref().get(name) {
                return Err(contradiction(change, name, why));
            }
        }
    }

    for (field, change) in changes {
        let name: &str = field.get_ref();
        if SHARED.contains(&name) {
            return Err(contradiction(field, name, why));
        }

        let Some(table) = change.get_ref().as_table() else { continue };
        for (key, value) in table {
            let entry: &str = key.get_ref();
            if let ("kinds", Some(nodes)) = (name, value.get_ref().get("nodes")) {
                return Err(contradiction(nodes, "nodes", why));
            }

            let is_refused = match name {
                // Scenarios use these by name, so a variant may change one, but not add one.
                "parameters" | "roles" | "actions" | "services" | "kinds" => {
                    base.get(name).and_then(|known| known.get_ref().get(entry)).is_none()
                }
                "client" if entry == "requests" => adds_requests(base, changes),
                "client" => SHARED_OF_CLIENT.contains(&entry),
                _ => false,
            };
            if is_refused {
                return Err(contradiction(key, entry, why));
            }
        }
    }
    Ok(())
}

/// Whether a variant maps an operation that the HTTP client of the others lacks.
fn adds_requests(base: &DeTable<'_>, changes: &DeTable<'_>) -> bool {
    let operations = |file: &DeTable<'_>| {
        let requests = file.get("client").and_then(|client| client.get_ref().get("requests"));
        let mut names = Vec::new();
        for (workload, routes) in
            requests.iter().filter_map(|all| all.get_ref().as_table()).flatten()
        {
            let routes = routes.get_ref().as_table().into_iter().flatten();
            names.extend(routes.map(|(operation, _)| format!("{workload}.{operation}")));
        }
        names
    };

    let known = operations(base);
    operations(changes).iter().any(|name| !known.contains(name))
}

/// Merges tables field by field. Any other value replaces the old one, or the default of a
/// parameter.
fn merge<'a>(base: &mut DeTable<'a>, changes: DeTable<'a>) {
    for (name, change) in changes {
        let span = change.span();
        match (base.get_mut(&name).map(Spanned::get_mut), change.into_inner()) {
            (Some(DeValue::Table(old)), DeValue::Table(new)) => merge(old, new),
            (Some(DeValue::Table(old)), new) if old.contains_key("default") => {
                old.insert(Spanned::new(name.span(), "default".into()), Spanned::new(span, new));
            }
            (_, new) => {
                base.insert(name, Spanned::new(span, new));
            }
        }
    }
}
