//! Report of a run: as a table, as one line of JSON, and as histograms.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};
use serde_json::{Value, json};

use super::plan::Kind;
use super::tally::{LoadStats, OpStats};
use crate::cli::output;

/// Reported quantiles, and their names.
const QUANTILES: [(f64, &str); 4] = [(0.5, "p50"), (0.9, "p90"), (0.99, "p99"), (0.999, "p99.9")];

/// Results of a run.
pub(super) struct Report {
    pub(super) stats: LoadStats,
    /// Duration of the measurement.
    pub(super) measured: Duration,
    /// Number of operations that were due and never started.
    pub(super) unsent: u64,
    pub(super) clients: u32,
    pub(super) rate: Option<f64>,
    pub(super) seed: u64,
}

impl Report {
    /// Rows of the table: each kind of operation that occurred, and their total.
    fn rows(&self) -> Vec<(&'static str, OpStats)> {
        let of = |kind: Kind| (kind.name(), self.stats.of(kind).clone());
        let mut rows: Vec<_> = Kind::ALL.map(of).into();
        rows.retain(|(_, stats)| stats.ok > 0 || !stats.fail.is_empty() || !stats.info.is_empty());
        rows.push(("all", self.stats.total()));
        rows
    }

    /// Human-readable report: the parameters, the table, and why operations failed.
    pub(super) fn text(&self) -> String {
        let mode = match self.rate {
            None => "closed loop".to_owned(),
            Some(rate) => format!("open loop of {rate} operations a second"),
        };
        let Self { clients, seed, .. } = self;
        let seconds = self.measured.as_secs_f64();
        let mut text =
            format!("{mode}, {clients} clients, {seconds:.1} s measured, seed {seed}\n\n");
        text += &self.table();

        let total = self.stats.total();
        for (outcome, reasons) in [("fail", &total.fail), ("info", &total.info)] {
            for (reason, count) in reasons {
                text += &format!("\n{outcome}: {count} {reason}");
            }
        }

        if self.unsent > 0 {
            text += &format!(
                "\nnot started: {} operations that were due; the cluster does not keep up with the rate",
                self.unsent
            );
        }
        text
    }

    fn table(&self) -> String {
        let headings = [
            "OPERATION",
            "OK",
            "OK/S",
            "FAIL",
            "INFO",
            "P50 MS",
            "P90 MS",
            "P99 MS",
            "P99.9 MS",
            "MAX MS",
        ];

        let mut lines = Vec::new();
        for (name, stats) in self.rows() {
            let mut line = vec![
                name.to_owned(),
                stats.ok.to_string(),
                format!("{:.0}", self.rate_of(&stats)),
                count(&stats.fail).to_string(),
                count(&stats.info).to_string(),
            ];
            let latency = |(quantile, _)| stats.latencies.value_at_quantile(quantile);
            line.extend(QUANTILES.map(latency).map(millis));
            line.push(millis(stats.latencies.max()));
            lines.push(line);
        }
        output::table(&headings, &lines)
    }

    /// JSON report. Latencies are in microseconds.
    pub(super) fn json(&self) -> Value {
        let mut operations = serde_json::Map::new();
        for (name, stats) in self.rows() {
            let mut latencies = serde_json::Map::new();
            for (quantile, quantile_name) in QUANTILES {
                let micros = stats.latencies.value_at_quantile(quantile);
                latencies.insert(quantile_name.to_owned(), json!(micros));
            }
            latencies.insert("max".to_owned(), json!(stats.latencies.max()));

            let row = json!({
                "ok": stats.ok,
                "ok_per_s": self.rate_of(&stats),
                "fail": stats.fail,
                "info": stats.info,
                "latency_us": latencies,
            });
            operations.insert(name.to_owned(), row);
        }

        json!({
            "seed": self.seed,
            "clients": self.clients,
            "rate": self.rate,
            "measured_s": self.measured.as_secs_f64(),
            "unsent": self.unsent,
            "operations": operations,
        })
    }

    /// Writes the latencies as a log of HdrHistogram, one line for each kind of operation, in
    /// microseconds.
    pub(super) fn write_histograms(&self, path: &Path) -> io::Result<()> {
        let mut out = Vec::new();
        let mut serializer = V2DeflateSerializer::new();
        let mut log = IntervalLogWriterBuilder::new()
            .with_max_value_divisor(1000.0) // Shows the maximum in milliseconds.
            .begin_log_with(&mut out, &mut serializer)?;

        for (name, stats) in self.rows() {
            log.write_histogram(&stats.latencies, Duration::ZERO, self.measured, Tag::new(name))
                .map_err(|error| io::Error::other(error.to_string()))?;
        }
        user_files::replace(path, out)
    }

    fn rate_of(&self, stats: &OpStats) -> f64 {
        if self.measured.is_zero() {
            0.0
        } else {
            stats.ok_in_time as f64 / self.measured.as_secs_f64()
        }
    }
}

/// Whether a file begins as one of [`Report::write_histograms`] does.
pub(super) fn is_histogram_log(start: &[u8]) -> bool {
    let start = String::from_utf8_lossy(start);
    let first = start.lines().find(|line| !line.starts_with('#'));
    first.is_some_and(|line| line.starts_with("Tag=") && line.contains(",HIST"))
}

fn count(reasons: &BTreeMap<&'static str, u64>) -> u64 {
    reasons.values().sum()
}

fn millis(micros: u64) -> String {
    format!("{:.2}", micros as f64 / 1000.0)
}
