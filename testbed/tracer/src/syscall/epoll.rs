//! `epoll`. The kernel's instance has the kernel's files, the tracer adds the emulated ones.

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::libc;
use rustix::buffer::spare_capacity;
use rustix::event::{PollFlags, Timespec};

use super::poll;
use crate::abi::{Fd, Ptr, SignalSet, TimeSpec};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::tracee::descriptor::{Description, Epoll, Interest};

/// Maximum number of events that one call takes from the kernel.
const KERNEL_EVENTS_MAX: usize = 64;

/// `struct epoll_event`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, packed)]
pub(super) struct EpollEvent {
    events: u32,
    data: u64,
}

fn instance<'c>(call: &'c mut Call, epoll: Fd) -> Result<&'c mut Epoll, Failure> {
    if call.description_id(epoll).is_none() {
        call.copy(epoll)?; // A closed descriptor has another error.
    }
    match call.description(epoll) {
        Some(Description::Epoll(instance)) => Ok(instance),
        _ => Err(Errno::EINVAL.into()),
    }
}

pub(super) fn epoll_create(call: &mut Call) -> Handled {
    let fd = call.perform()? as Fd;
    let copy = call.copy(fd)?;
    call.install(fd, Description::Epoll(Epoll { copy, interests: Vec::new() }));
    Ok(Outcome::Return(fd.into()))
}

pub(super) fn epoll_ctl(
    call: &mut Call,
    epoll: Fd,
    operation: i32,
    fd: Fd,
    event: Ptr<EpollEvent>,
) -> Handled {
    let Some(description) = call.description_id(fd) else { return Ok(Outcome::Pass) };
    let EpollEvent { events, data } =
        if operation == libc::EPOLL_CTL_DEL { EpollEvent::zeroed() } else { call.read(event)? };

    // An instance must not contain itself, neither directly nor through others.
    match call.description_id(epoll) {
        Some(outer) if outer == description => return Err(Errno::EINVAL.into()),
        Some(outer) if call.tracee.descriptions.contains(description, outer) => {
            return Err(Errno::ELOOP.into());
        }
        _ => {}
    }

    let interest =
        Interest { fd, description, events, data, reported: None, quiet_at: None.into() };
    let interests = &mut instance(call, epoll)?.interests;
    let known = interests.iter().position(|old| old.fd == fd && old.description == description);
    match (operation, known) {
        (libc::EPOLL_CTL_ADD, None) => interests.push(interest),
        (libc::EPOLL_CTL_MOD, Some(index)) => interests[index] = interest,
        (libc::EPOLL_CTL_DEL, Some(index)) => drop(interests.remove(index)),
        (libc::EPOLL_CTL_ADD, Some(_)) => return Err(Errno::EEXIST.into()),
        (libc::EPOLL_CTL_MOD | libc::EPOLL_CTL_DEL, None) => return Err(Errno::ENOENT.into()),
        _ => return Err(Errno::EINVAL.into()),
    }
    Ok(Outcome::Return(0))
}

pub(super) fn epoll_wait(
    call: &mut Call,
    epoll: Fd,
    events: Ptr<EpollEvent>,
    most: i32,
    timeout: i32,
) -> Handled {
    epoll_pwait(call, epoll, events, most, timeout, Ptr::NULL)
}

pub(super) fn epoll_pwait(
    call: &mut Call,
    epoll: Fd,
    events: Ptr<EpollEvent>,
    most: i32,
    timeout: i32,
    mask: Ptr<SignalSet>,
) -> Handled {
    let timeout = call.process().runtime.poll_timeout(&call.attempt, timeout);
    wait(call, epoll, events, most, poll::from_milliseconds(timeout), mask)
}

pub(super) fn epoll_pwait2(
    call: &mut Call,
    epoll: Fd,
    events: Ptr<EpollEvent>,
    most: i32,
    timeout: Ptr<TimeSpec>,
    mask: Ptr<SignalSet>,
) -> Handled {
    wait(call, epoll, events, most, call.read_timeout(timeout)?, mask)
}

fn wait(
    call: &mut Call,
    epoll: Fd,
    events: Ptr<EpollEvent>,
    most: i32,
    timeout: Option<u64>,
    mask: Ptr<SignalSet>,
) -> Handled {
    if most <= 0 {
        return Err(Errno::EINVAL.into());
    }
    // The scheduler has just seen that nothing is ready.
    if call.has_timed_out() {
        return Ok(Outcome::Return(0));
    }

    let ready = take_events(call, epoll, most as usize)?;
    if ready.is_empty() {
        let watches = vec![call.watch(epoll, PollFlags::IN)?];
        return Ok(poll::wait(call, watches, timeout, mask).unwrap_or(Outcome::Return(0)));
    }

    call.write_array(events, &ready)?;
    let found = ready.iter().map(|event| PollFlags::from_bits_retain(event.events as u16));
    poll::finish(call, ready.len(), found.collect())
}

/// Collects at most `most` events: first those of the kernel's files, then the emulated ones.
fn take_events(call: &mut Call, epoll: Fd, most: usize) -> Result<Vec<EpollEvent>, Failure> {
    let Epoll { copy, interests } = instance(call, epoll)?;

    let mut of_kernel = Vec::with_capacity(most.min(KERNEL_EVENTS_MAX));
    rustix::event::epoll::wait(copy, spare_capacity(&mut of_kernel), Some(&Timespec::default()))?;
    let mut ready: Vec<EpollEvent> = of_kernel
        .into_iter()
        .map(|event| EpollEvent { events: { event.flags }.bits(), data: event.data.u64() })
        .collect();

    let mut interests = std::mem::take(interests);
    let poller = call.poller();
    let reported = interests.extract_if(.., |interest| {
        let Some(readiness) = poller.report(interest) else { return false };
        if ready.len() >= most {
            return false;
        }

        interest.reported = Some(readiness.wakeups);
        ready.push(EpollEvent { events: readiness.events, data: interest.data });
        true
    });
    let mut reported: Vec<Interest> = reported.collect();

    // The reported files move to the end, so that the others come first in the next call.
    interests.append(&mut reported);
    instance(call, epoll)?.interests = interests;
    Ok(ready)
}
