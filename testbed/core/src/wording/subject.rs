//! Hosts as a part of a sentence: "the leader", "n1 and n2".

use std::fmt;

use checker::text::listed;

use crate::spec::scenario::Endpoint;

/// The words for the target `all`. Those for a whole shard begin with them.
pub(super) const ALL_NODES: &str = "all nodes";

/// Words for some hosts, with their grammatical number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subject {
    text: String,
    is_plural: bool,
}

impl Subject {
    pub(super) fn singular(text: impl Into<String>) -> Self {
        Self { text: text.into(), is_plural: false }
    }

    pub(super) fn plural(text: impl Into<String>) -> Self {
        Self { text: text.into(), is_plural: true }
    }

    /// Joins subjects with commas and "and".
    pub(super) fn all_of(parts: impl IntoIterator<Item = Self>) -> Self {
        let parts: Vec<Self> = parts.into_iter().collect();
        if parts.is_empty() {
            return Self::singular("no other machine");
        }

        let is_plural = parts.len() > 1 || parts[0].is_plural;
        Self { text: listed(parts.into_iter().map(|part| part.text)), is_plural }
    }

    /// Adds the role of the hosts: "n1 (the leader)".
    pub(super) fn in_role(self, role: &Self) -> Self {
        Self { text: format!("{self} ({role})"), ..self }
    }

    /// Chooses the words that agree with the subject.
    pub(super) fn agree<'a>(&self, singular: &'a str, plural: &'a str) -> &'a str {
        if self.is_plural { plural } else { singular }
    }

    /// Makes the subject singular with "each" or "any".
    pub(super) fn one_by_one(&self, word: &str) -> String {
        match self.text.strip_prefix(ALL_NODES) {
            Some(rest) => format!("{word} node{rest}"),
            None if self.is_plural => format!("{word} of {self}"),
            None => self.text.clone(),
        }
    }
}

impl From<Endpoint> for Subject {
    fn from(endpoint: Endpoint) -> Self {
        match endpoint {
            Endpoint::Clients => Self::plural("the clients"),
            Endpoint::Node(_) | Endpoint::Service(_) => Self::singular(endpoint.to_string()),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
