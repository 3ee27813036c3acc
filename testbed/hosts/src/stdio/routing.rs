//! Interprets the lines that a node prints on stdout, and says what to change in a wrong one.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use checker::Value;
use checker::text::shortened;
use serde::Deserialize;
use serde_json::value::RawValue;
use testbed::spec::scenario::Scenario;
use testbed::workload::protocol::field;
use tokio::sync::oneshot;

use super::network::{Address, Packet};
use super::{json, services};

/// The name to which a node reports its role.
const RUNNER: &str = "splitbrain";

/// Maximum number of characters of a line in an error.
const SHOWN_MAX: usize = 300;

/// The meaning of a line.
pub(super) enum Message<'l> {
    /// The node reports that it leads.
    Leader { term: Option<u64> },
    /// The node reports that it does not lead.
    Follower,
    /// A reply, which takes no time.
    ToClient { client: u64, body: &'l str },
    /// A message to a node or a service.
    ToServer(Packet),
}

/// What is wrong with a line. The message follows the line itself.
#[derive(Debug, thiserror::Error)]
pub(super) enum LineError {
    #[error(
        "It is not JSON. If this is a debug print, write it to stderr: stdout is only for messages"
    )]
    NotJson,
    #[error(
        "It is not JSON: strings need double quotes. Use a JSON library, and write debug prints \
         to stderr"
    )]
    SingleQuotes,
    #[error("The message is incomplete. Print each message on one line, without indentation")]
    Incomplete,
    #[error(
        "This line has several messages. End each with a newline, and let only one thread print \
         at a time"
    )]
    SeveralMessages,
    #[error("A message needs a name as `{field}`. If this is a debug print, write it to stderr")]
    NoName { field: &'static str },
    #[error("A message needs an object as `body`. If this is a debug print, write it to stderr")]
    NoBody,
    #[error("Its body is invalid: {0}")]
    InvalidBody(serde_json::Error),

    #[error("Its src must be n{node}, the node_id that it received in init")]
    WrongSrc { node: u64 },
    #[error("Its src must be n{node}. In a reply, swap src and dest")]
    SrcIsClient { node: u64 },
    #[error(
        "There is no such dest. {}, as in node_ids of init, and the services are {}",
        describe_nodes(.nodes),
        services::NAMES.join(", ")
    )]
    NoSuchDest { nodes: RangeInclusive<u64> },
    #[error("This scenario has no services. The nodes must keep the data themselves")]
    NoServices,
    #[error("A message to {RUNNER} has the type leader or follower")]
    UnknownRole,

    #[error("A client accepts only replies. Set in_reply_to to the msg_id of the request")]
    NotAReply,
    #[error(
        "c{client} has sent no request with the msg_id {msg_id}. Set in_reply_to to the msg_id of \
         the request"
    )]
    NoSuchRequest { client: u64, msg_id: u64 },
    #[error("The reply to {request} must have the type {request}_ok")]
    SetupRefused { request: String },
    #[error(
        "The replies to clients exceed 1 GiB in total. Look for a list that grows without bound"
    )]
    RepliesTooLarge,
}

/// The requests of a client.
#[derive(Default)]
pub(super) struct Requests {
    /// The node that it asks, if it is a session.
    pub(super) node: Option<u64>,
    /// The `msg_id` of the last one.
    pub(super) last: u64,
    /// Gets the reply to the last one.
    pub(super) reply: Option<oneshot::Sender<Reply>>,
}

/// The reply to the request of a client.
pub(super) struct Reply {
    /// The node that has printed it.
    pub(super) node: u64,
    pub(super) body: Value,
    /// The body as it was printed.
    pub(super) text: String,
}

impl Reply {
    pub(super) fn parse(node: u64, body: &str) -> Result<Self, LineError> {
        Ok(Self { node, body: parse_body(body)?, text: shortened(body, SHOWN_MAX) })
    }

    /// The `msg_id` that it answers, which must be that of one of the client's requests.
    pub(super) fn answered(&self, client: u64, requests: &Requests) -> Result<u64, LineError> {
        match field(&self.body, "in_reply_to").and_then(Value::as_u64) {
            Some(id) if (1..=requests.last).contains(&id) => Ok(id),
            Some(msg_id) => Err(LineError::NoSuchRequest { client, msg_id }),
            None => Err(LineError::NotAReply),
        }
    }
}

/// A message, with its body as the node has printed it.
#[derive(Deserialize)]
struct Envelope<'l> {
    #[serde(borrow)]
    src: Cow<'l, str>,
    #[serde(borrow)]
    dest: Cow<'l, str>,
    #[serde(borrow)]
    body: &'l RawValue,
}

/// What is wrong with a line that is not an envelope.
fn why_no_message(line: &[u8]) -> LineError {
    let mut values = serde_json::Deserializer::from_slice(line).into_iter::<serde_json::Value>();
    match (values.next(), values.next()) {
        (Some(Ok(first)), Some(Ok(_))) if first.is_object() => LineError::SeveralMessages,
        (Some(Ok(fields)), None) if fields.is_object() => {
            match ["src", "dest"].into_iter().find(|name| !fields[name].is_string()) {
                Some(field) => LineError::NoName { field },
                None => LineError::NoBody,
            }
        }
        (Some(Err(error)), _) if error.is_eof() => LineError::Incomplete,
        _ if line.starts_with(b"{'") => LineError::SingleQuotes,
        _ => LineError::NotJson,
    }
}

/// The beginning of a line, for an error.
pub(super) fn shown(line: &[u8]) -> String {
    shortened(String::from_utf8_lossy(line).trim_end(), SHOWN_MAX)
}

/// Interprets a line of a node.
pub(super) fn interpret<'l>(
    node: u64,
    line: &'l [u8],
    scenario: &Scenario,
    clients: &BTreeMap<u64, Requests>,
) -> Result<Message<'l>, LineError> {
    // Serde would also accept an array of three elements.
    let is_object = line.trim_ascii_start().starts_with(b"{");
    let envelope = serde_json::from_slice::<Envelope<'_>>(line)
        .ok()
        .filter(|envelope| is_object && envelope.body.get().starts_with('{'))
        .ok_or_else(|| why_no_message(line))?;
    let body = envelope.body.get();

    let known = |name: &str| {
        Address::parse(name).filter(|address| match address {
            Address::Node(id) => scenario.topology().nodes().contains(id),
            Address::Client(id) => clients.contains_key(id),
            Address::Service(_) => true,
        })
    };

    let from = Address::Node(node);
    let dest = known(&envelope.dest);
    let src = match (known(&envelope.src), dest) {
        (Some(src), _) if src == from => src,
        // A node may pass the request of a client on as it is, and answer for the node that was
        // asked.
        (Some(src @ Address::Client(_)), Some(dest @ Address::Node(_))) if dest != from => src,
        (Some(Address::Node(asked)), Some(Address::Client(client)))
            if clients[&client].node == Some(asked) =>
        {
            from
        }
        (Some(Address::Client(_)), _) => return Err(LineError::SrcIsClient { node }),
        _ => return Err(LineError::WrongSrc { node }),
    };

    match dest {
        None if envelope.dest == RUNNER => report(&parse_body(body)?),
        None => Err(LineError::NoSuchDest { nodes: scenario.topology().nodes() }),
        Some(Address::Client(client)) => Ok(Message::ToClient { client, body }),
        Some(Address::Service(_))
            if scenario.topology().parameter("services") == Some(&false.into()) =>
        {
            Err(LineError::NoServices)
        }
        Some(dest) => {
            Ok(Message::ToServer(Packet { from, src, dest, body: body.into(), number: 0 }))
        }
    }
}

fn parse_body(body: &str) -> Result<Value, LineError> {
    json::parse(body).map_err(LineError::InvalidBody)
}

/// Interprets a message in which a node reports its role.
fn report(body: &Value) -> Result<Message<'static>, LineError> {
    match field(body, "type").and_then(Value::as_str) {
        Some("leader") => Ok(Message::Leader { term: field(body, "term").and_then(Value::as_u64) }),
        Some("follower") => Ok(Message::Follower),
        _ => Err(LineError::UnknownRole),
    }
}

fn describe_nodes(nodes: &RangeInclusive<u64>) -> String {
    if nodes.start() == nodes.end() {
        format!("The only node is n{}", nodes.start())
    } else {
        format!("The nodes are n{} to n{}", nodes.start(), nodes.end())
    }
}
