//! Description of the machine on which the results were measured.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use procfs_core::{CpuInfo, FromRead as _, LoadAverage};

/// Number of timed syncs.
const SYNCS: usize = 200;

/// Describes the processor, the kernel, the file system, the duration of a sync, and the other
/// load.
pub(crate) fn describe(dir: &Path) -> anyhow::Result<String> {
    let cpus = CpuInfo::from_file("/proc/cpuinfo").ok();
    let model = cpus.as_ref().and_then(|cpus| cpus.model_name(0)).unwrap_or("unknown processor");
    let cores = std::thread::available_parallelism()?;
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let load = LoadAverage::from_file("/proc/loadavg")
        .map_or("?".to_owned(), |load| format!("{:.2}", load.one));

    let stat = Command::new("stat").args(["-f", "-c", "%T"]).arg(dir).output()?;
    let file_system = String::from_utf8_lossy(&stat.stdout);
    let sync = sync_time(dir)?;
    Ok(format!(
        "{model}, {cores} cores, Linux {}, {}; write and sync of 4 KiB: {:.2} ms (median); load average {load}",
        kernel.trim(),
        file_system.trim(),
        sync.as_secs_f64() * 1000.0
    ))
}

/// Median time of an overwrite of 4 KiB with its sync.
fn sync_time(dir: &Path) -> anyhow::Result<Duration> {
    use std::os::unix::fs::FileExt as _;
    let mut file = tempfile::tempfile_in(dir)?;
    file.write_all(&[0; 4096])?;
    file.sync_all()?;
    let mut times = Vec::new();
    for _ in 0..SYNCS {
        let began = Instant::now();
        file.write_all_at(&[1; 4096], 0)?;
        file.sync_data()?;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    Ok(times[SYNCS / 2])
}
