//! The `kv` program: server, local cluster, client and admin tools.

mod cli;

use std::process::ExitCode;

use anyhow::Context as _;
use clap::Parser as _;
use tokio::runtime::Builder;

/// The system allocator does not reuse memory freed by another thread, which wastes hundreds of
/// megabytes with a large store.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    let arguments = cli::Arguments::parse(); // Exits with 2 after wrong usage.
    match run(arguments) {
        Ok(exit) => exit,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: cli::Arguments) -> anyhow::Result<ExitCode> {
    let threads = arguments.threads();
    let mut builder =
        if threads == 1 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    let runtime = builder
        .worker_threads(threads)
        .enable_all()
        .build()
        .context("cannot start the runtime threads")?;

    Ok(runtime.block_on(cli::run(arguments)))
}
