//! Flags of `check`.

use std::{num::NonZero, path::PathBuf, time::Duration};

use bytesize::ByteSize;
use checker::{
    Bank, Consistency, Guarantee, Limits, ModelName, Options, Queue, Reading, Set, Value,
    history::{FailedCas, Keys, NilRead, Order, UnknownFields},
    transactions::LevelParser,
};
use clap::{Args, ValueEnum};
use testbed::problem::choices;

use crate::cli::report::ReportFlags;

/// Flags of `check`.
#[derive(Args)]
pub(crate) struct CheckFlags {
    /// History files, `-` for stdin, or the directories of soaks
    #[arg(required = true, value_name = "HISTORY|DIR")]
    pub(super) histories: Vec<PathBuf>,
    /// Also write a report (.html), or convert the history (.jsonl, .edn)
    ///
    /// A file *.svg gets only the diagram, and a file *.json a trace for Perfetto. For soaks, this
    /// is a new directory for all their findings.
    #[arg(short, long, value_name = "FILE")]
    pub(super) out: Option<PathBuf>,
    #[command(flatten)]
    pub(super) report: ReportFlags,
    #[command(flatten)]
    pub(super) input: Input,
}

/// How a history is read and checked.
#[derive(Args)]
pub(crate) struct Input {
    /// Check against this model [default: inferred from the operations]
    #[arg(short, long)]
    model: Option<ModelName>,
    /// Check transactions at this isolation level [default: strict-serializable]
    ///
    /// The levels are those of Elle, such as read-committed, snapshot-isolation and serializable.
    /// `splitbrain explain checks` lists all.
    #[arg(long, value_name = "LEVEL", value_parser = LevelParser, hide_possible_values = true)]
    consistency: Option<Consistency>,
    /// Run only this check of registers; may be repeated
    ///
    /// With node events, the default is all of them. Without events, it is `linearizable` if
    /// --model is given, and otherwise all checks that need only the history.
    #[arg(long = "check", value_name = "NAME")]
    guarantee: Vec<Guarantee>,
    /// Read node events from this file [default: events.jsonl next to the history]
    #[arg(long, value_name = "FILE")]
    pub(crate) events: Option<PathBuf>,
    /// Set a parameter of the model, such as initial=0; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parameter, long_help = PARAMETERS)]
    set: Vec<Parameter>,
    /// Give up on a history after this time, with the verdict `unknown`
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "60s")]
    time_limit: Duration,
    /// Give up if the program needs more memory, such as 200MB or 8GiB
    #[arg(long, value_name = "SIZE", value_parser = size, default_value = "4GiB")]
    memory_limit: ByteSize,
    /// Search up to N keys in parallel [default: one per core]
    #[arg(short = 'j', long = "jobs", value_name = "N")]
    threads: Option<NonZero<usize>>,
}

const PARAMETERS: &str = "\
Set a parameter of the model; may be repeated

nil_read=absent|any: whether a read of nil found no value, or matches any
failed_cas=did-not-happen|mismatch: what a failed cas means
keys=independent|none: whether each value is a pair of key and value
order=lines|time: whether the lines or the times give the real-time order
unknown_fields=check|ignore: whether a field such as Key is refused
initial=VALUE: the value with which registers start
forbid_stale=true|false: whether stale elements of a set are a violation
forbid_duplicates=true|false: whether duplicated elements of a queue are a violation
total=SUM: the sum of a bank's balances, by default that of the first read
allow_negative=true: balances may be negative";

/// The values of all `--set`. The last of each name counts.
#[derive(Default)]
struct Parameters {
    nil_read: Option<NilRead>,
    failed_cas: Option<FailedCas>,
    keys: Option<Keys>,
    order: Option<Order>,
    unknown_fields: Option<UnknownFields>,
    initial: Option<Value>,
    forbid_stale: Option<bool>,
    forbid_duplicates: Option<bool>,
    total: Option<i64>,
    allow_negative: bool,
}

/// A value of `--set`.
#[derive(Clone)]
enum Parameter {
    NilRead(NilRead),
    FailedCas(FailedCas),
    Keys(Keys),
    Order(Order),
    UnknownFields(UnknownFields),
    Initial(Value),
    ForbidStale(bool),
    ForbidDuplicates(bool),
    Total(i64),
    AllowNegative(bool),
}

fn parameter(text: &str) -> Result<Parameter, String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, such as initial=0")?;
    let boolean = || value.parse().map_err(|_| "expected true or false");

    Ok(match name.replace('-', "_").as_str() {
        "nil_read" => Parameter::NilRead(choice(value)?),
        "failed_cas" => Parameter::FailedCas(choice(value)?),
        "keys" => Parameter::Keys(choice(value)?),
        "order" => Parameter::Order(choice(value)?),
        "unknown_fields" => Parameter::UnknownFields(choice(value)?),
        "initial" => Parameter::Initial(json(value)?),
        "forbid_stale" => Parameter::ForbidStale(boolean()?),
        "forbid_duplicates" => Parameter::ForbidDuplicates(boolean()?),
        "total" => Parameter::Total(value.parse().map_err(|_| "expected an integer")?),
        "allow_negative" => Parameter::AllowNegative(boolean()?),
        _ => {
            let known = PARAMETERS.lines().filter_map(|line| Some(line.split_once('=')?.0));
            return Err(format!("the parameters are {}", choices(name, known)));
        }
    })
}

fn choice<T: ValueEnum>(text: &str) -> Result<T, String> {
    let names = T::value_variants().iter().filter_map(|value| name_of(Some(value.clone())));
    T::from_str(text, false).map_err(|_| format!("the values are {}", choices(text, names)))
}

impl Input {
    fn parameters(&self) -> Parameters {
        let mut given = Parameters::default();
        for parameter in self.set.iter().cloned() {
            match parameter {
                Parameter::NilRead(meaning) => given.nil_read = Some(meaning),
                Parameter::FailedCas(meaning) => given.failed_cas = Some(meaning),
                Parameter::Keys(keys) => given.keys = Some(keys),
                Parameter::Order(order) => given.order = Some(order),
                Parameter::UnknownFields(policy) => given.unknown_fields = Some(policy),
                Parameter::Initial(value) => given.initial = Some(value),
                Parameter::ForbidStale(is_set) => given.forbid_stale = Some(is_set),
                Parameter::ForbidDuplicates(is_set) => given.forbid_duplicates = Some(is_set),
                Parameter::Total(total) => given.total = Some(total),
                Parameter::AllowNegative(is_set) => given.allow_negative = is_set,
            }
        }
        given
    }

    pub(crate) fn reading(&self) -> Reading {
        let given = self.parameters();
        Reading {
            nil_read: given.nil_read,
            failed_cas: given.failed_cas,
            keys: given.keys,
            order: given.order,
            unknown_fields: given.unknown_fields.unwrap_or_default(),
            initial: given.initial.unwrap_or_default(),
        }
    }

    pub(crate) fn options(&self) -> Options {
        let given = self.parameters();
        Options {
            model: self.model,
            guarantees: self.guarantee.clone(),
            consistency: self.consistency,
            set: given.forbid_stale.map(|forbids_stale| Set { forbids_stale }),
            bank: Bank { total: given.total, allows_negative: given.allow_negative },
            queue: given.forbid_duplicates.map(|forbids_duplicates| Queue { forbids_duplicates }),
            limits: Limits {
                time: self.time_limit,
                memory: usize::try_from(self.memory_limit.as_u64()).unwrap_or(usize::MAX),
                threads: self.threads,
                ..Limits::default()
            },
            ..Options::default()
        }
    }

    /// The words of the flags that were given, and can change a verdict.
    pub(crate) fn flags(&self) -> Vec<String> {
        let flags = [
            name_of(self.model).map(|model| format!("--model={model}")),
            name_of(self.consistency).map(|level| format!("--consistency={level}")),
            self.events.as_ref().map(|path| format!("--events={}", path.display())),
        ];
        let checks = self.guarantee.iter().map(|check| format!("--check={check}"));

        let given = self.parameters();
        let if_given = |is_set: Option<bool>| is_set.map(|is_set| is_set.to_string());
        let parameters = set_flags([
            ("nil_read", name_of(given.nil_read)),
            ("failed_cas", name_of(given.failed_cas)),
            ("keys", name_of(given.keys)),
            ("order", name_of(given.order)),
            ("unknown_fields", name_of(given.unknown_fields)),
            ("initial", given.initial.as_ref().map(Value::to_string)),
            ("total", given.total.map(|total| total.to_string())),
            ("forbid_stale", if_given(given.forbid_stale)),
            ("forbid_duplicates", if_given(given.forbid_duplicates)),
            ("allow_negative", if_given(given.allow_negative.then_some(true))),
        ]);
        flags.into_iter().flatten().chain(checks).chain(parameters).collect()
    }
}

/// The name of a value on the command line.
pub(crate) fn name_of(value: Option<impl ValueEnum>) -> Option<String> {
    Some(value?.to_possible_value()?.get_name().to_owned())
}

/// The words that set those parameters which have a value.
pub(crate) fn set_flags<const N: usize>(parameters: [(&str, Option<String>); N]) -> Vec<String> {
    let mut words = Vec::new();
    for (name, value) in parameters {
        if let Some(value) = value {
            words.extend(["--set".to_owned(), format!("{name}={value}")]);
        }
    }
    words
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
