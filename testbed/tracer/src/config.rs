//! The inputs of a run: its machines, and what they see of the real one.

use std::io::Write;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use world::Network;

use crate::clock::Clock;
use crate::disk::Disk;
use crate::init::Init;

/// No program gets an id up to this one. Tools take the lowest ids for those of the kernel.
const RESERVED_PIDS: i32 = 10;

/// The machines of a [`Tracer`](crate::Tracer), and what their programs share.
#[derive(Default)]
pub struct Config {
    /// A directory that programs see at a fixed path, [`seen_directory`](crate::seen_directory).
    pub directory: PathBuf,
    /// The last part of that path.
    pub name: String,
    /// Existing paths in the [`PRIVATE_DIRECTORIES`](world::PRIVATE_DIRECTORIES) of the real
    /// machine that all machines see, too. Other paths are ignored.
    pub visible: Vec<PathBuf>,
    /// The bytes that the private directories of a machine hold together. The default is 4 GiB.
    pub private_bytes_max: Option<u64>,
    /// Whether the machines share no state, and keep none but what is on their disks. Programs can
    /// then write only to their own directories, and have no privileges. The calls that would show
    /// them what other machines do fail. `docs/hermetic.md` has the rules.
    pub is_hermetic: bool,
    /// The user that programs appear to run as. They keep the caller's access to files.
    pub user: Option<User>,
    /// The network between the machines. This needs namespaces. Without a network, a program that
    /// uses a socket is stopped.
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

/// The ids of a user.
#[derive(Clone, Copy, Debug)]
pub struct User {
    /// The user id.
    pub uid: u32,
    /// The id of the primary group.
    pub gid: u32,
}

/// A real directory whose changes only one machine sees. They are in its memory.
///
/// Where Linux cannot mount an overlay, or other mounts lie below the directory, it stays as it is.
#[derive(Clone, Debug)]
pub struct Overlay {
    /// Its absolute path, without symbolic links.
    pub directory: PathBuf,
    /// Absolute paths below it that seem not to exist. Other paths are ignored.
    pub hidden: Vec<PathBuf>,
}

/// A symbolic link that only one machine sees, in place of whatever has its path.
#[derive(Clone, Debug)]
pub struct Symlink {
    /// Its absolute path. Missing directories appear, too, unless the first one is missing.
    pub path: PathBuf,
    /// The absolute path to which it leads. If that is below `path`, there is no link.
    pub target: PathBuf,
}

/// A virtual machine. It outlives the programs that run on it.
///
/// It has its own process ids, [`PRIVATE_DIRECTORIES`](world::PRIVATE_DIRECTORIES), System V IPC,
/// abstract sockets, and locks on files outside [`Config::directory`]. That needs namespaces: under
/// [`Isolation::None`](crate::Isolation::None), all of these are the real machine's.
pub struct Machine {
    /// Its host name.
    pub name: String,
    /// Its address in the network.
    pub address: Ipv4Addr,
    /// The names in its `/etc/hosts`. By default they are those of all machines.
    pub known_hosts: Option<Vec<(String, Ipv4Addr)>>,
    /// Its time, as a function of the time of the run.
    pub clock: world::Clock,
    /// Number of processors that its programs see, 1 to 32. They still run one thread at a time.
    pub cpus: u8,
    /// Its disk. Without one, all writes are durable at once.
    pub disk: Option<Disk>,
    /// The subdirectories of [`Config::directory`] that it sees, by name. `None` is all of that
    /// directory. They must exist, and must not be replaced by others while the tracer lives.
    pub directories: Option<Vec<PathBuf>>,
    /// A directory that its programs can change without an effect on the real one.
    pub overlay: Option<Overlay>,
    /// A further path at which its programs find a directory.
    pub symlink: Option<Symlink>,
    /// Its time as programs read it.
    pub(crate) time: Clock,
    /// Its first process, from its first program until it loses power.
    pub(crate) init: Option<Init>,
    pub(crate) power_losses: u32,
    /// The id of its newest process or thread, as programs see it.
    pub(crate) last_pid: i32,
}

impl Machine {
    /// A machine with an exact clock and two processors, and without a disk.
    pub fn new(name: impl Into<String>, address: Ipv4Addr) -> Self {
        Self {
            name: name.into(),
            address,
            known_hosts: None,
            clock: world::Clock::default(),
            cpus: 2,
            disk: None,
            directories: None,
            overlay: None,
            symlink: None,
            time: Clock::default(),
            init: None,
            power_losses: 0,
            last_pid: RESERVED_PIDS,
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

    /// The real device of its private directories, if it has any.
    pub(crate) fn private_device(&self) -> Option<u64> {
        self.init.as_ref()?.private_device
    }
}
