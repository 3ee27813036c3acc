//! Development tasks: tests, CI, planted bugs, labs, the book and the release archive.

mod book;
mod bugs;
mod cutter;
mod dist;
mod files;
mod lab;
mod links;
mod planted;
mod programs;
mod sandbox;
mod score;
mod simulator;
mod steps;
mod test;
mod tidy;

use std::process::{Command, ExitCode};

use anyhow::{Context, bail};
use clap::{Parser, Subcommand, ValueEnum};

use crate::steps::{captured, cargo, in_parallel, root, simulated, step, timed, with_low_priority};
use crate::test::Size;

#[derive(Parser)]
#[command(about = "Development tasks of Splitbrain.")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Run the tests; by default the short size, which takes minutes.
    Test {
        /// Run the long size: also ZooKeeper, RocksDB, containers, the models, planted bugs and
        /// labs.
        #[arg(long)]
        all: bool,
        /// Run the long size and its repetitions: more seeds, scenarios and solutions.
        #[arg(long, conflicts_with = "all")]
        nightly: bool,
    },
    /// Run what CI runs: format, lints, API documentation and the long size of the tests.
    Ci,
    /// Run what takes hours: all tests, all planted bugs, all labs, and a soak.
    Nightly,
    /// Check file headers, file sizes, line widths and links.
    Tidy,
    /// List the planted bugs, or run the simulator or the model with one of them.
    ///
    /// Example: `cargo xtask bug promise-forgotten sim run random --seeds 1..100 --fencing epoch`
    Bug {
        /// Plant this bug.
        name: Option<String>,
        /// Run this program.
        #[arg(requires = "name", default_value = "sim")]
        program: Program,
        /// Pass these arguments on.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run each planted bug, and print which check detects it.
    Score {
        /// Search only for these.
        bugs: Vec<String>,
        /// Run this many seeds of every scenario for a bug that its own scenario does not find.
        #[arg(long, default_value_t = 3)]
        seeds: u64,
    },
    /// Start, test or grade a lab of the course.
    #[command(subcommand)]
    Lab(lab::Command),
    /// Build `docs/` as a web site in `target/book` (needs mdbook).
    Book {
        /// Point links to source files at this URL [default: the files of this clone]
        #[arg(long, value_name = "URL")]
        source_url: Option<String>,
    },
    /// Build the release archive in `target/dist`: both programs, completions and the licence.
    Dist,
    /// Benchmark the store against others.
    #[command(subcommand)]
    Bench(Bench),
}

/// Programs in which a bug can be planted.
#[derive(Clone, Copy, ValueEnum)]
enum Program {
    /// The simulator, as `cargo sim`.
    Sim,
    /// The model checker, as `cargo model`.
    Model,
}

#[derive(Subcommand)]
enum Bench {
    /// Compare the store with etcd and Redis (Debian: etcd-server, redis-server).
    Compare {
        /// Pass these options on; `cargo run --release -p bench -- --help` lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<String>,
    },
    /// Compare the store's failover with etcd's, and look for failovers under load.
    Failover {
        /// Pass these options on; `cargo run -p bench --bin failover -- --help` lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<String>,
    },
}

fn main() -> ExitCode {
    run(Cli::parse().task).unwrap_or_else(|error| {
        eprintln!("error: {error:#}"); // Without a backtrace, whatever the environment says.
        ExitCode::FAILURE
    })
}

fn run(task: Task) -> anyhow::Result<ExitCode> {
    refuse_rustflags(std::env::var_os("RUSTFLAGS").as_deref())?;
    match task {
        Task::Test { nightly: true, .. } => return Ok(test::run(Size::Nightly)),
        Task::Test { all: true, .. } => return Ok(test::run(Size::Long)),
        Task::Test { .. } => return Ok(test::run(Size::Short)),
        Task::Nightly => nightly(),
        Task::Ci => {
            step("format", cargo(&["fmt", "--all", "--check"]))?;
            lint()?;
            return Ok(test::run(Size::Long));
        }
        Task::Tidy => tidy::check(&root()),
        Task::Bug { name: None, .. } => list_bugs(),
        Task::Bug { name: Some(name), program, arguments } => {
            run_with_bug(&name, program, &arguments)
        }
        Task::Score { bugs, seeds } => score::score(&root(), &bugs, seeds),
        Task::Lab(command) => lab::run(command),
        Task::Book { source_url } => book::build(&root(), source_url.as_deref()),
        Task::Dist => dist::build(&root()),
        Task::Bench(Bench::Compare { options }) => bench_compare(&options),
        Task::Bench(Bench::Failover { options }) => bench_failover(&options),
    }?;
    Ok(ExitCode::SUCCESS)
}

/// The cargo commands of a night. `.github/workflows/nightly.yml` has a job for each.
const NIGHTLY: [&str; 5] =
    ["xtask test --nightly", "xtask score", "lab check", "lab check --grader", "sim soak --for 1h"];

/// Runs the commands of a night. A failure does not stop the others.
fn nightly() -> anyhow::Result<()> {
    let mut failed = NIGHTLY.to_vec();
    failed.retain(|task| step(task, cargo(&Vec::from_iter(task.split(' ')))).is_err());
    anyhow::ensure!(failed.is_empty(), "these commands failed: cargo {}", failed.join(", cargo "));
    Ok(())
}

fn list_bugs() -> anyhow::Result<()> {
    for (name, bug) in bugs::all(&root())? {
        println!("{name:<28} {:<8} {}", bug.rule, bug.title);
    }
    Ok(())
}

fn run_with_bug(name: &str, program: Program, arguments: &[String]) -> anyhow::Result<()> {
    if !bugs::all(&root())?.contains_key(name) {
        bail!("there is no bug `{name}`; `cargo xtask bug` lists them");
    }
    let package = match program {
        Program::Sim => "sim",
        Program::Model => "model",
    };
    let (programs, stale) = score::plant_all(&root())?;
    if let Some(why) = stale.get(name) {
        bail!("the patch of `{name}` no longer applies: {why}; repair it in {}", bugs::BUGS);
    }
    let mut run = Command::new(programs.build(package, "bin")?);
    run.args(arguments).env("BUG", name);
    let status = run.status().context("cannot start the program")?;
    std::process::exit(status.code().unwrap_or(1));
}

/// Builds the store and the benchmark in release mode, and runs the benchmark on the disk of the
/// repository.
fn bench_compare(options: &[String]) -> anyhow::Result<()> {
    let build = ["build", "--release", "-p", "kv-server", "-p", "bench"];
    step("build", cargo(&build))?;
    let target = root().join("target");
    let mut bench = Command::new(target.join("release/bench"));
    bench.arg("--kv").arg(target.join("release/kv"));
    bench.arg("--dir").arg(target.join("bench"));
    bench.args(options);
    step("bench compare", bench)
}

/// Builds the store in release mode, and measures its failover. The other programs mostly wait.
fn bench_failover(options: &[String]) -> anyhow::Result<()> {
    step(
        "build the store",
        cargo(&["build", "--release", "--no-default-features", "--bin", "kv"]),
    )?;
    step("build", cargo(&["build", "--workspace", "--bin", "splitbrain", "--bin", "failover"]))?;

    let target = root().join("target");
    let mut bench = Command::new(target.join("debug/failover"));
    bench.arg("--kv").arg(target.join("release/kv"));
    bench.arg("--splitbrain").arg(target.join("debug/splitbrain"));
    bench.arg("--dir").arg(target.join("bench")).args(options);
    step("bench failover", bench)
}

/// Checks the normal and the simulated build. They have target directories of their own, so they do
/// not wait for each other.
fn lint() -> anyhow::Result<()> {
    let mut simulated = simulated(&root(), "clippy", &["--all-targets", "--no-deps"]);
    for package in ["sim", "splitbrain"] {
        simulated.args(["-p", package]);
    }
    simulated.args(["--", "-Dwarnings"]);
    // With the features of the tests, the native libraries are built only once.
    let has_rocksdb = test::tools::is_there("RocksDB")?;
    let workspace = |verb: &str| {
        let mut command = cargo(&[verb, "--workspace"]);
        if has_rocksdb {
            test::enable_rocksdb(&mut command);
        }
        command
    };
    let normal = || {
        let (mut lints, mut docs) = (workspace("clippy"), workspace("doc"));
        lints.args(["--all-targets", "--", "-Dwarnings"]);
        docs.arg("--no-deps").env("RUSTDOCFLAGS", "-Dwarnings");
        step("lints", lints)?;
        step("docs", docs)
    };
    in_parallel(normal, || {
        timed("lints, simulated", || captured(&mut with_low_priority(&simulated)).map(drop))
    })
}

/// Rejects `RUSTFLAGS` in the environment, which would silently replace the flags that enable the
/// simulator.
fn refuse_rustflags(flags: Option<&std::ffi::OsStr>) -> anyhow::Result<()> {
    match flags {
        Some(flags) if !flags.is_empty() => bail!(
            "RUSTFLAGS is set in the environment ({}), and would replace the flags that enable the simulator; \
             unset it, and run the command again",
            flags.to_string_lossy()
        ),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rustflags_in_the_environment_are_refused() {
        assert!(refuse_rustflags(None).is_ok());
        assert!(refuse_rustflags(Some("".as_ref())).is_ok());
        let refusal = refuse_rustflags(Some("-Ctarget-cpu=native".as_ref())).unwrap_err();
        assert!(refusal.to_string().contains("unset it"), "{refusal}");
    }
}
