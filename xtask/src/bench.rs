//! Builds and starts the benchmarks of `kv/bench`. They measure the disk of the repository.

use std::path::Path;
use std::process::Command;

use crate::dist;
use crate::steps::{build_programs, step};

/// Always selected together, so that their dependencies have the same features and compile once.
const PACKAGES: &[&str] = &["-p", "kv-server", "-p", "bench"];

/// Compares the store with others, both as the archive has it and as `cargo xtask install` does.
pub(crate) fn compare(root: &Path, options: &[String]) -> anyhow::Result<()> {
    let [release] = build_programs(["kv"], &["--release"])?;
    let [kv, bench] = build_programs(["kv", "bench"], &[dist::BUILD, PACKAGES].concat())?;

    let mut bench = Command::new(bench);
    bench.args(["compare", "--kv"]).arg(kv).arg("--kv-release").arg(release);
    bench.arg("--dir").arg(root.join("target/bench")).args(options);
    step("bench compare", bench)
}

/// Measures the store under overload, as the archive has it.
pub(crate) fn overload(root: &Path, options: &[String]) -> anyhow::Result<()> {
    let [kv, bench] = build_programs(["kv", "bench"], &[dist::BUILD, PACKAGES].concat())?;

    // It limits the bandwidth of the loopback device, so it gets one of its own.
    let mut isolated = Command::new("unshare");
    isolated.args(["--map-root-user", "--net"]).arg(bench).args(["overload", "--kv"]).arg(kv);
    isolated.arg("--dir").arg(root.join("target/bench")).args(options);
    step("bench overload", isolated)
}

/// Measures the failover of the store.
pub(crate) fn failover(root: &Path, options: &[String]) -> anyhow::Result<()> {
    let [kv] = build_programs(["kv"], &[dist::BUILD, PACKAGES].concat())?;
    // These mostly wait, so they need no optimization.
    let [splitbrain, bench] = build_programs(["splitbrain", "failover"], &["--workspace"])?;

    let mut bench = Command::new(bench);
    bench.arg("--kv").arg(kv).arg("--splitbrain").arg(splitbrain);
    bench.arg("--dir").arg(root.join("target/bench")).args(options);
    step("bench failover", bench)
}
