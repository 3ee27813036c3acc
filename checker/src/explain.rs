//! Explanations of the guarantees for users: definition, source, required input, and evidence of a
//! violation.
//!
//! The exact rules are documented in the modules that check them.

use crate::guarantee::Guarantee;

/// Explanation of a guarantee. All texts are whole sentences.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Explanation {
    /// One-line summary.
    pub summary: &'static str,
    /// Meaning of the verdict `holds`.
    pub definition: &'static str,
    /// Publication that defines the guarantee.
    pub source: &'static str,
    /// Required input. Without it the verdict is `unknown`.
    pub needs: &'static str,
    /// The events that prove a violation.
    pub evidence: &'static str,
}

const TERRY: &str = "Terry, Demers, Petersen, Spreitzer, Theimer and Welch, Session guarantees for weakly consistent \
    replicated data (PDIS 1994).";

impl Guarantee {
    /// Explains the guarantee.
    pub fn explanation(self) -> Explanation {
        match self {
            Self::ReadYourWrites => Explanation {
                summary: "After its own write, a session reads nothing older.",
                definition: "After a session's ok write of a key (a delete is a write), its reads of that key return a \
                    version that is not lower. Without versions, a read never returns the value of a write that ended \
                    before the session's own write began, and returns nothing only if a delete can explain it. The \
                    check covers reads at the writer, and replica reads that carried a token. A session's info writes \
                    do not count.",
                source: TERRY,
                needs: "A history; versions make the check more precise. The verdict is unknown if versions contradict \
                    each other and the values alone do not decide.",
                evidence: "The session's write, its later read, and the write whose value the read returned.",
            },
            Self::ReadYourWritesStable => Explanation {
                summary: "Read-your-writes, as long as one node stays the writer.",
                definition: "Read-your-writes, but only for a write and a read to which the same node replied. Between \
                    the write's invocation and the read's completion, no member of the shard recorded promoted, demoted \
                    or started. A single writer without fencing guarantees this much.",
                source: "The original design of this store: read-your-writes on a stable writer, nothing across a \
                    failover.",
                needs: "Node events promoted, demoted and started; a history with the field node, in one index with \
                    them.",
                evidence: "The session's write, its later read at the same node, and the write whose value the read \
                    returned.",
            },
            Self::MonotonicReads => Explanation {
                summary: "A session's later reads return nothing older than its earlier ones.",
                definition: "For two reads of a key in one session, one after the other, the version never falls. \
                    Without versions, the later read never returns the value of a write that ended before any write of \
                    the earlier value began. The check covers reads at the writer, and replica reads that carried a \
                    token.",
                source: TERRY,
                needs: "A history; versions make the check more precise. The verdict is unknown if versions contradict \
                    each other and the values alone do not decide.",
                evidence: "The two reads, and the writes of the returned values.",
            },
            Self::MonotonicWrites => Explanation {
                summary: "A session's writes of a key take effect in its order.",
                definition: "For two ok writes of a key in one session, one after the other, the version rises. A delete \
                    is a write. Info writes do not count.",
                source: TERRY,
                needs: "A history in which the ok writes of a key have versions of one shard, since only versions show \
                    the order of writes. The verdict is unknown if versions contradict each other.",
                evidence: "The two writes.",
            },
            Self::WritesFollowReads => Explanation {
                summary: "A session's write comes after the writes that the session has read.",
                definition: "For a read of a key and a later ok write of it in one session, the version of the write is \
                    higher than that of the read. The check covers reads at the writer, and replica reads that carried \
                    a token.",
                source: TERRY,
                needs: "A history in which the ok operations on a key have versions of one shard, since only versions \
                    show the order of writes. The verdict is unknown if versions contradict each other.",
                evidence: "The write that was read, the read, and the later write.",
            },
            Self::QuorumDurability => Explanation {
                summary: "A quorum has synced and committed each write before its ok.",
                definition: "Before each ok write, at least Q voters of the epoch had synced and committed its entry, and \
                    still held it. These are the voters that the writer counted when it acknowledged the write. The \
                    order is that of the events' index, never of clocks. Data that is lost later violates other \
                    guarantees.",
                source: "Gray and Reuter, Transaction processing (1993): durability; with the quorums of Gifford, Weighted \
                    voting for replicated data (SOSP 1979).",
                needs: "Node events shard_record, synced, committed, acknowledged, truncated, data_lost and installed of \
                    every member; a history with versions, in one index with them. The verdict is unknown if a counted \
                    member recorded no events.",
                evidence: "The configuration, the acknowledgement, the event that shows what a counted member lacked, and \
                    the write.",
            },
            Self::NoQuorumNoAck => Explanation {
                summary: "No write is acknowledged while no quorum is connected.",
                definition: "No ok write lies completely inside an interval in which fewer than Q members of its shard \
                    were connected. Members are connected if both were up at some moment of the write, and each \
                    direction of their link worked at some moment. Changes of links count from grace_ns before until \
                    grace_ns after their event.",
                source: "Gifford, Weighted voting for replicated data (SOSP 1979): a write needs its write quorum.",
                needs: "Node events links (the first before the first write) and shard_record; a history in one index and \
                    on one clock with them.",
                evidence: "The configuration, the state of the links when the write began and when it ended, and the \
                    write.",
            },
            Self::NoLostWrite => Explanation {
                summary: "After healing, every acknowledged write is still there.",
                definition: "The final log of a shard has the entry of every ok write, committed. Without logs, no ok \
                    write ended before the write that the final read returns began, or before a delete that explains \
                    the missing key.",
                source: "Jepsen's set and register tests (jepsen.io): an acknowledged write that no final read returns is \
                    lost.",
                needs: "Node events final_log and committed, and versions in the history; or a final read of each key.",
                evidence: "The write, and the final log or the final read that lacks it.",
            },
            Self::NoPhantom => Explanation {
                summary: "A failed write is never visible.",
                definition: "A write that ended as fail is never read or committed. No ok read of any level, at any time, \
                    returns a value that only failed writes wrote, or the version of a delete if all deletes failed. A \
                    failed cas counts only if its new value is read.",
                source: "Adya, Liskov and O'Neil, Generalized isolation level definitions (ICDE 2000): G1a, aborted reads; \
                    and Jepsen's rule that fail means that the operation never happened.",
                needs: "A history. The verdict is unknown for a key with a failed write and no later read.",
                evidence: "The failed write, and the read that returned its value.",
            },
            Self::OneLog => Explanation {
                summary: "All members commit the same entries, and an epoch has one writer.",
                definition: "At each (shard, offset) all committed events agree on the epoch and on the chained checksum, \
                    and all promoted events of a (shard, epoch) are of one incarnation of one node.",
                source: "Ongaro and Ousterhout, In search of an understandable consensus algorithm (USENIX ATC 2014), \
                    figure 3: State Machine Safety and Election Safety.",
                needs: "Node events committed and promoted of every voter; with shard_record, the checker also notices a \
                    voter without events.",
                evidence: "The two committed events at the first offset where they differ, or the two promoted events.",
            },
            Self::Convergence => Explanation {
                summary: "After a time without writes, all live members have the same data.",
                definition: "If no client has written for quiet_ns, all live voters of a shard's newest configuration have \
                    the same last applied entry and the same digest.",
                source: "Terry et al., Managing update conflicts in Bayou (SOSP 1995): eventual consistency; here with a \
                    bound.",
                needs: "Node events final_state of every voter and shard_record; a history in one index and on one clock \
                    with them. The verdict is unknown after a recent write, or if fewer than two of several voters were \
                    live.",
                evidence: "The configuration, and two final states that differ.",
            },
            Self::Availability => Explanation {
                summary: "While enough members are healthy, writes are acknowledged in time.",
                definition: "While one set of max(Q, E) or more members of a shard stays healthy, E = N - Q + 1, clients \
                    wait no longer than the stated time for an acknowledged write of that shard. Healthy members are up, \
                    are linked with each other in both directions, and reach the coordination service and the clients; E \
                    of them have intact disks. Time without an open write does not count.",
                source: "Gilbert and Lynch, Brewer's conjecture (2002): availability; here for the side of a partition \
                    that has its quorums, and with a bound, so that it can be checked.",
                needs: "Node events availability, links (with without_coordination and without_clients) and shard_record; \
                    started, stopped, data_lost and repair_finished of the nodes; a history in one index and on one \
                    clock with them.",
                evidence: "The bound, the event since which the members were healthy, and the first and the last write \
                    that waited.",
            },
            Self::Recovery => Explanation {
                summary: "After the last fault, each shard accepts writes again in time.",
                definition: "After the last fault has healed, with the coordination service up and at least max(Q, E) live \
                    members, E = N - Q + 1, a probe write to each shard is ok within the time that the probe states.",
                source: "Gilbert and Lynch, Brewer's conjecture (2002): availability, which is required again after the \
                    partition; with a bound, so that it can be checked.",
                needs: "Node events healed and, for each shard, shard_record and probe; final_state (or links) to show \
                    which members are live; a history in one index and on one clock with them.",
                evidence: "The end of the last fault, the probe, and its first and last attempt.",
            },
            Self::Linearizable => Explanation {
                summary: "For each key, some order of the operations explains every result.",
                definition: "For each key, the operations can be put in one order that respects real time and in which \
                    every read returns the last written value. The check covers all writes, and reads of level lease \
                    and quorum or without a level. Info writes stay open permanently; failed ones are left out. A \
                    cas is a read and a write at one moment. A scan is a read of each key with its prefix, so it \
                    returns every key that exists from its start to its end.",
                source: "Herlihy and Wing, Linearizability: a correctness condition for concurrent objects (TOPLAS 1990); \
                    the search is that of Wing and Gong (1993), key by key after Horn and Kroening (2015).",
                needs: "A history. The verdict is unknown if the search exceeds its limits.",
                evidence: "The fewest operations on one key that contradict each other.",
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_guarantee_is_explained_in_whole_sentences_of_its_own() {
        let mut summaries: Vec<&str> = Vec::new();
        for guarantee in Guarantee::ALL {
            let explained = guarantee.explanation();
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
