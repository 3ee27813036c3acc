//! Prepares a thread for tracing: a processor and a descriptor table of its own.

use std::collections::BTreeMap;

use nix::libc;
use parking_lot::Mutex;
use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

use crate::watchdog;

/// The number of tracing threads on each processor.
static PINNED: Mutex<BTreeMap<usize, usize>> = Mutex::new(BTreeMap::new());

thread_local! {
    static PIN: Pin = Pin::new();
}

/// Keeps a thread and its tracees on one processor. They take turns, and waking another processor
/// for each turn would cost more than the turn.
struct Pin {
    cpu: usize,
}

impl Pin {
    fn new() -> Self {
        let mut pinned = PINNED.lock();
        let allowed = sched_getaffinity(None).unwrap_or_default();
        let current = sched_getcpu();

        // Among the least used processors, the current one is preferred.
        let cpus = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu));
        let load = |cpu: &usize| (pinned.get(cpu).copied().unwrap_or(0), *cpu != current);
        let cpu = cpus.min_by_key(load).unwrap_or(current);

        let mut only = CpuSet::new();
        only.set(cpu);
        let _ = sched_setaffinity(None, &only); // Without it, runs are only slower.
        *pinned.entry(cpu).or_default() += 1;
        Self { cpu }
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        PINNED.lock().entry(self.cpu).and_modify(|count| *count -= 1);
    }
}

/// Pins the calling thread to a processor.
pub(super) fn pin_thread() {
    // The watchdog outlives this thread, so it must inherit neither its processor nor its table.
    watchdog::start();
    PIN.with(|_| ());
}

/// Gives the calling thread a descriptor table of its own. Runs need that to repeat if other
/// threads start processes meanwhile, as other tracers do.
///
/// The tracer holds copies of its programs' descriptors. In a shared table, the `fork` of another
/// thread would inherit them, and keep a pipe or a file lock open for a moment of real time.
///
/// The thread keeps what is open now until it ends, so call this first in a new thread.
///
/// # Safety
/// A number then names different files in the two tables. So a descriptor that this thread opens
/// from now on must not be used or dropped by a thread with another table, nor the other way round.
/// That includes those in a `static`, a [`Tracer`](crate::Tracer) or a [`Disk`](crate::Disk). No
/// wrapper can enforce it, because a `File` is `Send`:
///
/// ```compile_fail,E0133
/// let file = std::thread::spawn(|| {
///     splitbrain_tracer::dedicate_thread();
///     std::fs::File::create("a.txt")
/// });
/// ```
#[expect(unsafe_code)]
pub unsafe fn dedicate_thread() {
    pin_thread();

    // Containers allow this call, unlike `unshare`.
    let none = u32::MAX as usize;
    // SAFETY: The range has no descriptor, so nothing is closed. The caller keeps the tables apart.
    unsafe { libc::syscall(libc::SYS_close_range, none, none, libc::CLOSE_RANGE_UNSHARE as usize) };
}
