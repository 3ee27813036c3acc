//! Interprets the lines that a node prints on stdout. An error message continues a sentence that
//! begins with the node's name: it shows the line, and says what to change.

use std::borrow::Cow;

use checker::Value;
use checker::text::shortened;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::network::Address;
use super::scheduler::{Packet, Scheduler};
use super::{json, services};
use testbed::workload::protocol::field;

/// The name to which a node reports its role.
const RUNNER: &str = "splitbrain";

/// Maximum number of characters of a line in an error.
const SHOWN_MAX: usize = 300;

/// Maximum bytes of all replies to clients. The history keeps them in memory.
const REPLY_BYTES_MAX: usize = 1 << 30;

/// The reply to the request of a client.
pub(super) struct Reply {
    /// The node that has printed it.
    pub(super) node: u64,
    pub(super) body: Value,
    /// The body as it was printed.
    pub(super) text: String,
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
    match (values.next(), values.next()) {
        (Some(Ok(first)), Some(Ok(_))) if first.is_object() => {
            "This line has several messages. End each with a newline, and let only one thread \
             print at a time".into()
        }
        (Some(Ok(fields)), None) if fields.is_object() => {
            let mut names = ["src", "dest"].into_iter();
            let wrong = names.find(|it| !fields[it].is_string()).map_or("an object as `body`".into(), |it| format!("a name as `{it}`"));
            format!("A message needs {wrong}. If this is a debug print, write it to stderr")
        }
        (Some(Err(error)), _) if error.is_eof() => "The message is incomplete. Print each message on one line, without indentation".into(),
        _ if line.starts_with(b"{'") => "It is not JSON: strings need double quotes. Use a JSON library, and write debug \
             prints to stderr".into(),
        _ => "It is not JSON. If this is a debug print, write it to stderr: stdout is only for messages".into(),
    }
}

impl Scheduler {
    /// Handles a line of a node.
    pub(super) fn route(&mut self, id: u64, line: &[u8]) -> Result<(), String> {
        if line.trim_ascii().is_empty() {
            return Ok(());
        }
        let envelope = serde_json::from_slice::<Envelope<'_>>(line).ok();
        let envelope = envelope.filter(|it| {
            it.body.get().starts_with('{') && line.trim_ascii_start().starts_with(b"{")
        });
        envelope
            .ok_or_else(|| why_no_message(line))
            .and_then(|it| self.route_message(id, &it))
            .map_err(|why| {
                format!(
                    "has printed this on stdout:\n  {}\n{why}",
                    shortened(String::from_utf8_lossy(line).trim_end(), SHOWN_MAX)
                )
            })
    }

    fn route_message(&mut self, id: u64, envelope: &Envelope<'_>) -> Result<(), String> {
        let known = |name: &str| {
            Address::parse(name).filter(|address| match address {
                Address::Node(id) => self.nodes.contains_key(id),
                Address::Client(id) => self.clients.contains_key(id),
                Address::Service(_) => true,
            })
        };
        let (from, src, dest, body) =
            (Address::Node(id), known(&envelope.src), known(&envelope.dest), envelope.body.get());
        let parsed = || json::parse(body).map_err(|error| format!("Its body is invalid: {error}"));
        let src = match (src, dest) {
            (Some(src), _) if src == from => src,
            // A node may pass the request of a client on as it is, and answer for the node that was
            // asked.
            (Some(src @ Address::Client(_)), Some(dest @ Address::Node(_))) if dest != from => src,
            (Some(Address::Node(asked)), Some(Address::Client(client)))
                if self.clients[&client].node == Some(asked) =>
            {
                from
            }
            (Some(Address::Client(_)), _) => {
                return Err(format!("Its src must be n{id}. In a reply, swap src and dest"));
            }
            _ => {
                return Err(format!("Its src must be n{id}, the node_id that it received in init"));
            }
        };
        match dest {
            None if envelope.dest == RUNNER => self.take_report(id, &parsed()?),
            None => {
                let nodes = match self.scenario.nodes().into_inner() {
                    (first, last) if first == last => format!("The only node is n{first}"),
                    (first, last) => format!("The nodes are n{first} to n{last}"),
                };
                let services = services::NAMES.join(", ");
                Err(format!(
                    "There is no such dest. {nodes}, as in node_ids of init, and the services are {services}"
                ))
            }
            Some(dest @ Address::Client(client)) => {
                for (is_logged, what) in
                    [(self.backend.log.sent, "sent"), (self.backend.log.received, "received")]
                {
                    if is_logged {
                        self.log(format_args!("{what} {src} -> {dest}: {body}"));
                    }
                }
                self.reply_bytes += body.len();
                if self.reply_bytes > REPLY_BYTES_MAX {
                    return Err(
                        "The replies to clients exceed 1 GiB in total. Look for a list that grows \
                         without bound"
                            .to_owned(),
                    );
                }
                if self.network.link(from, dest).is_cut {
                    return Ok(());
                }
                self.take_reply(
                    client,
                    Reply { node: id, body: parsed()?, text: shortened(body, SHOWN_MAX) },
                )
            }
            Some(Address::Service(_))
                if self.scenario.parameter("services") == Some(&false.into()) =>
            {
                Err("This scenario has no services. The nodes must keep the data themselves".into())
            }
            Some(dest) => {
                self.send(Packet { from, src, dest, body: body.into() });
                if let Some(running) =
                    self.node(id).process.as_mut().filter(|_| matches!(dest, Address::Node(_)))
                {
                    running.has_spoken = true;
                }
                Ok(())
            }
        }
    }

    /// A late reply, and a second one, are dropped.
    fn take_reply(&mut self, client: u64, reply: Reply) -> Result<(), String> {
        let requests = self.clients.get_mut(&client).expect("the client exists");
        let answered = field(&reply.body, "in_reply_to").and_then(Value::as_u64);
        let answered = answered
            .ok_or("A client accepts only replies. Set in_reply_to to the msg_id of the request")?;
        if !(1..=requests.last).contains(&answered) {
            return Err(format!(
                "c{client} has sent no request with the msg_id {answered}. Set in_reply_to to the msg_id of the request"
            ));
        }
        if requests.node.is_some() {
            if let Some(waiting) = requests.reply.take_if(|_| answered == requests.last) {
                let _ = waiting.send(reply); // The client may have given up.
            }
            return Ok(());
        }
        let id = reply.node;
        let Some(running) = &mut self.node(id).process else { return Ok(()) };
        let Some(request) = running.setup.pop_front_if(|it| it["msg_id"] == answered) else {
            return Ok(());
        };
        let kind = request["type"].as_str().unwrap_or_default();
        if field(&reply.body, "type").and_then(Value::as_str) != Some(&format!("{kind}_ok")) {
            return Err(format!("The reply to {kind} must have the type {kind}_ok"));
        }
        self.set_up(id);
        Ok(())
    }

    fn take_report(&mut self, id: u64, body: &Value) -> Result<(), String> {
        let term = field(body, "term").and_then(Value::as_u64);
        match field(body, "type").and_then(Value::as_str) {
            Some("leader") => {
                let known = &mut self.leaders[self.group_of(id)];
                if term.is_none_or(|term| term >= known.1) {
                    *known = (Some(id), term.unwrap_or(known.1));
                }
                if self.node(id).claim.replace(term) != Some(term) {
                    self.elected = self.now;
                    self.note(id, "leader", term);
                }
            }
            Some("follower") => self.step_down(id),
            _ => return Err(format!("A message to {RUNNER} has the type leader or follower")),
        }
        Ok(())
    }

    pub(super) fn step_down(&mut self, id: u64) {
        self.leaders[self.group_of(id)].0.take_if(|it| *it == id);
        if self.node(id).claim.take().is_some() {
            self.note(id, "follower", None);
        }
    }
}
