//! Explanations of the guarantees of registers.

use super::Entry;
use crate::guarantee::Guarantee;

const TERRY: &str = "Terry, Demers, Petersen, Spreitzer, Theimer and Welch, Session guarantees for \
    weakly consistent replicated data (PDIS 1994).";

/// Explains a guarantee.
pub(super) fn entry(guarantee: Guarantee) -> Entry {
    let name = guarantee.name();
    match guarantee {
        Guarantee::ReadYourWrites => Entry {
            name,
            summary: "After its own write, a client never reads an older value.",
            definition: "After a client's ok write of a key (a delete counts as a write), its \
                reads of that key return the same or a higher version. Without versions, a read \
                never returns the value of a write that completed before the client's own write \
                began, and returns nothing only if a delete explains it. The check covers reads at \
                the writer, and replica reads that carried a token. Indeterminate (info) writes \
                are ignored. A client is a session of the history, or a process that has no \
                session.",
            source: TERRY,
            needs: "A history; versions make the check more precise. The verdict is unknown if \
                versions contradict each other and the values alone do not decide.",
            evidence: "The client's write, its later read, and the write whose value the read \
                returned.",
        },
        Guarantee::ReadYourWritesStable => Entry {
            name,
            summary: "Read-your-writes, as long as one node stays the writer.",
            definition: "Read-your-writes, but only for a write and a read that the same node \
                served, and only if no member of the shard recorded promoted, demoted or started \
                between the write's invocation and the read's completion. A single writer without \
                fencing guarantees this much.",
            source: "Specific to Splitbrain: read-your-writes with a stable writer, and no \
                guarantee across a failover.",
            needs: "Node events promoted, demoted and started; a history with the field node, \
                which shares their index.",
            evidence: "The client's write, its later read at the same node, and the write whose \
                value the read returned.",
        },
        Guarantee::MonotonicReads => Entry {
            name,
            summary: "A client never reads an older value than it has already read.",
            definition: "Across two successive reads of a key by one client, the version never \
                decreases. Without versions, the later read never returns the value of a write \
                that completed before any write of the earlier value began. The check covers reads \
                at the writer, and replica reads that carried a token.",
            source: TERRY,
            needs: "A history; versions make the check more precise. The verdict is unknown if \
                versions contradict each other and the values alone do not decide.",
            evidence: "The two reads, and the writes of the returned values.",
        },
        Guarantee::MonotonicWrites => Entry {
            name,
            summary: "A client's writes of a key take effect in the order it made them.",
            definition: "Across two successive ok writes of a key by one client, the version \
                increases. A delete counts as a write. Indeterminate (info) writes are ignored.",
            source: TERRY,
            needs: "A history in which the ok writes of a key have versions of one shard, since \
                only versions show the order of writes. The verdict is unknown if versions \
                contradict each other.",
            evidence: "The two writes.",
        },
        Guarantee::WritesFollowReads => Entry {
            name,
            summary: "A client's write is ordered after the writes that it has read.",
            definition: "If a client reads a key and later writes it successfully, the version of \
                the write is higher than that of the read. The check covers reads at the writer, \
                and replica reads that carried a token.",
            source: TERRY,
            needs: "A history in which the ok operations on a key have versions of one shard, \
                since only versions show the order of writes. The verdict is unknown if versions \
                contradict each other.",
            evidence: "The write that was read, the read, and the later write.",
        },
        Guarantee::QuorumDurability => Entry {
            name,
            summary: "A quorum synced and committed every write before it was acknowledged.",
            definition: "Before each ok write, at least Q voters of the epoch (Q is the write \
                quorum) had synced and committed its entry, and still held it. These are the \
                voters that the writer counted when it acknowledged the write. Events are ordered \
                by their index, never by clocks. Data that is lost later violates other \
                guarantees.",
            source: "Gray and Reuter, Transaction processing (1993): durability; with the quorums \
                of Gifford, Weighted voting for replicated data (SOSP 1979).",
            needs: "Node events shard_record, synced, committed, acknowledged, truncated, \
                data_lost and installed of every member; a history with versions, which shares \
                their index. The verdict is unknown if a counted member recorded no events.",
            evidence: "The configuration, the acknowledgement, the event that shows what a counted \
                member lacked, and the write.",
        },
        Guarantee::NoQuorumNoAck => Entry {
            name,
            summary: "No write is acknowledged while no quorum is connected.",
            definition: "No ok write lies entirely within an interval in which fewer than Q \
                members of its shard (Q is the write quorum) were connected. Two members are \
                connected if both were up at some moment of the write, and each direction of their \
                link worked at some moment. A link change may take effect up to grace_ns before or \
                after its event.",
            source: "Gifford, Weighted voting for replicated data (SOSP 1979): a write needs its \
                write quorum.",
            needs: "Node events links (the first before the first write) and shard_record; a \
                history that shares their index and clock.",
            evidence: "The configuration, the state of the links when the write began and when it \
                ended, and the write.",
        },
        Guarantee::NoLostWrite => Entry {
            name,
            summary: "After healing, every acknowledged write is still there.",
            definition: "The last final read at each node has every acknowledged element of a set, \
                append to a list, and message of a log. A counter has a possible sum. A register \
                has no value that an acknowledged write replaced: the write that it returns, or \
                the delete that explains a missing key, did not complete before another ok write \
                began. In transactions, a register is not empty, and has no value that an \
                acknowledged transaction read and then replaced. If the nodes record their logs, \
                the final log of a shard also contains the committed entry of every ok write.",
            source: "Jepsen's set and register tests (jepsen.io): an acknowledged write that no \
                final read returns is lost.",
            needs: "A final read of all data at each node; or node events final_log and committed, \
                and versions in the history.",
            evidence: "The write, and the final log or the final read that lacks it.",
        },
        Guarantee::NoPhantom => Entry {
            name,
            summary: "A failed write is never visible.",
            definition: "A write with the outcome fail is never read or committed. No ok read, at \
                any level or time, returns a value that only failed writes wrote, or the version \
                of a delete if all deletes failed. A failed cas counts only if its new value is \
                read.",
            source: "Adya, Liskov and O'Neil, Generalized isolation level definitions (ICDE 2000): \
                G1a, aborted reads; and Jepsen's rule that fail means that the operation never \
                happened.",
            needs: "A history. The verdict is unknown for a key with a failed write and no later \
                read.",
            evidence: "The failed write, and the read that returned its value.",
        },
        Guarantee::OneLog => Entry {
            name,
            summary: "All members commit the same entries, and an epoch has one writer.",
            definition: "At each (shard, offset) all committed events agree on the epoch and on \
                the chained checksum, and all promoted events of a (shard, epoch) are of one \
                incarnation of one node.",
            source: "Ongaro and Ousterhout, In search of an understandable consensus algorithm \
                (USENIX ATC 2014), figure 3: State Machine Safety and Election Safety.",
            needs: "Node events committed and promoted of every voter; with shard_record, the \
                checker also notices a voter without events.",
            evidence: "The two committed events at the first offset where they differ, or the two \
                promoted events.",
        },
        Guarantee::Convergence => Entry {
            name,
            summary: "Once writes stop, all live members converge to the same data.",
            definition: "If no client has written for quiet_ns, all live voters of a shard's \
                newest configuration have the same last applied entry and the same digest.",
            source: "Terry et al., Managing update conflicts in Bayou (SOSP 1995): eventual \
                consistency; here with a bound.",
            needs: "Node events final_state of every voter and shard_record; a history that shares \
                their index and clock. The verdict is unknown after a recent write, or if fewer \
                than two of several voters were live.",
            evidence: "The configuration, and two final states that differ.",
        },
        Guarantee::Availability => Entry {
            name,
            summary: "While enough members are healthy, writes are acknowledged in time.",
            definition: "While the same max(Q, E) or more members of a shard stay healthy, clients \
                wait no longer than the stated bound for an acknowledged write to that shard. Q is \
                the write quorum, and E = N - Q + 1 the election quorum of N voters. Healthy \
                members are up, are connected to each other in both directions, and reach the \
                coordination service and the clients; E of them have intact disks. Time without a \
                write in flight does not count.",
            source: "Gilbert and Lynch, Brewer's conjecture (2002): availability; here for the \
                side of a partition that has its quorums, and with a bound, so that it can be \
                checked.",
            needs: "Node events availability, links (with without_coordination and \
                without_clients) and shard_record; started, stopped, data_lost and repair_finished \
                of the nodes; a history that shares their index and clock.",
            evidence: "The bound, the event since which the members were healthy, and the first \
                and the last write that waited.",
        },
        Guarantee::Recovery => Entry {
            name,
            summary: "After the last fault, each shard accepts writes again in time.",
            definition: "After the last fault has healed, a probe write to each shard succeeds \
                within the probe's timeout, provided that the coordination service and at least \
                max(Q, E) members are up. Q is the write quorum, and E = N - Q + 1 the election \
                quorum of N voters.",
            source: "Gilbert and Lynch, Brewer's conjecture (2002): availability, which is \
                required again after the partition; with a bound, so that it can be checked.",
            needs: "Node events healed and, for each shard, shard_record and probe; final_state \
                (or links) to show which members are live; a history that shares their index and \
                clock.",
            evidence: "The end of the last fault, the probe, and its first and last attempt.",
        },
        Guarantee::Linearizable => Entry {
            name,
            summary: "For each key, some order of the operations explains every result.",
            definition: "For each key, there is a total order of the operations that respects real \
                time and in which every read returns the last written value. The check covers all \
                writes, and reads at the levels lease and quorum or without a level. An \
                indeterminate (info) write may take effect at any time after its invocation; \
                failed writes are ignored. A cas is an atomic read and write. A scan is a read of \
                each key with its prefix, so it returns every key that exists from its start to \
                its end.",
            source: "Herlihy and Wing, Linearizability: a correctness condition for concurrent \
                objects (TOPLAS 1990); the search is that of Wing and Gong (1993), key by key \
                after Horn and Kroening (2015).",
            needs: "A history. The verdict is unknown if the search exceeds its limits.",
            evidence: "A minimal set of operations on one key that contradict each other.",
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_guarantee_has_its_own_complete_explanation() {
        let mut summaries: Vec<&str> = Vec::new();
        for guarantee in Guarantee::ALL {
            let explained = entry(guarantee);
            for text in [
                explained.summary,
                explained.definition,
                explained.source,
                explained.needs,
                explained.evidence,
            ] {
                assert!(text.ends_with('.'), "{guarantee}: {text}");
                assert!(!text.contains("  "), "{guarantee}: {text}");
            }
            summaries.push(explained.summary);
        }

        summaries.sort_unstable();
        summaries.dedup();
        assert_eq!(summaries.len(), Guarantee::ALL.len());
    }
}
