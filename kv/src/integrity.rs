//! Checks whether a data directory is complete.
//!
//! The engine, the file that names the current engine, and the log belong together. If one of them
//! is missing, the others hold only part of the acknowledged data. Creating the missing one again
//! would lose the rest. So a node creates them in a fixed order: the empty log, the engine, and
//! last the file that names the engine. This distinguishes an interrupted first start from a
//! directory that has lost data.

use kv_core::{Epoch, Version};

use crate::engine::EngineKind;
use crate::error::NodeError;
use crate::fs::FileSystem;
use crate::store::{self, Generation, StoreError};
use crate::wal::inspection::inspect;
use crate::wal::{self, WalError};

/// Returns the current generation of engine files of a complete directory. `None` if no node has
/// completed its first start there. Its engine is one of `known`.
///
/// # Errors
/// If a file is missing or cannot be read. The directory is not changed.
pub fn check(
    file_system: &dyn FileSystem,
    known: &[EngineKind],
) -> Result<Option<Generation>, NodeError> {
    let generation = store::current_generation(file_system, known)?;
    check_files(file_system, generation)?;
    Ok(generation)
}

fn check_files(
    file_system: &dyn FileSystem,
    generation: Option<Generation>,
) -> Result<(), NodeError> {
    let has_log = wal::exists(file_system)?;
    let dir = file_system.describe();

    match generation {
        Some(_) if !has_log => return Err(WalError::NoLog { dir }.into()),
        Some(generation) => generation.check(file_system)?,
        None if has_log && !is_log_empty(file_system)? => {
            return Err(StoreError::Missing { dir, file: "engine".to_owned() }.into());
        }
        None => {}
    }
    Ok(())
}

/// Checks the directory of a node that starts. In a new directory, creates the log, but not the
/// engine.
pub(crate) async fn check_or_begin(
    file_system: &dyn FileSystem,
    engine: EngineKind,
) -> Result<(), NodeError> {
    let generation = store::current_generation_of(file_system, engine)?;
    check_files(file_system, generation)?;

    if generation.is_none() && !wal::exists(file_system)? {
        wal::create(file_system).await?;
    }
    Ok(())
}

fn is_log_empty(file_system: &dyn FileSystem) -> Result<bool, WalError> {
    let log = inspect(file_system, &mut |_, _, _| {})?;
    Ok(log.end == Version::ZERO && log.promised == Epoch(0))
}
