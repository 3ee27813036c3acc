//! `test`: the command line of Maelstrom. Its flags become a scenario file, which `run` runs.

mod jepsen;
mod scenario;

use std::process::ExitCode;
use std::str::FromStr;
use std::time::Duration;

use checker::Consistency;
use checker::text::quoted;
use checker::transactions::LevelParser;
use clap::Args;
use search::draw::periodic;
use testbed::error::Error;
use testbed::notice;
use testbed::output::run_dir::write_file;
use testbed::run::repeat::hash;
use testbed::spec::scenario::{PeriodicFault, SystemUnderTest};
use testbed::units::HumanDuration;
use testbed::workload::WorkloadKind;

use self::jepsen::JepsenFlags;
use crate::cli::program::{ProgramFlags, REAL_BACKEND};
use crate::cli::run::{self, RunFlags};
use crate::cli::selection::Selection;

/// Flags of `test`.
#[derive(Debug, Args)]
#[command(
    args_override_self = true,
    mut_arg("bin", |flag| flag.required_unless_present("system")),
    mut_arg("seed", |flag| flag.help("Run this seed, or begin with it [default: a random one]")),
    mut_arg("runs", |flag| flag.alias("test-count"))
)]
pub(in crate::cli) struct Flags {
    /// Run this built-in workload or workload file
    #[arg(short, long, value_name = "NAME", default_value = "lin-kv")]
    workload: WorkloadKind,
    /// Start N nodes, whose names begin at n0
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    node_count: Option<u16>,
    /// Run in virtual time, where a seed repeats the run, or in real time [default: virtual]
    #[arg(long, value_name = "BACKEND", value_parser = ["virtual", REAL_BACKEND])]
    backend: Option<String>,
    /// Accepted in order to name the command that has it
    #[arg(short, long, hide = true)]
    system: Option<String>,
    /// Send requests for this many seconds
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = seconds)]
    time_limit: HumanDuration,
    /// Send this many requests per second in total; with 0, only the final reads
    #[arg(long, value_name = "N", default_value_t = 5.0)]
    rate: f64,
    /// Use this many clients; 2n means two for each node
    #[arg(long, value_name = "N", default_value = "1n")]
    concurrency: Concurrency,
    /// Set the mean latency of messages between nodes and to services
    #[arg(long, value_name = "MS", default_value = "0", value_parser = milliseconds)]
    latency: HumanDuration,
    /// Set the distribution of latencies
    #[arg(
        long,
        value_name = "NAME",
        default_value = "constant",
        value_parser = ["constant", "uniform", "exponential"]
    )]
    latency_dist: String,
    /// Inject these faults, such as partition,kill; Maelstrom calls this --nemesis
    #[arg(long, alias = "nemesis", value_name = "FAULTS", value_delimiter = ',')]
    faults: Vec<PeriodicFault>,
    /// Inject or heal a fault after this many seconds on average
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = seconds)]
    nemesis_interval: HumanDuration,
    /// Suggest this topology to the nodes of the broadcast workload
    #[arg(
        long,
        value_name = "NAME",
        default_value = "grid",
        value_parser = ["grid", "line", "total", "tree", "tree2", "tree3", "tree4"]
    )]
    topology: String,
    /// Use this many keys at a time [default: 10; 3 for lin-kv]
    #[arg(long, value_name = "N")]
    key_count: Option<u32>,
    /// Put at most this many operations in a transaction
    #[arg(long, value_name = "N", default_value_t = 4)]
    max_txn_length: u32,
    /// Replace a key after this many writes
    #[arg(long, value_name = "N", default_value_t = 16)]
    max_writes_per_key: u32,

    /// Check transactions at these isolation levels
    #[arg(
        long,
        value_name = "LEVELS",
        value_delimiter = ',',
        value_parser = LevelParser,
        default_value = "strict-serializable"
    )]
    consistency_models: Vec<Consistency>,
    /// Also fail on the checks that Maelstrom does not have
    #[arg(long)]
    strict: bool,
    /// Fail unless this fraction of the operations succeeds
    #[arg(long, value_name = "total|0..1", value_parser = share)]
    availability: Option<f64>,
    /// Fail if the servers send more than N messages per operation
    #[arg(long, value_name = "N")]
    max_msgs_per_op: Option<f64>,
    /// Fail if the median stable latency of broadcast or g-set exceeds this
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    max_median_latency: Option<HumanDuration>,
    /// Fail if any stable latency exceeds this
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    max_latency: Option<HumanDuration>,

    /// Arguments of the program; write `--` before the first that begins with `-`
    #[arg(value_name = "ARGUMENTS")]
    arguments: Vec<String>,
    #[command(flatten)]
    run: RunFlags,
    #[command(flatten)]
    program: ProgramFlags,
    #[command(flatten)]
    jepsen: JepsenFlags,
}

/// A number of clients.
#[derive(Clone, Copy, Debug)]
enum Concurrency {
    Total(u32),
    PerNode(u32),
}

impl FromStr for Concurrency {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.trim_suffix('n').parse() {
            Ok(0) | Err(_) => Err("write a number such as 10, or 2n"),
            Ok(count) if text.ends_with('n') => Ok(Self::PerNode(count)),
            Ok(count) => Ok(Self::Total(count)),
        }
    }
}

type ParsedDuration = Result<HumanDuration, <HumanDuration as FromStr>::Err>;

/// Parses a duration. A number without a unit is a multiple of `unit` seconds.
fn length(text: &str, unit: f64) -> ParsedDuration {
    if let Ok(number) = text.parse::<f64>()
        && let Ok(duration) = Duration::try_from_secs_f64(number * unit)
    {
        // Parsing applies the same upper limit as for a duration with a unit.
        let rounded_micros = (duration.as_nanos() + 500) / 1000;
        return format!("{rounded_micros}us").parse();
    }
    text.parse()
}

fn seconds(text: &str) -> ParsedDuration {
    length(text, 1.0)
}

fn milliseconds(text: &str) -> ParsedDuration {
    length(text, 1e-3)
}

fn share(text: &str) -> Result<f64, &'static str> {
    let share = if text == "total" { Some(1.0) } else { text.parse().ok() };
    share.filter(|share| (0.0..=1.0).contains(share)).ok_or("write total, or a number from 0 to 1")
}

/// Writes the scenario that the flags describe, and runs it.
pub(super) fn run(flags: Flags) -> Result<ExitCode, Error> {
    flags.run.report.clone().around(&flags.run.out_dir(), || write_and_run(flags))
}

fn write_and_run(flags: Flags) -> Result<ExitCode, Error> {
    if let Some(system) = &flags.system {
        return Err(Error::Usage(format!(
            "`test` takes only a node, with --bin; to test {system}, run `splitbrain soak -s {}`",
            quoted(system)
        )));
    }
    let system = flags.program.system(&flags.arguments)?.expect("--bin is required");

    // A scenario alone may not name a workload file, so the printed commands must, too.
    let own_workload = Some(flags.workload.clone()).filter(|kind| kind.file().is_some());

    // The expectations depend on the checks, which only the parsed scenario knows.
    let mut text = scenario::text(&flags, &system.base().client().capabilities(&flags.workload))?;
    let tested = SystemUnderTest { workload: own_workload.clone(), ..SystemUnderTest::new(system) };
    let scenario = tested.parse("", "", &text).map_err(scenario::in_terms_of_flags)?.scenario;
    text += &scenario::expectations(&flags, &scenario.checks().all())?;
    if flags.faults.iter().any(|fault| !periodic::affects(*fault, &scenario)) {
        notice!("note: a single node has no links, so network faults have no effect");
    }

    // The name depends on the flags, so that the replay command of an earlier test stays valid.
    let name = format!("{}-{}.toml", scenario.workload.kind, &hash((&text, &flags.arguments))[..6]);
    let path = flags.run.out_dir().join(name);
    write_file(&path, &text)?;

    let mut run = flags.run;
    run.seeds = run.seeds.or_fresh();

    let mut selection = Selection::of_program(flags.program, flags.arguments, own_workload);
    selection.backend = flags.backend;
    run::run(None, &[path.display().to_string()], &run::Flags::of_test(run, selection))
}
