//! Session guarantees: consistency of the results that one client gets.
//!
//! The four of Terry et al., *Session guarantees for weakly consistent replicated data* (PDIS 1994,
//! section 3), each within a session and key:
//! - [`read_your_writes`]: a read sees the session's earlier writes; in a second form, only while
//!   the writer is stable;
//! - [`monotonic_reads`]: a read sees everything that the session had read before;
//! - [`write_order`]: a write comes after the session's earlier writes (monotonic writes), and
//!   after everything that the session had read before (writes follow reads).
//!
//! The checks cover writes and reads at the writer (levels local, lease, quorum, or no level), and
//! replica reads whose invocation carried a token. A replica read without a token has no guarantee:
//! it neither binds nor is bound. A local read has no guarantee across a failover, but it is
//! checked all the same: the verdict is about the results that the client got. Only `ok` operations
//! count; an `info` write binds nothing. A successful compare-and-set is a read of the value that
//! it expected, and a write.

pub mod monotonic_reads;
pub mod read_your_writes;
pub mod write_order;

use crate::{
    history::{Access, History, Level, Operation, Position, ValueId},
    verdict::Verdict,
};

/// Whether the session guarantees cover an operation. Writes have no level, and are always covered.
fn in_scope(operation: &Operation) -> bool {
    match operation.level() {
        None | Some(Level::Local | Level::Lease | Level::Quorum) => true,
        Some(Level::Replica) => operation.has_token(),
    }
}

/// The operation with the highest version.
#[derive(Default)]
struct Highest<'h>(Option<&'h Operation>);

impl<'h> Highest<'h> {
    fn add(&mut self, operation: &'h Operation) {
        if operation.version() > self.0.and_then(|highest| highest.version()) {
            self.0 = Some(operation);
        }
    }
}

/// The writes that may have written the value that a read returned, by invocation. A
/// compare-and-set cannot have read its own write. `writers` is sorted by value and invocation.
fn sources<'a, 'h>(
    writers: &'a [&'h Operation],
    value: ValueId,
    read: &'a Operation,
) -> impl DoubleEndedIterator<Item = &'h Operation> + 'a {
    let start = writers.partition_point(|write| write.value < value);
    let end =
        writers.partition_point(|write| (write.value, write.invoked) < (value, read.completed));
    writers[start..end].iter().copied().filter(|write| write.invoked != read.invoked)
}

/// Whether the values alone show that a read is older than a write that began at `begun`: all
/// writes that may explain its result had ended before.
fn is_older_than(begun: Position, writers: &[&Operation], read: &Operation) -> bool {
    let mut sources = sources(writers, read.value, read).rev().peekable();

    // A value that no client wrote is left to other guarantees.
    if read.value != ValueId::INITIAL && sources.peek().is_none() {
        return false;
    }

    // A failed or indeterminate write may have taken effect late.
    sources.all(|write| write.is_ok() && write.completed < begun)
}

/// Explains why a read is older than an earlier read or write of its session.
fn why_older(earlier: &Operation, read: &Operation) -> String {
    if let (Some(earlier), Some(read)) = (earlier.version(), read.version())
        && read < earlier
    {
        return format!("version {read} is older than {earlier}");
    }

    if read.value == ValueId::INITIAL {
        let cause = if read.register_value().is_null() { "delete" } else { "write" };
        return format!("no {cause} since then can explain that");
    }

    let old = read.source_text();
    let new = earlier.source_text();
    let article = if earlier.is_write() { "the" } else { "a" };
    format!("every {old} so far had completed before {article} {new} began")
}

/// Two operations of a session on a key: "client 1 wrote 2 to key a, and then read 1 from it".
fn in_sequence(history: &History, first: &Operation, second: &Operation) -> String {
    let past = |operation: &Operation, key: &str| match operation.register_value() {
        _ if operation.access == Access::Delete => format!("deleted {key}"),
        value if operation.is_write() => format!("wrote {} to {key}", value.brief()),
        value if value.is_null() => format!("found no value for {key}"),
        value => format!("read {} from {key}", value.brief()),
    };

    let key = history.key_name(first.key);
    format!("{} {}, and then {}", second.session(), past(first, key), past(second, "it"))
}

/// Verdict if versions contradict each other, and the values do not decide.
fn undecided(contradiction: &str) -> Verdict {
    Verdict::unknown(format!(
        "the versions contradict each other: {contradiction}; the values alone do not decide"
    ))
}
