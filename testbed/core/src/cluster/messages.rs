//! Messages between the nodes of a run, for the diagram of its report.

use std::collections::BTreeMap;

pub use checker::messages::{LogLine, Loss, Message, Party};

/// Combines what senders and receivers recorded, in the order of their times. Leaves out heartbeats
/// that arrive, and messages that repeat the last one on their link.
#[must_use]
pub fn pair(recorded: &[Message], heartbeat: Option<&str>) -> Vec<Message> {
    let mut messages = with_arrivals(recorded);

    let mut last_on_link: BTreeMap<(Party, Party), Message> = BTreeMap::new();
    messages.retain(|message| {
        let has_arrived = message.received.is_some();
        let is_heartbeat = Some(&*message.text) == heartbeat;
        if is_heartbeat && has_arrived {
            return false;
        }

        let link = (message.from.clone(), message.to.clone());
        let last = last_on_link.insert(link, message.clone());
        last.is_none_or(|last| last.text != message.text || last.received.is_some() != has_arrived)
    });
    messages
}

/// The records of the senders, each with the time of the matching record of its receiver.
fn with_arrivals(recorded: &[Message]) -> Vec<Message> {
    let mut messages: Vec<Message> = Vec::new();
    // Indexes of the messages that have not arrived, by link.
    let mut in_flight: BTreeMap<(&Party, &Party), Vec<usize>> = BTreeMap::new();

    for record in recorded {
        let on_link = in_flight.entry((&record.from, &record.to)).or_default();
        if record.received.is_none() {
            on_link.push(messages.len());
            messages.push(record.clone());
            continue;
        }

        // Of equal messages, earlier ones are more likely to be lost.
        if let Some(newest) = on_link.iter().rposition(|&sent| is_same(&messages[sent], record)) {
            messages[on_link.remove(newest)].received = record.received;
        }
    }
    messages
}

fn is_same(one: &Message, other: &Message) -> bool {
    one.epoch == other.epoch && one.entries == other.entries && one.text == other.text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recorded(sent: Option<u64>, received: Option<u64>, upto: u64) -> Message {
        Message {
            sent,
            received,
            from: Party::Node(1),
            to: Party::Node(2),
            epoch: 2,
            text: format!("Prepared {upto}").into(),
            entries: Some((1, upto)),
            ..Message::default()
        }
    }

    #[test]
    fn messages_are_paired_repeated_ones_skipped_and_lost_ones_kept() {
        let all = [
            recorded(Some(1), None, 7),
            recorded(Some(2), None, 7),
            recorded(Some(3), None, 8),
            recorded(None, Some(4), 7),
            recorded(None, Some(5), 7),
        ];

        let paired = pair(&all, None);
        let times: Vec<_> = paired.iter().map(|message| (message.sent, message.received)).collect();
        assert_eq!(times, [(Some(1), Some(5)), (Some(3), None)]);
        assert_eq!(paired[0].text, "Prepared 7");
    }
}
