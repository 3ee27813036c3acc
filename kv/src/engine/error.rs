//! Errors of the engines.

use std::io::ErrorKind;

use crate::fs::FsError;

#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// An earlier call failed. The engine must be reopened.
    #[error("an earlier error has stopped the engine: {first}; restart the node")]
    Poisoned {
        /// Error of that call, since this one may be reported first.
        first: String,
    },
    #[error(transparent)]
    Io(#[from] FsError),
    #[error(
        "the engine's file {file} is damaged: {found}; copy the data from another member: `kv \
         repair --from PEER DIR`"
    )]
    Damaged {
        file: String,
        /// Description of the damage, and its position if that is known.
        found: String,
    },
    #[error(
        "the engine's file {file} has format {format}, but this program reads formats up to {known}; \
         run the version that wrote it, or copy the data from another member: `kv repair --from \
         PEER DIR`"
    )]
    Newer { file: String, format: u64, known: u64 },
    #[error("this program was built without the engine {engine}; build with --features {engine}")]
    NotBuilt { engine: &'static str },
    /// The engine does its own I/O, and the file system is not a directory of the operating system.
    #[error("the engine {engine} needs a real directory on disk; choose another engine")]
    NeedsDir { engine: &'static str },
    /// An error of the library behind an engine, whose cause is not known.
    #[error(
        "the engine failed: {0}; if its disk works and has space, its files are damaged, so copy \
         the data from another member: `kv repair --from PEER DIR`"
    )]
    Library(Box<dyn std::error::Error + Send + Sync>),
}

impl EngineError {
    /// The content of an engine's file is not what was written.
    pub fn damaged(file: &str, found: impl ToString) -> Self {
        Self::Damaged { file: file.to_owned(), found: found.to_string() }
    }

    /// Wraps the error of a library.
    pub fn library(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Library(error.into())
    }
}

impl From<std::io::Error> for EngineError {
    fn from(source: std::io::Error) -> Self {
        match source.kind() {
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof | ErrorKind::NotFound => {
                Self::library(source)
            }
            _ => FsError { doing: "use the engine's file", source }.into(),
        }
    }
}
