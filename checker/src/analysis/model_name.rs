//! The built-in models: their names, their operations and their promises.

use clap::ValueEnum;
use serde::Serialize;
use strum::Display;

use crate::{
    history::History,
    maelstrom::{FINAL_READ, Promise},
    outcome::Data,
};

/// The built-in models, as `--model` names them.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Display, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum ModelName {
    /// Linearizable registers: read, write, delete, scan.
    Register,
    /// Linearizable registers with compare-and-set: read, write, delete, cas, scan.
    CasRegister,
    /// A linearizable key-value store: get, put, append, delete.
    Kv,
    /// A linearizable lock: acquire, release.
    Mutex,
    /// A set that loses no element: add, read.
    #[value(alias = "set-full")]
    Set,
    /// A counter: add, read.
    Counter,
    /// Accounts with a constant total: transfer, read.
    Bank,
    /// A queue that loses and invents no element: enqueue, dequeue, drain.
    #[value(alias = "total-queue")]
    Queue,
    /// Transactions that append to lists and read them.
    ListAppend,
    /// Transactions that write registers and read them.
    RwRegister,
    /// Maelstrom's `echo`.
    Echo,
    /// Maelstrom's `unique-ids`: generate.
    UniqueIds,
    /// Maelstrom's `broadcast` and `g-set`: broadcast or add, read, final-read.
    #[value(alias = "g-set")]
    Broadcast,
    /// Maelstrom's `g-counter` and `pn-counter`: add, read, final-read.
    #[value(alias = "g-counter")]
    PnCounter,
    /// Maelstrom's `lin-kv`: read, write, cas, final-read.
    LinKv,
    /// Maelstrom's and Jepsen's `kafka`: send, poll, and the operations of consumers.
    Kafka,
}

impl ModelName {
    /// The names of its operations.
    pub(super) fn functions(self) -> &'static [&'static str] {
        match self {
            Self::Register => &["read", "write", "delete", "scan", "get", "put"],
            Self::CasRegister => &["read", "write", "delete", "cas", "scan", "get", "put"],
            Self::Kv => &["get", "put", "append", "delete", "read", "write"],
            Self::Mutex => &["acquire", "release"],
            Self::Set | Self::Counter => &["add", "read"],
            Self::Bank => &["transfer", "read"],
            Self::Queue => &["enqueue", "dequeue", "drain", "ack"],
            Self::ListAppend | Self::RwRegister => &["txn", "read", "write"],
            Self::Echo => &["echo"],
            Self::UniqueIds => &["generate"],
            Self::Broadcast => &["broadcast", "add", "read", FINAL_READ],
            Self::PnCounter => &["add", "read", FINAL_READ],
            Self::LinKv => &["read", "write", "cas", FINAL_READ],
            Self::Kafka => &[
                "send",
                "poll",
                "final-poll",
                "commit_offsets",
                "list_committed_offsets",
                "txn",
                "assign",
                "subscribe",
                "crash",
                "debug-topic-partitions",
            ],
        }
    }

    /// The guarantees of the Maelstrom workload with this model; empty for other models.
    pub fn promises(self) -> &'static [Promise] {
        match self {
            Self::Echo => &[Promise::Echo],
            Self::UniqueIds => &[Promise::UniqueIds],
            Self::Broadcast => {
                &[Promise::NoLostElement, Promise::AllNodesConverge, Promise::NoInventedElement]
            }
            Self::PnCounter => &[Promise::FinalCount, Promise::PossibleCounts],
            Self::LinKv => &[Promise::TruthfulErrors, Promise::AnswersAgain],
            Self::Kafka => &[Promise::ConsistentLog, Promise::CommittedOffsets],
            _ => &[],
        }
    }

    /// The kind of data whose loss final reads can show.
    pub(super) fn data(self, history: &History) -> Option<Data> {
        match self {
            Self::Set | Self::Broadcast => Some(Data::Set),
            Self::Counter | Self::PnCounter => Some(Data::Counter),
            Self::ListAppend => Some(Data::Lists),
            Self::RwRegister => Some(Data::TxnRegisters),
            Self::Kafka => Some(Data::Logs),
            _ => self.is_of_registers(history).then_some(Data::Registers),
        }
    }

    /// Whether the history is one of registers. Without appends, a key-value store is.
    pub fn is_of_registers(self, history: &History) -> bool {
        match self {
            Self::Register | Self::CasRegister | Self::LinKv => true,
            Self::Kv => !history.has("append"),
            _ => false,
        }
    }
}
