//! `epoll`. The kernel's instance has the kernel's files, the tracer adds the emulated ones.

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::libc;
use rustix::buffer::spare_capacity;
use rustix::event::{PollFlags, Timespec, epoll};

use super::poll;
use crate::abi::{Fd, Ptr, SignalSet, TimeSpec};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::tracee::descriptor::{Description, Epoll, Interest};

/// Maximum number of events that one call takes from the kernel.
const KERNEL_EVENTS_MAX: usize = 1 << 16;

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

/// The same for a descriptor that [`instance`] has accepted.
fn known_instance<'c>(call: &'c Call, epoll: Fd) -> &'c Epoll {
    let instance = call.description_id(epoll).and_then(|id| call.tracee.descriptions.epoll(id));
    instance.expect("the descriptor is an epoll instance")
}

pub(super) fn epoll_create(call: &mut Call) -> Handled {
    let fd = call.perform()? as Fd;
    let copy = call.copy(fd)?;
    call.install(fd, Description::Epoll(Epoll::new(copy)));
    call.thread().spin.begin_loop();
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

    let interests = &mut instance(call, epoll)?.interests;
    let known = interests.iter().position(|old| old.fd == fd && old.description == description);
    let place = known.and_then(|index| interests[index].place.get()).into();
    let interest = Interest {
        fd,
        description,
        events,
        data,
        place,
        reported: None.into(),
        quiet_at: None.into(),
    };
    match (operation, known) {
        (libc::EPOLL_CTL_ADD, None) => interests.push(interest),
        (libc::EPOLL_CTL_MOD, Some(index)) => interests[index] = interest,
        (libc::EPOLL_CTL_DEL, Some(index)) => drop(interests.remove(index)),
        (libc::EPOLL_CTL_ADD, Some(_)) => return Err(Errno::EEXIST.into()),
        (libc::EPOLL_CTL_MOD | libc::EPOLL_CTL_DEL, None) => return Err(Errno::ENOENT.into()),
        _ => return Err(Errno::EINVAL.into()),
    }

    // A file that is ready already joins the queue now.
    if operation != libc::EPOLL_CTL_DEL {
        let instance = known_instance(call, epoll);
        let interest = &instance.interests[known.unwrap_or(instance.interests.len() - 1)];
        if interest.place.get().is_none() && call.poller().report(interest).is_some() {
            call.poller().queue_ready(instance);
        }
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

/// Takes at most `most` events from the queue of an instance.
fn take_events(call: &mut Call, epoll: Fd, most: usize) -> Result<Vec<EpollEvent>, Failure> {
    instance(call, epoll)?;
    let instance = known_instance(call, epoll);
    let poller = call.poller();
    poller.queue_ready(instance);
    instance.place_of_kernel.update(|place| place.or_else(|| instance.next_place()));

    // `None` stands for the kernel's files.
    let queued = instance.interests.iter().filter(|interest| interest.place.get().is_some());
    let mut queue = Vec::from_iter(queued.map(|interest| (interest.place.get(), Some(interest))));
    queue.push((instance.place_of_kernel.get(), None));
    queue.sort_by_key(|(place, _)| *place);

    let mut ready = Vec::new();
    for (_, entry) in queue {
        if ready.len() == most {
            break;
        }
        let Some(interest) = entry else {
            instance.place_of_kernel.set(None);
            ready.extend(take_from_kernel(instance, most - ready.len())?);
            continue;
        };

        interest.place.set(None);
        let Some(readiness) = poller.report(interest) else { continue };
        interest.reported.set(Some(readiness.wakeups));
        ready.push(EpollEvent { events: readiness.events, data: interest.data });

        // A level-triggered file stays in the queue until a call finds that it is not ready.
        if interest.events & (libc::EPOLLET | libc::EPOLLONESHOT).cast_unsigned() == 0 {
            interest.place.set(instance.next_place());
        }
    }
    Ok(ready)
}

fn take_from_kernel(instance: &Epoll, most: usize) -> Result<Vec<EpollEvent>, Failure> {
    let mut events = Vec::with_capacity(most.min(KERNEL_EVENTS_MAX));
    epoll::wait(&instance.copy, spare_capacity(&mut events), Some(&Timespec::default()))?;

    let convert =
        |event: epoll::Event| EpollEvent { events: { event.flags }.bits(), data: event.data.u64() };
    Ok(events.into_iter().map(convert).collect())
}
