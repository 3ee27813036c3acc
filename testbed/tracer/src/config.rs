//! The inputs of a run: its machines, and what they see of the real one.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::time::Duration;

use root::{Owners, Root};
use world::Network;

use crate::budget::Budget;
use crate::clock::{Clock, UPTIME};
use crate::disk::Disk;
use crate::identity::Credentials;
use crate::init::Init;

/// No program gets an id up to this one. Tools take the lowest ids for those of the kernel.
const RESERVED_PIDS: i32 = 10;

/// The machines of a [`Tracer`](crate::Tracer), and what their programs share.
#[derive(Default)]
pub struct Config {
    /// The directory of the run, without symbolic links. Programs see it at [`root::RUN`], and
    /// their changes of it are real.
    pub directory: PathBuf,
    /// The [owners](crate::Tracer::owners) that an earlier tracer has left in that directory.
    pub owners: Owners,
    /// What the wall clocks show at time zero, as the time since 1970.
    pub date: Duration,
    /// Whether the machines share no state, and keep none but what is on their disks. Their roots
    /// are then read-only, and the calls that would show what other machines do fail.
    /// `docs/course/hermetic.md` has the rules.
    pub is_hermetic: bool,
    /// What the run may cost. By default only endless loops end it.
    pub budget: Option<Budget>,
    /// The network between the machines. Without one, a program that uses a socket is stopped.
    pub network: Option<Network>,
    /// The machines. Their indexes name them.
    pub machines: Vec<Machine>,
    /// Receives a line for each emulated call. Two runs that repeat write the same bytes.
    pub call_log: Option<Box<dyn Write + Send>>,
    /// Whether every call with a path stops, for [`footprint`](crate::Tracer::footprint).
    pub records_footprint: bool,
    /// Says whether the run should end at once. A single step can take minutes.
    pub is_interrupted: Option<fn() -> bool>,
}

/// A virtual machine. It outlives the programs that run on it.
///
/// It has its own root, process ids, System V IPC and abstract sockets.
pub struct Machine {
    /// Its name in logs and messages.
    pub name: String,
    /// The name that its programs see. By default it is the same.
    pub host_name: String,
    /// Its address in the network.
    pub address: Ipv4Addr,
    /// The names in its `/etc/hosts`. By default they are those of all machines.
    pub known_hosts: Option<Vec<(String, Ipv4Addr)>>,
    /// The ports that lead elsewhere for its programs, as Docker's published ones do.
    pub forwarded_ports: Vec<ForwardedPort>,
    /// Its time, as a function of the time of the run.
    pub clock: world::Clock,
    /// Number of processors that its programs see, 1 to 32. They still run one thread at a time.
    pub cpus: u8,
    /// Its disk. Without one, all writes are durable at once.
    pub disk: Option<Disk>,
    /// The subdirectories of [`Config::directory`] that it sees, by name. By default it sees all of
    /// that. They must exist, and must not be replaced by others while the tracer lives.
    pub directories: Vec<PathBuf>,
    /// Its other files.
    pub root: Root,
    /// Its time as programs read it.
    pub(crate) time: Clock,
    /// Its first process, from its first program on.
    pub(crate) init: Option<Init>,
    /// Those of its earlier roots. While they live, no other root gets the numbers of their files.
    pub(crate) former_inits: Vec<Init>,
    pub(crate) power_losses: u32,
    /// The id of its newest process or thread, as programs see it.
    pub(crate) last_pid: i32,
    /// When each process has started, by that id, in nanoseconds since the boot.
    pub(crate) start_times: BTreeMap<i32, u64>,
    /// The user of each process, by the same id, if the machine has an image.
    pub(crate) credentials: BTreeMap<i32, Credentials>,
}

/// A port that leads to another one.
#[derive(Clone, Copy, Debug)]
pub struct ForwardedPort {
    /// Whether it takes datagrams, and not connections.
    pub is_udp: bool,
    /// What programs name. `127.0.0.1` stands for all addresses of the loopback.
    pub from: SocketAddrV4,
    /// What they reach.
    pub to: SocketAddrV4,
}

impl Machine {
    /// A machine with an exact clock and two processors, and without a disk.
    pub fn new(name: impl Into<String>, address: Ipv4Addr, root: Root) -> Self {
        let name = name.into();
        Self {
            host_name: name.clone(),
            name,
            address,
            known_hosts: None,
            forwarded_ports: Vec::new(),
            clock: world::Clock::default(),
            cpus: 2,
            disk: None,
            directories: vec![PathBuf::new()],
            root,
            time: Clock::default(),
            init: None,
            former_inits: Vec::new(),
            power_losses: 0,
            last_pid: RESERVED_PIDS,
            start_times: BTreeMap::new(),
            credentials: BTreeMap::new(),
        }
    }

    pub(crate) fn has_image(&self) -> bool {
        self.root.container.is_some()
    }

    /// The server in its `resolv.conf`. The tracer answers at that of Docker, which configs of
    /// nginx name. Nothing listens at the other, so a name that `/etc/hosts` lacks fails at once.
    pub(crate) fn dns(&self) -> SocketAddrV4 {
        SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, if self.has_image() { 11 } else { 1 }), 53)
    }

    /// Where a connection or a datagram to an address arrives.
    pub(crate) fn forwarded(&self, peer: SocketAddr, is_udp: bool) -> SocketAddr {
        let ip = peer.ip().to_canonical();
        let ip =
            if ip.is_loopback() || ip.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { ip };
        let is_it = |port: &&ForwardedPort| {
            port.is_udp == is_udp && SocketAddr::from(port.from) == SocketAddr::new(ip, peer.port())
        };

        match self.forwarded_ports.iter().find(is_it) {
            Some(port) if peer.is_ipv6() => (port.to.ip().to_ipv6_mapped(), port.to.port()).into(),
            Some(port) => port.to.into(),
            None => peer,
        }
    }

    /// Notes a new process. Its user matters only in an image.
    pub(crate) fn note_start(&mut self, process: i32, user: Option<Credentials>) {
        self.start_times.insert(process, UPTIME + self.time.now());
        if let Some(user) = user.filter(|_| self.has_image()) {
            self.credentials.insert(process, user);
        }
    }

    /// Its processors, with one bit for each.
    pub(crate) fn cpu_mask(&self) -> u64 {
        (1 << self.cpus) - 1
    }

    /// Its processors in the list format of `cpuset(7)`.
    pub(crate) fn cpu_list(&self) -> String {
        if self.cpus == 1 { "0".to_owned() } else { format!("0-{}", self.cpus - 1) }
    }

    /// The real device of its temporary directories, once it has booted.
    pub(crate) fn temporary_device(&self) -> Option<u64> {
        self.init.as_ref()?.temporary_device
    }
}
