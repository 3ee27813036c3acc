//! `poll` and `select`.

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use rustix::event::PollFlags;

use crate::abi::{Fd, MILLISECOND, Ptr, SignalSet, Time, TimeSpec, TimeVal};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::tracee::descriptor::Watch;
use crate::tracee::thread::{Event, OnSignal, Wait};

/// Maximum number of descriptors that `select` looks at.
const SELECTED_MAX: usize = 65_536;

/// The events that make a descriptor ready in each set of `select`.
const SELECTED: [PollFlags; 3] = [
    PollFlags::IN.union(PollFlags::HUP).union(PollFlags::ERR),
    PollFlags::OUT.union(PollFlags::ERR),
    PollFlags::PRI,
];

/// `struct pollfd`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(super) struct PollFd {
    fd: Fd,
    events: u16,
    revents: u16,
}

/// A timeout in nanoseconds. A negative number means none.
pub(super) fn from_milliseconds(timeout: i32) -> Option<u64> {
    u64::try_from(timeout).ok().map(|timeout| timeout * MILLISECOND)
}

/// The wait of a poll that has found nothing, or `None` if its timeout is over.
pub(super) fn wait(
    call: &mut Call,
    watches: Vec<Watch>,
    timeout: Option<u64>,
    mask: Ptr<SignalSet>,
) -> Option<Outcome> {
    let wait = call.wait(Event::Files(watches), timeout)?;
    Some(Outcome::Block(Wait { on_signal: OnSignal::Fail, mask, ..wait }))
}

/// Returns the number of ready files. Only input is progress: a file can be writable for ever.
pub(super) fn finish(call: &mut Call, count: usize, events: PollFlags) -> Handled {
    if events.contains(PollFlags::IN) {
        call.made_progress();
    }
    call.answer(count as i64)
}

pub(super) fn poll(call: &mut Call, files: Ptr<PollFd>, count: u32, timeout: i32) -> Handled {
    poll_files(call, files, count, from_milliseconds(timeout), Ptr::NULL)
}

pub(super) fn ppoll(
    call: &mut Call,
    files: Ptr<PollFd>,
    count: u32,
    timeout: Ptr<TimeSpec>,
    mask: Ptr<SignalSet>,
) -> Handled {
    poll_files(call, files, count, count_down(call, timeout)?, mask)
}

fn poll_files(
    call: &mut Call,
    files: Ptr<PollFd>,
    count: u32,
    timeout: Option<u64>,
    mask: Ptr<SignalSet>,
) -> Handled {
    let mut entries = call.read_array(files, count as usize)?;
    let mut watches = Vec::new();
    let mut found = PollFlags::empty();

    for entry in &mut entries {
        // A program switches an entry off with a negative descriptor.
        if entry.fd < 0 {
            entry.revents = 0;
            continue;
        }

        let events = match call.watch(entry.fd, PollFlags::from_bits_retain(entry.events)) {
            Ok(watch) => call.poller().events(watches.push_mut(watch)),
            Err(Failure::Errno(_)) => PollFlags::NVAL,
            Err(failure) => return Err(failure),
        };
        entry.revents = events.bits();
        found |= events;
    }
    call.write_array(files, &entries)?;

    if found.is_empty() {
        return Ok(wait(call, watches, timeout, mask).unwrap_or(Outcome::Return(0)));
    }
    finish(call, entries.iter().filter(|entry| entry.revents != 0).count(), found)
}

pub(super) fn select(
    call: &mut Call,
    count: i32,
    readable: Ptr<u8>,
    writable: Ptr<u8>,
    exceptional: Ptr<u8>,
    timeout: Ptr<TimeVal>,
) -> Handled {
    let timeout = count_down(call, timeout)?;
    select_files(call, count, [readable, writable, exceptional], timeout, Ptr::NULL)
}

pub(super) fn pselect6(
    call: &mut Call,
    count: i32,
    readable: Ptr<u8>,
    writable: Ptr<u8>,
    exceptional: Ptr<u8>,
    timeout: Ptr<TimeSpec>,
    address_of_mask: Ptr<u64>,
) -> Handled {
    let mask = if address_of_mask.is_null() { 0 } else { call.read(address_of_mask)? };
    let timeout = count_down(call, timeout)?;
    select_files(call, count, [readable, writable, exceptional], timeout, Ptr::new(mask))
}

fn select_files(
    call: &mut Call,
    count: i32,
    sets: [Ptr<u8>; 3],
    timeout: Option<u64>,
    mask: Ptr<SignalSet>,
) -> Handled {
    let count = usize::try_from(count).map_err(|_| Errno::EINVAL)?.min(SELECTED_MAX);
    let mut watches = Vec::new();
    let mut results = Vec::new();
    let mut found = Vec::new();

    for (set, wanted) in sets.into_iter().zip(SELECTED).filter(|(set, _)| !set.is_null()) {
        let asked = call.read_array(set, count.div_ceil(8))?;
        let mut ready = vec![0; asked.len()];
        for fd in (0..count).filter(|fd| asked[fd / 8] & (1 << (fd % 8)) != 0) {
            let watch = call.watch(fd as Fd, wanted)?;
            let events = call.poller().events(&watch);
            if events.intersects(wanted) {
                ready[fd / 8] |= 1 << (fd % 8);
                found.push(events);
            } else if events.is_empty() {
                // A hang-up that this set does not report would end every wait at once.
                watches.push(watch);
            }
        }
        results.push((set, ready));
    }

    if found.is_empty()
        && let Some(blocked) = wait(call, watches, timeout, mask)
    {
        return Ok(blocked);
    }

    // The sets are overwritten only now, since the handler reads them again after a wait.
    for (set, ready) in results {
        call.write_array(set, &ready)?;
    }
    finish(call, found.len(), found.into_iter().collect())
}

/// Reads a timeout, and replaces it by the time that is left, as Linux does.
fn count_down<const UNIT: u64>(
    call: &Call,
    timeout: Ptr<Time<UNIT>>,
) -> Result<Option<u64>, Errno> {
    let length = call.read_timeout(timeout)?;
    if let Some(length) = length
        && call.attempt.deadline.is_some()
    {
        let left = call.clock().left(call.attempt.deadline).min(length);
        let _ = call.write(timeout, Time::from_nanos(left)); // It may be read-only.
    }
    Ok(length)
}
