//! Errors that a user can cause.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use kv_core::QuorumError;

/// Error of the model checker or the playground. Messages refer to bounds by their flags.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    #[error("--{bound} is {given}; allowed: {least} to {most}")]
    OutOfRange { bound: &'static str, given: u8, least: u8, most: u8 },
    #[error("--{bound} has no effect without {needs}")]
    Idle { bound: &'static str, needs: &'static str },
    /// The bounds allow an event that a directed run cannot express.
    #[error(
        "--scenario cannot be used with --replaced-disks or --conditions: a scenario file has no steps for these events"
    )]
    NotDirectable,
    #[error("cannot write {}: {source}; pass a file in an existing directory", path.display())]
    Write { path: PathBuf, source: io::Error },
    /// The file of a flag is not an earlier result.
    #[error("{source}; give {flag} another file")]
    Foreign { flag: &'static str, source: io::Error },
    #[error("two flags name {}; give each its own file", path.display())]
    SameFile { path: PathBuf },
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error(
        "port {port} is in use: another playground may be running at http://127.0.0.1:{port}/; pass another port with --port"
    )]
    PortTaken { port: u16 },
    #[error("cannot listen on {address}: {source}; pass another port with --port")]
    Listen { address: SocketAddr, source: io::Error },
    #[error("cannot open a browser: {source}; open {url} yourself")]
    NoBrowser { url: String, source: io::Error },
    #[error(
        "invalid trace file: {0}; write one with `check --trace FILE`, or save one in the playground"
    )]
    NoTrace(serde_json::Error),
    #[error(
        "step {step} of the trace is not possible: `{action}`; the trace may come from another version of the protocol"
    )]
    OtherTrace { step: usize, action: String },
    #[error("a run is limited to {most} moves; undo some of them, or start again")]
    PlayTooLong { most: usize },
    #[error(
        "this run has expired, because the playground keeps only {most} runs; open / to start a new one"
    )]
    PlayEnded { most: usize },
    /// The play has changed since the browser last drew it.
    #[error("this move is no longer possible; the page now shows the current state")]
    LateMove,
    #[error(
        "no further move is possible: every kind of event has reached its limit; undo some moves, or start again"
    )]
    NoMove,
    #[error("`{name}` is neither a challenge nor a fencing mode")]
    UnknownStart { name: String },
    #[error("the search failed; see the playground's terminal for the reason")]
    SearchFailed,
}
