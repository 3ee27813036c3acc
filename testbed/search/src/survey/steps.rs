//! Finds the steps of an application in its traffic.
//!
//! No protocol is parsed. A request is what the side that has connected sends, and its first words
//! tell it from others: `insert into orders`, `LPUSH jobs`, `POST charges`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use testbed::cluster::Endpoint;
use testbed::cluster::messages::Party;
use testbed::cluster::wire::{Transfer, Wire};
use testbed::spec::pattern::Pattern;
use testbed::spec::scenario::{Scenario, Target};

use crate::victims;

/// Number of words that tell two requests apart.
const WORDS_MAX: usize = 4;

/// Maximum number of steps. The most frequent ones are kept.
const STEPS_MAX: usize = 40;

/// Requests that are alike, such as one SQL statement with any values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// The senders: all nodes or one kind of them, a service, or the clients.
    pub from: Target,
    /// The receivers.
    pub to: Target,
    /// `None` if the requests have no words, as under TLS.
    pub request: Option<Pattern>,
    /// Their number in the first run; at least 1.
    pub count: u32,
}

impl Step {
    /// Whether two differ at most in their counts.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        (self.from, self.to, &self.request) == (other.from, other.to, &other.request)
    }
}

/// The distinct requests within some time of a run.
pub(super) fn find(scenario: &Scenario, wire: &Wire, period: &Range<Duration>) -> Vec<Step> {
    if !victims::is_application(scenario) {
        return Vec::new();
    }

    let is_in_period = |sent| period.contains(&Duration::from_nanos(sent));
    let requests = || {
        wire.0.iter().filter(|sent| sent.is_request && sent.message.sent.is_some_and(is_in_period))
    };

    // A word that occurs only once is probably a value.
    let mut occurrences: BTreeMap<&[u8], usize> = BTreeMap::new();
    for Transfer { head, .. } in requests() {
        for word in words(head) {
            *occurrences.entry(&head[word]).or_default() += 1;
        }
    }

    let mut counts: BTreeMap<_, u32> = BTreeMap::new();
    for Transfer { message, head, .. } in requests() {
        // What the members of a service say to each other is not the application's business.
        if let Some(from) = target(scenario, &message.from)
            && let Some(to) = target(scenario, &message.to)
            && to != Target::Clients
            && !victims::is_shipped_service(scenario, from)
            && (from != to || from.is_node())
        {
            let request = pattern(head, |word| occurrences[word] > 1);
            *counts
                .entry((kind(scenario, &message.from).unwrap_or(from), to, request))
                .or_default() += 1;
        }
    }

    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts.truncate(STEPS_MAX);

    let mut steps = Vec::new();
    for ((from, to, request), count) in counts {
        let request = request.and_then(|text| text.try_into().ok());
        steps.push(Step { from, to, request, count });
    }
    steps
}

fn target(scenario: &Scenario, party: &Party) -> Option<Target> {
    Some(match party {
        Party::Node(_) => Target::ALL,
        Party::Client { .. } => Target::Clients,
        Party::Service(name) => {
            scenario.topology().services().find(|host| host.to_string() == *name)?.with_peers()
        }
    })
}

/// The kind of a node, if there are several. A worker may send what a web server does, by other
/// code.
fn kind(scenario: &Scenario, party: &Party) -> Option<Target> {
    let &Party::Node(id) = party else { return None };
    let kinds = scenario.topology().scope().kinds();
    let own = kinds.iter().find(|kind| kind.hosts.contains(&Endpoint::Node(id)))?;
    (kinds.len() > 1).then(|| own.into())
}

/// A regular expression for the first of the usual words of a message, if it has any.
fn pattern(message: &[u8], is_usual: impl Fn(&[u8]) -> bool) -> Option<String> {
    let mut words = words(message);
    words.retain(|word| is_usual(&message[word.clone()]));
    words.truncate(WORDS_MAX);

    let has_lines = message[words.first()?.start..words.last()?.end].contains(&b'\n');
    let flags = if has_lines { "(?s)" } else { "" };
    let words: Vec<_> =
        words.into_iter().map(|word| String::from_utf8_lossy(&message[word])).collect();
    Some(format!("{flags}{}", words.join(".*")))
}

/// The positions of the tokens of a message that are unlikely to be numbers or ids.
fn words(message: &[u8]) -> Vec<Range<usize>> {
    // A record of TLS has letters only by chance.
    if matches!(message, [20..=23, 3, 1..=4, ..]) {
        return Vec::new();
    }

    let mut words = Vec::new();
    let mut start = 0;
    for token in message.split(|byte| !byte.is_ascii_alphanumeric()) {
        // Binary protocols put a length before a text, and its last byte may look like a letter.
        let ends_length = !token.is_empty() && matches!(message[..start], [.., 0, 0, 0..=2]);
        let word = start + usize::from(ends_length)..start + token.len();
        start = word.end + 1;

        let letters = &message[word.clone()];
        if (3..40).contains(&letters.len())
            && letters.iter().all(u8::is_ascii_alphabetic)
            && !letters.iter().all(u8::is_ascii_hexdigit)
        {
            words.push(word);
        }
    }

    // The headers of HTTP are the same in all requests.
    if let Some(version) =
        words.iter().position(|word| message[word.start..].starts_with(b"HTTP/1."))
    {
        words.truncate(version);
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_has_the_words_of_a_request_without_its_values_and_framing() {
        let cases: [(&[u8], _); 6] = [
            (b"Q\0\0\0Hinsert into orders values (7)\0", Some("insert.*into.*orders.*values")),
            (b"\x07\0\0\0\x03COMMIT", Some("COMMIT")),
            (b"*3\r\n$5\r\nLPUSH\r\n$4\r\njobs\r\n$4\r\nbeef\r\n", Some("(?s)LPUSH.*jobs")),
            (b"PUT /prices/k1 HTTP/1.1\r\nHost: n1\r\n\r\n", Some("PUT.*prices")),
            (b"\x17\x03\x03\0\x05quirk", None),
            (b"\0\0\0", None),
        ];
        for (message, wanted) in cases {
            assert_eq!(pattern(message, |_| true).as_deref(), wanted);
        }
    }
}
