//! The `kv` program: server, local cluster, client and admin tools.

use std::process::ExitCode;

/// The system allocator does not reuse memory freed by another thread, which wastes hundreds of
/// megabytes with a large store.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    kv_server::main(&[])
}
