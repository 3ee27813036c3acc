//! Conditions for conditional writes (R37), and the value versions that they refer to.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;

use crate::{Epoch, Offset, Version};

/// The version of a key's value as clients see it, such as `e3.o117-5f0c91d2a7b3e468`.
///
/// Within a cluster, the versions of a key only increase (R30). The cluster ID distinguishes them
/// from versions in any other cluster, such as one restored from a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Etag {
    /// The id of the cluster.
    pub cluster: u64,
    /// The entry that wrote the value.
    pub version: Version,
}

impl fmt::Display for Etag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.version, self.cluster)
    }
}

/// Error returned when a string is not a valid [`Etag`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedEtag;

impl fmt::Display for MalformedEtag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "the version is malformed; copy the whole version from a reply, such as \
             e3.o117-5f0c91d2a7b3e468",
        )
    }
}

impl std::error::Error for MalformedEtag {}

impl FromStr for Etag {
    type Err = MalformedEtag;

    /// Accepts only the text that `Display` writes.
    fn from_str(text: &str) -> Result<Self, MalformedEtag> {
        let parse = || {
            let (epoch, rest) = text.strip_prefix('e')?.split_once(".o")?;
            let (offset, cluster) = rest.split_once('-')?;
            let is_plain = |number: &str| {
                number == "0" || number.starts_with(|first| ('1'..='9').contains(&first))
            };
            let is_hex = cluster.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
            (is_plain(epoch) && is_plain(offset) && is_hex && cluster.len() == 16).then_some(())?;
            let version = Version::new(Epoch(epoch.parse().ok()?), Offset(offset.parse().ok()?));
            Some(Self { cluster: u64::from_str_radix(cluster, 16).ok()?, version })
        };
        parse().ok_or(MalformedEtag)
    }
}

/// What must be true of a key for a write to happen.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Condition {
    /// The key has no value.
    Absent,
    /// The key has a value.
    Exists,
    /// The key has a value of this version.
    Version(Etag),
    /// The key has no value, or one of another version.
    OtherVersion(Etag),
    /// The key has this value.
    Value(Bytes),
    /// The key has no value, and the shard remembers no delete of it. [`Condition::holds`] knows no
    /// deletes: the driver checks for them.
    Unwritten,
}

/// The value of a key, with its version.
pub type Versioned = (Etag, Bytes);

impl Condition {
    /// Evaluates the condition against a key's current value, or `None` if the key is absent.
    #[must_use]
    pub fn holds(&self, present: Option<&Versioned>) -> bool {
        match self {
            Self::Absent | Self::Unwritten => present.is_none(),
            Self::Exists => present.is_some(),
            Self::Version(expected) => present.is_some_and(|(etag, _)| etag == expected),
            Self::OtherVersion(other) => present.is_none_or(|(etag, _)| etag != other),
            Self::Value(expected) => present.is_some_and(|(_, value)| value == expected),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_etag_has_one_spelling() {
        let text = "e3.o117-0f0c91d2a7b3e468";
        assert_eq!(text.parse::<Etag>().unwrap().to_string(), text);
        for bad in ["", "e3.o117", "e03.o117-0f0c91d2a7b3e468", "e+3.o117-0f0c91d2a7b3e468"] {
            assert!(bad.parse::<Etag>().is_err(), "{bad}");
        }
        assert!(text[..text.len() - 1].parse::<Etag>().is_err());
        assert!(text.replace('f', "F").parse::<Etag>().is_err());
    }
}
