//! Kinds of engines: their names, and how their files are found and opened.

use std::fmt;
use std::io::ErrorKind;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use super::{Engine, EngineConfig, EngineError, memory, redb};
use crate::fs::files::{UNFINISHED, exists};
use crate::fs::{Context as _, DiskSpace, FileSystem};

/// Opens the engine in the file with this name, or creates an empty one. Beside that file, it may
/// use one whose name ends with [`UNFINISHED`].
pub type OpenFile =
    fn(&Arc<dyn FileSystem>, &str, EngineConfig) -> Result<Box<dyn Engine>, EngineError>;

/// Opens the engine in this directory, or creates an empty one there. It also gets the space on the
/// disk, if that is known.
pub type OpenDirectory =
    fn(&Path, Option<DiskSpace>, EngineConfig) -> Result<Box<dyn Engine>, EngineError>;

/// An implementation of [`Engine`]. Any crate can define one. Kinds with one name are equal.
#[derive(Clone, Copy)]
pub struct EngineKind {
    name: &'static str,
    layout: Layout,
}

#[derive(Clone, Copy)]
enum Layout {
    File(OpenFile),
    /// `open` is `None` if this build lacks the engine.
    Directory {
        marker: &'static str,
        open: Option<OpenDirectory>,
    },
}

impl EngineKind {
    /// A sorted map in memory, with its batches in a file.
    pub const MEMORY: Self = Self::in_file("memory", memory::open);
    /// A copy-on-write B-tree. The default.
    pub const REDB: Self = Self::in_file("redb", redb::open);
    /// A log-structured tree. It opens only in a build with the feature `sled`.
    pub const SLED: Self =
        Self { name: "sled", layout: Layout::Directory { marker: "db", open: OPEN_SLED } };
    /// A log-structured merge tree. It opens only in a build with the feature `rocksdb`.
    pub const ROCKSDB: Self = Self {
        name: "rocksdb",
        layout: Layout::Directory { marker: "CURRENT", open: OPEN_ROCKSDB },
    };

    /// The kinds of this crate, including those that this build lacks.
    pub const BUILT_IN: &[Self] = &[Self::MEMORY, Self::REDB, Self::SLED, Self::ROCKSDB];

    /// An engine that keeps its data in one file of the node's [`FileSystem`]. If it starts no
    /// threads, it also runs on the simulated disk.
    #[must_use]
    pub const fn in_file(name: &'static str, open: OpenFile) -> Self {
        Self { name, layout: Layout::File(open) }
    }

    /// An engine that does its own I/O in a directory. `marker` is a file there that every database
    /// has: without it, the data is reported as missing.
    #[must_use]
    pub const fn in_directory(
        name: &'static str,
        marker: &'static str,
        open: OpenDirectory,
    ) -> Self {
        Self { name, layout: Layout::Directory { marker, open: Some(open) } }
    }

    /// The built-in kinds, followed by those of a program.
    ///
    /// # Panics
    /// If two kinds have the same name.
    #[must_use]
    pub fn built_in_and(more: &[Self]) -> Vec<Self> {
        let known = [Self::BUILT_IN, more].concat();
        for (index, kind) in known.iter().enumerate() {
            assert!(!known[..index].contains(kind), "two engines have the name {kind}");
        }
        known
    }

    /// The kind with this name.
    ///
    /// # Errors
    /// If none of `known` has it.
    pub fn named(name: &str, known: &[Self]) -> Result<Self, UnknownEngine> {
        known.iter().copied().find(|kind| kind.name == name).ok_or_else(|| UnknownEngine {
            name: name.to_owned(),
            known: Vec::from_iter(known.iter().map(|kind| kind.name)).join(", "),
        })
    }

    /// The name, as in a config file.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.name
    }

    /// Whether the engine does its own I/O, and so runs only on a real disk.
    #[must_use]
    pub fn needs_real_dir(self) -> bool {
        matches!(self.layout, Layout::Directory { .. })
    }

    /// The files and directories of the engine with this name. Some of them may be missing.
    #[must_use]
    pub fn files(self, name: &str) -> [String; 2] {
        [format!("{name}.{self}"), format!("{name}.{self}{UNFINISHED}")]
    }

    /// Whether there is an engine with this name. Opening would create a missing one.
    pub(crate) fn is_there(
        self,
        file_system: &dyn FileSystem,
        name: &str,
    ) -> Result<bool, EngineError> {
        let [file, _] = self.files(name);
        let file = match self.layout {
            Layout::File(_) => file,
            Layout::Directory { marker, .. } => format!("{file}/{marker}"),
        };
        Ok(exists(file_system, &file).context("find the engine's files")?)
    }

    /// Opens the engine without a guard.
    pub(super) fn open(
        self,
        config: EngineConfig,
        file_system: &Arc<dyn FileSystem>,
        file: &str,
    ) -> Result<Box<dyn Engine>, EngineError> {
        let open = match self.layout {
            Layout::File(open) => return open(file_system, file, config),
            Layout::Directory { open, .. } => {
                open.ok_or(EngineError::NotBuilt { engine: self.name })?
            }
        };

        let dir = match file_system.real_dir(file) {
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                return Err(EngineError::NeedsDir { engine: self.name });
            }
            dir => dir.context("create the engine's directory")?,
        };
        file_system.sync_names_now().context("sync the parent of the engine's directory")?;
        open(&dir, file_system.disk_space(), config)
    }
}

#[cfg(feature = "sled")]
const OPEN_SLED: Option<OpenDirectory> = Some(super::sled::open);
#[cfg(not(feature = "sled"))]
const OPEN_SLED: Option<OpenDirectory> = None;

#[cfg(feature = "rocksdb")]
const OPEN_ROCKSDB: Option<OpenDirectory> = Some(super::rocksdb::open);
#[cfg(not(feature = "rocksdb"))]
const OPEN_ROCKSDB: Option<OpenDirectory> = None;

impl Default for EngineKind {
    fn default() -> Self {
        Self::REDB
    }
}

impl PartialEq for EngineKind {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for EngineKind {}

impl fmt::Display for EngineKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name)
    }
}

impl fmt::Debug for EngineKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name)
    }
}

impl FromStr for EngineKind {
    type Err = UnknownEngine;

    /// Finds a built-in kind.
    fn from_str(name: &str) -> Result<Self, UnknownEngine> {
        Self::named(name, Self::BUILT_IN)
    }
}

/// The name of an engine is not known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown engine \"{name}\"; the engines are: {known}")]
pub struct UnknownEngine {
    name: String,
    known: String,
}
