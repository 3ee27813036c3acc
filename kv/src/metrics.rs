//! Metrics of a node for operators, in the text format of Prometheus.
//!
//! Counters are updated where the events occur: requests in `handle.rs`, the phases of a write in
//! `driver/phases.rs`, elections and the rest by the node's own events. Gauges are read when the
//! metrics are requested ([`Metrics::render`]).
//!
//! All names begin with `splitbrain_`. Times are in seconds, sizes in bytes, and log positions are
//! offsets. There is no global registry: two nodes in one process count separately. The metrics
//! read no clock, and no decision depends on them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use kv_core::{Effect, Event, Input, Outcome, Replica, SessionId, ShardEvent};
use parking_lot::Mutex;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use strum::VariantArray as _;

use crate::admission::{AdmissionResult, Counters};
use crate::events::Events;
use crate::request::{Reply, Request};
use crate::status::{ProblemKind, Status};
use crate::store::{Applied, View};

const PREFIX: &str = "splitbrain";

/// Names and values of a metric's labels.
type Labels<const N: usize, V = &'static str> = [(&'static str, V); N];
type Counts<const N: usize> = Family<Labels<N>, Counter>;
type Durations = Family<Labels<1>, Histogram>;
type Gauges<V> = Family<Labels<1, V>, Gauge<u64, AtomicU64>>;

/// Phase of a batch of writes at the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// From the append until the batch is durable on the writer's disk.
    Log,
    /// From the append until Q members hold the batch durably: committed.
    Commit,
    /// From the commit until Q members have committed the batch: acknowledged.
    Acknowledge,
}

pub struct Metrics {
    registry: Registry,
    requests: Counts<3>,
    request_duration: Durations,
    write_phase_duration: Durations,
    events: Counts<1>,
    admission: Arc<Counters>,
    status: Mutex<Option<Status>>,
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new(Arc::default())
    }
}

/// Returns a histogram with buckets from 0.1 ms to 26 s, each twice as long as the one before.
fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.0001, 2.0, 19))
}

impl Metrics {
    /// Creates the metrics, which include these results of admission control.
    #[must_use]
    pub fn new(admission: Arc<Counters>) -> Self {
        let metrics = Self {
            registry: Registry::with_prefix(PREFIX),
            requests: Family::default(),
            request_duration: Family::new_with_constructor(seconds),
            write_phase_duration: Family::new_with_constructor(seconds),
            events: Family::default(),
            admission,
            status: Mutex::default(),
        };
        metrics.register()
    }

    fn register(mut self) -> Self {
        let registry = &mut self.registry;
        registry.register("requests", "Answered requests, by outcome", self.requests.clone());
        registry.register_with_unit(
            "request_duration",
            "Time from the arrival of a request to its reply",
            Unit::Seconds,
            self.request_duration.clone(),
        );
        registry.register_with_unit(
            "write_phase_duration",
            "Duration of the phases of a batch of writes at the writer",
            Unit::Seconds,
            self.write_phase_duration.clone(),
        );
        registry.register(
            "events",
            "Events inside the node, such as elections and rollbacks",
            self.events.clone(),
        );
        self
    }

    /// Counts an answered request that took this long.
    pub(crate) fn answered(
        &self,
        operation: &'static str,
        outcome: &Outcome<Reply>,
        took: Duration,
    ) {
        let reason = match outcome {
            Outcome::Fail(refusal) => refusal.name(),
            Outcome::Ok(_) | Outcome::Info(()) => "",
        };

        let operation = ("operation", operation);
        let labels = [operation, ("outcome", outcome.name()), ("reason", reason)];
        self.requests.get_or_create(&labels).inc();
        self.request_duration.get_or_create(&[operation]).observe(took.as_secs_f64());
    }

    pub(crate) fn observe_phase(&self, phase: Phase, took: Duration) {
        let phase = match phase {
            Phase::Log => "log",
            Phase::Commit => "commit",
            Phase::Acknowledge => "acknowledge",
        };

        self.write_phase_duration.get_or_create(&[("phase", phase)]).observe(took.as_secs_f64());
    }

    /// Returns all metrics as text, with gauges from the status report. Without a report, the
    /// gauges keep their last values.
    #[must_use]
    pub fn render(&self, status: Option<&Status>, problem: Option<ProblemKind>) -> String {
        let mut last = self.status.lock();
        if let Some(status) = status {
            *last = Some(status.clone());
        }

        let mut current = current_values(&self.admission, last.as_ref());

        let unhealthy = Gauges::default();
        for &kind in ProblemKind::VARIANTS {
            unhealthy
                .get_or_create(&[("state", kind.name())])
                .set(u64::from(problem == Some(kind)));
        }
        current.register(
            "unhealthy",
            "1 for the state that keeps the node from its job, if any",
            unhealthy,
        );

        let mut text = String::new();
        encode_registry(&mut text, &self.registry)
            .and_then(|()| encode_registry(&mut text, &current))
            .and_then(|()| encode_eof(&mut text))
            .expect("writing to a string does not fail");
        text
    }
}

/// Registers the results of admission control, and the values of a status report.
fn current_values(admission: &Counters, status: Option<&Status>) -> Registry {
    let mut registry = Registry::with_prefix(PREFIX);
    let connections = Counts::<1>::default();
    let denied = Counts::<1>::default();
    for &result in AdmissionResult::VARIANTS {
        let name: &str = result.into();
        let counter = if result.is_of_request() {
            denied.get_or_create_owned(&[("reason", name)])
        } else {
            connections.get_or_create_owned(&[("result", name)])
        };
        counter.inc_by(admission.get(result));
    }

    registry.register(
        "connections",
        "Connections, by the result of admission control",
        connections,
    );
    registry.register(
        "requests_denied",
        "Requests refused or dropped by admission control, by reason",
        denied,
    );

    if let Some(status) = status {
        register_status(&mut registry, status);
    }
    registry
}

fn register_status(registry: &mut Registry, status: &Status) {
    let stats = &status.gauges;
    for (name, help, value) in [
        ("promised_epoch", "Highest promised epoch", status.promised.0),
        (
            "writer_epoch",
            "Epoch in which the node serves as the writer; 0 if it does not",
            status.writer_of.map_or(0, |epoch| epoch.0),
        ),
        ("log_end_offset", "Last entry of the log", status.end.offset.0),
        ("committed_offset", "Last committed entry", status.committed.0),
        ("applied_offset", "Last applied entry, which is visible to reads", stats.applied.0),
        ("checkpoint_offset", "Last entry that the engine has durably applied", stats.checkpoint.0),
        (
            "repairing",
            "1 while the disk may have lost synced data, 0 otherwise",
            u64::from(status.is_repairing),
        ),
        (
            "requests_in_flight",
            "Requests in flight: accepted but not yet answered",
            stats.requests_in_flight,
        ),
    ] {
        registry.register(name, help, ConstGauge::new(value));
    }

    for (name, help, bytes) in [
        ("log", "Size of the log's files", stats.log_bytes),
        ("engine", "Size of the engine's files", stats.engine_bytes),
    ] {
        registry.register_with_unit(name, help, Unit::Bytes, ConstGauge::new(bytes));
    }

    let queued = Gauges::default();
    for (queue, length) in
        [("requests", stats.requests_queued), ("messages", stats.messages_queued)]
    {
        queued.get_or_create(&[("queue", queue)]).set(length);
    }
    registry.register(
        "queue_length",
        "Client requests and peer messages waiting for the driver, by queue",
        queued,
    );

    register_replicas(registry, status);
}

/// Registers the progress of a writer's replicas.
fn register_replicas(registry: &mut Registry, status: &Status) {
    let matched = Gauges::default();
    let lag = Gauges::default();
    for replica in &status.gauges.followers {
        let labels = [("replica", replica.node.0)];
        matched.get_or_create(&labels).set(replica.matched.0);
        lag.get_or_create(&labels).set(status.lag(replica));
    }

    registry.register(
        "replica_matched_offset",
        "Last entry that a replica holds durably, as its writer knows it",
        matched,
    );
    registry.register(
        "replica_lag_entries",
        "Number of entries that a replica lacks, as its writer knows it",
        lag,
    );
}

/// Converts the metrics to the older text format of Prometheus, in which a counter has the same
/// name in all lines.
#[must_use]
pub fn as_prometheus_text(metrics: &str) -> String {
    let counters: BTreeSet<&str> =
        metrics.lines().filter_map(|line| line.strip_circumfix("# TYPE ", " counter")).collect();

    let mut text = String::with_capacity(metrics.len());
    for line in metrics.lines() {
        let parts: Vec<&str> = line.splitn(4, ' ').collect();
        match parts[..] {
            ["#", kind @ ("HELP" | "TYPE"), name, rest] => {
                let is_counter = counters.contains(name);
                let suffix = if is_counter { "_total" } else { "" };
                text += &format!("# {kind} {name}{suffix} {rest}\n");
            }
            ["#", ..] => {} // The older format has no units and no end mark.
            _ => text += &format!("{line}\n"),
        }
    }
    text
}

pub(crate) fn operation(request: &Request) -> &'static str {
    match request {
        Request::Get { .. } => "get",
        Request::Set { .. } => "set",
        Request::Delete { .. } => "delete",
        Request::WriteIf { .. } => "write_if",
        Request::Scan(_) => "scan",
    }
}

/// Counts events and passes them on.
pub(crate) struct CountedEvents {
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) events: Arc<dyn Events>,
}

impl Events for CountedEvents {
    fn record(&self, event: ShardEvent, replica: &Replica) {
        // Events of every entry have separate metrics.
        if !matches!(
            event.event,
            Event::Synced(_) | Event::Committed { .. } | Event::Acknowledged { .. }
        ) {
            let labels = [("event", event.event.name())];
            self.metrics.events.get_or_create(&labels).inc();
        }
        self.events.record(event, replica);
    }

    fn before_step(&self, input: &Input, replica: &Replica) {
        self.events.before_step(input, replica);
    }

    fn after_step(&self, effects: &[Effect], replica: &Replica) {
        self.events.after_step(effects, replica);
    }

    fn lease_extended(&self, session: SessionId, until: Duration) {
        self.events.lease_extended(session, until);
    }

    fn stored(&self, at: Applied, content: &View) {
        self.events.stored(at, content);
    }
}
