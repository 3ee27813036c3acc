//! Flags of the commands for histories.

use std::{num::NonZero, path::PathBuf, time::Duration};

use bytesize::ByteSize;
use checker::{
    Bank, Consistency, Guarantee, Limits, ModelName, Options, Queue, Reading, Set, Value, format,
    history::{FailedCas, Keys, NilRead},
};
use clap::{Args, Subcommand, ValueEnum};

use crate::cli::report::Junit;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Check recorded histories, such as Jepsen's; starts no system.
    ///
    /// A history is in JSON, EDN, Jepsen's log format or Plume's text format.
    ///
    /// Exits with 0 if every guarantee holds, 1 if one is violated, 2 if an input is invalid, and 3
    /// if none is violated but one is unknown.
    Check {
        /// History files; `-` reads stdin.
        #[arg(required = true, value_name = "HISTORY")]
        histories: Vec<PathBuf>,
        /// Print one JSON object for each history.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        junit: Junit,
        #[command(flatten)]
        input: Input,
    },
    /// Write an HTML report of a history, with verdicts and a timeline.
    ///
    /// The report is one self-contained file, and also has rates and latencies. Exits with 0 if it
    /// was written, with 2 if the history cannot be read, and with 3 if a limit is reached before
    /// the report is written. For an invalid history, the report shows the error and the valid
    /// lines.
    Report {
        /// History file; node events and messages in the same directory are read too.
        history: PathBuf,
        /// Write to this file [default: report.html, trace.json or messages.svg].
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Write this format.
        #[arg(long, value_enum, default_value_t = Format::Html)]
        format: Format,
        #[command(flatten)]
        input: Input,
    },
    /// Convert a history to JSON Lines or EDN.
    Convert {
        /// History file; `-` reads stdin.
        history: PathBuf,
        /// Write to this file [default: stdout].
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Write this format [default: from the extension of --output, or jsonl].
        #[arg(long, value_name = "FORMAT")]
        to: Option<format::Output>,
    },
    /// Explain a check, an anomaly, a model or a workload.
    Explain {
        /// Name to explain [default: list all checks].
        name: Option<String>,
    },
}

/// How a history is read and checked.
#[derive(Args)]
pub(crate) struct Input {
    /// Check against this model [default: inferred from the operations].
    #[arg(short, long)]
    model: Option<ModelName>,
    /// Check transactions at this isolation level [default: strict-serializable].
    #[arg(long, value_name = "LEVEL")]
    consistency: Option<Consistency>,
    /// Check only this register guarantee; may be repeated.
    ///
    /// With node events, the default is all guarantees. Without them it is linearizability if
    /// --model is given, and otherwise the guarantees that need only the history.
    #[arg(long, value_name = "NAME")]
    guarantee: Vec<Guarantee>,
    /// Read node events from this file [default: events.jsonl next to the history].
    #[arg(long, value_name = "FILE")]
    pub(crate) events: Option<PathBuf>,

    /// Set the meaning of a read of nil [default: depends on the format].
    #[arg(long, value_name = "MEANING", help_heading = "Reading")]
    nil_read: Option<NilRead>,
    /// Set the meaning of a failed cas [default: depends on the format].
    #[arg(long, value_name = "MEANING", help_heading = "Reading")]
    failed_cas: Option<FailedCas>,
    /// Set whether values are [key, value] pairs [default: inferred from the reads].
    #[arg(long, help_heading = "Reading")]
    keys: Option<Keys>,
    /// Set the initial value of registers, also in transactions [default: none].
    #[arg(
        long,
        value_name = "VALUE",
        value_parser = json,
        allow_negative_numbers = true,
        help_heading = "Reading"
    )]
    initial: Option<Value>,

    /// Count stale elements of a set as a violation.
    #[arg(long, help_heading = "Sets and banks")]
    forbid_stale: bool,
    /// Expect a bank's balances to add up to this total [default: that of the first read].
    #[arg(
        long,
        value_name = "SUM",
        allow_negative_numbers = true,
        help_heading = "Sets and banks"
    )]
    total: Option<i64>,
    /// Allow negative balances.
    #[arg(long, help_heading = "Sets and banks")]
    allow_negative: bool,
    /// Count duplicated elements of a queue as a violation.
    #[arg(long, help_heading = "Queues")]
    forbid_duplicates: bool,

    /// Give up a history with `unknown` after this time, such as 500ms, 30s or 10m.
    #[arg(
        long,
        value_name = "TIME",
        value_parser = duration,
        default_value = "60s",
        help_heading = "Limits"
    )]
    time_limit: Duration,
    /// Give up with `unknown` if the program needs more memory, such as 200MB or 8GiB.
    #[arg(
        long,
        value_name = "SIZE",
        value_parser = size,
        default_value = "4GiB",
        help_heading = "Limits"
    )]
    memory_limit: ByteSize,
    /// Search this many keys in parallel [default: the number of cores].
    #[arg(long, value_name = "N", help_heading = "Limits")]
    threads: Option<NonZero<usize>>,
}

/// Format of a report.
#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Format {
    /// A self-contained HTML page.
    Html,
    /// A trace for Perfetto and chrome://tracing.
    ChromeTrace,
    /// The diagram of a cycle of transactions, or of the messages around the first violation.
    Svg,
}

impl Input {
    pub(crate) fn reading(&self) -> Reading {
        let initial = self.initial.clone().unwrap_or_default();
        Reading { nil_read: self.nil_read, failed_cas: self.failed_cas, keys: self.keys, initial }
    }

    pub(crate) fn options(&self) -> Options {
        Options {
            model: self.model,
            guarantees: self.guarantee.clone(),
            consistency: self.consistency,
            set: Set { forbids_stale: self.forbid_stale },
            bank: Bank { total: self.total, allows_negative: self.allow_negative },
            queue: Queue { forbids_duplicates: self.forbid_duplicates },
            limits: Limits {
                time: self.time_limit,
                memory: usize::try_from(self.memory_limit.as_u64()).unwrap_or(usize::MAX),
                threads: self.threads,
                ..Limits::default()
            },
            ..Options::default()
        }
    }

    /// The flags that were given, and can change a verdict.
    pub(crate) fn flags(&self) -> Vec<String> {
        let flags = [
            flag("model", self.model),
            flag("consistency", self.consistency),
            flag("nil-read", self.nil_read),
            flag("failed-cas", self.failed_cas),
            flag("keys", self.keys),
            self.initial.as_ref().map(|value| format!("--initial={value}")),
            self.total.map(|total| format!("--total={total}")),
            self.events.as_ref().map(|path| format!("--events={}", path.display())),
            self.forbid_stale.then(|| "--forbid-stale".to_owned()),
            self.forbid_duplicates.then(|| "--forbid-duplicates".to_owned()),
            self.allow_negative.then(|| "--allow-negative".to_owned()),
        ];
        let guarantees = self.guarantee.iter().map(|guarantee| format!("--guarantee={guarantee}"));
        flags.into_iter().flatten().chain(guarantees).collect()
    }
}

/// A flag with its value, if it has one.
pub(crate) fn flag(name: &str, value: Option<impl ValueEnum>) -> Option<String> {
    Some(format!("--{name}={}", value?.to_possible_value()?.get_name()))
}

/// Parses a value in JSON, or a keyword of EDN.
fn json(text: &str) -> Result<Value, &'static str> {
    if let Some(name) = text.strip_prefix(':') {
        return Ok(Value::Keyword(name.into()));
    }
    serde_json::from_str(text).map_err(|_| "expected JSON or a keyword, such as 0, '\"a\"' or :a")
}

/// Parses a duration. A number without a unit is seconds, as in Jepsen.
fn duration(text: &str) -> Result<Duration, &'static str> {
    if let Ok(seconds) = text.parse()
        && let Ok(duration) = Duration::try_from_secs_f64(seconds)
    {
        return Ok(duration);
    }
    humantime::parse_duration(text).map_err(|_| "expected a duration, such as 30s")
}

fn size(text: &str) -> Result<ByteSize, &'static str> {
    text.parse().map_err(|_| "expected a size, such as 200MB")
}
