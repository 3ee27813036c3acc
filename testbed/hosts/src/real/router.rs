//! The network of the backend `local`: a namespace with a TUN device for each host, and one thread
//! that forwards IPv4 packets between the devices.
//!
//! A fault is an entry in the table of that thread, so it takes effect at once and on every
//! protocol. A cut drops packets without a notice, as a real one does. The links are those of
//! virtual time ([`world::Link`]), so a fault means the same on both backends.

use std::collections::BTreeMap;
use std::fs::File;
use std::future::poll_fn;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nix::libc;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, send, socket};
use parking_lot::Mutex;
use rand::RngExt as _;
use testbed::seed::stream;
use tokio::io::unix::AsyncFd;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use tun::Device;
use world::{Arrivals, Latency, Link};

pub use crate::host::LinkChange;

/// Maximum size of a packet in bytes: a jumbo frame.
const MTU: u16 = 9000;
/// Maximum number of packets that wait. Further ones are lost, as in a full queue of a router.
const WAITING_MAX: usize = 10_000;
/// Minimum size of the queue of a link with a bandwidth. With fewer packets in flight, TCP notices
/// each loss only by a timeout.
const QUEUE_BYTES_MIN: usize = 4 * MTU as usize;
/// A queue is not made longer than this for that purpose, since its packets outlast the fault.
const QUEUE_GROWTH_MAX: Duration = Duration::from_secs(1);

/// The links that a fault has changed, by their senders and their receivers.
type Links = Arc<Mutex<BTreeMap<(Ipv4Addr, Ipv4Addr), Link>>>;

/// A network of namespaces. Dropping it ends the forwarding.
pub struct Router {
    namespaces: BTreeMap<Ipv4Addr, File>,
    links: Links,
    own_packets: Arc<AtomicU64>,
    seed: u64,
    forwarding: Option<ForwarderThread>,
}

/// The thread that forwards the packets.
struct ForwarderThread {
    /// Dropping it ends the thread.
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Router {
    /// Creates a namespace for each host, and one with the address `own`, which the calling thread
    /// enters. All addresses are in one /24. The program must have called `namespaces::enter`.
    ///
    /// # Errors
    /// If a namespace or a device cannot be created.
    pub fn start(own: Ipv4Addr, hosts: &[Ipv4Addr], seed: u64) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;

        // `own` comes last, so that the calling thread stays in that namespace.
        let mut namespaces = BTreeMap::new();
        let mut devices = Vec::new();
        for &address in hosts.iter().chain([&own]) {
            let (namespace, device) = enter_new_namespace(address)?;
            namespaces.insert(address, namespace);
            let _context = runtime.enter();
            #[allow(deprecated, reason = "it is sound for a device, which owns its descriptor")]
            devices.push((address, AsyncFd::new(device)?));
        }

        let links = Links::default();
        let own_packets = Arc::<AtomicU64>::default();
        let forwarder = Forwarder {
            own,
            own_packets: own_packets.clone(),
            devices,
            links: links.clone(),
            started: Instant::now(),
            waiting: BTreeMap::new(),
            packets: 0,
        };

        let (stop, stopped) = oneshot::channel();
        let forward = move || runtime.block_on(forwarder.run(stopped));
        let thread = thread::Builder::new().name("router".to_owned()).spawn(forward)?;
        let forwarding = Some(ForwarderThread { stop, thread });
        Ok(Self { namespaces, links, own_packets, seed, forwarding })
    }

    /// Number of packets from the address `own` so far.
    pub(super) fn own_packets(&self) -> u64 {
        self.own_packets.load(Ordering::Relaxed)
    }

    /// Calls a function in the namespace of a host. Its sockets and processes stay there.
    ///
    /// # Errors
    /// If the namespace cannot be entered.
    pub fn at<T: Send>(&self, host: Ipv4Addr, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        // A network namespace belongs to a thread, and the caller must stay in its own.
        let work = || setns(&self.namespaces[&host], CloneFlags::CLONE_NEWNET).map(|()| work());
        Ok(thread::scope(|scope| scope.spawn(work).join().expect("the work does not panic"))?)
    }

    /// Changes one direction of a link.
    pub fn change(&self, from: Ipv4Addr, to: Ipv4Addr, change: LinkChange) {
        let mut links = self.links.lock();
        let link = links.entry((from, to)).or_insert_with(|| {
            let seed = stream(self.seed, &format!("link {from} {to}"), 0).random();
            // A real packet takes its own time.
            Link::new(seed, Latency::Constant(Duration::ZERO), false)
        });
        change.apply_to(link);
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        if let Some(ForwarderThread { stop, thread }) = self.forwarding.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

/// Moves the calling thread into a new namespace with that address.
fn enter_new_namespace(address: Ipv4Addr) -> io::Result<(File, Device)> {
    unshare(CloneFlags::CLONE_NEWNET)?;
    start_loopback()?;

    let mut config = tun::Configuration::default();
    config.tun_name("eth0").address(address).netmask((255, 255, 255, 0)).mtu(MTU).up();
    let device = tun::create(&config)?;
    device.set_nonblock()?;
    Ok((File::open("/proc/thread-self/ns/net")?, device))
}

/// Brings up `lo`, which is device 1, by one message of rtnetlink(7).
fn start_loopback() -> io::Result<()> {
    // struct nlmsghdr: length, type, flags, and zeros for the sequence number and the port.
    let request = (libc::NLM_F_REQUEST as u16).to_ne_bytes();
    let header = [&32_u32.to_ne_bytes()[..], &libc::RTM_NEWLINK.to_ne_bytes(), &request, &[0; 8]];

    // struct ifinfomsg: zeros for the family and the type, index, flags, mask of changed flags.
    let up = libc::IFF_UP.to_ne_bytes();
    let link = [&[0; 4][..], &1_i32.to_ne_bytes(), &up, &up];

    let socket = socket(
        AddressFamily::Netlink,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::NetlinkRoute,
    )?;
    send(socket.as_raw_fd(), &[header.concat(), link.concat()].concat(), MsgFlags::empty())?;
    Ok(())
}

/// The state of the thread that forwards the packets.
struct Forwarder {
    devices: Vec<(Ipv4Addr, AsyncFd<Device>)>,
    links: Links,
    /// The time from which the links count.
    started: Instant,
    /// Delayed packets, by time of arrival and number.
    waiting: BTreeMap<(Instant, u64), DelayedPacket>,
    /// Number of packets so far.
    packets: u64,
    /// The address of the clients, and the number of their packets.
    own: Ipv4Addr,
    own_packets: Arc<AtomicU64>,
}

struct DelayedPacket {
    from: Ipv4Addr,
    packet: Vec<u8>,
}

/// The destination of an IPv4 packet.
fn destination(packet: &[u8]) -> Option<Ipv4Addr> {
    let address: [u8; 4] = packet.get(16..20)?.try_into().ok()?;
    let version = packet[0] >> 4;
    (version == 4).then_some(address.into())
}

/// Whether a packet fits into the queue of a link. An idle link takes any.
fn has_room(link: &Link, now: Duration, bytes: usize) -> bool {
    let Some(capacity) = link.conditions.capacity else { return true };
    let queue = capacity.queue.max(capacity.time_for(QUEUE_BYTES_MIN).min(QUEUE_GROWTH_MAX));
    link.backlog(now) <= queue.saturating_sub(capacity.time_for(bytes))
}

impl Forwarder {
    async fn run(mut self, mut stopped: oneshot::Receiver<()>) {
        let mut buffer = vec![0; MTU.into()];
        loop {
            let next = self.waiting.first_key_value().map(|((at, _), _)| *at);
            tokio::select! {
                biased;
                _ = &mut stopped => return,
                () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {
                    let (_, delayed) = self.waiting.pop_first().expect("a packet waits");
                    self.deliver(delayed.from, &delayed.packet);
                }
                (from, length) = self.receive(&mut buffer) => self.route(from, &buffer[..length]),
            }
        }
    }

    /// Waits for a packet. Each call begins at another device, so that none has to wait for long.
    async fn receive(&self, buffer: &mut [u8]) -> (Ipv4Addr, usize) {
        let (last, first) = self.devices.split_at(self.packets as usize % self.devices.len());
        poll_fn(|context| {
            for (address, device) in first.iter().chain(last) {
                while let Poll::Ready(Ok(mut ready)) = device.poll_read_ready(context) {
                    match ready.try_io(|device| device.get_ref().recv(buffer)) {
                        Ok(Ok(length)) => return Poll::Ready((*address, length)),
                        Ok(Err(_)) => ready.clear_ready(),
                        Err(_would_block) => {}
                    }
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Drops, delays, duplicates or delivers a packet, as the conditions of its link say.
    fn route(&mut self, from: Ipv4Addr, packet: &[u8]) {
        self.packets += 1;
        let Some(to) = destination(packet) else { return };
        self.own_packets.fetch_add((from == self.own).into(), Ordering::Relaxed);
        let mut links = self.links.lock();
        let Some(link) = links.get_mut(&(from, to)) else {
            drop(links);
            return self.deliver(from, packet);
        };

        let now = self.started.elapsed();
        if !has_room(link, now, packet.len()) {
            return;
        }
        let Ok(Arrivals { original, copy }) = link.send(now, packet.len()) else { return };
        drop(links); // `deliver` takes the lock again.

        for arrival in [original].into_iter().chain(copy) {
            if arrival == now {
                self.deliver(from, packet);
            } else if self.waiting.len() < WAITING_MAX {
                self.packets += 1;
                let delayed = DelayedPacket { from, packet: packet.to_vec() };
                self.waiting.insert((self.started + arrival, self.packets), delayed);
            }
        }
    }

    /// Passes a packet to its destination, unless the link is cut by now.
    fn deliver(&self, from: Ipv4Addr, packet: &[u8]) {
        let to = destination(packet);
        if let Some((to, device)) = self.devices.iter().find(|(address, _)| Some(*address) == to)
            && !self.links.lock().get(&(from, *to)).is_some_and(|link| link.is_cut)
        {
            let _ = device.get_ref().send(packet); // A full device loses it.
        }
    }
}
