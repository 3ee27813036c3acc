//! TOML tables whose keys the author of the file chooses, such as `[roles]`.

use std::collections::BTreeMap;
use std::ops::Deref;

use serde::{Deserialize, Deserializer};
use toml::Spanned;

/// The entries of a table, in the order of the file.
#[derive(Debug)]
pub struct OrderedTable<T>(Vec<(Spanned<String>, T)>);

impl<T> OrderedTable<T> {
    /// The entry of a name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&T> {
        self.entries().find(|(known, _)| *known == name).map(|(_, entry)| entry)
    }

    /// Names and entries.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &T)> {
        self.0.iter().map(|(name, entry)| (name.get_ref().as_str(), entry))
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().map(|(_, entry)| entry)
    }

    /// Adds an entry that is not in the file.
    pub(crate) fn push(&mut self, name: String, entry: T) {
        self.0.push((Spanned::new(0..0, name), entry));
    }

    /// The names.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.entries().map(|(name, _)| name)
    }
}

impl<T> Default for OrderedTable<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Deref for OrderedTable<T> {
    type Target = [(Spanned<String>, T)];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for OrderedTable<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut entries =
            Vec::from_iter(BTreeMap::<Spanned<String>, T>::deserialize(deserializer)?);
        entries.sort_by_key(|(name, _)| name.span().start);
        Ok(Self(entries))
    }
}
