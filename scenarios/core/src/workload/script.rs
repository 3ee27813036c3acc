//! An explicit script: operations with their times and clients, instead of random ones.
//!
//! A failing run is shrunk to a script, since single operations can be removed from it. In a file:
//! `script = [{ at = "1.2s", client = 0, set = "k0" }, { at = "2s", client = 1, get = "k0", level =
//! "lease" }]`. A step does not state the value to write: as in every run, each write has a unique
//! value.

use std::fmt;
use std::time::Duration;

use checker::Level;

use super::operation::Function;
use crate::units::HumanDuration;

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

/// The read levels with their names in a file.
const LEVELS: [(Level, &str); 4] = [
    (Level::Lease, "lease"),
    (Level::Quorum, "quorum"),
    (Level::Local, "local"),
    (Level::Replica, "replica"),
];

/// Finds a level by its name in a file.
#[must_use]
pub fn level(name: &str) -> Option<Level> {
    let found = LEVELS.into_iter().find(|(_, known)| *known == name);
    found.map(|(level, _)| level)
}

/// Name of a level in a file.
#[must_use]
pub fn level_name(level: Level) -> &'static str {
    let found = LEVELS.into_iter().find(|(known, _)| *known == level);
    found.map_or("lease", |(_, name)| name)
}

impl Step {
    /// Type and key of the operation, without time and client.
    #[must_use]
    pub fn operation(&self) -> String {
        let verb = match self.function {
            Function::READ => "get",
            Function::WRITE => "set",
            other => other.name(),
        };
        format!("{verb} {}", self.key)
    }
}

/// Formats the step as in a file.
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operation = self.operation();
        let (verb, key) = operation.split_once(' ').unwrap_or((&operation, ""));
        let (at, client) = (HumanDuration(self.at), self.client);
        write!(f, "{{ at = \"{at}\", client = {client}, {verb} = \"{key}\"")?;
        if let Some((_, name)) = LEVELS.iter().find(|(level, _)| Some(*level) == self.level) {
            write!(f, ", level = \"{name}\"")?;
        }
        f.write_str(" }")
    }
}
