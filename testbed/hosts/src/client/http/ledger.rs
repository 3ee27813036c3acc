//! What the HTTP clients of a run have seen together.
//!
//! If 404 means "the queue is empty", a misspelled path looks like a queue that loses everything.
//! No single reply shows the difference, but a run in which no reply was different does.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use rand::Rng as _;
use testbed::run::result::Failure;
use testbed::seed::stream;
use testbed::spec::scenario::Scenario;
use testbed::workload::protocol::Message;

/// Number of replies, none of which fits, that make a mapping doubtful.
const REPLIES_MIN: u64 = 5;
/// The same for a user's workload, which may well ask for things that rarely exist.
const OWN_REPLIES_MIN: u64 = 30;

#[derive(Default)]
pub(crate) struct Ledger(Mutex<State>);

#[derive(Default)]
struct State {
    /// Number of operations so far.
    operations: u64,
    /// The first proof that the mapping is wrong.
    mistake: Option<String>,
    has_written: bool,
    /// By the name of the operation.
    replies: BTreeMap<String, Replies>,
}

/// What a reply says about the mapping.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    /// A wrong path or pointer would have given the same.
    Blank,
    /// A wrong body would, and so would a server that a fault has broken.
    Error,
    Fits,
}

struct Replies {
    /// Number of further replies before they count as evidence.
    lacking: u64,
    best: Evidence,
    /// The last request with its reply.
    transcript: String,
}

impl Ledger {
    /// A UUID of version 4 that follows from the seed.
    pub(super) fn next_uuid(&self, seed: u64) -> String {
        let mut state = self.0.lock();
        state.operations += 1;
        let bytes = stream(seed, "uuid", state.operations).random();
        uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
    }

    pub(super) fn note_mistake(&self, why: &str) {
        self.0.lock().mistake.get_or_insert_with(|| why.to_owned());
    }

    pub(super) fn note_write(&self) {
        self.0.lock().has_written = true;
    }

    pub(super) fn note_reply(&self, message: &Message, evidence: Evidence, transcript: &str) {
        let mut state = self.0.lock();
        if evidence == Evidence::Blank && message.function.is_read() && !state.has_written {
            return; // There is nothing to find yet.
        }

        let operation = message.function.request_type().to_owned();
        let replies = state.replies.entry(operation).or_insert(Replies {
            lacking: if message.is_verbatim { OWN_REPLIES_MIN } else { REPLIES_MIN },
            best: evidence,
            transcript: String::new(),
        });
        replies.lacking = replies.lacking.saturating_sub(1);
        replies.best = replies.best.max(evidence);
        transcript.clone_into(&mut replies.transcript);
    }

    /// Why the history of a run says nothing about the system, if the mapping is the reason.
    pub(in crate::client) fn failure(
        &self,
        scenario: &Scenario,
        is_complete: bool,
    ) -> Option<Failure> {
        let state = self.0.lock();
        if let Some(what) = state.mistake.clone() {
            return Some(Failure::BadWorkload { what });
        }

        let has_faults = !scenario.faults.is_empty();
        let mut telling =
            state.replies.values().filter(|replies| is_complete && replies.lacking == 0);
        let what = telling.find_map(|Replies { best, transcript, .. }| {
            let advice = match best {
                Evidence::Blank => "check its path, `reply` and `expect`",
                Evidence::Error => "check its body and its headers",
                Evidence::Fits => return None,
            };
            Some(format!("[client.requests] {transcript}, and never anything better; {advice}"))
        })?;

        // An early fault may be the cause, too. That must not end a search.
        Some(if has_faults { Failure::Broken { what } } else { Failure::BadWorkload { what } })
    }
}
