//! Hash tables that iterate in the order of insertion, so that every run gives the same output.

use foldhash::fast::FixedState;

pub(crate) type Map<K, V> = indexmap::IndexMap<K, V, FixedState>;
pub(crate) type Set<T> = indexmap::IndexSet<T, FixedState>;
