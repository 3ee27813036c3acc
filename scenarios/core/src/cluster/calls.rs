//! The record of what the hosts have sent, written and logged, reduced to the kinds of their calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Endpoint;
use crate::spec::scenario::{Call, CallKind};

/// Maximum numbers of recorded calls, and of their kinds.
const CALLS_MAX: usize = 200_000;
const KINDS_MAX: usize = 1_000;

/// The calls of a run since its workload began. Its size is bounded.
#[derive(Clone, Debug, Default)]
pub struct Calls {
    /// The calls in their order.
    pub made: Vec<CallRecord>,
    /// The shared copy of each kind.
    kinds: BTreeMap<CallKind, Arc<CallKind>>,
}

/// One call.
#[derive(Clone, Debug)]
pub struct CallRecord {
    /// Time since the workload began.
    pub time: Duration,
    /// The caller.
    pub host: Endpoint,
    /// What it did.
    pub kind: Arc<CallKind>,
}

impl Calls {
    /// Records a call with its message, path or line.
    pub fn push(&mut self, time: Duration, host: Endpoint, call: Call, subject: &str) {
        if !self.is_complete() {
            return;
        }

        // Beyond the limit, new kinds are told apart only by their system call.
        let mut kind = CallKind::of(call, subject);
        if self.kinds.len() >= KINDS_MAX && !self.kinds.contains_key(&kind) {
            kind.pattern.clear();
        }

        let kind = self.kinds.entry(kind).or_insert_with_key(|kind| Arc::new(kind.clone()));
        self.made.push(CallRecord { time, host, kind: kind.clone() });
    }

    /// Whether no call is left out.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.made.len() < CALLS_MAX
    }

    /// The distinct kinds of the calls, sorted.
    pub fn kinds(&self) -> impl Iterator<Item = &CallKind> {
        self.kinds.keys()
    }
}
