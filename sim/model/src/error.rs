//! Errors that a user can cause.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use kv_core::QuorumError;

/// Error that prevents an exploration, or the output of its result. Bounds are named by their
/// flags.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    #[error("--{bound} is {given}; allowed: {least} to {most}")]
    OutOfRange { bound: &'static str, given: u8, least: u8, most: u8 },
    #[error("--{bound} has no effect without {needs}")]
    Idle { bound: &'static str, needs: &'static str },
    /// Directed runs have no step for an event that may happen within these bounds.
    #[error(
        "--scenario cannot be used with --replaced-disks or --conditions: directed runs have no such steps"
    )]
    NotDirectable,
    #[error("cannot write {}: {source}; pass a file in an existing directory", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error(
        "port {port} is taken: another playground may run at http://127.0.0.1:{port}/; pass another port with --port"
    )]
    PortTaken { port: u16 },
    #[error("cannot listen on {address}: {source}; pass another port with --port")]
    Listen { address: SocketAddr, source: io::Error },
    #[error("cannot open a browser: {source}; open {url} yourself")]
    NoBrowser { url: String, source: io::Error },
    #[error(
        "this is no trace: {0}; write one with `cargo model check --trace FILE`, or save one in the playground"
    )]
    NoTrace(serde_json::Error),
    #[error(
        "step {step} of the trace is not possible: `{action}`; another version of the protocol wrote the trace"
    )]
    OtherTrace { step: usize, action: String },
    #[error("a play has at most {most} moves; undo some of them, or start again")]
    PlayTooLong { most: usize },
    #[error(
        "this play has ended, since the playground keeps only {most}; open / to start another one"
    )]
    PlayEnded { most: usize },
    /// The play has changed since the page of the player was drawn.
    #[error("this move is not possible any more; the page shows the present state")]
    LateMove,
    #[error(
        "no further event is possible: each kind has happened as often as a play allows; undo some moves, or start again"
    )]
    NoMove,
    #[error("`{name}` is neither a challenge nor a fencing mode")]
    UnknownStart { name: String },
    #[error("the search failed; the terminal of the playground shows the reason")]
    SearchFailed,
}
