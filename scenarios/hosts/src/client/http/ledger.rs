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

/// Number of blank replies, without any other, that make a mapping doubtful.
const BLANKS_MIN: u64 = 5;
/// The same for a user's workload, which may well ask for things that rarely exist.
const OWN_BLANKS_MIN: u64 = 30;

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

#[derive(Default)]
struct Replies {
    all: u64,
    blank: u64,
    /// The last request with its reply, while there are enough blank ones and no other.
    doubtful: Option<String>,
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

    pub(super) fn note_reply(&self, message: &Message, is_blank: bool, transcript: &str) {
        let mut state = self.0.lock();
        if is_blank && message.function.is_read() && !state.has_written {
            return; // There is nothing to find yet.
        }

        let replies = state.replies.entry(message.function.request_type().to_owned()).or_default();
        replies.all += 1;
        replies.blank += u64::from(is_blank);

        let enough = if message.is_verbatim { OWN_BLANKS_MIN } else { BLANKS_MIN };
        replies.doubtful =
            (replies.blank >= replies.all.max(enough)).then(|| transcript.to_owned());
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

        let what = state.replies.values().filter(|_| is_complete).find_map(|replies| {
            Some(format!(
                "[client.requests] {}, and none of its {} replies had more to show; check its \
                 path, `reply` and `expect`",
                replies.doubtful.as_ref()?,
                replies.all
            ))
        })?;

        // An early fault may be the cause, too. That must not end a search.
        Some(if scenario.faults.is_empty() {
            Failure::BadWorkload { what }
        } else {
            Failure::Broken { what }
        })
    }
}
