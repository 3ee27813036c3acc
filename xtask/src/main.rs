//! Development tasks: installation, tests, CI, planted bugs, the book and the release archive.

mod bench;
mod book;
mod bugs;
mod check;
mod coverage;
mod cycles;
mod dist;
mod impact;
mod install;
mod links;
mod lint;
mod nightly;
mod passes;
mod rocksdb;
mod snapshots;
mod steps;
mod test;
mod tidy;
mod workspace;

use std::process::ExitCode;

use clap::{Parser, Subcommand, ValueEnum};
use grader::files::root;
use grader::programs::{Target, refuse_rustflags};

use crate::test::{Part, Selection, Size};

#[derive(Parser)]
#[command(about = "Development tasks of Splitbrain.")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Build and install the programs `splitbrain` and `kv`.
    Install(install::Flags),
    /// Lint and test what your change can affect, and say what is left out.
    Check {
        /// Compare with this commit [default: where you left the upstream branch, or `main`].
        #[arg(long, value_name = "COMMIT")]
        since: Option<String>,
    },
    /// Regenerate the snapshots: messages, transcripts, schemas and examples in the book.
    Bless,
    /// Run the tests; by default the short size, which takes minutes.
    Test {
        /// Run the long size: also the lints, real servers, containers, the models, planted bugs
        /// and labs.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        flags: TestFlags,
    },
    /// Run what CI runs, which is `test --all`.
    Ci(TestFlags),
    /// Run what takes hours: repetitions, all planted bugs, and all labs.
    Nightly {
        /// Run only these parts [default: all].
        #[arg(value_parser = nightly::names(nightly::NIGHTLY))]
        parts: Vec<String>,
        /// Also run a part that has passed with the same inputs.
        #[arg(long)]
        force: bool,
    },
    /// Build and try what a release publishes.
    Packaging {
        /// Run only these parts [default: all].
        #[arg(value_parser = nightly::names(nightly::PACKAGING))]
        parts: Vec<String>,
        /// Also run a part that has passed with the same inputs.
        #[arg(long)]
        force: bool,
    },
    /// Check the API documentation, the simulated build, and the test bed without other crates.
    Lint,
    /// Check file headers, file sizes, line widths, links and import cycles.
    Tidy,
    /// List the planted bugs, or run the simulator or the model with one of them.
    ///
    /// Example: `cargo xtask bug promise-forgotten sim run random --runs 100 --fencing epoch`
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
    /// List the branches of the store that `random` never enters; fail for those of recovery.
    Coverage {
        /// Run this many seeds.
        #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u64).range(1..))]
        seeds: u64,
    },
    /// Build `docs/` as a web site in `target/book` (needs mdbook).
    Book {
        /// Point links to source files at this URL [default: the files of this clone]
        #[arg(long, value_name = "URL")]
        source_url: Option<String>,
    },
    /// Build the release archive and the wheel in `target/archive`; needs maturin.
    Dist,
    /// Benchmark the store against others.
    #[command(subcommand)]
    Bench(Bench),
}

#[derive(clap::Args)]
struct TestFlags {
    /// Run only these parts [default: all].
    parts: Vec<Part>,
    /// Fail if a test is skipped because a tool is missing.
    #[arg(long)]
    no_skip: bool,
}

impl TestFlags {
    fn run(&self, size: Size) -> ExitCode {
        let parts = if self.parts.is_empty() { Part::value_variants() } else { &self.parts };
        test::run(Selection { size, parts, is_chosen: &|_| true, may_skip: !self.no_skip })
    }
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
        /// Pass these options on; `cargo run -p bench -- compare --help` lists them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<String>,
    },
    /// Overload the store and etcd, and measure snapshots and moves (Debian: iproute2).
    Overload {
        /// Pass these options on; `cargo run -p bench -- overload --help` lists them.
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
    // These tasks never build the simulator.
    if !matches!(task, Task::Install(_) | Task::Bench(_)) {
        refuse_rustflags(std::env::var_os("RUSTFLAGS").as_deref())?;
    }

    let root = root();
    match task {
        Task::Install(flags) => install::run(&flags)?,
        Task::Check { since } => return check::run(since.as_deref()),
        Task::Bless => snapshots::bless()?,
        Task::Test { all: false, flags } => return Ok(flags.run(Size::Short)),
        Task::Test { all: true, flags } | Task::Ci(flags) => return Ok(flags.run(Size::Long)),
        Task::Nightly { parts, force } => nightly::run(nightly::NIGHTLY, &parts, force)?,
        Task::Packaging { parts, force } => nightly::run(nightly::PACKAGING, &parts, force)?,
        Task::Lint => lint::rest()?,
        Task::Tidy => tidy::check(&root)?,
        Task::Bug { name: None, .. } => bugs::list(&root)?,
        Task::Bug { name: Some(name), program, arguments } => {
            let target = match program {
                Program::Sim => Target::SIMULATOR,
                Program::Model => Target::MODEL,
            };
            return bugs::run_with(&root, &name, target, &arguments);
        }
        Task::Score { bugs, seeds } => bugs::score(&root, &bugs, seeds)?,
        Task::Coverage { seeds } => coverage::run(&root, seeds)?,
        Task::Book { source_url } => book::build(&root, source_url.as_deref())?,
        Task::Dist => dist::build(&root)?,
        Task::Bench(Bench::Compare { options }) => bench::compare(&root, &options)?,
        Task::Bench(Bench::Overload { options }) => bench::overload(&root, &options)?,
        Task::Bench(Bench::Failover { options }) => bench::failover(&root, &options)?,
    }
    Ok(ExitCode::SUCCESS)
}
