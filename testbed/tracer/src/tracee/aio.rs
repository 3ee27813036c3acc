//! The contexts of Linux AIO that a program has, and the completion of their requests.
//!
//! Reads and writes take no time, so only a request that waits for a sync or polls a file stays in
//! flight. The scheduler completes those between the turns of threads.

mod ring;

use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::Arc;

use nix::errno::Errno;
use nix::unistd::Pid;
use rustix::event::PollFlags;

pub(crate) use self::ring::{IoEvent, Ring};
use super::Tracee;
use super::descriptor::Watch;
use super::thread::{Event, Number, WakeReason};
use crate::abi::MILLISECOND;
use crate::cluster::Cluster;
use crate::disk::SyncResult;
use crate::hook::CallEffect;
use crate::sys;

/// Poll interval of a sync that is late, because its disk has stalled or the clock drifts.
const LATE_INTERVAL: u64 = MILLISECOND;

#[derive(Default)]
pub(crate) struct Aio {
    pub(crate) contexts: Vec<Ring>,
    /// In the order of submission.
    pub(crate) in_flight: Vec<Request>,
}

/// A request whose event is not in its ring yet.
pub(crate) struct Request {
    pub(crate) ring: Ring,
    /// The address of its `struct iocb`, and the value that the program has attached to it.
    pub(crate) iocb: u64,
    pub(crate) data: u64,
    pub(crate) counter: Option<Arc<Counter>>,
    /// What the hook of the program has heard of it, if anything.
    pub(crate) announced: Option<CallEffect>,
    pub(crate) state: State,
}

/// An eventfd that counts completions. Its requests share this, since there may be thousands.
pub(crate) struct Counter {
    /// The kernel's id of the eventfd.
    pub(crate) id: String,
    pub(crate) copy: OwnedFd,
}

/// What a request waits for.
pub(crate) enum State {
    Done(Result<i64, Errno>),
    Polling(Watch),
    Syncing {
        result: SyncResult,
        /// When the sync should end, on the clock of the machine.
        deadline: u64,
        /// Bytes that the request has written.
        written: i64,
        /// The thread that stays in `io_submit` until then.
        submitter: Option<Number>,
    },
}

impl Aio {
    /// Ends the contexts of a process. Their syncs go on in the disk.
    pub(super) fn forget(&mut self, process: Pid) {
        self.contexts.retain(|ring| ring.process != process);
        self.in_flight.retain(|request| request.ring.process != process);
    }

    pub(crate) fn requests_of(&mut self, ring: Ring) -> impl Iterator<Item = &mut Request> {
        self.in_flight.iter_mut().filter(move |request| request.ring == ring)
    }

    pub(crate) fn deadlines(&self) -> impl Iterator<Item = u64> {
        self.in_flight.iter().filter_map(|request| match request.state {
            State::Syncing { deadline, .. } => Some(deadline),
            _ => None,
        })
    }

    /// The files that requests poll.
    pub(crate) fn watches(&self) -> impl Iterator<Item = &Watch> {
        self.in_flight.iter().filter_map(|request| match &request.state {
            State::Polling(watch) => Some(watch),
            _ => None,
        })
    }
}

impl Request {
    /// Ends a poll, and returns whether this is one. Linux can cancel nothing else on a file.
    pub(crate) fn cancel(&mut self) -> bool {
        let is_poll = matches!(self.state, State::Polling(_));
        if is_poll {
            self.state = State::Done(Ok(0));
        }
        is_poll
    }

    /// Whether a thread must not return from `io_submit` before this has completed.
    pub(crate) fn blocks(&self, thread: Number) -> bool {
        matches!(self.state, State::Syncing { submitter, .. } if submitter == Some(thread))
    }
}

impl Tracee {
    /// Reports the requests that have ended.
    pub(crate) fn complete_requests(&mut self, cluster: &Cluster) {
        for mut request in std::mem::take(&mut self.aio.in_flight) {
            match self.result_of(&mut request, cluster) {
                Some(result) if !self.is_halted() => self.complete(&request, result, cluster),
                _ => self.aio.in_flight.push(request),
            }
        }
    }

    /// Wakes the threads that wait for a context.
    pub(crate) fn wake_for_context(&mut self, ring: Ring) {
        for thread in self.threads.values_mut() {
            if matches!(thread.awaited(), Some(Event::Completion(id)) if *id == ring.address) {
                thread.wake(WakeReason::Event);
            }
        }
    }

    fn result_of(&self, request: &mut Request, cluster: &Cluster) -> Option<Result<i64, Errno>> {
        let clock = &cluster.machines[self.machine].time;

        match &mut request.state {
            State::Done(result) => Some(*result),
            State::Polling(watch) => {
                let main =
                    self.threads.values().find(|thread| thread.pid == request.ring.process)?;
                let events = self.poller(main, cluster).events(watch);
                (!events.is_empty()).then(|| Ok(events.bits().into()))
            }
            State::Syncing { deadline, .. } if !clock.has_passed(Some(*deadline)) => None,
            State::Syncing { result, deadline, written, .. } => {
                let result = result.get();
                if result.is_none() {
                    *deadline = clock.now() + LATE_INTERVAL;
                }
                Some(result?.map(|()| *written))
            }
        }
    }

    fn complete(&mut self, request: &Request, result: Result<i64, Errno>, cluster: &Cluster) {
        if let (Some(hook), Some(announced), Ok(_)) = (&self.hook, &request.announced, result) {
            hook.after(announced, cluster.now);
        }

        // A program that has unmapped its ring gets no events.
        let result = result.unwrap_or_else(|errno| -(errno as i64));
        let event = IoEvent { data: request.data, iocb: request.iocb, result, unused: 0 };
        let _ = request.ring.push(event);

        // A counter at its maximum would block the tracer.
        if let Some(counter) = &request.counter
            && !sys::events(counter.copy.as_fd(), PollFlags::OUT).is_empty()
        {
            let _ = rustix::io::write(&counter.copy, &1_u64.to_ne_bytes());
        }
        self.wake_for_context(request.ring);
    }
}
