//! What the nodes of a run sent and printed: `messages.jsonl` and `stderr.jsonl`, which `FORMAT.md`
//! describes. No guarantee needs them. A report shows those around a violation.

use std::{borrow::Cow, fmt};

use serde::{Deserialize, Serialize};

/// A message between nodes, services or clients.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Message {
    /// Time in nanoseconds at which it was sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent: Option<u64>,
    /// Time of its arrival.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub received: Option<u64>,
    /// The sender.
    pub from: Party,
    /// The receiver.
    pub to: Party,
    /// The epoch or term of the sender.
    #[serde(default, skip_serializing_if = "is_default")]
    pub epoch: u64,
    /// Its content in a few words, or its body as JSON.
    pub text: Cow<'static, str>,
    /// First and last offset of the log entries that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entries: Option<(u64, u64)>,
    /// The fault that dropped it, if that is known. If it has arrived nevertheless, TCP has sent
    /// it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<Loss>,
    /// Whether it only opens, refuses or resets a connection.
    #[serde(default, skip_serializing_if = "is_default")]
    pub control: bool,
    /// Whether it carries the value that a violation is about.
    #[serde(default, skip_serializing_if = "is_default")]
    pub evidence: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Sender or receiver of a message.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Party {
    /// The node with this id.
    Node(u64),
    /// The service of this name.
    Service(Cow<'static, str>),
    /// A client of the workload.
    Client {
        /// Its session.
        client: u64,
    },
}

/// Reason why a message did not arrive.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Loss {
    /// Its link was cut.
    Partition,
    /// Its link loses a share of the messages.
    Network,
    /// Its receiver was down.
    Down,
}

/// A line of a log: of a server's output, or of the stderr of a node on pipes.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct LogLine {
    /// Time in nanoseconds since the workload began; 0 for an earlier line.
    pub time: u64,
    /// For an earlier line, the nanoseconds until the workload began.
    #[serde(default, skip_serializing_if = "is_default")]
    pub before: u64,
    /// The node; 0 for a service or a client, whose `source` names its host.
    pub node: u64,
    /// Name of the process, if the node is a server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The line, without its end.
    pub text: String,
}

impl LogLine {
    /// The node and the process that have printed the line, such as `n1 sentinel`.
    #[must_use]
    pub fn origin(&self) -> String {
        match (self.node, &self.source) {
            (node, None) => format!("n{node}"),
            (0, Some(source)) => source.clone(),
            (node, Some(source)) => format!("n{node} {source}"),
        }
    }
}

impl Message {
    /// Makes the times relative to a new origin, in nanoseconds. Returns `None` if the message is
    /// older than that.
    #[must_use]
    pub fn since(self, origin: u64) -> Option<Self> {
        if self.sent.or(self.received)? < origin {
            return None;
        }

        let shifted = |time: u64| time.saturating_sub(origin);
        Some(Self { sent: self.sent.map(shifted), received: self.received.map(shifted), ..self })
    }

    /// Whether a node is the sender or the receiver.
    pub fn involves(&self, node: u64) -> bool {
        self.from == Party::Node(node) || self.to == Party::Node(node)
    }
}

impl Default for Party {
    fn default() -> Self {
        Self::Node(0)
    }
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "n{id}"),
            Self::Service(name) => f.write_str(name),
            Self::Client { client } => write!(f, "client {client}"),
        }
    }
}

/// Continues "it was lost".
impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Partition => "in a partition",
            Self::Network => "on a lossy link",
            Self::Down => "while its receiver was down",
        })
    }
}
