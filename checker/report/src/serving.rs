//! Finds the node that has served an operation, from the traffic of its client.
//!
//! A history names the node to which a client is bound. But a client may follow a redirect, ask a
//! Sentinel, or send its writes to a primary.

use std::{collections::BTreeMap, ops::RangeInclusive};

use checker::messages::{Message, Party};

/// The data that each session has sent and was sent, in that order.
pub(crate) struct ClientTraffic<'r>(BTreeMap<u64, Vec<&'r Message>>);

impl<'r> ClientTraffic<'r> {
    pub(crate) fn new(messages: &'r [Message]) -> Self {
        let mut sessions: BTreeMap<u64, Vec<&Message>> = BTreeMap::new();
        for message in messages.iter().filter(|message| !message.control) {
            for party in [&message.from, &message.to] {
                if let Party::Client { client } = party {
                    sessions.entry(*client).or_default().push(message);
                }
            }
        }
        Self(sessions)
    }

    /// The node to which a session has sent the last request of an operation. `None` if that went
    /// to a service, or to several nodes at once. Without a request, it is the node `recorded` in
    /// the history.
    pub(crate) fn serving_node(
        &self,
        session: u64,
        period: RangeInclusive<u64>,
        recorded: Option<u64>,
    ) -> Option<u64> {
        let all = self.0.get(&session).map_or(&[][..], Vec::as_slice);
        let first = all.partition_point(|message| message.sent < Some(*period.start()));
        let during = all[first..].iter().take_while(|message| message.sent < Some(*period.end()));
        let requests: Vec<_> =
            during.filter(|message| message.from == Party::Client { client: session }).collect();
        let Some(last) = requests.last() else { return recorded };

        // Computing takes no virtual time, so a client of a quorum sends to all in one instant.
        let is_alone = requests.iter().all(|other| other.to == last.to || other.sent < last.sent);
        match last.to {
            Party::Node(node) if is_alone => Some(node),
            _ => None,
        }
    }
}
