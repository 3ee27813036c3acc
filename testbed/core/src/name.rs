//! Names that users choose: of variants, services, roles, actions, requests and checks.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use serde::{Deserialize, Serialize, Serializer};

use crate::problem::{Located, Problem, Span};

/// A short text that is stored inline, so that targets, endpoints and checks are `Copy`. Unlike the
/// inline strings of libraries, it can be a constant and a pattern.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// Padded with zeros, so that names sort like their texts.
    bytes: [u8; Self::BYTES_MAX],
    length: u8,
}

impl Name {
    /// The greatest length.
    pub const BYTES_MAX: usize = 40;

    /// The name of a constant, or of an entry in a valid file.
    ///
    /// # Panics
    /// If the text is longer than [`Name::BYTES_MAX`].
    #[must_use]
    pub const fn new(text: &str) -> Self {
        assert!(text.len() <= Self::BYTES_MAX, "a name has at most Name::BYTES_MAX bytes");

        let mut bytes = [0; Self::BYTES_MAX];
        bytes.split_at_mut(text.len()).0.copy_from_slice(text.as_bytes());
        Self { bytes, length: text.len() as u8 }
    }

    /// Validates a name that a user has written at `span`.
    pub(crate) fn read(text: &str, span: Span) -> Located<Self> {
        let limit = Self::BYTES_MAX;
        if text.len() > limit {
            let message = format!("the name {text} is longer than {limit} bytes; shorten it");
            return Err((span, Problem::Invalid(message)));
        }
        Ok(Self::new(text))
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..self.length.into()]).expect("the bytes are those of a text")
    }
}

impl Deref for Name {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl PartialEq<&str> for Name {
    fn eq(&self, text: &&str) -> bool {
        self.as_str() == *text
    }
}

/// Hashes only the text, so that no seed depends on the padding.
impl Hash for Name {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.as_str().hash(hasher);
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::new(&String::deserialize(deserializer)?))
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::system::{SHIPPED, System};

    #[test]
    fn names_sort_like_their_texts() {
        assert!(["", "a", "a\0", "ab", "b", "é"].map(Name::new).is_sorted());
    }

    #[test]
    fn a_system_file_with_a_long_name_is_refused() {
        let (_, etcd) = SHIPPED[0];
        for entry in [
            "[variant.NAME]",
            "services.NAME.run = 'true'",
            "actions.NAME.run = 'true'",
            "roles.NAME = 'true'",
        ] {
            let parse = |length| {
                System::parse("x", "x", &[etcd, &entry.replace("NAME", &"n".repeat(length))])
            };

            parse(Name::BYTES_MAX).unwrap();
            let error = parse(Name::BYTES_MAX + 1).unwrap_err().to_string();
            assert!(error.contains("longer than 40 bytes"), "{error}");
        }
    }
}
