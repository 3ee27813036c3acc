//! A lock, as in Knossos: it does not matter who holds it.

use super::model::Model;
use crate::{error::Invalid, history::Operation};

/// A lock with the operations `acquire` and `release`. It is initially free.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mutex;

impl Model for Mutex {
    /// Whether the lock is held.
    type State = bool;
    /// Whether the lock is held afterwards.
    type Call = bool;

    fn parse(&mut self, operation: &Operation) -> Result<Option<bool>, Invalid> {
        match operation.f() {
            "acquire" => Ok(Some(true)),
            "release" => Ok(Some(false)),
            _ => Err(operation.unknown_function("acquire or release")),
        }
    }

    fn init(&self) -> bool {
        false
    }

    fn step(&self, is_held: &bool, acquires: &bool) -> Option<bool> {
        (is_held != acquires).then_some(*acquires)
    }
}
