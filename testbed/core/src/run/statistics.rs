//! The statistics of a run, as Maelstrom defines them, and the verdicts on their limits.

use checker::maelstrom::stable_latencies;
use checker::outcome::Data;
use checker::text::{counted, printable, seconds, shortened};
use checker::{History, Operation, Value, Verdict};
use serde::Serialize;

use crate::cluster::messages::LogLine;
use crate::problem::listed;
use crate::spec::scenario::Scenario;
use crate::units::{HumanDuration, nanoseconds};
use crate::workload::Check;
use crate::workload::limits::{AVAILABILITY, LATENCY, Limits, MESSAGES, OUTAGE};

/// The quantiles of the stable latency that are reported, with their names.
const QUANTILES: [(f64, &str); 5] =
    [(0.0, "min"), (0.5, "median"), (0.95, "p95"), (0.99, "p99"), (1.0, "max")];

/// What Python, Java, Ruby and Rust print when a thread dies.
const CRASHES: [&str; 5] = [
    "Traceback (most",
    "Exception in thread",
    "never retrieved",
    "terminated with exception",
    "panicked at",
];

/// Statistics of one run.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Statistics {
    /// Number of invoked operations. A poll and its commit count as one.
    pub operations: usize,
    /// Number of those that were `ok`.
    pub ok: usize,
    /// Their share.
    pub availability: f64,
    /// Number of sent messages that involve no client, if known. Those of services count.
    pub messages: Option<u64>,
    /// Number of such messages for each operation.
    pub msgs_per_op: Option<f64>,
    /// Of a set: the milliseconds until every read has an element, at the quantiles 0, 0.5, 0.95,
    /// 0.99 and 1.
    pub stable_latencies_ms: Option<[u64; 5]>,
    /// If operations were not `ok`: the first line on stderr that looks like a crash of a thread.
    pub crash: Option<String>,
}

impl Statistics {
    /// Computes the statistics of a run whose servers have sent this many messages.
    pub(crate) fn new(
        scenario: &Scenario,
        history: &History,
        messages: Option<u64>,
        printed: &[LogLine],
    ) -> Self {
        let own = of_workload(scenario, history);
        let operations = own.iter().filter(|operation| operation.f() != "commit_offsets").count();
        let not_ok = own.iter().filter(|operation| !operation.is_ok()).count();
        let ok = operations.saturating_sub(not_ok);

        // The other operations cause messages, too.
        let causes = operations + history.operations().len() - own.len();

        let latencies = if has_stable_latencies(scenario) {
            stable_latencies(history).unwrap_or_default()
        } else {
            Vec::new()
        };

        Self {
            operations,
            ok,
            availability: ok as f64 / operations.max(1) as f64,
            messages,
            msgs_per_op: messages.map(|messages| messages as f64 / causes.max(1) as f64),
            stable_latencies_ms: quantiles_ms(&latencies),
            crash: if ok < operations { first_crash(printed) } else { None },
        }
    }

    /// The statistics as human-readable lines.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let Self { operations, ok, availability, messages, msgs_per_op, .. } = self;
        let share = percent(*availability);
        let operations = counted(*operations, "operation");
        let mut lines = vec![format!("availability: {share} ({ok} of {operations} ok)")];

        if let Some((messages, msgs_per_op)) = messages.zip(*msgs_per_op)
            && messages > 0
        {
            let messages = counted(messages as usize, "message");
            lines.push(format!("msgs-per-op: {msgs_per_op:.2} ({messages} between servers)"));
        }
        if let Some(latencies) = self.stable_latencies_ms {
            let named =
                QUANTILES.iter().zip(latencies).map(|((_, name), ms)| format!("{name} {ms} ms"));
            lines.push(format!("stable latencies: {}", listed(named)));
        }
        if let Some(crash) = &self.crash {
            lines.push(format!("see the stderr of {crash}"));
        }
        lines
    }

    /// The verdict on a limit that the scenario has.
    pub(crate) fn check(&self, limit: Check, scenario: &Scenario, history: &History) -> Verdict {
        if self.operations == 0 {
            return Verdict::unknown("no operation was invoked; raise the rate or the duration");
        }

        let limits = scenario.limits;
        let operations = of_workload(scenario, history);
        let violation = match limit {
            AVAILABILITY => self.unavailable(limits, history, &operations),
            MESSAGES => self.too_many_messages(limits),
            LATENCY if has_stable_latencies(scenario) => {
                let Some([_, median, _, _, max]) = self.stable_latencies_ms else {
                    return Verdict::unknown("no value has reached all nodes");
                };
                too_slow("stable latency", limits, median * 1_000_000, max * 1_000_000)
            }
            LATENCY => {
                let latencies = reply_latencies(&operations);
                let Some(max) = latencies.last() else {
                    return Verdict::unknown("no operation succeeded");
                };
                too_slow("latency", limits, latencies[latencies.len() / 2], *max)
            }
            OUTAGE => limits.max_outage.and_then(|most| outage(scenario, &operations, most)),
            other => unreachable!("{other} is no limit"),
        };

        match violation {
            Some(Violation { why, proof }) => Verdict::Violated(history.evidence(why, proof)),
            None => Verdict::Holds,
        }
    }

    fn too_many_messages(&self, limits: Limits) -> Option<Violation<'static>> {
        let sent = self.msgs_per_op?;
        let most = limits.msgs_per_op.filter(|most| sent > *most)?;
        let why = format!(
            "the servers sent {sent:.2} messages for each operation, and the limit is {most}"
        );
        Some(Violation { why, proof: None })
    }

    fn unavailable<'h>(
        &self,
        limits: Limits,
        history: &History,
        operations: &[&'h Operation],
    ) -> Option<Violation<'h>> {
        let least = limits.availability.filter(|least| self.availability < *least)?;

        let first = operations.iter().copied().find(|operation| !operation.is_ok());
        let why = format!(
            "{} of {} operations succeeded ({}), but {} are required; the first error is: {}",
            self.ok,
            self.operations,
            percent(self.availability),
            percent(least),
            first.map(|operation| error(history, operation)).unwrap_or_default(),
        );
        Some(Violation { why, proof: first })
    }
}

/// A missed limit.
struct Violation<'h> {
    why: String,
    /// An operation that shows it, if a single one can.
    proof: Option<&'h Operation>,
}

/// The [`QUANTILES`] of ascending nanoseconds, in milliseconds. `None` if there are none.
fn quantiles_ms(latencies: &[u64]) -> Option<[u64; 5]> {
    let last = latencies.len().checked_sub(1)?;
    let index = |share: f64| ((latencies.len() as f64 * share) as usize).min(last);
    Some(QUANTILES.map(|(share, _)| latencies[index(share)] / 1_000_000))
}

/// The first line on stderr that looks like the crash of a thread, with its node and its time.
fn first_crash(printed: &[LogLine]) -> Option<String> {
    let line = printed.iter().find(|line| CRASHES.iter().any(|words| line.text.contains(words)))?;
    Some(format!("{} at {}: {}", line.origin(), seconds(line.time), shortened(&line.text, 120)))
}

/// Whether latency means the time until all nodes have a value.
fn has_stable_latencies(scenario: &Scenario) -> bool {
    scenario.workload.kind.is_eventual() && scenario.workload.kind.data() == Data::Set
}

/// The operations that Maelstrom has, too: it has no probes, and final reads only if the workload
/// is eventually consistent.
fn of_workload<'h>(scenario: &Scenario, history: &'h History) -> Vec<&'h Operation> {
    let is_counted = |operation: &&Operation| {
        scenario.workload.kind.is_eventual()
            || scenario.sessions().is_of_workload(operation.process())
    };
    history.operations().iter().filter(is_counted).collect()
}

/// The nanoseconds from request to reply of the `ok` operations, in ascending order.
fn reply_latencies(operations: &[&Operation]) -> Vec<u64> {
    let mut latencies: Vec<u64> = operations
        .iter()
        .filter(|operation| operation.is_ok())
        .filter_map(|operation| Some(operation.completion()?.time - operation.invocation().time))
        .collect();
    latencies.sort_unstable();
    latencies
}

/// Compares the median and the maximum latency, in nanoseconds, with their limits.
fn too_slow(what: &str, limits: Limits, median: u64, max: u64) -> Option<Violation<'static>> {
    let check = |name: &str, measured: u64, most: Option<HumanDuration>| {
        let most = most.filter(|most| measured > nanoseconds(most.0))?;
        let ms = measured.div_ceil(1_000_000);
        let why = format!("the {name} {what} is {ms} ms, and the limit is {most}");
        Some(Violation { why, proof: None })
    };

    check("median", median, limits.median_latency)
        .or_else(|| check("maximum", max, limits.max_latency))
}

/// Finds the longest time in which no change is acknowledged, until the last request of the
/// workload, if it is longer than `most`.
fn outage(
    scenario: &Scenario,
    operations: &[&Operation],
    most: HumanDuration,
) -> Option<Violation<'static>> {
    // An outage may also begin with the workload, or last until its end.
    let during_workload = operations.iter().filter(|operation| !operation.is_final());
    let mut times = vec![0];
    times.extend(during_workload.clone().map(|operation| operation.invocation().time).max());

    for operation in during_workload {
        if operation.is_ok() && !only_reads(scenario, operation) {
            times.extend(operation.completion().map(|completion| completion.time));
        }
    }
    times.sort_unstable();

    let &[from, to] = times.array_windows().max_by_key(|[from, to]| to - from)?;
    if to - from <= nanoseconds(most.0) {
        return None;
    }

    let why = format!(
        "no write was acknowledged from {} to {}, and the limit is {most}",
        seconds(from),
        seconds(to)
    );
    Some(Violation { why, proof: None })
}

/// Whether an operation is a read, or a transaction of nothing but reads.
pub(super) fn only_reads(scenario: &Scenario, operation: &Operation) -> bool {
    scenario.workload.kind.is_read(operation.f()) || has_only_reads(operation.input())
}

/// Whether all steps of a transaction are reads.
pub(super) fn has_only_reads(steps: &Value) -> bool {
    let is_read =
        |step: &Value| step.as_list().and_then(|parts| parts.first()?.as_str()) == Some("r");
    steps.as_list().is_some_and(|steps| steps.iter().all(is_read))
}

/// Formats a share. It is rounded down, so that 100% means all.
fn percent(share: f64) -> String {
    format!("{}%", (share * 1e4 + 1e-6).floor() / 100.0)
}

/// The error of an operation, for a sentence.
pub(super) fn error(history: &History, operation: &Operation) -> String {
    let (_, completion) = history.events(operation);
    let error = completion.and_then(|completion| completion.error);
    printable(&error.unwrap_or_default()).into_owned()
}
