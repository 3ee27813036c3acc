//! Notices that the user's own machine has run out of disk space or memory during a run. The system
//! under test is not to blame for what follows from that.

use std::path::Path;

/// A disk with fewer free bytes is full. A program may have taken back its last partial write.
const FREE_BYTES_MIN: u64 = 128 << 10;

/// The state of the machine at the start of a run.
pub(crate) struct Resources {
    oom_kills: u64,
}

impl Resources {
    pub(crate) fn now() -> Self {
        Self { oom_kills: oom_kills() }
    }

    /// Describes what has run out since. `dir` has the files of the run, and `has_seen_sigkill`
    /// says whether a host has died of that signal.
    pub(crate) fn shortage(&self, dir: &Path, has_seen_sigkill: bool) -> Option<String> {
        let is_full = rustix::fs::statvfs(dir).is_ok_and(|disk| {
            let has_no_inodes = disk.f_files > 0 && disk.f_favail == 0;
            disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN || has_no_inodes
        });
        if is_full {
            return Some(full_disk());
        }

        let lacks_memory = has_seen_sigkill && oom_kills() > self.oom_kills;
        lacks_memory.then(|| {
            "this machine has run out of memory, and its kernel has killed a process of the run; \
             free some memory, or pass fewer --jobs"
                .to_owned()
        })
    }
}

/// The sentence for a run that has found no space on the user's disk.
pub(crate) fn full_disk() -> String {
    format!(
        "the disk of {} is full, which has the files of the run; free some space, or set TMPDIR \
         to a larger disk",
        std::env::temp_dir().display()
    )
}

/// The number of processes that Linux has killed for want of memory since it was booted.
fn oom_kills() -> u64 {
    let counters = std::fs::read_to_string("/proc/vmstat").unwrap_or_default();
    let count = counters.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok());
    count.unwrap_or(0)
}
