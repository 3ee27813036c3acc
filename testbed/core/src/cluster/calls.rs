//! The record of what the hosts have sent, written and logged, reduced to the kinds of their calls.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::Endpoint;
use serde::{Deserialize, Serialize};

use crate::spec::scenario::{Call, CallKind};

/// Maximum numbers of recorded calls, and of their kinds.
const CALLS_MAX: usize = 200_000;
const KINDS_MAX: usize = 1_000;

/// How often each host has made each kind of call on its files.
pub type Writes = BTreeMap<Endpoint, BTreeMap<Arc<CallKind>, usize>>;

/// The calls of a run. Its size is bounded.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Calls {
    /// The calls since the workload began, in their order.
    pub made: Vec<CallRecord>,
    /// The calls of the first start. Their times count from there.
    #[serde(skip)]
    pub of_start_up: Vec<CallRecord>,
    /// The shared copy of each kind.
    #[serde(skip)]
    kinds: BTreeMap<CallKind, Arc<CallKind>>,
    /// The time of each host's last call on a file beyond the limit.
    #[serde(skip)]
    last_writes: BTreeMap<Endpoint, Duration>,
}

/// One call.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CallRecord {
    /// Time since the workload began.
    pub time: Duration,
    /// The caller.
    pub host: Endpoint,
    /// What it did.
    pub kind: Arc<CallKind>,
    /// As in [`SeenCall`].
    pub is_resize: bool,
}

/// A call as a backend sees it.
#[derive(Clone, Copy, Debug)]
pub struct SeenCall<'a> {
    /// The call.
    pub call: Call,
    /// Its message, path or line.
    pub subject: &'a str,
    /// Whether it is a write that changes only the size of its file.
    pub is_resize: bool,
}

impl<'a> SeenCall<'a> {
    /// A line of a log.
    #[must_use]
    pub fn line(subject: &'a str) -> Self {
        Self { call: Call::Log, subject, is_resize: false }
    }
}

impl Calls {
    /// Notes that the workload begins. All calls so far belong to the start-up.
    pub fn begin_workload(&mut self) {
        *self = Self { of_start_up: std::mem::take(&mut self.made), ..Self::default() };
    }

    /// Records a call.
    pub fn push(&mut self, time: Duration, host: Endpoint, seen: SeenCall<'_>) {
        let SeenCall { call, subject, is_resize } = seen;
        if !self.is_complete() {
            self.last_writes.extend(is_of_file(call).then_some((host, time)));
            return;
        }

        // Beyond the limit, new kinds are told apart only by their system call.
        let mut kind = CallKind::of(call, subject);
        if self.kinds.len() >= KINDS_MAX && !self.kinds.contains_key(&kind) {
            kind.pattern.clear();
        }

        let kind = self.kinds.entry(kind).or_insert_with_key(|kind| Arc::new(kind.clone()));
        self.made.push(CallRecord { time, host, kind: kind.clone(), is_resize });
    }

    /// The calls by which the hosts have changed their files in a period. Beyond the limit, only
    /// the last one of each host counts, and has a kind without a pattern.
    #[must_use]
    pub fn writes(&self, period: &Range<Duration>) -> Writes {
        let mut writes = Writes::new();
        for made in self.made.iter().filter(|made| period.contains(&made.time)) {
            if is_of_file(made.kind.call) {
                *writes.entry(made.host).or_default().entry(made.kind.clone()).or_default() += 1;
            }
        }
        for (host, _) in self.last_writes.iter().filter(|(_, time)| period.contains(time)) {
            writes.entry(*host).or_default().insert(Arc::new(CallKind::of(Call::Write, "")), 1);
        }
        writes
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

fn is_of_file(call: Call) -> bool {
    !matches!(call, Call::Send | Call::Log)
}
