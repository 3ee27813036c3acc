//! The engines of the simulated nodes: the built-in ones, and those that the program has added.

use std::sync::OnceLock;

use kv::engine::EngineKind;

/// Scenario files are parsed against a static system, which can take no list.
static KNOWN: OnceLock<Vec<EngineKind>> = OnceLock::new();

/// Adds engines. It must be called before any scenario is read.
///
/// # Panics
/// If two engines have the same name.
pub fn add(more: &[EngineKind]) {
    KNOWN.get_or_init(|| EngineKind::built_in_and(more));
}

/// All engines.
#[must_use]
pub fn known() -> &'static [EngineKind] {
    KNOWN.get().map_or(EngineKind::BUILT_IN, Vec::as_slice)
}

/// The part of the system file that lists them.
pub(super) fn parameter() -> String {
    let names = toml::Value::from(Vec::from_iter(known().iter().map(|kind| kind.name())));
    format!("[parameters]\nengine = {{ default = \"memory\", values = {names} }}\n")
}
