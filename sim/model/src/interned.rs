//! Interning: a part that many states share is stored and hashed once, and copied by reference.
//!
//! An interned part lives as long as the process, and is visible to all threads. An exploration
//! keeps all visited states anyway, and there are far fewer parts than states. Only a few words per
//! state are copied, compared and hashed. A reference is one word, since a network has dozens of
//! messages, and there are millions of networks.

use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::ops::{Deref, DerefMut};

use ahash::RandomState;
use kv_core::{Replica, ShardRecord};
use nohash_hasher::IntMap;
use parking_lot::Mutex;

/// An interned value. Two values with the same hash are treated as equal, as stateright treats
/// whole states.
#[derive(Debug)]
pub struct Interned<T: 'static>(&'static Hashed<T>);

#[derive(Debug)]
pub struct Hashed<T> {
    hash: u64,
    value: T,
}

/// A type whose values can be interned. `internable!` implements it.
pub trait Internable: Hash + Sized + 'static {
    /// The table of the interned values.
    fn table() -> &'static Table<Self>;

    /// Returns the interned value with this hash; stores the given one if there is none.
    fn intern(hash: u64, value: Box<Self>) -> &'static Hashed<Self> {
        // Uses the middle bits, because the map uses the lowest and highest ones for its buckets.
        let shard = &Self::table()[(hash >> 32) as usize % SHARDS];
        let mut known = shard.lock();
        #[expect(clippy::disallowed_methods, reason = "a search keeps its states until it exits")]
        let new = || &*Box::leak(Box::new(Hashed { hash, value: *value }));
        known.entry(hash).or_insert_with(new)
    }
}

/// Number of shards of each table. Each has its own lock, to avoid contention.
const SHARDS: usize = 64;

/// Interned values of one type, by hash.
pub type Table<T> = [Mutex<IntMap<u64, &'static Hashed<T>>>; SHARDS];

pub const fn new_table<T>() -> Table<T> {
    [const { Mutex::new(IntMap::with_hasher(BuildHasherDefault::new())) }; SHARDS]
}

/// Makes types internable.
macro_rules! internable {
    ($($part:ty),* $(,)?) => {$(
        impl $crate::interned::Internable for $part {
            fn table() -> &'static $crate::interned::Table<Self> {
                static TABLE: $crate::interned::Table<$part> = $crate::interned::new_table();
                &TABLE
            }
        }
    )*};
}

pub(crate) use internable;

internable!(Replica, ShardRecord);

/// Hashes a value with fixed keys, so that the result is the same in every run.
pub fn hash_of<T: Hash>(value: &T) -> u64 {
    const KEYS: [u64; 4] = [0x5b1d, 0xc0de, 0x2a17, 0x77f3];
    RandomState::with_seeds(KEYS[0], KEYS[1], KEYS[2], KEYS[3]).hash_one(value)
}

impl<T: Internable> Interned<T> {
    pub fn new(value: T) -> Self {
        Self::of(Box::new(value))
    }

    pub fn of(value: Box<T>) -> Self {
        Self(T::intern(hash_of(&*value), value))
    }
}

impl<T> Interned<T> {
    pub fn hash_value(&self) -> u64 {
        self.0.hash
    }
}

impl<T> Clone for Interned<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Interned<T> {}

impl<T> Deref for Interned<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.value
    }
}

impl<T> Hash for Interned<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.0.hash);
    }
}

impl<T> PartialEq for Interned<T> {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.0, other.0)
    }
}

impl<T> Eq for Interned<T> {}

/// A part of a state under construction. It is cloned on the first write.
#[derive(Debug)]
pub enum Part<'a, T: 'static> {
    Old(Interned<T>),
    /// Borrowed from another state under construction.
    Lent(&'a T),
    New(Box<T>),
}

impl<T> Part<'_, T> {
    /// Borrows the part for a transition, which may write to it.
    pub fn lend(&self) -> Part<'_, T> {
        match self {
            Self::Old(old) => Part::Old(*old),
            Self::Lent(lent) => Part::Lent(lent),
            Self::New(new) => Part::Lent(new),
        }
    }

    /// The written value, if it differs from `before`.
    pub fn changed(self, before: &T) -> Option<Box<T>>
    where
        T: PartialEq,
    {
        match self {
            Self::New(new) if *new != *before => Some(new),
            _ => None,
        }
    }

    /// Replaces the part by the written value, if there is one.
    pub fn replace(&mut self, written: Option<Box<T>>) {
        if let Some(new) = written {
            *self = Self::New(new);
        }
    }

    pub fn is_new(&self) -> bool {
        matches!(self, Self::New(_))
    }
}

impl<T: Internable> Part<'static, T> {
    /// Interns the part for the finished state.
    pub fn finish(self) -> Interned<T> {
        match self {
            Self::Old(old) => old,
            Self::Lent(_) => unreachable!("only a transition borrows"),
            Self::New(new) => Interned::of(new),
        }
    }
}

impl<T> Deref for Part<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        match self {
            Self::Old(old) => old,
            Self::Lent(lent) => lent,
            Self::New(new) => new,
        }
    }
}

impl<T: Clone> DerefMut for Part<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        if !self.is_new() {
            *self = Self::New(Box::new(T::clone(self)));
        }
        match self {
            Self::New(new) => new,
            Self::Old(_) | Self::Lent(_) => unreachable!("it was just written to"),
        }
    }
}
