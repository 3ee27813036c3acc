//! Clocks shared by all processes on the machine.

use std::time::Duration;

use rustix::time::{ClockId, Timespec, clock_gettime};

/// Clock that continues while the machine is suspended. Outside of Linux, the monotonic clock is
/// the best available.
#[cfg(any(target_os = "linux", target_os = "android"))]
const SINCE_BOOT: ClockId = ClockId::Boottime;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const SINCE_BOOT: ClockId = ClockId::Monotonic;

/// Returns nanoseconds since an arbitrary point that is the same for all processes on the machine,
/// so that their events can be ordered.
#[must_use]
pub fn monotonic() -> u64 {
    let now = duration(clock_gettime(ClockId::Monotonic));
    u64::try_from(now.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns the time since boot, including time spent suspended. Used for leases (R16).
#[must_use]
pub fn since_boot() -> Duration {
    duration(clock_gettime(SINCE_BOOT))
}

fn duration(time: Timespec) -> Duration {
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    Duration::from_secs(seconds)
        + Duration::from_nanos(u64::try_from(time.tv_nsec).unwrap_or_default())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    /// The kernel's uptime counts suspended time, too. In a time namespace both have the same
    /// offset.
    #[test]
    #[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    fn since_boot_is_the_uptime_with_suspended_time() {
        let uptime = std::fs::read_to_string("/proc/uptime").unwrap();
        let seconds: f64 = uptime.split(' ').next().unwrap().parse().unwrap();
        let apart = since_boot().as_secs_f64() - seconds;
        assert!((0.0..60.0).contains(&(apart + 0.01)), "{apart} s apart");
    }
}
