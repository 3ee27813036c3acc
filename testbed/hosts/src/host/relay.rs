//! The other end of the pipes of nodes that communicate over stdin and stdout.
//!
//! Such nodes have no network. Their hosts pass all that they print to a [`Relay`], and ask it for
//! their input. A message takes less than the millisecond that a timer of the runtime can tell, so
//! the hosts call the relay, and not the other way round.

use std::process::ExitStatus;
use std::task::Waker;
use std::time::Duration;

/// Appends to the stdin of a node. Returns the number of bytes that wait for room in its pipe.
pub(crate) type WriteInput<'a> = dyn FnMut(u64, &[u8]) -> usize + 'a;

/// Carries messages between nodes. Times are those of the run. The hosts are locked during a call.
pub(crate) trait Relay: Send + Sync {
    /// When [`deliver`](Self::deliver) is due. The task is woken if that changes.
    fn next_delivery(&self, task: &Waker) -> Option<Duration>;

    /// Passes on all input that has arrived by now.
    fn deliver(&self, now: Duration, write: &mut WriteInput<'_>);

    /// Takes what a node has printed.
    fn accept(&self, now: Duration, node: u64, output: Output<'_>);

    /// Mixes random bits into all further draws.
    fn reseed(&self, salt: u64);

    /// The recent traffic.
    fn flows(&self) -> Vec<world::Flow>;

    /// Whether it has ended the run, so that the nodes need not continue.
    fn has_failed(&self) -> bool;
}

/// What a node has done since its last output.
pub(crate) struct Output<'a> {
    pub(crate) stdout: &'a [u8],
    pub(crate) stderr: &'a [u8],
    pub(crate) end: Option<End>,
}

/// Why a node prints nothing more.
pub(crate) enum End {
    Exited(ExitStatus),
    /// All its threads are blocked, and none waits for input or a time.
    Deadlock,
    /// The tracer cannot let it continue.
    #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
    Traced(tracer::Error),
}
