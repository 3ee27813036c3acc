//! The explanations of the checks that belong to the test bed itself, and to no single workload.

use checker::registry::Entry;

pub(super) const ASSERTIONS: Entry = Entry {
    name: "assertions",
    summary: "The programs' own assertions hold.",
    definition: "No `always` of an Antithesis SDK was false, no `unreachable` was reached, and no \
        line of a server's log matches `log_failures` of its system file.",
    source: "The assertions of the Antithesis SDKs (antithesis.com).",
    needs: "A program that uses such an SDK, or `log_failures`.",
    evidence: "The message, the place and the details of the assertion, or the line of the log.",
};

pub(super) const EXIT_CODE: Entry = Entry {
    name: "exit_code",
    summary: "The command of the workload succeeds.",
    definition: "The command exits with 0 within its `timeout`. On a system it must do so after the \
        recovery, or with --judge throughout also during the faults.",
    source: "The convention of test runners.",
    needs: "A command after `--`.",
    evidence: "Each test that has failed, with its part of the output. For a hang, the stacks.",
};

pub(super) const MAJORITY_SERVES: Entry = Entry {
    name: "majority_serves",
    summary: "A majority of nodes that reach each other takes writes, also during a fault.",
    definition: "While most nodes are healthy and have sound links among them, and no fault begins \
        or ends, their writes do not keep failing for longer than `availability_timeout`.",
    source: "The availability of Ongaro, Consensus: Bridging Theory and Practice (2014), 2.1.",
    needs: "A system without shards that promises it by name, and a client at each node.",
    evidence: "The nodes, the time without a write, and the last write that has failed in it.",
};

/// The limits on the statistics of a run.
pub(super) const LIMITS: [Entry; 6] = [PROGRESS, AVAILABILITY, MESSAGES, LATENCY, OUTAGE, ELECTION];

const MAELSTROM: &str = "Maelstrom's statistic (Kingsbury, github.com/jepsen-io/maelstrom).";

pub(crate) const PROGRESS: Entry = Entry {
    name: "progress",
    summary: "Every kind of operation succeeds at least once.",
    definition: "Each function that the clients have called during the workload was ok at \
        least once. Fewer than ten compare-and-sets may all be refused. Attempts during a fault, \
        or within `recovery_timeout` after it, do not count against a function that works at the \
        end of the run.",
    source: "Jepsen's check `stats` (jepsen.io).",
    needs: "At least one operation.",
    evidence: "The last attempt of the function, with its error.",
};

pub(crate) const AVAILABILITY: Entry = Entry {
    name: "availability_limit",
    summary: "Enough of the operations succeed.",
    definition: "The share of the workload's operations that were ok is at least \
        `availability` of the scenario's [limits]. A refused compare-and-set is not ok.",
    source: MAELSTROM,
    needs: "At least one operation.",
    evidence: "The first operation that was not ok.",
};

pub(crate) const MESSAGES: Entry = Entry {
    name: "messages_limit",
    summary: "The nodes send few messages for each operation.",
    definition: "The number of messages that involve no client, divided by the number of \
        operations, is at most `msgs_per_op` of the scenario's [limits].",
    source: MAELSTROM,
    needs: "Nodes that speak over stdin and stdout.",
    evidence: "Both numbers.",
};

pub(crate) const LATENCY: Entry = Entry {
    name: "latency_limit",
    summary: "Operations are fast enough.",
    definition: "The median and the maximum latency are at most `median_latency` and \
        `max_latency` of the scenario's [limits]. In broadcast and g-set, the latency of a \
        value lasts until every read has it. In all other workloads it is the time from the \
        request to the reply of an operation that was ok.",
    source: MAELSTROM,
    needs: "At least one latency.",
    evidence: "The measured latency.",
};

pub(crate) const OUTAGE: Entry = Entry {
    name: "outage_limit",
    summary: "Writes never stop for long.",
    definition: "During the workload, no period without an acknowledged write is longer than \
        `max_outage` of the scenario's [limits].",
    source: "Specific to Splitbrain.",
    needs: "At least one operation.",
    evidence: "The start and the end of the longest such period.",
};

pub(crate) const ELECTION: Entry = Entry {
    name: "election_limit",
    summary: "A majority soon has a leader, and no other nodes get one.",
    definition: "Whenever the links between the nodes stay the same for `max_election` of the \
        scenario's [limits], a majority that reach each other has the latest leader by then. A \
        node that is cut off from most others wins no election after the first second.",
    source: "The elections of Ongaro and Ousterhout, In search of an understandable consensus \
        algorithm (2014), 5.2.",
    needs: "One group of nodes that report their leaders, and no messages that are a second late.",
    evidence: "The nodes without a leader, or the report of the leader without a majority.",
};
