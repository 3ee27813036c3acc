//! The statistics of a run of programs, as Maelstrom defines them, and the limits on them.

use checker::maelstrom::{KEY_DOES_NOT_EXIST, PRECONDITION_FAILED, stable_latencies};
use checker::text::{counted, printable, seconds, shortened};
use checker::{History, Operation, Verdict};
use serde::{Deserialize, Serialize};

use crate::cluster::messages::Printed;
use crate::spec::scenario::{Function, Scenario, WorkloadKind};
use crate::units::{HumanDuration, nanoseconds};

/// The quantiles of the stable latency that are reported, with their names.
const QUANTILES: [(f64, &str); 5] =
    [(0.0, "min"), (0.5, "median"), (0.95, "p95"), (0.99, "p99"), (1.0, "max")];

/// Number of refusals that may all be right, such as those of a `cas` that finds another value.
const REFUSALS_MAX: usize = 10;

/// What Python, Java, Ruby and Rust print when a thread dies.
const CRASHES: [&str; 5] = [
    "Traceback (most",
    "Exception in thread",
    "never retrieved",
    "terminated with exception",
    "panicked at",
];

/// A check of the statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// Every kind of operation succeeds at least once.
    Progress,
    /// [`Limits::availability`].
    Availability,
    /// [`Limits::msgs_per_op`].
    Messages,
    /// [`Limits::median_latency`] and [`Limits::max_latency`].
    Latency,
    /// [`Limits::max_outage`].
    Outage,
}

impl Limit {
    pub(crate) const ALL: [Self; 5] =
        [Self::Progress, Self::Availability, Self::Messages, Self::Latency, Self::Outage];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Progress => "progress",
            Self::Availability => "availability_limit",
            Self::Messages => "messages_limit",
            Self::Latency => "latency_limit",
            Self::Outage => "outage_limit",
        }
    }
}

/// `[limits]` of a scenario.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Limits {
    /// Minimum share of the operations that are `ok`, from 0 to 1.
    pub availability: Option<f64>,
    /// Maximum of [`Statistics::msgs_per_op`].
    pub msgs_per_op: Option<f64>,
    /// Maximum of the median stable latency.
    pub median_latency: Option<HumanDuration>,
    /// Maximum of every stable latency.
    pub max_latency: Option<HumanDuration>,
    /// Maximum time of the workload in which no change is acknowledged.
    pub max_outage: Option<HumanDuration>,
}

impl Limits {
    /// The checks that apply.
    pub(crate) fn checks(self) -> impl Iterator<Item = Limit> {
        let has_latency = self.median_latency.or(self.max_latency).is_some();
        let applies = [
            true,
            self.availability.is_some(),
            self.msgs_per_op.is_some(),
            has_latency,
            self.max_outage.is_some(),
        ];
        Limit::ALL.into_iter().zip(applies).filter_map(|(limit, applies)| applies.then_some(limit))
    }
}

/// Statistics of one run.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Statistics {
    /// Number of invoked operations. A poll and its commit count as one.
    pub operations: usize,
    /// Number of those that were `ok`.
    pub ok: usize,
    /// Their share.
    pub availability: f64,
    /// Number of sent messages that involve no client. Those of services count.
    pub messages: u64,
    /// The same for each operation.
    pub msgs_per_op: f64,
    /// Of a set: the milliseconds until every read has an element, at the quantiles 0, 0.5, 0.95,
    /// 0.99 and 1.
    pub stable_latencies_ms: Option<[u64; 5]>,
    /// If operations were not `ok`: the first line on stderr that looks like a crash of a thread.
    pub crash: Option<String>,
}

impl Statistics {
    pub(crate) fn new(
        scenario: &Scenario,
        history: &History,
        messages: u64,
        printed: &[Printed],
    ) -> Self {
        let all = || counted_operations(history);
        let operations = all().filter(|it| it.f() != Function::CommitOffsets.name()).count();
        let ok = operations.saturating_sub(all().filter(|it| !it.is_ok()).count());
        let is_set = matches!(scenario.workload.kind, WorkloadKind::Broadcast | WorkloadKind::GSet);
        let latencies = is_set.then(|| stable_latencies(history).ok()).flatten();
        let quantiles = |all: Vec<u64>| {
            let index = |share: f64| ((all.len() as f64 * share) as usize).min(all.len() - 1);
            QUANTILES.map(|(share, _)| all[index(share)] / 1_000_000)
        };
        let is_crash = |it: &&Printed| CRASHES.iter().any(|word| it.text.contains(word));
        let crash = printed.iter().filter(|_| ok < operations).find(is_crash);
        Self {
            crash: crash.map(|it| {
                format!("n{} at {}: {}", it.node, seconds(it.time), shortened(&it.text, 120))
            }),
            operations,
            ok,
            availability: ok as f64 / operations.max(1) as f64,
            messages,
            msgs_per_op: messages as f64 / operations.max(1) as f64,
            stable_latencies_ms: latencies.filter(|it| !it.is_empty()).map(quantiles),
        }
    }

    /// The statistics as human-readable lines.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let Self { operations, ok, availability, messages, msgs_per_op, .. } = self;
        let latencies = self.stable_latencies_ms.map(|all| {
            let named = QUANTILES.iter().zip(all).map(|((_, name), ms)| format!("{name} {ms} ms"));
            format!("stable latencies: {}", crate::problem::listed(named))
        });
        let lines = [
            format!(
                "availability: {} ({ok} of {} ok)",
                percent(*availability),
                counted(*operations, "operation")
            ),
            format!(
                "msgs-per-op: {msgs_per_op:.2} ({} between servers)",
                counted(*messages as usize, "message")
            ),
        ];
        lines
            .into_iter()
            .chain(latencies)
            .chain(self.crash.iter().map(|it| format!("see the stderr of {it}")))
            .collect()
    }

    pub(crate) fn check(&self, limit: Limit, limits: Limits, history: &History) -> Verdict {
        let violated =
            |why, proof: Option<&Operation>| Verdict::Violated(history.evidence(why, proof));
        match limit {
            _ if self.operations == 0 => {
                Verdict::unknown("no operation was invoked; raise the rate or the duration")
            }
            Limit::Progress => match never_ok(history) {
                Some((last, attempts)) => {
                    let (attempts, error) = (counted(attempts, "attempt"), error(history, last));
                    violated(
                        format!(
                            "no {} has succeeded in {attempts}; the last error is: {error}",
                            last.f()
                        ),
                        Some(last),
                    )
                }
                None => Verdict::Holds,
            },
            Limit::Availability
                if let Some(least) = limits.availability.filter(|it| self.availability < *it) =>
            {
                let first = counted_operations(history).find(|it| !it.is_ok());
                let why = format!(
                    "{} of {} operations were ok ({}), and {} must be; the first error is: {}",
                    self.ok,
                    self.operations,
                    percent(self.availability),
                    percent(least),
                    first.map(|it| error(history, it)).unwrap_or_default(),
                );
                violated(why, first)
            }
            Limit::Messages
                if let Some(most) = limits.msgs_per_op.filter(|it| self.msgs_per_op > *it) =>
            {
                violated(
                    format!(
                        "the servers sent {:.2} messages for each operation, and the limit is {most}",
                        self.msgs_per_op
                    ),
                    None,
                )
            }
            Limit::Latency => {
                let Some([_, median, _, _, max]) = self.stable_latencies_ms else {
                    return Verdict::unknown("no value has reached all nodes");
                };
                let both = [
                    ("median", median, limits.median_latency),
                    ("maximum", max, limits.max_latency),
                ];
                let exceeded = both.into_iter().find_map(|(name, ms, most)| {
                    let most = most.filter(|it| ms * 1_000_000 > nanoseconds(it.0))?;
                    Some(format!("the {name} stable latency is {ms} ms, and the limit is {most}"))
                });
                exceeded.map_or(Verdict::Holds, |why| violated(why, None))
            }
            Limit::Outage
                if let Some(most) = limits.max_outage
                    && let (from, to) = longest_outage(history)
                    && to - from > nanoseconds(most.0) =>
            {
                let (from, to) = (seconds(from), seconds(to));
                violated(
                    format!(
                        "no write was acknowledged from {from} to {to}, and the limit is {most}"
                    ),
                    None,
                )
            }
            Limit::Availability | Limit::Messages | Limit::Outage => Verdict::Holds,
        }
    }
}

/// The operations that Maelstrom has, too. It does not read keys at the end.
fn counted_operations(history: &History) -> impl Iterator<Item = &Operation> {
    history
        .operations()
        .iter()
        .filter(|it| it.f() != Function::FinalRead.name() || history.key(it).is_null())
}

/// Start and end of the longest time in which no change is acknowledged, until the last request of
/// the workload.
fn longest_outage(history: &History) -> (u64, u64) {
    let changes =
        counted_operations(history).filter(|it| it.is_ok() && it.f() != Function::Read.name());
    let end = counted_operations(history).map(|it| history.events(it).0.time).max();
    let mut times: Vec<u64> =
        changes.filter_map(|it| Some(history.events(it).1?.time)).chain([0]).chain(end).collect();
    times.sort_unstable();
    times.windows(2).map(|it| (it[0], it[1])).max_by_key(|(from, to)| to - from).unwrap_or_default()
}

/// Rounded down, so that 100% means all.
fn percent(share: f64) -> String {
    format!("{}%", (share * 1e4 + 1e-6).floor() / 100.0)
}

fn error(history: &History, operation: &Operation) -> String {
    let error = history.events(operation).1.and_then(|it| it.error);
    printable(&error.unwrap_or_default()).into_owned()
}

/// The last attempt of a kind of operation that has never succeeded, and the number of attempts.
fn never_ok(history: &History) -> Option<(&Operation, usize)> {
    let all = || history.operations().iter();
    let mut functions: Vec<&str> =
        all().map(Operation::f).filter(|it| !it.starts_with("final-")).collect();
    functions.sort_unstable();
    functions.dedup();
    functions.into_iter().find_map(|function| {
        let attempts = || all().filter(move |it| it.f() == function);
        let is_refused = |it| {
            [KEY_DOES_NOT_EXIST, PRECONDITION_FAILED]
                .iter()
                .any(|name| error(history, it).starts_with(name))
        };
        let may_be_right = attempts().count() < REFUSALS_MAX && attempts().all(is_refused);
        let is_stuck = !attempts().any(Operation::is_ok) && !may_be_right;
        attempts().next_back().filter(|_| is_stuck).map(|last| (last, attempts().count()))
    })
}
