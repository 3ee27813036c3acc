//! Interprets the lines that a node prints on stdout. An error message continues a sentence that
//! begins with the node's name: it shows the line, and says what to change.

use std::borrow::Cow;
use std::collections::BTreeMap;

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

/// The requests of a client.
#[derive(Default)]
pub(super) struct Requests {
    /// The node that it asks, if it is a session.
    pub(super) node: Option<u64>,
    /// The `msg_id` of the last one.
    pub(super) last: u64,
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
    pub(super) fn parse(node: u64, body: &str) -> Result<Self, String> {
        Ok(Self { node, body: parse_body(body)?, text: shortened(body, SHOWN_MAX) })
    }

    /// The `msg_id` that it answers, which must be that of one of the client's requests.
    pub(super) fn answered(&self, client: u64, requests: &Requests) -> Result<u64, String> {
        let advice = "Set in_reply_to to the msg_id of the request";
        match field(&self.body, "in_reply_to").and_then(Value::as_u64) {
            Some(id) if (1..=requests.last).contains(&id) => Ok(id),
            Some(id) => {
                Err(format!("c{client} has sent no request with the msg_id {id}. {advice}"))
            }
            None => Err(format!("A client accepts only replies. {advice}")),
        }
    }
}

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
fn why_no_message(line: &[u8]) -> String {
    let mut values = serde_json::Deserializer::from_slice(line).into_iter::<serde_json::Value>();
    let why = match (values.next(), values.next()) {
        (Some(Ok(first)), Some(Ok(_))) if first.is_object() => {
            "This line has several messages. End each with a newline, and let only one thread \
             print at a time"
        }
        (Some(Ok(fields)), None) if fields.is_object() => {
            let needed = match ["src", "dest"].into_iter().find(|name| !fields[name].is_string()) {
                Some(name) => format!("a name as `{name}`"),
                None => "an object as `body`".to_owned(),
            };
            &format!("A message needs {needed}. If this is a debug print, write it to stderr")
        }
        (Some(Err(error)), _) if error.is_eof() => {
            "The message is incomplete. Print each message on one line, without indentation"
        }
        _ if line.starts_with(b"{'") => {
            "It is not JSON: strings need double quotes. Use a JSON library, and write debug \
             prints to stderr"
        }
        _ => {
            "It is not JSON. If this is a debug print, write it to stderr: stdout is only for \
             messages"
        }
    };
    why.to_owned()
}

/// Shows a line together with what is wrong with it.
pub(super) fn complaint(line: &[u8], why: &str) -> String {
    let shown = shortened(String::from_utf8_lossy(line).trim_end(), SHOWN_MAX);
    format!("has printed this on stdout:\n  {shown}\n{why}")
}

/// Interprets a line of a node. An error is a reason for a [`complaint`].
pub(super) fn interpret<'l>(
    node: u64,
    line: &'l [u8],
    scenario: &Scenario,
    clients: &BTreeMap<u64, Requests>,
) -> Result<Message<'l>, String> {
    // Serde would also accept an array of three elements.
    let is_object = line.trim_ascii_start().starts_with(b"{");
    let envelope = serde_json::from_slice::<Envelope<'_>>(line)
        .ok()
        .filter(|envelope| is_object && envelope.body.get().starts_with('{'))
        .ok_or_else(|| why_no_message(line))?;
    let body = envelope.body.get();

    let known = |name: &str| {
        Address::parse(name).filter(|address| match address {
            Address::Node(id) => scenario.nodes().contains(id),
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
        (Some(Address::Client(_)), _) => {
            return Err(format!("Its src must be n{node}. In a reply, swap src and dest"));
        }
        _ => return Err(format!("Its src must be n{node}, the node_id that it received in init")),
    };

    match dest {
        None if envelope.dest == RUNNER => report(&parse_body(body)?),
        None => Err(why_no_dest(scenario)),
        Some(Address::Client(client)) => Ok(Message::ToClient { client, body }),
        Some(Address::Service(_)) if scenario.parameter("services") == Some(&false.into()) => {
            Err("This scenario has no services. The nodes must keep the data themselves".into())
        }
        Some(dest) => Ok(Message::ToServer(Packet { from, src, dest, body: body.into() })),
    }
}

fn parse_body(body: &str) -> Result<Value, String> {
    json::parse(body).map_err(|error| format!("Its body is invalid: {error}"))
}

fn report(body: &Value) -> Result<Message<'static>, String> {
    match field(body, "type").and_then(Value::as_str) {
        Some("leader") => Ok(Message::Leader { term: field(body, "term").and_then(Value::as_u64) }),
        Some("follower") => Ok(Message::Follower),
        _ => Err(format!("A message to {RUNNER} has the type leader or follower")),
    }
}

fn why_no_dest(scenario: &Scenario) -> String {
    let nodes = match scenario.nodes().into_inner() {
        (first, last) if first == last => format!("The only node is n{first}"),
        (first, last) => format!("The nodes are n{first} to n{last}"),
    };
    let services = services::NAMES.join(", ");
    format!(
        "There is no such dest. {nodes}, as in node_ids of init, and the services are {services}"
    )
}
