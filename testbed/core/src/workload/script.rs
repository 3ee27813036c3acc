//! An explicit script: operations with their times and clients, instead of random ones.
//!
//! A failing run is shrunk to a script, since single operations can be removed from it. In a file:
//! `script = [{ at = "1.2s", client = 0, set = "k0" }, { at = "2s", client = 1, get = "k0", level =
//! "lease" }]`. A step does not state the value to write: as in every run, each write has a unique
//! value.

use std::time::Duration;

use checker::Level;

use super::operation::Function;

/// One operation of a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Time of the request. It is sent later if the client is still waiting for a reply.
    pub at: Duration,
    /// Index of the client.
    pub client: u32,
    /// Type of the operation.
    pub function: Function,
    /// Key of the operation.
    pub key: String,
    /// Read level. Only reads have one.
    pub level: Option<Level>,
}

/// Finds a level by its name in a file.
#[must_use]
pub fn level(name: &str) -> Option<Level> {
    [Level::Lease, Level::Quorum, Level::Local, Level::Replica]
        .into_iter()
        .find(|level| level_name(*level) == name)
}

/// Name of a level in a file.
#[must_use]
pub fn level_name(level: Level) -> &'static str {
    match level {
        Level::Lease => "lease",
        Level::Quorum => "quorum",
        Level::Local => "local",
        Level::Replica => "replica",
    }
}

impl Step {
    /// Type and key of the operation, without time and client.
    #[must_use]
    pub fn operation(&self) -> String {
        format!("{} {}", self.verb(), self.key)
    }

    /// Name of the function in a file.
    fn verb(&self) -> &str {
        match self.function {
            Function::READ => "get",
            Function::WRITE => "set",
            _ => self.function.name(),
        }
    }
}
