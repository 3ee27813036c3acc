//! Errors in the input: the file, the line, the problem, and the remedy.

use std::{io, path::PathBuf};

use crate::text::{printable, shortened};

/// Maximum number of characters of a parser's message.
const DETAIL_MAX: usize = 200;

/// Error that prevents a history or a file of node events from being checked.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error("cannot read {}: {reason}; pass a readable file", path.display())]
    Unreadable {
        /// Path of the file.
        path: PathBuf,
        /// Error of the operating system.
        reason: io::Error,
    },
    /// A line is invalid.
    #[error("{}, line {line}: {}", printable(file), printable(problem))]
    Line {
        /// Path of the file, or another name of the source of the events.
        file: String,
        /// Line number, counted from 1.
        line: usize,
        /// The problem and its remedy.
        problem: String,
    },
    /// The file allows several interpretations, or does not fit the options.
    #[error("{}: {}", printable(file), printable(problem))]
    File {
        /// Path of the file, or another name of the source of the events.
        file: String,
        /// The problem and its remedy.
        problem: String,
    },
}

/// An operation that a check cannot interpret.
///
/// [`Operation`](crate::Operation) has methods that create it.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("line {line}: {}", printable(problem))]
pub struct Invalid {
    /// Line of the event, counted from 1.
    pub line: usize,
    /// The field, what it holds, and what was expected.
    pub problem: String,
}

impl Invalid {
    pub(crate) fn in_file(self, file: &str) -> Error {
        Error::Line { file: file.to_owned(), line: self.line, problem: self.problem }
    }
}

impl Error {
    pub(crate) fn in_line(file: &str, line: usize, problem: &Problem) -> Self {
        Self::Line { file: file.to_owned(), line, problem: problem.to_string() }
    }
}

/// Problem with one line: it is malformed, or describes an event that cannot have happened under
/// any store. `since` is the earlier line that it contradicts.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum Problem {
    #[error("invalid JSON ({detail}); each line must be one event as a JSON object")]
    NotJson { detail: String },
    #[error(
        "the file is truncated in the middle of this line; record the run again, or remove the \
         incomplete line"
    )]
    Cut,
    #[error("{detail}; correct the field")]
    Field { detail: String },
    #[error("this is not {format} ({detail}); correct the line, and use only one format in a file")]
    Syntax { format: &'static str, detail: String },
    #[error("the file ends inside its list of events; record the run again, or close the list")]
    Unclosed,
    #[error(
        "this is not UTF-8 text; if it is in Latin-1 or another encoding, save it as UTF-8, and if \
         it is an archive, unpack it"
    )]
    NotText,
    #[error(
        "this looks like CSV, which is not a format of histories; write each row as one JSON \
         object with the fields process, type, f and value"
    )]
    Csv,
    #[error(
        "the field {name} is unknown, but seems to stand for {meant}; rename it, or pass --set \
         unknown_fields=ignore"
    )]
    UnknownField { name: String, meant: &'static str },
    #[error(
        "the field time is missing, so this event cannot be ordered by time; give every event a \
         time, or pass --set order=lines if the lines are in real-time order"
    )]
    Untimed,
    #[error(
        "the field time is so much greater than on line {since} that the two seem to have \
         different units; use one unit, or pass --set order=lines if the lines are in real-time \
         order"
    )]
    MixedUnits { since: usize },
    #[error(
        "the time of process {process} is earlier than on line {since}; give each client its own \
         process number and a monotonic clock, or pass --set order=lines if the lines are in \
         real-time order"
    )]
    TimeFalls { process: u64, since: usize },
    #[error("the field {field} is {found}; expected {expected}")]
    Expected { field: &'static str, found: String, expected: String },
    #[error(
        "process {process} has no open operation, so its invoke is missing; add it before this \
         line"
    )]
    MissingInvoke { process: u64 },
    #[error(
        "this is an invoke, but the transaction of process {process} on line {since} has none; \
         record the invokes of all transactions, or of none"
    )]
    Uninvoked { process: u64, since: usize },
    #[error(
        "process {process} already has an open operation, invoked on line {since}; complete that \
         first, or use another process for this one"
    )]
    StillOpen { process: u64, since: usize },
    #[error(
        "this line completes the operation that process {process} invoked on line {since}, but the \
         field {field} differs; make the two lines agree"
    )]
    Mismatch { process: u64, field: &'static str, since: usize },
    #[error(
        "process {process} ended in info on line {since}, so its operation may still take effect; \
         continue with a new process number and the same session"
    )]
    Reused { process: u64, since: usize },
    #[error(
        "the index {index} does not come after {previous} of an earlier line; write the events in \
         global order, or remove the field index to have them ordered by time"
    )]
    IndexNotIncreasing { index: u64, previous: u64 },
    #[error(
        "this operation of process {process} ends before its invocation on line {since}; correct \
         the field time"
    )]
    NegativeInterval { process: u64, since: usize },
    #[error("the offset 0 is invalid, since a log begins with offset 1; correct the offset")]
    OffsetZero,
    #[error("an event \"{kind}\" needs a node; set the field node")]
    NoNode { kind: String },
    #[error(
        "incarnation {incarnation} of node {node} starts here, but has recorded an event on line \
         {since}; correct the field incarnation, or the order of the lines"
    )]
    StartedLate { node: u64, incarnation: u64, since: usize },
    #[error(
        "a write quorum of {write_quorum} among {voter_count} voters is impossible; it must be \
         between 1 and the number of voters"
    )]
    Quorum { write_quorum: usize, voter_count: usize },
    #[error(
        "node {node} acknowledges a write of shard {shard}, but is a voter in no configuration of \
         it; add the event \"shard_record\" of that epoch, or correct the field node"
    )]
    NotAVoter { node: u64, shard: u32 },
    #[error("the run {run:?} is invalid; it must be [epoch, first, last] with 1 <= first <= last")]
    Run { run: (u64, u64, u64) },
    #[error(
        "the run {run:?} does not come after {previous:?}; correct the runs: offsets rise, and \
         epochs never fall"
    )]
    RunsFall { run: (u64, u64, u64), previous: (u64, u64, u64) },
    #[error(
        "the log ends at offset {end}, so it cannot be committed up to {committed}; correct the \
         field committed"
    )]
    CommittedBeyond { committed: u64, end: u64 },
    #[error("the link from node {node} to itself cannot be cut; list the node in the field down")]
    LinkToItself { node: u64 },
}

impl Problem {
    pub(crate) fn of_json(error: &serde_json::Error) -> Self {
        let detail = Self::detail(error);
        if error.is_data() { Self::Field { detail } } else { Self::NotJson { detail } }
    }

    /// The message of the JSON parser, without its position.
    pub(crate) fn detail(error: &serde_json::Error) -> String {
        let message = error.to_string();
        let detail = message.split(" at line ").next().unwrap_or(&message);
        shortened(detail, DETAIL_MAX)
    }
}
