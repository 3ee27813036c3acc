//! The calls of a run that are worth a crash.
//!
//! A compaction may use the same calls and the same file as an ordinary write, in another order. So
//! a call on a file is known by its kind and by that of the one before it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use testbed::cluster::calls::{CallRecord, Calls};
use testbed::spec::scenario::{Call, CallKind, Point, Scenario, Side, Target};

/// Outside the short run, this many of the first steps with one signature get crashes.
const REPETITIONS: usize = 2;

/// Number of the calls on files after an unusual one that count as part of the same work.
const FOLLOWERS: usize = 3;

/// Number of the messages without a kind that get crashes, for each host in a state.
const OPAQUE_MESSAGES: usize = 8;

/// A call with its place in the run.
#[derive(Clone)]
pub(super) struct Step {
    pub(super) made: CallRecord,
    pub(super) signature: Signature,
    /// Its number among the same calls of its host, from 1.
    nth: u32,
}

/// What steps that are alike have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Signature {
    /// The host's last call on a file, if this is one, too.
    previous: Option<Shape>,
    shape: Shape,
    /// All nodes, or a service.
    peers: Target,
}

/// A call without its caller and its time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Shape {
    kind: Arc<CallKind>,
    is_resize: bool,
}

impl Step {
    pub(super) fn point(&self, side: Side) -> Point {
        let node = Target::from(self.made.host).into();
        Point::new(side, self.made.kind.call, self.nth, node)
    }

    /// Whether it writes bytes, which a power loss can tear.
    pub(super) fn can_tear(&self) -> bool {
        self.made.kind.call == Call::Write && !self.made.is_resize
    }

    pub(super) fn is_on_file(&self) -> bool {
        self.made.kind.call != Call::Send
    }
}

/// Numbers all calls but the lines of logs.
fn numbered<'a>(calls: impl Iterator<Item = &'a CallRecord>) -> Vec<Step> {
    let mut counts = BTreeMap::new();
    let mut last_on_file = BTreeMap::new();
    let mut steps = Vec::new();

    for made in calls.filter(|made| made.kind.call != Call::Log) {
        let nth = counts.entry((made.host, made.kind.call)).or_insert(0);
        *nth += 1;

        let shape = Shape { kind: made.kind.clone(), is_resize: made.is_resize };
        let previous = match made.kind.call {
            Call::Send => None,
            _ => last_on_file.insert(made.host, shape.clone()),
        };
        let signature = Signature { previous, shape, peers: made.host.with_peers() };
        steps.push(Step { made: made.clone(), signature, nth: *nth });
    }
    steps
}

/// All steps from the start to the end of the workload.
pub(super) fn of_workload(scenario: &Scenario, calls: &Calls) -> Vec<Step> {
    numbered(calls.made.iter().filter(|made| made.time < scenario.workload.duration))
}

/// The calls on files before the workload.
pub(super) fn of_start_up(calls: &Calls) -> Vec<Step> {
    let mut steps = numbered(calls.of_start_up.iter());
    steps.retain(Step::is_on_file);
    without_repetitions(steps)
}

/// Of the steps of a host since its restart: those before it speaks, the first few calls on files
/// after that, and the unusual ones, since a recovery may go on in the background.
pub(super) fn of_recovery(mut steps: Vec<Step>, known: &BTreeSet<Signature>) -> Vec<Step> {
    let silent = steps.iter().take_while(|step| step.is_on_file()).count();
    steps.retain(Step::is_on_file);

    let later = steps.split_off(steps.len().min(silent + FOLLOWERS));
    [without_repetitions(steps), unusual(later, known)].concat()
}

/// Of the steps in a state: the unusual calls on files, and some messages of each unusual kind.
/// Those of a binary protocol all look the same, so the first of each host count, too.
pub(super) fn of_state(steps: Vec<Step>, known: &BTreeSet<Signature>) -> Vec<Step> {
    let (on_files, sends): (Vec<_>, Vec<_>) = steps.into_iter().partition(Step::is_on_file);
    let (mut opaque, mut named): (Vec<_>, Vec<_>) =
        sends.into_iter().partition(|step| step.made.kind.pattern.is_empty());
    named.retain(|step| !known.contains(&step.signature));

    let mut counts = BTreeMap::new();
    opaque.retain(|step| {
        *counts.entry(step.made.host).and_modify(|count| *count += 1).or_insert(1)
            <= OPAQUE_MESSAGES
    });
    [unusual(on_files, known), without_repetitions(named), opaque].concat()
}

/// The unusual steps of a long run, and its last one, after which a restart has most to read.
pub(super) fn rare(mut steps: Vec<Step>, known: &BTreeSet<Signature>) -> Vec<Step> {
    let last = steps.pop();
    unusual(steps, known).into_iter().chain(last).collect()
}

/// The first calls on files of each signature that is not `known`, and those that follow them.
fn unusual(mut steps: Vec<Step>, known: &BTreeSet<Signature>) -> Vec<Step> {
    let mut counts = BTreeMap::new();
    let mut wanted_of_host = BTreeMap::new();

    steps.retain(Step::is_on_file);
    steps.retain(|step| {
        let count = counts.entry(step.signature.clone()).or_insert(0);
        *count += 1;

        let wanted = wanted_of_host.entry(step.made.host).or_insert(0_usize);
        let is_new = *count <= REPETITIONS && !known.contains(&step.signature);
        *wanted = if is_new { 1 + FOLLOWERS } else { wanted.saturating_sub(1) };
        *wanted > 0
    });
    steps
}

/// Keeps the first steps of each signature, and the last. A server may fill a file page by page.
fn without_repetitions(steps: Vec<Step>) -> Vec<Step> {
    let mut alike: BTreeMap<Signature, Vec<Step>> = BTreeMap::new();
    for step in steps {
        let kept = alike.entry(step.signature.clone()).or_default();
        kept.truncate(REPETITIONS);
        kept.push(step);
    }
    alike.into_values().flatten().collect()
}
