//! Simulated environment of real nodes. It injects faults into everything outside a node,
//! reproducibly from one seed.
//!
//! | file | faults |
//! |---|---|
//! | `network.rs` | cut links; lost, duplicated, delayed and reordered messages |
//! | `disk.rs` | lost and torn writes, failed syncs, flipped bits |
//! | `coordination.rs` | lost sessions and replies of the coordination service |
//! | `clock.rs` | offset and drift of each node's clock |
//! | `cluster.rs` | machines: kill, power loss, pause, restart |
//! | `tail.rs` | rare long delays of messages, syncs, jobs and replies, without any injected fault |
//!
//! `recorder.rs` orders the events of all nodes. `checks.rs` has the white-box checks.
//! `watchdog.rs` detects a run that never ends.
//!
//! `system.rs` describes the store to the test bed, and `backend.rs` makes all this a backend of
//! it. `overview.rs` prints the summary of `cargo sim` without arguments.
//!
//! The modules that need the simulator's runtime exist only under `--cfg madsim`, which `cargo sim`
//! sets.

#[cfg(madsim)]
pub mod backend;
pub mod checks;
pub mod clock;
#[cfg(madsim)]
pub mod cluster;
#[cfg(madsim)]
pub mod coordination;
pub mod disk;
#[cfg(madsim)]
pub mod network;
#[cfg(madsim)]
pub mod overview;
pub mod recorder;
pub mod system;
pub mod tail;
pub mod watchdog;

/// Runs the simulator with the arguments of this process, and returns its exit code. Scenarios can
/// use `engines` beside the built-in ones.
///
/// # Panics
/// If two engines have the same name.
#[cfg(madsim)]
pub fn main(engines: &[kv::engine::EngineKind]) -> std::process::ExitCode {
    system::engines::add(engines);
    splitbrain::cli::main(Some(&overview::Store))
}

/// A faster allocator, because allocation takes about a fifth of a run's time.
#[cfg(madsim)]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
