//! The calls of Linux AIO. The kernel sees none of them, since it would complete requests in real
//! time. `aio/operation.rs` starts a request, and [`crate::tracee::aio`] completes it.

mod operation;

use std::os::unix::ffi::OsStringExt as _;
use std::sync::Arc;

use bytemuck::{Pod, Zeroable};
use nix::errno::Errno;
use nix::libc;
use syscalls::Sysno;

use self::operation::Iocb;
use crate::abi::{Fd, Ptr, SignalSet, TimeSpec};
use crate::call::{Call, Failure, Handled, Outcome};
use crate::files::seen_path;
use crate::hook::CallEffect;
use crate::tracee::aio::{Counter, IoEvent, Request, Ring};
use crate::tracee::thread::{Event, OnSignal, Wait};

/// Maximum number of requests of a context: the default of `fs.aio-max-nr`.
const REQUESTS_MAX: u32 = 65_536;

/// `struct __aio_sigset`.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
pub(in crate::syscall) struct Mask {
    address: u64,
    size: usize,
}

/// The ring of a context of the caller.
fn ring_of(call: &Call, context: u64) -> Result<Ring, Errno> {
    let is_meant = |ring: &Ring| ring.address == context && ring.process == call.process().pid;
    call.tracee.aio.contexts.iter().copied().find(is_meant).ok_or(Errno::EINVAL)
}

fn wait_for(event: Event) -> Handled {
    Ok(Outcome::Block(Wait::uninterruptible(event, None)))
}

pub(in crate::syscall) fn io_setup(call: &mut Call, requests: u32, context: Ptr<u64>) -> Handled {
    if call.read(context)? != 0 || requests == 0 {
        return Err(Errno::EINVAL.into());
    }
    if requests > REQUESTS_MAX {
        return Err(Errno::EAGAIN.into());
    }

    let bytes = Ring::bytes_for(requests);
    let protection = (libc::PROT_READ | libc::PROT_WRITE) as u64;
    let flags = (libc::MAP_PRIVATE | libc::MAP_ANONYMOUS) as u64;
    let address = call.perform_as(Sysno::mmap, &[0, bytes, protection, flags])?.cast_unsigned();

    let ring = Ring { process: call.process().pid, address, bytes };
    ring.initialize()?;
    call.write(context, address)?;
    call.tracee.aio.contexts.push(ring);
    Ok(Outcome::Return(0))
}

/// Cancels what it can, and waits for the rest.
pub(in crate::syscall) fn io_destroy(call: &mut Call, context: u64) -> Handled {
    let ring = ring_of(call, context)?;
    for request in call.tracee.aio.requests_of(ring) {
        request.cancel();
    }
    if call.tracee.aio.requests_of(ring).next().is_some() {
        return wait_for(Event::Completion(context));
    }

    call.tracee.aio.contexts.retain(|other| *other != ring);
    call.tracee.wake_for_context(ring);
    call.perform_as(Sysno::munmap, &[ring.address, ring.bytes]).map(Outcome::Return)
}

/// The progress of the call is the number of requests that it has submitted.
pub(in crate::syscall) fn io_submit(
    call: &mut Call,
    context: u64,
    count: i64,
    list: Ptr<u64>,
) -> Handled {
    let count = usize::try_from(count).map_err(|_| Errno::EINVAL)?;
    let ring = ring_of(call, context)?;

    loop {
        if call.tracee.is_halted() {
            return wait_for(Event::Yield);
        }
        if call.tracee.aio.in_flight.iter().any(|request| request.blocks(call.number)) {
            return wait_for(Event::Completion(context));
        }
        if call.attempt.progress == count {
            break;
        }

        // An error is reported only for the first request.
        match submit(call, ring, list.at(call.attempt.progress)) {
            Err(Failure::Errno(_)) if call.attempt.progress > 0 => break,
            submitted => submitted?,
        }
    }
    Ok(Outcome::Return(call.attempt.progress as i64))
}

/// Starts the request of an entry of the list, unless the hook halts the program before it.
fn submit(call: &mut Call, ring: Ring, entry: Ptr<u64>) -> Result<(), Failure> {
    let mut announced = call.attempt.announced.take();
    let address = call.read(entry)?;
    let iocb: Iocb = call.read(Ptr::new(address))?;
    if call.tracee.aio.requests_of(ring).count() >= ring.room()? {
        return Err(Errno::EAGAIN.into());
    }
    let counter = iocb.counter().map(|fd| counter_of(call, fd)).transpose()?;

    // To the hook, each request is a call of its own. So a crash can fall between two of a list.
    if announced.is_none() {
        announced = announce(call, &iocb);
    }
    if call.tracee.is_halted() {
        call.attempt.announced = announced;
        return Ok(());
    }

    let state = iocb.start(call)?;
    let request = Request { ring, iocb: address, data: iocb.data, counter, announced, state };
    call.tracee.aio.in_flight.push(request);
    call.tracee.complete_requests(call.cluster);
    call.attempt.progress += 1;
    Ok(())
}

/// Tells the hook of a request that changes a disk.
fn announce(call: &Call, iocb: &Iocb) -> Option<CallEffect> {
    let hook = call.tracee.hook.as_ref()?;
    let effect = iocb.effect()?;
    let place = call.cluster.files.place(&seen_path(&call.copy(iocb.fd).ok()?))?;

    let subject = place.path.into_os_string().into_vec();
    let announced = CallEffect::new(effect, subject);
    hook.before(&announced, call.cluster.now);
    Some(announced)
}

/// The counter of a descriptor, which must be an eventfd.
fn counter_of(call: &Call, fd: Fd) -> Result<Arc<Counter>, Failure> {
    let copy = call.copy(fd)?;
    let info = std::fs::read_to_string(format!("/proc/{}/fdinfo/{fd}", call.pid))?;
    let id = info.lines().find_map(|line| line.strip_prefix("eventfd-id:")).ok_or(Errno::EINVAL)?;

    let mut in_use = call.tracee.aio.in_flight.iter().flat_map(|request| &request.counter);
    let known = in_use.find(|counter| counter.id == id).cloned();
    Ok(known.unwrap_or_else(|| Arc::new(Counter { id: id.to_owned(), copy })))
}

/// It never succeeds: the event of a cancelled request goes to the ring, like any other.
pub(in crate::syscall) fn io_cancel(call: &mut Call, context: u64, iocb: Ptr<u8>) -> Handled {
    call.read(iocb)?;
    let ring = ring_of(call, context)?;
    call.tracee.complete_requests(call.cluster);

    let mut requests = call.tracee.aio.requests_of(ring);
    let is_cancelled = requests.any(|request| request.iocb == iocb.address && request.cancel());
    Err(if is_cancelled { Errno::EINPROGRESS } else { Errno::EINVAL }.into())
}

pub(in crate::syscall) fn io_getevents(
    call: &mut Call,
    context: u64,
    least: i64,
    most: i64,
    events: Ptr<IoEvent>,
    timeout: Ptr<TimeSpec>,
) -> Handled {
    io_pgetevents(call, context, least, most, events, timeout, Ptr::NULL)
}

/// The progress of the call is the number of events that it has taken.
pub(in crate::syscall) fn io_pgetevents(
    call: &mut Call,
    context: u64,
    least: i64,
    most: i64,
    events: Ptr<IoEvent>,
    timeout: Ptr<TimeSpec>,
    mask: Ptr<Mask>,
) -> Handled {
    // Unlike other calls, these accept a second or more in the field of nanoseconds.
    let timeout = if timeout.is_null() { None } else { Some(call.read(timeout)?.lenient_nanos()) };
    let mask = if mask.is_null() { Mask::zeroed() } else { call.read(mask)? };
    if !(0..=most).contains(&least) || (mask.address != 0 && mask.size != size_of::<SignalSet>()) {
        return Err(Errno::EINVAL.into());
    }

    call.tracee.complete_requests(call.cluster);
    let taken = call.attempt.progress;
    match ring_of(call, context).and_then(|ring| ring.take(events.at(taken), most as usize - taken))
    {
        Ok(count) => call.attempt.progress += count,
        Err(_) if taken > 0 => return Ok(Outcome::Return(taken as i64)),
        Err(errno) => return Err(errno.into()),
    }

    let taken = call.attempt.progress as i64;
    if taken >= least.max(1) {
        call.made_progress();
        return Ok(Outcome::Return(taken));
    }

    let timeout = if least == 0 { Some(0) } else { timeout };
    let Some(wait) = call.wait(Event::Completion(context), timeout) else {
        return Ok(Outcome::Return(taken));
    };
    Ok(Outcome::Block(Wait { on_signal: OnSignal::Fail, mask: Ptr::new(mask.address), ..wait }))
}
