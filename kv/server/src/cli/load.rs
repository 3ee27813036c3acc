//! `kv load`: puts a cluster under load and measures rates and latencies.
//!
//! Many clients run concurrently, each with its own session, over few connections. Their operations
//! are drawn from one seed (`load/plan.rs`), and the loop decides when they start (`load/pace.rs`).
//! A history of them can be recorded for the checker (`load/record.rs`).

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::Args;
use futures::future::join_all;
use indicatif::{ProgressBar, ProgressStyle};
use kv::client::{Client, ClientConfig};
use kv_core::limits::VALUE_BYTES_MAX;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rand_distr::Zipf;

use super::arguments::{self, Level, Target};
use super::{Exit, output, print, usage};

mod pace;
mod plan;
mod record;
mod report;
mod session;
mod tally;

use pace::Schedule;
use plan::{Distribution, Generator, Kind, Mix, NUMBER_DIGITS, Plan};
use record::HistoryWriter;
use report::Report;
use session::{Recording, Session, VisitFailure};
use tally::{LoadStats, Progress};

/// Refresh interval of the progress line.
const TICK: Duration = Duration::from_millis(200);

/// Generate load and measure throughput and latency.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  kv load                                       64 clients, each with one operation in flight
  kv load --clients 256 --mix set=100 --duration 30s
  kv load --rate 2000 --level quorum            open loop at 2000 operations per second
  kv load --keys 100 --history history.jsonl    record a history ...
  splitbrain check history.jsonl                ... and check it

With --rate, latency is measured from the time an operation was due, which avoids coordinated
omission. Throughput and latency include only operations with the outcome `ok`. Ctrl-C ends the run
early and prints the results so far.")]
pub(super) struct Load {
    /// Run this many clients concurrently.
    #[arg(long, value_name = "NUMBER", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=65_535))]
    clients: u32,
    /// Open this many connections to each node.
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1024))]
    connections: u32,
    /// Send each request as a unary gRPC call instead of pipelining on one stream per connection.
    #[arg(long)]
    unary: bool,
    /// Start this many operations per second (open loop) [default: closed loop].
    #[arg(long, value_name = "NUMBER", value_parser = |text: &str| number(text, 0.01, 10_000_000.0))]
    rate: Option<f64>,
    /// Measure for this long, such as `30s`.
    #[arg(long, value_name = "TIME", value_parser = arguments::duration, default_value = "10s")]
    duration: Duration,
    /// Warm up for this long before the measurement, such as `2s`; `0s` disables it.
    #[arg(long, value_name = "TIME", value_parser = duration_or_none, default_value = "1s")]
    warm_up: Duration,
    /// Use this many keys.
    #[arg(long, value_name = "NUMBER", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    keys: u64,
    /// Write values of this many bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 128, value_parser = value_bytes)]
    value_bytes: usize,
    /// Set the relative frequency of `get`, `set`, `delete` and `cas` (a `get` followed by a
    /// conditional set).
    #[arg(long, value_name = "PARTS", default_value = "get=50,set=40,delete=10")]
    mix: Mix,
    /// Choose the key distribution.
    #[arg(long, value_enum, default_value = "uniform")]
    distribution: Distribution,
    /// Set the exponent s of the Zipf distribution, 0.01 to 10; larger is more skewed.
    #[arg(long, value_name = "NUMBER", default_value_t = 0.99, value_parser = |text: &str| number(text, 0.01, 10.0))]
    zipf_exponent: f64,
    /// Read at this consistency level.
    #[arg(long, value_enum, default_value = "lease")]
    level: Level,
    /// Seed the random choices [default: a random seed, printed in the report].
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// Record a history for the checker in this file; deletes all keys of the run first, and reads
    /// them at the end.
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Write the latencies to this file as an HdrHistogram log, in microseconds.
    #[arg(long, value_name = "FILE")]
    histogram: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
}

impl Load {
    pub(super) async fn run(self) -> anyhow::Result<Exit> {
        let seed = self.seed.unwrap_or_else(arguments::seed);
        if self.history.is_some() && self.value_bytes < NUMBER_DIGITS {
            return Err(usage(format!(
                "--history needs values of at least {NUMBER_DIGITS} bytes, because each begins with a number of {NUMBER_DIGITS} digits; increase --value-bytes"
            )));
        }

        // A file that cannot be written must fail the command before the first request.
        self.check_files()?;
        let begin = |path| HistoryWriter::begin(path).with_context(|| cannot_write(path));
        let record = self.history.as_deref().map(begin).transpose()?.map(Arc::new);

        let progress = Arc::new(Progress::default());
        let mut sessions = self.sessions(seed, record.as_ref(), &progress).await?;
        if let (Some(record), Some(path)) = (&record, &self.history) {
            sessions = self.visit_all(sessions, Kind::Delete).await?;
            record.publish().with_context(|| cannot_write(path))?;
        }

        let schedule = Schedule::begin(self.warm_up + self.duration, self.rate);
        let stats = LoadStats::new(schedule.start() + self.warm_up, schedule.end());
        let tasks: Vec<_> = sessions
            .into_iter()
            .map(|session| tokio::spawn(session.run(Arc::clone(&schedule), stats.clone())))
            .collect();
        let (results, end) = wait_with_progress(join_all(tasks), &schedule, &progress).await;

        let mut total = stats;
        let mut sessions = Vec::new();
        for result in results {
            let (session, stats) = result?;
            total.add(&stats);
            sessions.push(session);
        }

        if let (Some(record), Some(path)) = (&record, &self.history) {
            if !schedule.is_stopped() {
                self.visit_all(sessions, Kind::Get).await?;
            }
            record.finish().with_context(|| cannot_write(path))?;
        }

        let report = Report {
            stats: total,
            measured: end.saturating_duration_since(schedule.start() + self.warm_up),
            unsent: schedule.unsent(),
            clients: self.clients,
            rate: self.rate,
            seed,
        };
        self.print_report(&report)
    }

    /// Checks that the results can be written, and would replace only those of an earlier load.
    fn check_files(&self) -> anyhow::Result<()> {
        let check = |path: &Path, flag, what, is_own: fn(&[u8]) -> bool| {
            user_files::check_replaceable(path, what, is_own)
                .map_err(|error| usage(format!("{error}; give {flag} another file")))?;
            user_files::check_writable(path).with_context(|| cannot_write(path))
        };

        if let Some(path) = &self.history {
            check(path, "--history", "a history of `kv load`", record::is_history)?;
        }
        if let Some(path) = &self.histogram {
            if self.history == self.histogram && !user_files::is_stream(path) {
                return Err(usage("--history and --histogram name the same file; name two"));
            }
            check(path, "--histogram", "a log of latencies", report::is_histogram_log)?;
        }
        Ok(())
    }

    /// Creates the clients and their connections.
    async fn sessions(
        &self,
        seed: u64,
        record: Option<&Arc<HistoryWriter>>,
        progress: &Arc<Progress>,
    ) -> anyhow::Result<Vec<Session>> {
        let access = self.target.credentials.load()?;
        let mut connected = Vec::new();
        for _ in 0..self.connections.min(self.clients) {
            let config = ClientConfig { streams: !self.unary, ..self.target.config(&access) };
            let nodes = self.target.nodes();
            connected.push(Client::connect(nodes, config).await?);
        }

        let plan = Plan {
            mix: self.mix,
            keys: self.keys,
            zipf: self.zipf(),
            value_bytes: self.value_bytes,
        };

        // Seeds of the clients' other random choices: pauses before retries, and replicas.
        let mut rng = StdRng::seed_from_u64(seed);
        let clients = (0..self.clients).zip(connected.iter().cycle());
        let session = |(index, connected): (u32, &Client)| Session {
            client: connected.new_session(rng.random()),
            generator: Generator::new(plan, seed, index),
            level: self.level,
            progress: Arc::clone(progress),
            recording: record.map(|record| Recording {
                record: Arc::clone(record),
                client_id: record.session(),
            }),
        };
        Ok(clients.map(session).collect())
    }

    fn zipf(&self) -> Option<Zipf<f64>> {
        match self.distribution {
            Distribution::Uniform => None,
            Distribution::Zipf => Zipf::new(self.keys as f64, self.zipf_exponent).ok(),
        }
    }

    /// Performs one operation on every key. At the start of a history, this gives every key a known
    /// value. At its end, it reveals lost writes that were acknowledged.
    async fn visit_all(&self, sessions: Vec<Session>, kind: Kind) -> anyhow::Result<Vec<Session>> {
        let step = sessions.len();
        let tasks: Vec<_> = sessions
            .into_iter()
            .zip(0..)
            .map(|(session, first)| {
                tokio::spawn(session.visit(kind, (first..self.keys).step_by(step)))
            })
            .collect();

        let mut sessions = Vec::new();
        for visited in join_all(tasks).await {
            let (session, result) = visited?;
            sessions.push(session);

            let Err(VisitFailure { key, reason }) = result else { continue };
            let key = output::text(&key);
            if kind != Kind::Get {
                bail!(
                    "cannot delete key {key} before recording the history ({reason}); `kv info` \
                     shows the state of the cluster"
                );
            }
            eprintln!(
                "warning: the final read of key {key} failed ({reason}), so the checker may miss \
                 lost writes to it"
            );
        }
        Ok(sessions)
    }

    /// Prints the results, and writes the histograms if they are requested.
    fn print_report(&self, report: &Report) -> anyhow::Result<Exit> {
        // Without any latency, those of an earlier load stay.
        if let Some(path) = self.histogram.as_ref().filter(|_| report.stats.total().ok > 0) {
            report.write_histograms(path).with_context(|| cannot_write(path))?;
        }

        print(&if self.target.json { report.json().to_string() } else { report.text() });

        if report.stats.total().ok == 0 {
            bail!("no operation succeeded; `kv info` shows the state of the cluster");
        }
        Ok(Exit::Done)
    }
}

/// Waits for the clients, with a progress line. After Ctrl-C, clients start no further operations.
/// Also returns the end of the run.
async fn wait_with_progress<T>(
    clients: impl Future<Output = T>,
    schedule: &Schedule,
    progress: &Progress,
) -> (T, Instant) {
    let mut clients = std::pin::pin!(clients);
    let line = progress_line(schedule);
    let mut ticks = tokio::time::interval(TICK);
    let mut end = schedule.end();
    let mut last_tick = Instant::now();
    let mut last_ok = 0;

    loop {
        tokio::select! {
            biased;
            done = &mut clients => {
                line.finish_and_clear();
                return (done, end);
            }
            _ = tokio::signal::ctrl_c(), if !schedule.is_stopped() => {
                schedule.stop();
                end = Instant::now().min(end);
            }
            _ = ticks.tick() => {
                let now = Instant::now();
                let ok = progress.ok.load(Ordering::Relaxed);
                let fail = progress.fail.load(Ordering::Relaxed);
                let info = progress.info.load(Ordering::Relaxed);

                let rate = (ok - last_ok) as f64 / (now - last_tick).as_secs_f64();
                line.set_position(millis(now - schedule.start()));
                line.set_message(format!("{rate:.0} ok/s, {ok} ok, {fail} fail, {info} info"));

                last_tick = now;
                last_ok = ok;
            }
        }
    }
}

/// Progress bar on stderr, hidden if that is not a terminal.
fn progress_line(schedule: &Schedule) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }

    let style = ProgressStyle::with_template("{bar:30} {msg}");
    let line = ProgressBar::new(millis(schedule.end() - schedule.start()));
    match style {
        Ok(style) => line.with_style(style),
        Err(_) => line,
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn cannot_write(path: &Path) -> String {
    format!("cannot write {}", path.display())
}

fn number(text: &str, least: f64, most: f64) -> anyhow::Result<f64> {
    text.parse()
        .ok()
        .filter(|number| (least..=most).contains(number))
        .with_context(|| format!("expected a number from {least} to {most}"))
}

fn value_bytes(text: &str) -> anyhow::Result<usize> {
    text.parse()
        .ok()
        .filter(|bytes| *bytes <= VALUE_BYTES_MAX)
        .with_context(|| format!("expected a number of bytes from 0 to {VALUE_BYTES_MAX}"))
}

fn duration_or_none(text: &str) -> Result<Duration, &'static str> {
    match text {
        "0s" => Ok(Duration::ZERO),
        text => arguments::duration(text),
    }
}
