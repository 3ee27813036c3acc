//! The checks besides the guarantees of registers, in the order in which they are reported.

use super::Entry;

const MAELSTROM: &str = "The check of this workload in Maelstrom (Kingsbury, \
    github.com/jepsen-io/maelstrom).";

const STRICT: &str = "Specific to Splitbrain: a strict check, for errors that Maelstrom's \
    check of this workload misses.";

const ADYA: &str = "Adya, Weak consistency (1999); checked as in Kingsbury and Alvaro, Elle: \
    inferring isolation anomalies from experimental observations (VLDB 2020).";

const BISWAS_ENEA: &str = "Biswas and Enea, On the complexity of checking transactional \
    consistency (OOPSLA 2019); checked as in Møldrup and Pavlogiannis, AWDIT (PLDI 2025).";

const JEPSEN: &str = "Jepsen's check of the same name (jepsen.io).";

pub(super) const ALL: &[Entry] = &[
    Entry {
        name: "echo",
        summary: "Every reply has the payload of its request.",
        definition: "Each echo request that has ended is ok, and its reply has the same \
            payload.",
        source: MAELSTROM,
        needs: "A history of echo requests.",
        evidence: "The request and its reply.",
    },
    Entry {
        name: "unique_ids",
        summary: "No id is returned twice.",
        definition: "No two ok generate operations return equal ids, at any nodes or times. \
            The number 1 and the string \"1\" differ.",
        source: MAELSTROM,
        needs: "A history of generate requests.",
        evidence: "The two requests with the same id.",
    },
    Entry {
        name: "no_lost_element",
        summary: "The last read has every value that was acknowledged or read.",
        definition: "A value is known once its request is acknowledged, or a read has returned \
            it. The last read of the history has every value that was known before \
            that read began.",
        source: MAELSTROM,
        needs: "A final read.",
        evidence: "The request that sent the value, and the read that lacks it.",
    },
    Entry {
        name: "all_nodes_converge",
        summary: "In the end, every node has every value that was acknowledged or read.",
        definition: "The last final read of each node has every value that was acknowledged, \
            or returned by any read, before that final read began.",
        source: STRICT,
        needs: "A final read at each node.",
        evidence: "The request that sent the value, and the final read that lacks it.",
    },
    Entry {
        name: "no_invented_element",
        summary: "A read returns only values that a client sent, each once.",
        definition: "No read returns a value twice, a value that no client had begun to send, \
            or a value whose request failed.",
        source: STRICT,
        needs: "A history of a set.",
        evidence: "The read, and the request that sent the value if there is one.",
    },
    Entry {
        name: "final_count",
        summary: "In the end, every node has the sum of the acknowledged adds and of any of \
            those with an unknown outcome.",
        definition: "The last final read of each node is the sum of all ok adds and of some \
            subset of the indeterminate (info) ones. Failed adds do not count.",
        source: MAELSTROM,
        needs: "A final read at each node.",
        evidence: "The last adds, and the final read with the wrong sum.",
    },
    Entry {
        name: "possible_counts",
        summary: "A read may be stale, but is the sum of some of the adds so far.",
        definition: "Each read is the sum of a subset of the adds that had begun when the read \
            ended, and did not fail.",
        source: STRICT,
        needs: "A history of a counter.",
        evidence: "The last adds, and the read.",
    },
    Entry {
        name: "truthful_errors",
        summary: "\"No such key\" and \"precondition failed\" are true at some moment of their \
            request.",
        definition: "The history is linearizable if a cas that was refused for a missing key \
            counts as a read of nothing, and one whose comparison failed as a read of \
            another value. Other failures show nothing. The check includes \
            linearizability.",
        source: STRICT,
        needs: "A history of registers, with the field refusal on each refused cas.",
        evidence: "The refused cas, and the operations that show which value the key had.",
    },
    Entry {
        name: "answers_again",
        summary: "After all faults have healed, the cluster and each of its nodes serve again.",
        definition: "The last final read of each node has succeeded. A client repeats a final \
            read until then, or gives up. In a run, the cluster must also have a leader, if it has \
            that role, and answer each kind of operation, within `recovery_timeout`.",
        source: STRICT,
        needs: "A final read at each node.",
        evidence: "The first and the last attempt to read, or the last operation that failed.",
    },
    Entry {
        name: "consistent_log",
        summary: "Each acknowledged message has one offset of its own, and polls return all in \
            order.",
        definition: "The history has none of the anomalies shared-offset, duplicate, invented, \
            failed-send, lost, poll-goes-back, poll-skips, send-goes-back and \
            never-polled. Offsets may have gaps.",
        source: MAELSTROM,
        needs: "Final polls of every key.",
        evidence: "The sends and polls that contradict each other.",
    },
    Entry {
        name: "committed_offsets",
        summary: "A listed offset is not beyond all commits, nor before those that the node \
            has acknowledged.",
        definition: "A node lists a committed offset or the one after it. It may keep the \
            highest commit or the last one, and may learn late of commits at other \
            nodes.",
        source: STRICT,
        needs: "A history of logs, with the field node.",
        evidence: "The commit, and the request that listed the offsets.",
    },
    Entry {
        name: "reads_own_writes",
        summary: "A transaction reads its own writes, at every isolation level.",
        definition: "After a transaction has appended to a list, its reads of that list have \
            the element. After it has written a register, its reads return that value \
            or one of another transaction: not nothing, not an earlier value of its \
            own, and not a value that no transaction wrote.",
        source: STRICT,
        needs: "A history of transactions.",
        evidence: "The transaction.",
    },
    Entry {
        name: "keeps_writes",
        summary: "In the end, a node still has the writes that it acknowledged itself.",
        definition: "The last final read of a key at a node has every append that this node \
            acknowledged. A register that this node has written is not empty there. \
            The check does not ask for replication, so a totally available system \
            satisfies it. In a run, the nodes that serve answer for those that no longer do.",
        source: STRICT,
        needs: "A final read of each key at each node that acknowledged a write of it.",
        evidence: "The transaction, and the final read that lacks its write.",
    },
    Entry {
        name: "read-uncommitted",
        summary: "The writes of transactions have one order, and reads return only what was \
            written.",
        definition: "The history has no G0, garbage-read or duplicate-elements.",
        source: ADYA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "strong-session-read-uncommitted",
        summary: "The writes of transactions have one order, which respects each session.",
        definition: "The history satisfies read-uncommitted, and has no G0-session.",
        source: ADYA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "strong-read-uncommitted",
        summary: "The writes of transactions have one order, which respects real time.",
        definition: "The history satisfies read-uncommitted, and has no G0-session or \
            G0-realtime.",
        source: ADYA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "read-committed",
        summary: "Transactions read only the final writes of committed transactions.",
        definition: "The history satisfies read-uncommitted, and has no G1a, G1b, G1c, \
            future-read or incompatible-order.",
        source: ADYA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "strong-session-read-committed",
        summary: "Read committed holds, and the order of commits respects each session.",
        definition: "The history satisfies read-committed, and has no G0-session or G1c-session. \
            Reads may be stale.",
        source: ADYA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "strong-read-committed",
        summary: "Read committed holds, and the order of commits respects real time.",
        definition: "The history satisfies read-committed, and has no session or realtime variant \
            of G0 or G1c. Reads may be stale.",
        source: ADYA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "monotonic-atomic-view",
        summary: "Once a transaction has read a write of another, it sees all its writes.",
        definition: "The history satisfies read-committed, and has no \
            observed-transaction-vanishes.",
        source: "Bailis et al., Highly available transactions (VLDB 2014).",
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "read-atomic",
        summary: "A transaction sees all writes of another or none, and those of its session.",
        definition: "The history satisfies read-committed, and has no internal, fractured-read, \
            G0-session or G1c-session.",
        source: BISWAS_ENEA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them.",
    },
    Entry {
        name: "causal",
        summary: "A transaction sees all that the transactions which it sees have seen.",
        definition: "The history satisfies read-atomic, and has no causality-violation.",
        source: BISWAS_ENEA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them.",
    },
    Entry {
        name: "causal-cerone",
        summary: "Causal consistency holds, without the order of sessions.",
        definition: "The history satisfies read-committed, and has no internal. It has no \
            fractured-read or causality-violation that follows from its reads alone.",
        source: "Cerone, Bernardi and Gotsman, A framework for transactional consistency models \
            with atomic visibility (CONCUR 2015); the name is Elle's.",
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "repeatable-read",
        summary: "No update is lost, and the dependencies between transactions have no cycle.",
        definition: "The history is serializable. The two levels differ only in reads by a \
            predicate, which these transactions do not have.",
        source: ADYA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "snapshot-isolation",
        summary: "Each transaction reads from one snapshot, and concurrent ones write \
            different keys.",
        definition: "The history satisfies read-committed, and has no internal, lost-update, \
            G-single or G-nonadjacent. Write skew (G2) is allowed.",
        source: ADYA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "serializable",
        summary: "Some serial order of the transactions explains every read.",
        definition: "The history satisfies snapshot-isolation, and has no G2. The order need \
            not respect real time or sessions, so reads may be stale.",
        source: ADYA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "strong-session-snapshot-isolation",
        summary: "Snapshot isolation holds, and each session sees its earlier transactions.",
        definition: "The history satisfies snapshot-isolation, also if each transaction \
            depends on the earlier ones of its session.",
        source: ADYA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "strong-session-serializable",
        summary: "Some serial order explains every read, and respects the order of each \
            session.",
        definition: "The history is serializable, also if each transaction depends on the \
            earlier ones of its session.",
        source: ADYA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "strong-snapshot-isolation",
        summary: "Snapshot isolation holds, and each snapshot has all transactions that had \
            ended.",
        definition: "The history satisfies snapshot-isolation, also if each transaction \
            depends on those that ended before it began.",
        source: ADYA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "strict-serializable",
        summary: "Some serial order explains every read, and respects real time.",
        definition: "The history is serializable, also if each transaction depends on those \
            that ended before it began.",
        source: ADYA,
        needs: "A history of transactions, in which each value is written to a key once.",
        evidence: "The transactions of the anomaly, and the dependencies between them if they \
            form a cycle.",
    },
    Entry {
        name: "set",
        summary: "A set loses no element, and has only elements that were added, each once.",
        definition: "No element is lost, unexpected or duplicated. A stale element, which a \
            read lacks and a later one has, is allowed with --set forbid_stale=false.",
        source: JEPSEN,
        needs: "A history of add and read, with a read after the adds.",
        evidence: "The add, and the read that contradicts it.",
    },
    Entry {
        name: "counter",
        summary: "Each read of a counter is the sum of the adds before it, in one order.",
        definition: "The counter is linearizable: some order of the operations respects real \
            time, and gives each read the sum of the adds before it. An indeterminate \
            add takes effect at any time after its invocation, or never.",
        source: "Herlihy and Wing, Linearizability (1990). Jepsen's check of the same name \
            tests only the bounds of each read.",
        needs: "A history of add and read, with an ok read.",
        evidence: "The last adds, and the read.",
    },
    Entry {
        name: "queue",
        summary: "Every acknowledged element comes out of a queue, and no other does.",
        definition: "No element is lost or invented. The order is not checked. An element may \
            come out more often than it was enqueued with --set forbid_duplicates=false. An \
            indeterminate dequeue may have taken one element, and an indeterminate drain all.",
        source: JEPSEN,
        needs: "A history of enqueue and dequeue. If elements are left, it must end with a drain, \
            or with a dequeue that returns nil.",
        evidence: "The enqueue, and the operations that returned the element or lack it.",
    },
    Entry {
        name: "bank",
        summary: "Transfers between accounts keep the total constant.",
        definition: "Every read has the same accounts, a balance for each, and the same total. \
            No balance is negative, unless --set allow_negative=true is given.",
        source: JEPSEN,
        needs: "A history of transfer and read, with an ok read.",
        evidence: "The read, and the first read if the two differ.",
    },
    Entry {
        name: "one_leader_per_term",
        summary: "No two nodes lead the same term.",
        definition: "No two nodes report that they are the leader of the same term, or the \
            writer of the same epoch, of one shard. A report without a term is \
            ignored.",
        source: "Ongaro and Ousterhout, In search of an understandable consensus algorithm \
            (USENIX ATC 2014), figure 3: Election Safety.",
        needs: "Node events leader or promoted. Without them, nothing contradicts the check, \
            and it holds.",
        evidence: "The two reports.",
    },
];
