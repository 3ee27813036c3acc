//! Lets the caller follow a program call by call, and stop it at a call of its choice.

use std::fmt::Debug;
use std::time::Duration;

use world::network::Exchange;

/// The effect of a call that others can see, or that outlasts the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Bytes go to the network or to stdout.
    Send,
    /// Bytes go to stderr.
    Log,
    /// Bytes go to a file on a disk.
    Write,
    /// A file on a disk is truncated or extended.
    Resize,
    /// A file, a directory or the whole disk is synced.
    Sync,
    /// A file on a disk gets another name.
    Rename,
    /// A name on a disk is removed.
    Unlink,
}

/// A call, as a [`Hook`] is told of it.
#[derive(Debug)]
pub struct CallEffect {
    /// What it does.
    pub effect: Effect,
    /// The first 4 KiB of the bytes, or the path of the file within its disk. That of a rename is
    /// the new path.
    pub subject: Vec<u8>,
    /// Its connection, if it sends over TCP.
    pub exchange: Option<Exchange>,
}

impl CallEffect {
    pub(crate) fn new(effect: Effect, subject: Vec<u8>) -> Self {
        Self { effect, subject, exchange: None }
    }
}

/// Follows the calls of a program.
pub trait Hook: Debug + Send + Sync {
    /// A call is about to be made, at this time of the run.
    fn before(&self, call: &CallEffect, now: Duration);

    /// A call has had its effect, and its thread has not run since.
    fn after(&self, call: &CallEffect, now: Duration);

    /// While this holds, no thread of the program runs. When it ends, take a step of the tracer.
    fn is_halted(&self) -> bool;

    /// The time for which the running thread is held back, while the others go on. This is asked
    /// before every emulated call, and after every read and every effect.
    fn hold(&self) -> Option<Duration>;

    /// Whether holds should reorder the threads in as little time as possible. They then hit only
    /// some threads or calls, a lone thread only where it waits, and have a budget for each thread.
    /// They also hit a thread that has just woken another.
    fn rations_holds(&self) -> bool {
        false
    }
}
