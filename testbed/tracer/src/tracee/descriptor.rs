//! The open files that the tracer emulates, and their readiness.
//!
//! Each has a placeholder in the kernel, which keeps its number, `O_NONBLOCK` and `FD_CLOEXEC`. The
//! table of a process maps that number to a description, as in `open(2)`: several descriptors share
//! one after `dup` or `fork`. All other files are the kernel's. To learn whether one of those is
//! ready, the tracer copies its descriptor (`pidfd_getfd`) and polls the copy.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::os::fd::{AsFd as _, OwnedFd};

use nix::libc;
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags};
use world::{Network, Readiness, SocketId};

use super::timer::Timer;
use crate::abi::{Fd, SignalSet};
use crate::clock::Clock;
use crate::sys::{self, Status};

/// Events that are reported even if nobody has asked for them.
const ALWAYS: u32 = (libc::POLLERR | libc::POLLHUP) as u32;
const READABLE: u32 = (libc::POLLIN | libc::POLLRDNORM) as u32;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DescriptionId(u64);

/// An open file that the tracer emulates.
pub(crate) enum Description {
    Socket(SocketId),
    /// A netlink socket, with the replies that wait in it.
    Netlink(VecDeque<Vec<u8>>),
    Epoll(Epoll),
    Timer(Timer),
    /// A signalfd. The kernel performs its reads. A poll of a copy would show the tracer's signals.
    Signals(SignalSet),
}

/// An epoll instance. The kernel's instance has the kernel's files, and this has the others.
pub(crate) struct Epoll {
    pub(crate) copy: OwnedFd,
    pub(crate) interests: Vec<Interest>,
    /// The last place in its queue of ready files, and the place that the kernel's files share.
    pub(crate) last_place: Cell<u64>,
    pub(crate) place_of_kernel: Cell<Option<u64>>,
}

impl Epoll {
    pub(crate) fn new(copy: OwnedFd) -> Self {
        Self { copy, interests: Vec::new(), last_place: 0.into(), place_of_kernel: None.into() }
    }

    /// Takes the place at the end of the queue.
    pub(crate) fn next_place(&self) -> Option<u64> {
        self.last_place.set(self.last_place.get() + 1);
        Some(self.last_place.get())
    }
}

/// An emulated file in an epoll instance, as `epoll_ctl` has set it.
pub(crate) struct Interest {
    pub(crate) fd: Fd,
    pub(crate) description: DescriptionId,
    pub(crate) events: u32,
    pub(crate) data: u64,
    /// [`Readiness::wakeups`] at the last report since the interest was set.
    pub(crate) reported: Cell<Option<u64>>,
    /// Its place in the queue. As on Linux, files are reported in the order in which they became
    /// ready.
    pub(crate) place: Cell<Option<u64>>,
    /// The [`Network::version`] at which its socket last had nothing to report. Each wait for an
    /// instance asks all its files several times.
    pub(crate) quiet_at: Cell<Option<u64>>,
}

/// An open file of a program.
pub(crate) enum Handle {
    /// A copy of the descriptor.
    Kernel(OwnedFd),
    Emulated(DescriptionId),
}

/// A file, and the events that a thread waits for.
pub(crate) struct Watch {
    pub(crate) file: Handle,
    pub(crate) events: PollFlags,
}

/// The descriptions of a program.
#[derive(Default)]
pub(crate) struct Descriptions {
    open: BTreeMap<DescriptionId, SharedDescription>,
    /// The epoll instances among them.
    epolls: Vec<DescriptionId>,
    created: u64,
}

struct SharedDescription {
    description: Description,
    descriptors: usize,
}

impl Descriptions {
    /// Adds a description with one descriptor.
    pub(crate) fn add(&mut self, description: Description) -> DescriptionId {
        self.created += 1;
        if matches!(description, Description::Epoll(_)) {
            self.epolls.push(DescriptionId(self.created));
        }
        self.open
            .insert(DescriptionId(self.created), SharedDescription { description, descriptors: 1 });
        DescriptionId(self.created)
    }

    pub(crate) fn get(&self, id: DescriptionId) -> Option<&Description> {
        self.open.get(&id).map(|counted| &counted.description)
    }

    pub(crate) fn get_mut(&mut self, id: DescriptionId) -> Option<&mut Description> {
        self.open.get_mut(&id).map(|counted| &mut counted.description)
    }

    /// Counts a further descriptor.
    pub(crate) fn retain(&mut self, id: DescriptionId) {
        self.open.get_mut(&id).expect("a descriptor keeps it open").descriptors += 1;
    }

    /// Counts a descriptor less, and closes the description after the last.
    pub(crate) fn release(&mut self, id: DescriptionId, network: Option<&mut Network>) {
        let counted = self.open.get_mut(&id).expect("a descriptor keeps it open");
        counted.descriptors -= 1;
        if counted.descriptors > 0 {
            return;
        }

        if let (Description::Socket(socket), Some(network)) = (&counted.description, network) {
            network.close(*socket);
        }
        self.open.remove(&id);
        self.epolls.retain(|epoll| *epoll != id);

        // As on Linux, a closed file leaves all epoll instances.
        for other in self.open.values_mut() {
            if let Description::Epoll(epoll) = &mut other.description {
                epoll.interests.retain(|interest| interest.description != id);
            }
        }
    }

    pub(crate) fn epolls(&self) -> impl Iterator<Item = &Epoll> {
        self.epolls.iter().filter_map(|id| self.epoll(*id))
    }

    pub(crate) fn epoll(&self, id: DescriptionId) -> Option<&Epoll> {
        if let Description::Epoll(epoll) = self.get(id)? { Some(epoll) } else { None }
    }

    /// Whether an epoll instance has a file, directly or through other instances.
    pub(crate) fn contains(&self, epoll: DescriptionId, file: DescriptionId) -> bool {
        let Some(Description::Epoll(epoll)) = self.get(epoll) else { return false };
        let mut members = epoll.interests.iter().map(|interest| interest.description);
        members.any(|member| member == file || self.contains(member, file))
    }

    /// The deadlines of the timerfds.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = u64> {
        self.open.values().filter_map(|counted| match &counted.description {
            Description::Timer(timer) => timer.deadline,
            _ => None,
        })
    }

    pub(crate) fn timers_mut(&mut self) -> impl Iterator<Item = &mut Timer> {
        self.open.values_mut().filter_map(|counted| match &mut counted.description {
            Description::Timer(timer) => Some(timer),
            _ => None,
        })
    }

    /// The part of a watch that only the kernel can answer.
    pub(crate) fn in_kernel<'w>(&'w self, watch: &'w Watch) -> Option<PollFd<'w>> {
        match &watch.file {
            Handle::Kernel(copy) => Some(PollFd::new(copy, watch.events)),
            Handle::Emulated(id) => match self.get(*id)? {
                Description::Epoll(epoll) => Some(PollFd::new(&epoll.copy, watch.events)),
                _ => None,
            },
        }
    }
}

/// The pending signals of a thread. Reading them is slow, so they are kept until they may have
/// changed.
#[derive(Default)]
pub(crate) struct PendingSignals {
    known: Cell<Option<SignalSet>>,
    changes: u64,
}

impl PendingSignals {
    pub(crate) fn forget(&mut self) {
        self.known.set(None);
        self.changes += 1;
    }

    fn has_any(&self, thread: Pid, set: SignalSet) -> bool {
        // A signal that was pending may have been taken since, in many ways.
        if self.known.get().is_none_or(|pending| pending & set != 0) {
            self.known.set(Some(Status::of(thread).pending_signals()));
        }
        self.known.get().is_some_and(|pending| pending & set != 0)
    }
}

/// Finds the events of files, as one thread sees them.
pub(crate) struct Poller<'a> {
    pub(crate) descriptions: &'a Descriptions,
    pub(crate) network: Option<&'a Network>,
    pub(crate) clock: &'a Clock,
    pub(crate) thread: Pid,
    pub(crate) signals: &'a PendingSignals,
}

impl Poller<'_> {
    pub(crate) fn events(&self, watch: &Watch) -> PollFlags {
        let mut in_kernel = self.descriptions.in_kernel(watch);
        sys::poll(in_kernel.as_mut_slice());
        self.emulated_events(watch) | in_kernel.map_or(PollFlags::empty(), |file| file.revents())
    }

    /// The events of a watch, without those of [`Descriptions::in_kernel`].
    pub(crate) fn emulated_events(&self, watch: &Watch) -> PollFlags {
        let Handle::Emulated(id) = watch.file else { return PollFlags::empty() };
        // If another thread has closed the file, this one keeps waiting, as on Linux.
        let Some(description) = self.descriptions.get(id) else { return PollFlags::empty() };

        let wanted = u32::from(watch.events.bits()) | ALWAYS;
        PollFlags::from_bits_retain((self.readiness(description).events & wanted) as u16)
    }

    /// Gives the files that have become ready their places in the queue of an instance.
    pub(crate) fn queue_ready(&self, epoll: &Epoll) {
        let unqueued = epoll.interests.iter().filter(|interest| interest.place.get().is_none());
        let mut fresh = Vec::from_iter(
            unqueued.filter_map(|interest| Some((self.report(interest)?, interest))),
        );
        if fresh.is_empty() {
            return;
        }

        if epoll.place_of_kernel.get().is_none()
            && !sys::events(epoll.copy.as_fd(), PollFlags::IN).is_empty()
        {
            epoll.place_of_kernel.set(epoll.next_place());
        }
        fresh.sort_by_key(|(readiness, _)| readiness.wakeups);
        for (_, interest) in fresh {
            interest.place.set(epoll.next_place());
        }
    }

    /// What an epoll instance would report of one of its files, if anything.
    pub(crate) fn report(&self, interest: &Interest) -> Option<Readiness> {
        let version = self.network.map(Network::version);
        if version.is_some() && interest.quiet_at.get() == version {
            return None;
        }

        let description = self.descriptions.get(interest.description)?;
        let report = self.report_of(description, interest);
        if report.is_none() && matches!(description, Description::Socket(_)) {
            interest.quiet_at.set(version);
        }
        report
    }

    fn report_of(&self, description: &Description, interest: &Interest) -> Option<Readiness> {
        let has_flag = |flag: i32| interest.events & flag.cast_unsigned() != 0;
        if has_flag(libc::EPOLLONESHOT) && interest.reported.get().is_some() {
            return None;
        }

        let mut readiness = self.readiness(description);
        if let Description::Epoll(nested) = description {
            // The kernel does not show its edges, so a nested instance is level-triggered.
            readiness.events |= u32::from(sys::events(nested.copy.as_fd(), PollFlags::IN).bits());
        } else if has_flag(libc::EPOLLET) && interest.reported.get() == Some(readiness.wakeups) {
            return None;
        }

        readiness.events &= interest.events | ALWAYS;
        (readiness.events != 0).then_some(readiness)
    }

    fn readiness(&self, description: &Description) -> Readiness {
        let readable =
            |is_ready, wakeups| Readiness { events: if is_ready { READABLE } else { 0 }, wakeups };
        match description {
            Description::Socket(socket) => {
                self.network.expect("a socket has a network").readiness(*socket)
            }
            Description::Netlink(replies) => {
                let Readiness { events, wakeups } =
                    readable(!replies.is_empty(), replies.len() as u64);
                Readiness { events: events | Readiness::WRITABLE, wakeups }
            }
            Description::Epoll(epoll) => {
                readable(epoll.interests.iter().any(|interest| self.report(interest).is_some()), 0)
            }
            Description::Timer(timer) => readable(timer.is_readable(self.clock), timer.edge()),
            Description::Signals(set) => {
                readable(self.signals.has_any(self.thread, *set), self.signals.changes)
            }
        }
    }
}
