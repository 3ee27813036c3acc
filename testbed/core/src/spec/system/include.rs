//! Reads a system together with the systems that its services name.
//!
//! The parameters and the actions of a service `db` become those of the including system, as
//! `db.NAME`. So `--set`, scenarios and the rules of trust treat them like any others.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use toml::Spanned;

use super::part::KIND_NODES_MAX;
use super::validate::among;
use super::{
    ActionRule, Builtin, Description, FaultNames, Included, Parameter, PartSection,
    SERVICE_HOSTS_MAX, SHIPPED, System, SystemError, flattened, nested_name,
};
use crate::name::Name;
use crate::problem::{LineError, Located, Problem, choices, contradiction, listed, most_similar};
use crate::schema::Format;

impl System {
    /// Implements [`System::find`] for these faults. `outer` has the files that include this one.
    pub(in crate::spec) fn find_for(
        faults: &FaultNames,
        name_or_file: &str,
        outer: &[PathBuf],
    ) -> Result<Self, SystemError> {
        if let Some((name, text)) = SHIPPED.iter().find(|(name, _)| *name == name_or_file) {
            let system = Self::parse_for(faults, name, name, &[text])?;
            return Self { text: Some((*text).to_owned()), ..system }.include(faults, text, outer);
        }

        let path = Path::new(name_or_file);
        let unreadable = |source| SystemError::Unreadable { path: path.to_owned(), source };
        let text = user_files::read_text(path).map_err(unreadable)?;
        let dir = std::path::absolute(path).map_err(unreadable)?.parent().map(Path::to_owned);

        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let system = Self::parse_for(faults, &name, name_or_file, &[&text])?;
        let chain = [outer, &[path.to_owned()]].concat();
        Self { dir, text: Some(text.clone()), ..system }.include(faults, &text, &chain)
    }

    /// Adds the systems of the services. `chain` has the files that are being read, this one last.
    pub(in crate::spec) fn include(
        mut self,
        faults: &FaultNames,
        text: &str,
        chain: &[PathBuf],
    ) -> Result<Self, SystemError> {
        let dir = chain.last().and_then(|file| file.parent()).unwrap_or(Path::new(""));
        let file = self.as_written().to_owned();
        let in_file = |error| LineError::new(Format::System, &file, text, error);

        for variant in &mut self.variants {
            for service in variant.description.services.values_mut() {
                let Some(written) = &service.system else { continue };
                let at_system = |problem| in_file((written.span(), problem));

                let (source, variant) = locate(written.get_ref(), dir, chain).map_err(at_system)?;
                let system = Self::find_for(faults, &source, chain)?;
                let variant = system.variant(variant.unwrap_or(&system.base().name));
                let variant = variant.map_err(|error| at_system(Problem::invalid(error)))?.name;

                let included = Included { system: Arc::new(system), variant };
                check(service, &included, dir, faults).map_err(in_file)?;
                service.included = Some(included);
            }
            import(&mut variant.description).map_err(in_file)?;
            check_upgrade(&variant.description).map_err(in_file)?;
        }

        self.restrict_imported_actions();
        Ok(self)
    }

    /// Notes which variants have each action of a service, since they may name different systems.
    fn restrict_imported_actions(&mut self) {
        let having = |action: &str| {
            let variants = self.variants.iter().filter(|own| own.actions.get(action).is_some());
            variants.map(|variant| Spanned::new(0..0, variant.name.to_string())).collect()
        };
        let lists: Vec<_> = self.base().actions.names().map(having).collect();

        for (action, variants) in self.variants[0].description.actions.values_mut().zip(lists) {
            if action.service.is_some() {
                action.variants = Some(variants);
            }
        }
    }
}

/// Splits the value of `system` into the name or the path of a system, and its variant.
fn locate<'a>(
    written: &'a str,
    dir: &Path,
    chain: &[PathBuf],
) -> Result<(String, Option<&'a str>), Problem> {
    // The name of a file may contain a colon, too.
    let (name, variant) = match written.rsplit_once(':') {
        Some((name, variant)) if !dir.join(written).exists() => (name, Some(variant)),
        _ => (written, None),
    };
    let shipped = SHIPPED.map(|(name, _)| name);
    if shipped.contains(&name) {
        return Ok((name.to_owned(), variant));
    }

    let path: PathBuf = dir.join(name).components().collect();
    if !path.is_file() {
        let guess = most_similar(name, shipped.into_iter());
        let guess = guess.map(|guess| format!(" (did you mean \"{guess}\"?)")).unwrap_or_default();
        return Err(Problem::Invalid(format!(
            "unknown system \"{name}\"{guess}; name a file by its path from this one, or a shipped \
             system: {}",
            listed(shipped)
        )));
    }

    let is_same = |other: &PathBuf| other.canonicalize().ok() == path.canonicalize().ok();
    if let Some(first) = chain.iter().position(is_same) {
        let cycle = chain[first..].iter().chain([&chain[first]]);
        let names: Vec<_> = cycle.map(|file| file.display().to_string()).collect();
        return Err(Problem::Invalid(format!(
            "the services form a cycle of files: {}; a system cannot include itself, so remove one \
             of these services",
            names.join(" -> ")
        )));
    }
    Ok((path.display().to_string(), variant))
}

/// Checks that the fields of a service fit its system.
fn check(
    service: &PartSection,
    included: &Included,
    dir: &Path,
    faults: &FaultNames,
) -> Located<()> {
    let inner = included.variant();
    let system = &included.system.name;

    for (name, value) in service.parameters.iter() {
        let Some(parameter) = inner.parameters.get(name.get_ref()) else {
            let allowed = choices(name.get_ref(), inner.parameters.names());
            let why = format!("is no parameter of {system}; allowed: {allowed}");
            return Err(contradiction(name, name.get_ref(), why));
        };

        // The value of a placeholder is known only with a scenario.
        if service.argument(name.get_ref()).is_some_and(|text| text.is_literal()) {
            parameter.check(name.get_ref(), value).map_err(|problem| (name.span(), problem))?;
        }
    }

    for fault in service.tolerates.iter().flatten() {
        let common = faults.tolerable.iter().map(String::as_str);
        among(fault, "the fault", common.chain(inner.actions.names()).collect())?;
    }
    if let Some(nodes) = service.nodes.as_ref().filter(|_| !inner.kinds.is_empty()) {
        let why = format!("is ambiguous, since {system} has kinds; set parameters.\"KIND.nodes\"");
        return Err(contradiction(nodes, "nodes", why));
    }

    let Some(schema) = &service.schema else { return Ok(()) };
    if !matches!(inner.client().builtin, Some(Builtin::Postgres | Builtin::Mysql)) {
        let why = format!("needs a built-in SQL client, and {system} has none; use `init`");
        return Err(contradiction(schema, "schema", why));
    }
    if !dir.join(schema.get_ref()).is_file() {
        let why = format!("names {schema}, which is no file; give its path from this file");
        return Err(contradiction(schema, "schema", why));
    }
    Ok(())
}

/// Adds the sizes of the parts as parameters, and the parameters and actions of included systems.
fn import(system: &mut Description) -> Located<()> {
    for kind in system.kinds.names() {
        system.parameters.push(format!("{kind}.nodes"), Parameter::count(KIND_NODES_MAX));
    }

    for (name, service) in system.services.iter() {
        let inner = service.included.as_ref().map(Included::variant);
        if inner.map_or(service.nodes.is_some(), |inner| inner.kinds.is_empty()) {
            system.parameters.push(format!("{name}.nodes"), Parameter::count(SERVICE_HOSTS_MAX));
        }
        if inner.is_some() || service.nodes.is_some() {
            Name::read(&nested_name(name.get_ref(), SERVICE_HOSTS_MAX), name.span())?;
        }

        let Some(inner) = inner else { continue };
        for nested in inner.service_names() {
            let longest = nested_name(&nested_name(name.get_ref(), nested), SERVICE_HOSTS_MAX);
            Name::read(&longest, name.span())?;
        }
        for (own_name, parameter) in inner.parameters.entries() {
            system.parameters.push(format!("{name}.{own_name}"), parameter.clone());
        }

        let runs = |variant: &Spanned<String>| inner.name == variant.get_ref().as_str();
        for (own_name, action) in inner.actions.entries() {
            if action.variants.as_ref().is_none_or(|variants| variants.iter().any(runs)) {
                let full_name = Name::read(&format!("{name}.{own_name}"), name.span())?;
                system.actions.push(full_name.to_string(), imported(action, name.get_ref()));
            }
        }
    }
    Ok(())
}

/// An action of the system of a service, with the names that the including file has for services.
fn imported(action: &ActionRule, service: &str) -> ActionRule {
    let nest = |inner: &Spanned<String>| Spanned::new(0..0, nested_name(service, inner));
    let owner = action.service.map_or(service.to_owned(), |inner| nested_name(service, inner));

    ActionRule {
        isolates: action.isolates.as_ref().map(nest),
        disables: action.disables.as_ref().map(nest),
        variants: None,
        service: Some(Name::new(&owner)),
        ..action.clone()
    }
}

/// Checks `[upgrade]`, which may name the imported parameters of services.
fn check_upgrade(system: &Description) -> Located<()> {
    for (key, entry) in system.upgrade.iter() {
        for (name, value) in flattened(key.get_ref(), entry) {
            let checked = system.changeable(&name).and_then(|known| known.check(&name, &value));
            checked.map_err(|problem| (key.span(), problem))?;
        }
    }
    Ok(())
}
