//! Prepares a thread for tracing: a processor and a descriptor table of its own.

use std::io::{self, ErrorKind};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use nix::libc;
use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

use crate::watchdog;

thread_local! {
    static PIN: Option<Seat> = pin();
}

/// The place of one tracing thread on a processor.
///
/// Other processes trace, too, such as the slices of a soak. They all see the name of an abstract
/// socket, and it vanishes with its owner.
struct Seat {
    cpu: usize,
    _name: UnixDatagram,
}

impl Seat {
    /// Takes a seat on the first of the least used processors.
    fn take(cpus: &[usize]) -> io::Result<Self> {
        for (turn, &cpu) in cpus.iter().cycle().enumerate() {
            let name = format!("splitbrain/cpu/{cpu}/{}", turn / cpus.len());
            match UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name)?) {
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                bound => return Ok(Self { cpu, _name: bound? }),
            }
        }
        Err(ErrorKind::NotFound.into())
    }
}

/// Keeps this thread and its tracees on one processor. They take turns, and waking another
/// processor for each turn would cost more than the turn. If that fails, runs are only slower.
fn pin() -> Option<Seat> {
    let allowed = sched_getaffinity(None).unwrap_or_default();
    let current = sched_getcpu();
    let mut cpus = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu)));
    cpus.sort_by_key(|cpu| *cpu != current);
    let seat = Seat::take(&cpus).ok();

    let mut only = CpuSet::new();
    only.set(seat.as_ref().map_or(current, |seat| seat.cpu));
    let _ = sched_setaffinity(None, &only);
    seat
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
    watchdog::start();

    // Containers allow this call, unlike `unshare`.
    let none = u32::MAX as usize;
    // SAFETY: The range has no descriptor, so nothing is closed. The caller keeps the tables apart.
    unsafe { libc::syscall(libc::SYS_close_range, none, none, libc::CLOSE_RANGE_UNSHARE as usize) };

    // In the old table, nobody would ever close the socket of the seat.
    pin_thread();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seats_are_spread_evenly() {
        // No real run competes for processors with these numbers.
        let first = CpuSet::MAX_CPU + 2 * std::process::id() as usize;
        let take = || Seat::take(&[first, first + 1]).unwrap();

        let seats = [take(), take(), take(), take()];
        assert_eq!(seats.each_ref().map(|seat| seat.cpu - first), [0, 1, 0, 1]);
    }
}
