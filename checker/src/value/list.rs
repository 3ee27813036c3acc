//! The elements of a list, which it can share with a longer list.

use std::{
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    ops::Deref,
    sync::Arc,
};

/// An immutable sequence. It dereferences to a slice, and is compared and hashed as that.
///
/// The reads of a list that only grows are prefixes of each other. They can all use the memory of
/// the longest.
#[derive(Clone)]
pub struct List<T> {
    elements: Arc<[T]>,
    extent: Extent,
}

/// How many of the elements belong to a list. The unused values of its tag hold the tag of a
/// `Value`, which is therefore no larger than a list.
#[derive(Clone, Copy)]
enum Extent {
    All,
    First(u32),
}

impl<T> List<T> {
    /// The first `length` elements, in the same memory. `None` if the list has fewer.
    pub(crate) fn prefix(&self, length: usize) -> Option<Self> {
        let extent = Extent::First(u32::try_from(length).ok()?);
        (length <= self.len()).then(|| Self { elements: self.elements.clone(), extent })
    }

    /// The elements for modification, unless their memory is shared.
    pub(crate) fn get_mut(&mut self) -> Option<&mut [T]> {
        let length = self.len();
        Arc::get_mut(&mut self.elements).map(|elements| &mut elements[..length])
    }
}

impl<T> Deref for List<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        match self.extent {
            Extent::All => &self.elements,
            Extent::First(length) => &self.elements[..length as usize],
        }
    }
}

impl<T> FromIterator<T> for List<T> {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> Self {
        Self { elements: elements.into_iter().collect(), extent: Extent::All }
    }
}

impl<T> From<Vec<T>> for List<T> {
    fn from(elements: Vec<T>) -> Self {
        Self { elements: elements.into(), extent: Extent::All }
    }
}

impl<T: fmt::Debug> fmt::Debug for List<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl<T: Eq> PartialEq for List<T> {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq::<[T]>(&**self, &**other) || **self == **other
    }
}

impl<T: Eq> Eq for List<T> {}

impl<T: Ord> PartialOrd for List<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: Ord> Ord for List<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl<T: Hash> Hash for List<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}
