//! Reads Compose files, without Docker: <https://compose-spec.io>.
//!
//! Anchors, variables, `extends` and overrides are resolved in the YAML, where each short syntax
//! also becomes the long one. Only then is a service deserialized.

mod dockerfile;
mod service;
mod variables;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde_norway::{Mapping, Value};
use testbed::problem::choices;

pub(super) use self::dockerfile::Image;
pub(super) use self::service::{Service, Words};
pub(super) use self::variables::{Environment, Variables};

/// Error that prevents the use of a Compose file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ComposeError {
    #[error("cannot read the Compose file {}: {source}", file.display())]
    Unreadable { file: PathBuf, source: io::Error },
    #[error("{} is not valid YAML: {source}", file.display())]
    Syntax { file: PathBuf, source: serde_norway::Error },
    #[error("{} has no `services`; name a Compose file that has some", file.display())]
    NoServices { file: PathBuf },
    #[error("the service {service} is invalid: {source}; check it with `docker compose config`")]
    Invalid { service: String, source: serde_norway::Error },
    #[error("`{field}` of {service} names the unknown service {name}; the services are {known}")]
    Unknown { service: String, field: &'static str, name: String, known: String },
    #[error("the services form a cycle: {}; remove one `{field}`", names.join(" -> "))]
    Cycle { field: &'static str, names: Vec<String> },
}

/// What some Compose files describe together.
pub(super) struct Project {
    /// The absolute directory at which its paths begin.
    pub(super) dir: PathBuf,
    /// Each comes after those that it depends on.
    pub(super) services: Vec<Service>,
    /// The files of its secrets and configs, by their names.
    pub(super) files: BTreeMap<String, PathBuf>,
    pub(super) variables: Variables,
    /// Whether it has `include`, whose files are not read.
    pub(super) has_includes: bool,
    /// The file that Compose would add by itself, if it was not given.
    pub(super) unread_override: Option<PathBuf>,
}

impl Project {
    /// Reads at least one file.
    pub(super) fn read(files: &[PathBuf]) -> Result<Self, ComposeError> {
        let first = &files[0];
        let dir = first.canonicalize().map_err(unreadable(first))?.with_file_name("");
        let mut variables = Variables::of_project(&dir);

        let mut document = Value::Null;
        for file in files {
            merge(&mut document, read_yaml(file, &mut variables)?);
        }
        let written = document["services"].as_mapping().filter(|services| !services.is_empty());
        let written = written.ok_or_else(|| ComposeError::NoServices { file: first.clone() })?;

        let mut secrets = BTreeMap::new();
        for table in [&document["secrets"], &document["configs"]] {
            for (name, secret) in table.as_mapping().into_iter().flatten() {
                if let (Some(name), Some(file)) = (name.as_str(), secret["file"].as_str()) {
                    secrets.insert(name.to_owned(), dir.join(file));
                }
            }
        }

        let overrides = ["override.yaml", "override.yml"].map(|end| first.with_extension(end));
        let has_includes = !document["include"].is_null();
        Ok(Self {
            dir,
            services: services(written.clone(), has_includes)?,
            files: secrets,
            variables,
            has_includes,
            unread_override: overrides.into_iter().find(|file| files.len() == 1 && file.exists()),
        })
    }
}

fn unreadable(file: &Path) -> impl FnOnce(io::Error) -> ComposeError {
    move |source| ComposeError::Unreadable { file: file.to_owned(), source }
}

fn read_yaml(file: &Path, variables: &mut Variables) -> Result<Value, ComposeError> {
    let text = fs::read_to_string(file).map_err(unreadable(file))?;
    let mut document = serde_norway::from_str(&text)
        .map_err(|source| ComposeError::Syntax { file: file.to_owned(), source })?;
    resolve(&mut document, variables);

    if let Some(Value::Mapping(services)) = document.get_mut("services") {
        services.values_mut().filter_map(Value::as_mapping_mut).for_each(service::lengthen);
    }
    Ok(document)
}

/// Applies merge keys and variables. All scalars become strings, since any may be a variable.
fn resolve(value: &mut Value, variables: &mut Variables) {
    match value {
        Value::Null => {}
        Value::Bool(flag) => *value = flag.to_string().into(),
        Value::Number(number) => *value = number.to_string().into(),
        Value::String(text) => *text = variables.substitute(text),
        Value::Tagged(tagged) => resolve(&mut tagged.value, variables),
        Value::Sequence(items) => items.iter_mut().for_each(|item| resolve(item, variables)),
        Value::Mapping(fields) => {
            fields.values_mut().for_each(|field| resolve(field, variables));

            // The library's `apply_merge` misses an anchor that has a merge key itself.
            let anchors = match fields.shift_remove("<<") {
                Some(Value::Sequence(anchors)) => anchors,
                anchor => Vec::from_iter(anchor),
            };
            for (name, field) in anchors.iter().filter_map(Value::as_mapping).flatten() {
                fields.entry(name.clone()).or_insert_with(|| field.clone());
            }
        }
    }
}

/// Merges mappings and appends to lists. A command is replaced as a whole.
fn merge(base: &mut Value, change: Value) {
    match (base, change) {
        (Value::Mapping(old), Value::Mapping(new)) => {
            for (name, value) in new {
                if matches!(&value, Value::Tagged(tagged) if tagged.tag == "reset") {
                    old.shift_remove(&name);
                    continue;
                }
                if value.is_sequence()
                    && matches!(name.as_str(), Some("command" | "entrypoint" | "test"))
                {
                    old.shift_remove(&name);
                }
                merge(old.entry(name).or_insert(Value::Null), value);
            }
        }
        (Value::Sequence(old), Value::Sequence(new)) => {
            old.retain(|item| !new.contains(item));
            old.extend(new);
        }
        (base, Value::Tagged(overriding)) => *base = overriding.value,
        (base, change) => *base = change,
    }
}

/// The services, in an order in which they can start.
fn services(mut written: Mapping, has_includes: bool) -> Result<Vec<Service>, ComposeError> {
    let parent = |service: &Value| {
        let extends = &service["extends"];
        extends["service"].as_str().filter(|_| extends["file"].is_null()).map(str::to_owned)
    };
    for name in sorted(&written, "extends", |service| Vec::from_iter(parent(service)))? {
        let Some(parent) = parent(&written[&name]) else { continue };
        let mut own = written[&name].as_mapping().cloned().unwrap_or_default();
        own.remove("extends");
        written[&name] = written[&parent].clone();
        merge(&mut written[&name], own.into());
    }

    let dependencies = |service: &Value| {
        let names = service["depends_on"].as_mapping().into_iter().flat_map(keys);
        names.filter(|name| !has_includes || written.contains_key(name)).collect()
    };
    let mut services = Vec::new();
    for name in sorted(&written, "depends_on", dependencies)? {
        match serde_norway::from_value(written[&name].clone()) {
            Ok(service) => services.push(Service { name, ..service }),
            Err(source) => return Err(ComposeError::Invalid { service: name, source }),
        }
    }
    Ok(services)
}

fn keys(mapping: &Mapping) -> impl Iterator<Item = String> {
    mapping.keys().filter_map(Value::as_str).map(str::to_owned)
}

/// The names of the services, each after those that its `field` names.
fn sorted(
    services: &Mapping,
    field: &'static str,
    named: impl Fn(&Value) -> Vec<String>,
) -> Result<Vec<String>, ComposeError> {
    let mut done = Vec::new();
    while let Some(first) = keys(services).find(|name| !done.contains(name)) {
        let mut path = vec![first];
        while let Some(service) = path.last().cloned() {
            let awaited = named(&services[&service]).into_iter().find(|name| !done.contains(name));
            let Some(name) = awaited else {
                done.extend(path.pop());
                continue;
            };

            if !services.contains_key(&name) {
                let known = choices(&name, keys(services));
                return Err(ComposeError::Unknown { service, field, name, known });
            }
            let cycle_start = path.iter().position(|earlier| *earlier == name);
            path.push(name);
            if let Some(start) = cycle_start {
                return Err(ComposeError::Cycle { field, names: path.split_off(start) });
            }
        }
    }
    Ok(done)
}
