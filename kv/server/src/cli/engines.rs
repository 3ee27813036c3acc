//! The engines of this program: the built-in ones, and those that its `main` has added.

use std::path::Path;
use std::sync::OnceLock;

use kv::engine::{EngineKind, UnknownEngine};
use kv::store;

use super::environment;

/// Flags and config files are parsed by plain functions, which can take no list.
static KNOWN: OnceLock<Vec<EngineKind>> = OnceLock::new();

/// Adds engines. It must be called before the others.
pub(super) fn add(more: &[EngineKind]) {
    KNOWN.get_or_init(|| EngineKind::built_in_and(more));
}

pub(super) fn known() -> &'static [EngineKind] {
    KNOWN.get().map_or(EngineKind::BUILT_IN, Vec::as_slice)
}

pub(super) fn named(name: &str) -> Result<EngineKind, UnknownEngine> {
    EngineKind::named(name, known())
}

/// The engine that a node's directory has, if it has one.
pub(super) fn in_dir(dir: &Path) -> anyhow::Result<Option<EngineKind>> {
    if !dir.is_dir() {
        return Ok(None);
    }

    let generation = store::current_generation(&environment::open(dir)?, known())?;
    Ok(generation.map(|generation| generation.kind))
}
