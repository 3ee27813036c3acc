//! A workload that the user writes in Rust.
//!
//! The thread of a run in virtual time has its own table of file descriptors, in which a `File` of
//! another thread would name the wrong file. So no code of the user runs there, not even `clone` or
//! `drop`: each call goes to a thread with the ordinary table, and only plain data comes back. The
//! run waits for the reply, so its order of events still depends only on the seed.

mod remote;

use std::sync::Arc;

use checker::{History, Verdict};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use self::remote::Remote;
use super::check::{Check, Checker, Claims, FREE_NAME};
use super::protocol::Message;
use super::settings::ClientCapabilities;
use super::{Completion, Definition, Generator, Invocation, Shared};
use crate::name::Name;

/// The operations of the clients, and the checks of their history.
///
/// Each run gets a clone, which serves all its clients. A seed repeats a run if the operations
/// depend only on the arguments of the calls so far.
pub trait Workload: Clone + Send + 'static {
    /// Name in reports.
    fn name(&self) -> &str;

    /// The requests that it may send, with their replies.
    fn messages(&self) -> Vec<Message>;

    /// An operation that succeeds once a new cluster is ready. That use is not in the history.
    fn readiness(&self) -> Invocation;

    /// Generates the next operation of a client. Clients are numbered from 0.
    fn next(&mut self, client: u64, rng: &mut StdRng) -> Invocation;

    /// Learns from the result of a client's operation.
    fn observe(&mut self, _client: u64, _invocation: &Invocation, _completion: &Completion) {}

    /// The reads that show all data of one node, once all faults have healed. If there are none,
    /// each node gets the operation of [`readiness`](Self::readiness).
    fn final_reads(&mut self) -> Vec<Invocation> {
        Vec::new()
    }

    /// The checks that every history must pass; at least one.
    fn checks(&self) -> Vec<HistoryCheck>;
}

/// A named check of a [`Workload`].
#[derive(Clone)]
pub struct HistoryCheck {
    name: Check,
    decide: Arc<dyn Fn(&History) -> Verdict + Send + Sync>,
}

impl HistoryCheck {
    /// A check that is any function of the history.
    ///
    /// # Panics
    /// Unless the name is a word of at most 40 letters, digits and `_` that no built-in check has.
    pub fn new(name: &str, decide: impl Fn(&History) -> Verdict + Send + Sync + 'static) -> Self {
        assert!(Check::is_free_name(name), "the name of the check {name:?} must be {FREE_NAME}");
        Self { name: Check(Name::new(name)), decide: Arc::new(decide) }
    }
}

/// A user's workload, as a run may call it from any thread.
pub(super) struct InRust<W> {
    name: String,
    messages: Vec<Message>,
    ready: Invocation,
    checks: Vec<(Check, Arc<Remote<HistoryCheck>>)>,
    /// The workload of which each run gets a clone.
    original: Remote<W>,
}

impl<W: Workload> InRust<W> {
    pub(super) fn new(workload: W) -> Self {
        let checks = workload.checks();
        assert!(!checks.is_empty(), "the workload has no check, so no run could fail");
        for (index, HistoryCheck { name, .. }) in checks.iter().enumerate() {
            let is_new = checks[..index].iter().all(|earlier| earlier.name != *name);
            assert!(is_new, "the workload has two checks with the name {name}");
        }

        let checks = checks.into_iter().map(|check| (check.name, Arc::new(Remote::new(check))));
        Self {
            name: workload.name().to_owned(),
            messages: workload.messages(),
            ready: workload.readiness(),
            checks: checks.collect(),
            original: Remote::new(workload),
        }
    }
}

impl<W: Workload> Definition for InRust<W> {
    fn name(&self) -> &str {
        &self.name
    }

    fn summary(&self) -> &'static str {
        "Send the requests that a test in Rust chooses"
    }

    fn messages(&self) -> &[Message] {
        &self.messages
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        self.ready.clone()
    }

    fn generator(&self, shared: Arc<Shared>, _: bool) -> Box<dyn Generator> {
        let workload = shared.with(|of_run: &mut Option<Arc<Remote<W>>>| {
            of_run.get_or_insert_with(|| Arc::new(self.original.duplicate())).clone()
        });
        Box::new(RustGenerator {
            workload,
            client: shared.next_client(),
            ready: self.ready.clone(),
        })
    }

    fn has_final_reads(&self) -> bool {
        true
    }

    fn checks(&self, _: &Claims) -> Vec<Checker> {
        let mut checkers = Vec::new();
        for (name, check) in self.checks.clone() {
            checkers.push(Checker::new(name, move |recorded| {
                // With a thread for each history, runs do not wait for each other's checks.
                let history = recorded.history.clone();
                Ok(check.duplicate().call(move |check| (check.decide)(&history)))
            }));
        }
        checkers
    }

    fn check_names(&self) -> Vec<Check> {
        self.checks.iter().map(|(name, _)| *name).collect()
    }
}

/// Asks the workload of a run for the operations of one client.
struct RustGenerator<W> {
    workload: Arc<Remote<W>>,
    client: u64,
    ready: Invocation,
}

impl<W: Workload> Generator for RustGenerator<W> {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        let client = self.client;

        // The workload's thread needs the stream by value, so another one stands in meanwhile.
        let mut lent = std::mem::replace(rng, StdRng::from_seed([0; 32]));
        let (invocation, advanced) =
            self.workload.call(move |workload| (workload.next(client, &mut lent), lent));

        *rng = advanced;
        invocation
    }

    fn observe(&mut self, invocation: &Invocation, completion: &Completion) {
        let client = self.client;
        let invocation = invocation.clone();
        let completion = completion.clone();
        self.workload.call(move |workload| workload.observe(client, &invocation, &completion));
    }

    fn final_reads(&mut self, _: &[String]) -> Vec<Invocation> {
        // Each node must show that it answers again.
        let reads = self.workload.call(W::final_reads);
        if reads.is_empty() { vec![self.ready.clone()] } else { reads }
    }
}
