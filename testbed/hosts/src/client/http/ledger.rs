//! What the HTTP clients of a run have seen together.
//!
//! If 404 means "the queue is empty", a misspelled path looks like a queue that loses everything.
//! No single reply shows the difference, but a run in which no reply was different does.
//!
//! After a fault, a server that has lost its data may answer anything. Such replies go to the
//! checks, and a second run without faults shows whether the mapping is right. No check can judge a
//! successful reply that lacks its result, so a run with one does not pass.

use std::collections::{BTreeMap, BTreeSet};

use hyper::StatusCode;
use parking_lot::Mutex;
use rand::RngExt as _;
use testbed::run::result::{Failure, Kind};
use testbed::seed::stream;
use testbed::workload::protocol::{Key, Message};
use testbed::workload::{Function, Invocation};

use super::session::Setup;

/// Number of replies, none of which fits, that make a mapping doubtful.
const REPLIES_MIN: u64 = 5;
/// The same for a user's workload, which may well ask for things that rarely exist.
const OWN_REPLIES_MIN: u64 = 30;

#[derive(Default)]
pub(crate) struct Ledger {
    state: Mutex<State>,
    /// The session that sends the requests of `setup` holds this lock meanwhile.
    pub(super) setup: tokio::sync::Mutex<Setup>,
}

#[derive(Default)]
struct State {
    /// Number of operations so far.
    operations: u64,
    /// The first proof that the mapping is wrong.
    mistake: Option<String>,
    has_written: bool,
    /// The operations that have been `ok`.
    working: BTreeSet<String>,
    has_met_fault: bool,
    /// Whether a reply since then has not fitted the mapping.
    has_odd_reply: bool,
    /// The first such reply that has claimed a success, with its request.
    odd_success: Option<String>,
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

/// What a whole run says about the mapping.
#[derive(PartialEq, Eq)]
pub(crate) enum Mapping {
    Fits,
    /// Either it is wrong, or a fault has broken the server.
    Doubtful,
    /// It is wrong, as this sentence says.
    Wrong(String),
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
        let mut state = self.state.lock();
        state.operations += 1;
        let bytes = stream(seed, "uuid", state.operations).random();
        uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
    }

    pub(super) fn note_mistake(&self, why: &str) {
        self.state.lock().mistake.get_or_insert_with(|| why.to_owned());
    }

    pub(crate) fn note_fault(&self) {
        self.state.lock().has_met_fault = true;
    }

    /// Whether a fault may be to blame for a login that does not work.
    pub(super) fn blames_fault(&self) -> bool {
        let mut state = self.state.lock();
        state.has_odd_reply |= state.has_met_fault;
        state.has_met_fault
    }

    /// Whether the server may be to blame for a reply that does not fit the mapping.
    pub(super) fn blames_server(&self, message: &Message, status: StatusCode) -> bool {
        let mut state = self.state.lock();
        state.has_odd_reply |= state.has_met_fault;

        // A key may be missing, or a queue empty. These requests have no such reason for a 404.
        let always_finds = [Function::ADD, Function::WRITE].contains(&message.function)
            || (message.function == Function::READ && message.key == Key::None);
        let has_worked = state.working.contains(message.function.request_type());
        state.has_met_fault || (status == StatusCode::NOT_FOUND && always_finds && has_worked)
    }

    pub(super) fn note_odd_success(&self, transcript: &str) {
        self.state.lock().odd_success.get_or_insert_with(|| transcript.to_owned());
    }

    /// Why the run cannot pass, if a reply may have had damaged data.
    pub(crate) fn unclear_reply(&self) -> Option<Failure> {
        let transcript = self.state.lock().odd_success.clone()?;
        let what = format!(
            "after a fault, {transcript}, which lacks a valid result; either the data is damaged, \
             or the server reports an error as a success; tell such errors apart with `expect`"
        );
        Some(Failure::new(Kind::UnclearReply, what))
    }

    pub(super) fn note_success(&self, invocation: &Invocation) {
        let mut state = self.state.lock();
        state.has_written |= !invocation.is_read();
        state.working.insert(invocation.function.request_type().to_owned());
    }

    pub(super) fn note_reply(&self, message: &Message, evidence: Evidence, transcript: &str) {
        let mut state = self.state.lock();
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

    /// Judges the mapping at the end of a run.
    pub(crate) fn assess(&self, is_complete: bool) -> Mapping {
        let state = self.state.lock();
        if let Some(why) = state.mistake.clone() {
            return Mapping::Wrong(why);
        }

        let mut telling =
            state.replies.values().filter(|replies| is_complete && replies.lacking == 0);
        let doubt = telling.find_map(|Replies { best, transcript, .. }| {
            let advice = match best {
                Evidence::Blank => "check its path, `reply` and `expect`",
                Evidence::Error => "check its body and its headers",
                Evidence::Fits => return None,
            };
            Some(format!("[client.requests] {transcript}, and never anything better; {advice}"))
        });

        match doubt {
            Some(why) if !state.has_met_fault => Mapping::Wrong(why),
            None if !state.has_odd_reply => Mapping::Fits,
            _ => Mapping::Doubtful,
        }
    }
}
