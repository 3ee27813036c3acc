//! What a scenario may not choose. It may come from a stranger, whereas the command line and the
//! system file are the user's.
//!
//! Quoting would not be enough. A placeholder may stand inside quotes, or in a config file, and one
//! plain word can name a program or a plugin. So text that the user has not allowed is refused.

use std::path::Path;

use toml::Value;

use crate::problem::Problem;
use crate::spec::scenario::{Action, Scenario};
use crate::spec::system::{Parameter, System, text};
use crate::units::{ByteSize, HumanDuration};
use crate::workload::WorkloadKind;

/// The signs that the argument of an action may have. None means anything to a shell.
const ARGUMENT_SIGNS: &str = "._,:+-";

/// Refuses a value of `[cluster]` that is free text.
pub(super) fn check_parameter(system: &System, name: &str, value: &Value) -> Result<(), Problem> {
    // A saved scenario repeats the values of `--set`, which override it.
    if system.settings.contains_key(name) || is_harmless(system, name, value) {
        return Ok(());
    }

    let why = format!(
        "is free text, with which a scenario could run commands; if you trust the value, pass it \
         with --set {name}=VALUE, or list it in the parameter's `values` in the system file"
    );
    Err(Problem::contradiction(name, why))
}

/// The same for a value in the `parameters` of a fault, which `--set` does not override.
pub(super) fn check_change(system: &System, name: &str, value: &Value) -> Result<(), Problem> {
    if is_harmless(system, name, value) {
        return Ok(());
    }

    let why = format!(
        "is free text, with which a scenario could run commands; if you trust the value, write \
         parameters = \"new\", and pass it with --upgrade {name}=VALUE"
    );
    Err(Problem::contradiction(name, why))
}

/// Whether a stranger may choose this value of `--set` or `--upgrade`.
#[must_use]
pub fn is_harmless_setting(system: &System, name: &str, text: &str) -> bool {
    system.parse_setting(name, text).is_ok_and(|value| is_harmless(system, name, &value))
}

/// Whether the value of a parameter is no free text, or one that the system file lists.
fn is_harmless(system: &System, name: &str, value: &Value) -> bool {
    let Some(text) = value.as_str() else { return true };

    let mut declared = system.variants().iter().filter_map(|variant| variant.parameters.get(name));
    declared.any(|parameter: &Parameter| {
        // Where the default is free text, such as a program, even `5s` would be a name.
        let default = parameter.default_value().and_then(Value::as_str);
        parameter.lists(value) || (is_quantity(text) && default.is_none_or(is_quantity))
    })
}

/// Whether a text is a number, a duration or a size.
fn is_quantity(text: &str) -> bool {
    let is_valid = text.parse::<f64>().is_ok_and(f64::is_finite)
        || text.parse::<HumanDuration>().is_ok()
        || text.parse::<ByteSize>().is_ok();

    // The parsers skip line breaks.
    is_valid && !text.contains(char::is_control)
}

/// Refuses an argument that a command could take for code, a flag or a path.
pub(super) fn check_argument(system: &System, action: &Action) -> Result<(), Problem> {
    let Some(argument) = action.argument.as_ref().map(text) else { return Ok(()) };
    let mut rules =
        system.variants().iter().filter_map(|variant| variant.actions.get(&action.name));
    let has_command = rules.any(|rule| rule.run.is_some() || rule.heal.is_some());

    let is_allowed = |sign: char| sign.is_alphanumeric() || ARGUMENT_SIGNS.contains(sign);
    let is_plain = |word: &str| {
        is_quantity(word) || (!word.starts_with(['-', '+', '.']) && word.chars().all(is_allowed))
    };
    if !has_command || argument.split(' ').all(is_plain) {
        return Ok(());
    }

    let why = format!(
        "passes its argument to a command, so that may have only numbers, and words with \
         `{ARGUMENT_SIGNS}` inside; move the rest into the action's `run` in the system file"
    );
    Err(Problem::contradiction(&action.name, why))
}

/// Refuses a workload file that only the scenario names.
pub(super) fn check_workload(scenario: &Scenario, kind: &WorkloadKind) -> Result<(), Problem> {
    let Some(file) = kind.file() else { return Ok(()) };

    let of_system = scenario.variant().workloads();
    let dir = scenario.system().dir.as_deref();
    if scenario.sut.workload.is_some() || of_system.iter().any(|name| is_in_file(kind, dir, name)) {
        return Ok(());
    }

    let file = checker::text::quoted(&file.to_string_lossy());
    let why = format!("names a file that runs programs; if you trust it, add --workload {file}");
    Err(Problem::contradiction("kind", why))
}

/// Whether a workload is that of the file with this path, which begins at `dir`.
pub(super) fn is_in_file(kind: &WorkloadKind, dir: Option<&Path>, path: &str) -> bool {
    let is_named = |file: &Path| {
        dir.unwrap_or(Path::new("")).join(path).canonicalize().is_ok_and(|named| named == file)
    };
    kind.file().is_some_and(is_named)
}
