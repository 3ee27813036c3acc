//! Lets the caller follow a program call by call, and stop it at a call of its choice.

use std::fmt::Debug;
use std::time::Duration;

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

/// Follows the calls of a program.
///
/// The `subject` of an effect is the first 4 KiB of the bytes, or the path of the file within its
/// disk. That of a rename is the new path.
pub trait Hook: Debug + Send + Sync {
    /// A call is about to be made, at this time of the run.
    fn before(&self, effect: Effect, subject: &[u8], now: Duration);

    /// A call has had its effect, and its thread has not run since.
    fn after(&self, effect: Effect, subject: &[u8], now: Duration);

    /// While this holds, no thread of the program runs. When it ends, take a step of the tracer.
    fn is_halted(&self) -> bool;

    /// The time for which the running thread is held back, while the others go on. This is asked
    /// before every emulated call, and after every read and every effect.
    fn hold(&self) -> Option<Duration>;
}
