//! The other names that the checker prints: anomalies, kinds of dependencies, and models.

use super::is_same;

/// The cycles of dependencies between transactions.
const CYCLES: &[(&str, &str)] = &[
    (
        "G0",
        "A cycle of write dependencies (ww): the writes of the transactions have no common \
         order. Every level forbids it.",
    ),
    (
        "G1c",
        "A cycle of write and read dependencies (ww, wr): each transaction has seen or \
         overwritten the one before. Read-committed and all stronger levels forbid it.",
    ),
    (
        "G-single",
        "A cycle with exactly one anti-dependency (rw), also called read skew: a transaction \
         missed a write of another one that it depends on. Repeatable-read, \
         snapshot-isolation and all stronger levels forbid it.",
    ),
    (
        "G-nonadjacent",
        "A cycle with several anti-dependencies (rw), none directly after another, as in a \
         long fork. Repeatable-read, snapshot-isolation and all stronger levels forbid it.",
    ),
    (
        "G2",
        "A cycle with two anti-dependencies (rw) in a row, as in write skew. Snapshot \
         isolation allows it; repeatable-read and the serializable levels forbid it.",
    ),
];

/// The suffixes of a cycle that needs another order besides that of the data.
const ORDERS: &[(&str, &str)] = &[
    (
        "session",
        "Here the cycle also needs the order of a session, so only the levels that begin with \
         strong or strict can forbid it.",
    ),
    (
        "realtime",
        "Here the cycle also needs the order of real time, so only the strong and strict levels \
         that are not limited to sessions can forbid it.",
    ),
];

const OTHERS: &[(&str, &str)] = &[
    (
        "garbage-read",
        "A transaction read a value that no transaction wrote. Every level forbids it.",
    ),
    (
        "duplicate-elements",
        "A transaction read a list that has an element twice. Every level forbids it.",
    ),
    (
        "G1a",
        "An aborted read: a transaction read a write of a failed transaction. Read-committed \
         and all stronger levels forbid it.",
    ),
    (
        "G1b",
        "An intermediate read: a transaction read a write that its writer replaced later in \
         the same transaction. Read-committed and all stronger levels forbid it.",
    ),
    (
        "future-read",
        "A transaction read a write that it makes itself only later. Read-committed and all \
         stronger levels forbid it.",
    ),
    (
        "incompatible-order",
        "Of two reads of a list, neither begins with the other, so the appends have no single \
         order. Read-committed and all stronger levels forbid it.",
    ),
    (
        "internal",
        "A read contradicts earlier steps of its own transaction. Read-atomic and all \
         stronger levels forbid it.",
    ),
    (
        "observed-transaction-vanishes",
        "A transaction reads a write of another one, and later misses a write of the same one. \
         Monotonic-atomic-view and all stronger levels forbid it.",
    ),
    (
        "fractured-read",
        "A transaction misses a write of one that it has read from, or of an earlier one of its \
         session. Read-atomic forbids it.",
    ),
    (
        "causality-violation",
        "A transaction misses a write that it must see through a chain of reads and sessions. \
         Causal forbids it.",
    ),
    (
        "lost-update",
        "Two transactions read the same version of a key, and both wrote the key. \
         Repeatable-read and all stronger levels forbid it.",
    ),
    (
        "ww",
        "A write dependency: the later transaction replaced a version that the earlier one \
         wrote.",
    ),
    ("wr", "A read dependency: the later transaction read a version that the earlier one wrote."),
    (
        "rw",
        "An anti-dependency: the earlier transaction read a version that the later one \
         replaced.",
    ),
    (
        "session",
        "A dependency between two transactions of one client: it ran the earlier one first.",
    ),
    (
        "realtime",
        "A dependency in real time: the earlier transaction ended before the later one began.",
    ),
    (
        "lost",
        "In a set: the last read lacks an element that was acknowledged or read before that \
         read began. In a log: no poll returned an acknowledged message, although one \
         returned a later offset. In a queue: an acknowledged element never came out, although \
         the queue was later left empty.",
    ),
    (
        "unexpected",
        "A read of a set returned an element that no client had begun to add, or whose adds \
         all failed.",
    ),
    (
        "duplicated",
        "A read of a set returned an element twice. Or an element came out of a queue more often \
         than it was enqueued, which --set forbid_duplicates allows or forbids.",
    ),
    (
        "stale",
        "A read of a set lacks an element that was known before the read began, and a later \
         read has it. --set forbid_stale allows or forbids this.",
    ),
    ("too-low", "A read of a counter is less than the least sum that the adds allow."),
    ("too-high", "A read of a counter is more than the greatest sum that the adds allow."),
    (
        "no-order",
        "Each read of a counter is within its bounds, but no order of the adds and reads \
         explains all of them.",
    ),
    ("wrong-total", "The balances of a read do not add up to the total of the bank."),
    ("wrong-accounts", "A read of a bank has other accounts than the first read."),
    ("nil-balance", "A read of a bank has an account without a balance."),
    (
        "negative-balance",
        "A read of a bank has a balance below zero. This is allowed with --set allow_negative=true.",
    ),
    ("shared-offset", "Two messages of a log have the same offset."),
    ("duplicate", "One message of a log is at two offsets."),
    (
        "invented",
        "A poll returned a message that no client had begun to send. Or an element came out of a \
         queue that no client had begun to enqueue, or whose enqueues all failed.",
    ),
    ("failed-send", "A poll returned a message whose send failed."),
    (
        "poll-goes-back",
        "A poll returned an offset below the one that it asked for, or not above the one \
         before.",
    ),
    (
        "poll-skips",
        "A poll left out an offset that is known to have a message, and returned a later one.",
    ),
    ("send-goes-back", "A client's send got a lower offset than its previous send to that log."),
    (
        "never-polled",
        "No poll returned an acknowledged message, not even a final poll that asked for its \
         offset.",
    ),
    ("register", "The model of linearizable registers with read, write, delete and scan."),
    (
        "cas-register",
        "The model of linearizable registers with read, write, delete, scan and \
         compare-and-set.",
    ),
    ("kv", "The model of a linearizable key-value store with get, put, append and delete."),
    ("mutex", "The model of a linearizable lock with acquire and release."),
    (
        "list-append",
        "The model of transactions that append to lists and read them. It is checked against \
         a consistency level, such as serializable.",
    ),
    (
        "rw-register",
        "The model of transactions that write registers and read them. It is checked against \
         a consistency level, such as serializable.",
    ),
    (
        "broadcast",
        "The model of a set that every node has in the end. Its checks are no_lost_element, \
         all_nodes_converge and no_invented_element.",
    ),
    (
        "pn-counter",
        "The model of a counter that every node has in the end. Its checks are final_count \
         and possible_counts.",
    ),
    (
        "lin-kv",
        "The model of Maelstrom's key-value store. Its checks are linearizable, \
         truthful_errors and answers_again.",
    ),
    (
        "kafka",
        "The model of logs with offsets. Its checks are consistent_log and committed_offsets.",
    ),
];

/// The name as the checker prints it, and its meaning.
pub(super) fn explain(name: &str) -> Option<String> {
    let find = |table: &[(&'static str, &'static str)], name: &str| {
        table.iter().copied().find(|(known, _)| is_same(known, name))
    };
    if let Some((name, meaning)) = find(CYCLES, name).or_else(|| find(OTHERS, name)) {
        return Some(format!("{name}: {meaning}"));
    }

    let (cycle, order) = name.rsplit_once(['-', '_'])?;
    let (cycle, meaning) = find(CYCLES, cycle)?;
    let (order, restriction) = find(ORDERS, order)?;
    // The last sentence names the levels that forbid the plain cycle.
    let shape = meaning.split_inclusive(". ").next()?;
    Some(format!("{cycle}-{order}: {shape}{restriction}"))
}
