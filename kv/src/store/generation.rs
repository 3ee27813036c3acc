//! Generations of engine files, and the choice of the current one.
//!
//! The engine of a store has a name of its own for its files, such as `engine-0000000001`. The file
//! `engine` names the current one and its kind. A replacement, such as a snapshot or another kind
//! of engine, is built beside it under the next number. It becomes current when `engine` is
//! replaced. If a crash interrupts this, the old one stays current, and the unfinished files are
//! removed.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::loading::Loader;
use super::rows::{self, Position};
use super::{StoreError, loading};
use crate::engine::{self, Digest, Engine, EngineKind};
use crate::fs::{Context as _, File, FileSystem, files};

const POINTER: &str = "engine";
const PREFIX: &str = "engine-";
const FORMAT: u32 = 1;

/// This file says that the engine has a digest. Versions before 0.5 leave the digest outdated, but
/// they take this file for an old generation, and remove it. So a node can return to them.
const HAS_DIGEST: &str = "engine-digest";

/// One generation of engine files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation {
    pub kind: EngineKind,
    pub number: u64,
}

/// The content of the file that names the current generation.
#[derive(Debug, Deserialize, Serialize)]
struct Pointer {
    format: u32,
    #[serde(default)]
    engine: String,
    #[serde(default)]
    generation: u64,
}

impl Generation {
    #[must_use]
    pub fn name(self) -> String {
        format!("{PREFIX}{:010}", self.number)
    }

    /// The next generation, with an engine of this kind.
    #[must_use]
    pub fn next(self, kind: EngineKind) -> Self {
        Self { kind, number: self.number + 1 }
    }

    /// Opens the engine of this generation, which is the current one.
    fn engine(
        self,
        file_system: &Arc<dyn FileSystem>,
        config: engine::EngineConfig,
    ) -> Result<Arc<dyn Engine>, StoreError> {
        self.check(file_system.as_ref())?;
        let digest = expected_digest(file_system.as_ref())?;
        Ok(engine::open_with(digest, self.kind, config, file_system, &self.name())?)
    }

    /// Fails if the engine of this existing generation is missing.
    pub(crate) fn check(self, file_system: &dyn FileSystem) -> Result<(), StoreError> {
        let name = self.name();
        if !self.kind.is_there(file_system, &name)? {
            let [file, _] = self.kind.files(&name);
            return Err(StoreError::Missing { dir: file_system.describe(), file });
        }
        Ok(())
    }

    /// Creates an empty engine for this generation. Removes earlier files with its name.
    pub(super) fn begin(
        self,
        file_system: &Arc<dyn FileSystem>,
        config: engine::EngineConfig,
    ) -> Result<Arc<dyn Engine>, StoreError> {
        discard(file_system, self)?;
        Ok(engine::open(self.kind, config, file_system, &self.name())?)
    }
}

/// The current generation, if there is one. Its engine is one of `known`.
///
/// # Errors
/// Fails if the file that names the generation is unreadable, has a newer format, or names another
/// engine.
pub fn current(
    file_system: &dyn FileSystem,
    known: &[EngineKind],
) -> Result<Option<Generation>, StoreError> {
    let Some(pointer) = read_pointer(file_system)? else { return Ok(None) };
    let kind = EngineKind::named(&pointer.engine, known)
        .map_err(|why| StoreError::UnknownEngine { dir: file_system.describe(), why })?;
    Ok(Some(Generation { kind, number: pointer.generation }))
}

/// The current generation, if there is one. Fails if its engine is not the wanted one.
pub(crate) fn current_of(
    file_system: &dyn FileSystem,
    wanted: EngineKind,
) -> Result<Option<Generation>, StoreError> {
    let Some(pointer) = read_pointer(file_system)? else { return Ok(None) };
    if pointer.engine != wanted.name() {
        let dir = file_system.describe();
        return Err(StoreError::OtherEngine { dir, held: pointer.engine, wanted });
    }
    Ok(Some(Generation { kind: wanted, number: pointer.generation }))
}

fn read_pointer(file_system: &dyn FileSystem) -> Result<Option<Pointer>, StoreError> {
    let bytes = files::read(file_system, POINTER).context("read the name of the current engine")?;
    let Some(bytes) = bytes else { return Ok(None) };

    let unreadable = |why| StoreError::Pointer { dir: file_system.describe(), file: POINTER, why };
    let pointer: Pointer = serde_json::from_slice(&bytes).map_err(unreadable)?;
    if pointer.format > FORMAT {
        return Err(StoreError::Newer { dir: file_system.describe(), format: pointer.format });
    }
    Ok(Some(pointer))
}

fn expected_digest(file_system: &dyn FileSystem) -> Result<Digest, StoreError> {
    let has_digest = files::exists(file_system, HAS_DIGEST).context("list the data directory")?;
    Ok(if has_digest { Digest::Required } else { Digest::Missing })
}

/// The position of a generation's engine, and its size on disk in bytes. The engine must not be
/// open.
///
/// # Errors
/// Fails if the file system or the engine fails, or if the stored data is damaged.
pub fn inspect(
    file_system: &Arc<dyn FileSystem>,
    generation: Generation,
    config: engine::EngineConfig,
) -> Result<(Position, u64), StoreError> {
    let engine = generation.engine(file_system, config)?;
    Ok((rows::position(engine.as_ref())?, engine.bytes_on_disk()?))
}

/// Opens the current generation, or creates the first one, and removes the files of unfinished
/// changes. Without `is_kept` existing data is ignored, and a new generation begins. A generation
/// becomes current only once its engine exists.
pub(super) async fn open_or_begin(
    file_system: &Arc<dyn FileSystem>,
    kind: EngineKind,
    config: engine::EngineConfig,
    is_kept: bool,
) -> Result<(Generation, Arc<dyn Engine>), StoreError> {
    let found = current_of(file_system.as_ref(), kind)?;
    let generation = match found {
        Some(held) if is_kept => held,
        Some(held) => held.next(kind),
        None => Generation { kind, number: 1 },
    };

    let engine = if found == Some(generation) {
        generation.engine(file_system, config)?
    } else {
        let engine = generation.begin(file_system, config)?;
        file_system.sync_names().await.context("sync the names of the new engine")?;
        make_current(file_system, generation).await?;
        engine
    };

    if expected_digest(file_system.as_ref())? == Digest::Missing {
        // Any batch stores the digest. An empty engine needs none.
        if found == Some(generation) {
            engine.write(Vec::new())?;
        }

        let doing = "note that the engine has a digest";
        file_system.open(HAS_DIGEST).context(doing)?;
        file_system.sync_names().await.context(doing)?;
    }

    discard_others(file_system, generation)?;
    Ok((generation, engine))
}

/// A generation with an unused number, for a directory that has no current one.
///
/// # Errors
/// Fails if the file system fails.
pub fn fresh(file_system: &dyn FileSystem, kind: EngineKind) -> Result<Generation, StoreError> {
    let names = engine_files(file_system)?;
    let numbers = names.iter().filter_map(|name| {
        let digits = name.strip_prefix(PREFIX)?.split('.').next()?;
        digits.parse::<u64>().ok()
    });

    let number = numbers.max().unwrap_or(0) + 1;
    Ok(Generation { kind, number })
}

/// Makes a generation the current one. Its files must be durable.
///
/// # Errors
/// Fails if the file system fails.
pub async fn make_current(
    file_system: &Arc<dyn FileSystem>,
    generation: Generation,
) -> Result<(), StoreError> {
    let pointer = Pointer {
        format: FORMAT,
        engine: generation.kind.name().to_owned(),
        generation: generation.number,
    };

    let json = serde_json::to_string(&pointer).expect("text and numbers are JSON");
    let line = format!("{json}\n");

    let doing = "write the name of the current engine";
    let write = |file: &dyn File| file.write_at(0, line.as_bytes());
    files::replace(file_system.as_ref(), POINTER, write).await.context(doing)?;
    Ok(file_system.sync_names().await.context(doing)?)
}

/// The files and directories of all generations.
///
/// # Errors
/// Fails if the file system fails.
pub fn engine_files(file_system: &dyn FileSystem) -> Result<Vec<String>, StoreError> {
    let mut names = file_system.list("").context("list the data directory")?;
    names.retain(|name| name.starts_with(PREFIX) && name != HAS_DIGEST);
    Ok(names)
}

/// Removes the files of a generation, if there are any.
pub(super) fn discard(
    file_system: &Arc<dyn FileSystem>,
    generation: Generation,
) -> Result<(), StoreError> {
    let prefix = generation.name();
    discard_if(file_system, |name| name.starts_with(&prefix))
}

/// Removes the files of all other generations.
fn discard_others(file_system: &Arc<dyn FileSystem>, kept: Generation) -> Result<(), StoreError> {
    let prefix = kept.name();
    discard_if(file_system, |name| !name.starts_with(&prefix))
}

fn discard_if(
    file_system: &Arc<dyn FileSystem>,
    is_discarded: impl Fn(&str) -> bool,
) -> Result<(), StoreError> {
    for name in engine_files(file_system.as_ref())? {
        if is_discarded(&name) {
            file_system.remove(&name).context("remove old engine files")?;
        }
    }
    Ok(())
}

/// Result of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Migration {
    pub from: Generation,
    pub to: Generation,
    pub pairs: u64,
}

/// Changes the engine of a directory that no node uses. `from` is its current generation. After a
/// crash the directory has either the old engine or the new one, complete in both cases.
///
/// # Errors
/// Fails if the file system or the engine fails, or if the stored data is damaged.
pub async fn migrate(
    file_system: &Arc<dyn FileSystem>,
    from: Generation,
    kind: EngineKind,
    config: engine::EngineConfig,
) -> Result<Migration, StoreError> {
    discard_others(file_system, from)?;
    let old = from.engine(file_system, config)?;
    let to = from.next(kind);
    let new = to.begin(file_system, config)?;

    let reserve = super::StoreConfig::default().reserve(file_system.disk_space());
    let loader = Loader::new(new.as_ref(), file_system.as_ref(), reserve);
    let copied = loading::copy(old.as_ref(), loader);

    // The engines are closed before the files of either are removed.
    drop((old, new));
    if let Err(StoreError::NoSpace { .. }) = copied {
        discard(file_system, to)?;
    }
    let pairs = copied?;

    make_current(file_system, to).await?;
    discard_others(file_system, to)?;
    Ok(Migration { from, to, pairs })
}
