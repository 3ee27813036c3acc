//! Messages between the nodes of a run, for the diagram of its report.

use std::collections::BTreeMap;

pub use checker::messages::{Loss, Message, Party, Printed};

fn is_same(one: &Message, other: &Message) -> bool {
    (one.epoch, one.entries, &one.text) == (other.epoch, other.entries, &other.text)
}

/// Combines what senders and receivers recorded, in the order of their times. Leaves out heartbeats
/// that arrive, and messages that repeat the last one on their link.
#[must_use]
pub fn pair(recorded: &[Message], heartbeat: Option<&str>) -> Vec<Message> {
    let mut messages: Vec<Message> = Vec::new();
    // Indexes of the messages that have not arrived, by link.
    let mut in_flight: BTreeMap<(&Party, &Party), Vec<usize>> = BTreeMap::new();
    for one in recorded {
        let in_flight = in_flight.entry((&one.from, &one.to)).or_default();
        if one.received.is_some() {
            // Of equal messages, earlier ones are more likely to be lost.
            let mut newest_first = in_flight.iter().enumerate().rev();
            let sent = newest_first.find(|(_, index)| is_same(&messages[**index], one));
            if let Some(place) = sent.map(|(place, _)| place) {
                messages[in_flight.remove(place)].received = one.received;
            }
        } else {
            in_flight.push(messages.len());
            messages.push(one.clone());
        }
    }
    let mut last: BTreeMap<(Party, Party), Message> = BTreeMap::new();
    messages.retain(|message| {
        let has_arrived = message.received.is_some();
        let is_heartbeat = Some(&*message.text) == heartbeat;
        if is_heartbeat && has_arrived {
            return false;
        }
        let last = last.insert((message.from.clone(), message.to.clone()), message.clone());
        last.is_none_or(|last| last.text != message.text || last.received.is_some() != has_arrived)
    });
    messages
}

#[cfg(test)]
mod tests {

    use super::*;

    fn recorded(sent: Option<u64>, received: Option<u64>, upto: u64) -> Message {
        let text = format!("Prepared {upto}").into();
        let (from, to, entries) = (Party::Node(1), Party::Node(2), Some((1, upto)));
        Message { sent, received, from, to, epoch: 2, text, entries, ..Message::default() }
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
        let times: Vec<_> = paired.iter().map(|it| (it.sent, it.received)).collect();
        assert_eq!(times, [(Some(1), Some(5)), (Some(3), None)]);
        assert_eq!(paired[0].text, "Prepared 7");
    }
}
