//! The traffic of servers, as their network has carried it.
//!
//! Every run in virtual time records it. Its bytes become text only if the run is kept.

mod preview;

use std::collections::BTreeMap;
use std::time::Duration;

use checker::Event;

use self::preview::preview;
use super::messages::{Message, Party};
use crate::name::Name;

/// What the machines of a run have sent to each other since the workload began, in that order.
#[derive(Clone, Debug, Default)]
pub struct Wire(pub Vec<Transfer>);

/// A write to a socket, or an event of a connection.
#[derive(Clone, Debug, Default)]
pub struct Transfer {
    /// Its ends and its fate. Only an event of a connection has a text yet.
    pub message: Message,
    /// The process that has sent it, if its node has several.
    pub process: Option<Name>,
    /// Whether it is data from the side that has opened its TCP connection.
    pub is_request: bool,
    /// Its first bytes.
    pub head: Vec<u8>,
    /// The number of all its bytes.
    pub length: usize,
}

impl Wire {
    /// The times at which clients have sent something to a node or a service.
    pub fn times_of_clients(&self) -> impl Iterator<Item = Duration> {
        let is_client = |party: &Party| matches!(party, Party::Client { .. });
        let messages = self.0.iter().map(|transfer| &transfer.message);
        messages
            .filter(move |message| is_client(&message.from) && !is_client(&message.to))
            .filter_map(|message| message.sent.map(Duration::from_nanos))
    }

    /// The messages, each with a preview of its bytes.
    #[must_use]
    pub fn messages(&self) -> Vec<Message> {
        self.0.iter().map(Transfer::to_message).collect()
    }
}

impl Transfer {
    fn to_message(&self) -> Message {
        let mut message = self.message.clone();
        if !message.control {
            message.text = preview(&self.head, self.length).into();
        }
        if let Some(process) = self.process {
            message.text = format!("[{process}] {}", message.text).into();
        }
        message
    }
}

/// Names the clients as the history does, where the successor of a killed client has a new session.
/// The remainder of a process by `sessions` is the number with which its client has started.
pub(crate) fn rename_clients(messages: &mut [Message], history: &[Event], sessions: u64) {
    let mut events = history.iter().peekable();
    let mut names = BTreeMap::new();

    for message in messages {
        while let Some(event) = events.next_if(|event| Some(event.time) <= message.sent) {
            names.extend(event.session.map(|session| (event.process % sessions, session)));
        }
        for party in [&mut message.from, &mut message.to] {
            if let Party::Client { client } = party {
                *client = *names.get(client).unwrap_or(client);
            }
        }
    }
}
