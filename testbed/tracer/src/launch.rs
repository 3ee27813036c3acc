//! Creates the namespaces of a machine, and starts programs in them.
//!
//! ```text
//! this thread ── clone ──► init: namespaces, mounts, filter ── clone ──► exec of each program
//! ```
//!
//! A PID namespace makes process ids the same in every run, and a user namespace the user. A mount
//! namespace has the root of the machine. A network namespace without interfaces keeps every packet
//! inside, and has the abstract sockets. The first process of a PID namespace ignores signals and
//! must collect orphans, so that is a small `init`, which runs only when the tracer has an order.

mod pin;
mod sysfs;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use nix::libc;
use root::{Entry, RUN, Root};

pub use self::pin::dedicate_thread;
use crate::config::{Config, Machine};
use crate::error::Error;
use crate::init::{Filters, Init};

/// Bytes that a hermetic machine may keep in its `/tmp` and the like. They are in memory.
const HERMETIC_BYTES_MAX: u64 = 32 << 20;

/// Boots the machines of a tracer.
pub(crate) struct Launcher {
    /// The `CLONE_NEW*` flags.
    flags: i32,
    directory: PathBuf,
    is_hermetic: bool,
    /// Those of a machine without an image, and with one.
    filters: [Filters; 2],
    all_hosts: Vec<(String, Ipv4Addr)>,
}

impl Launcher {
    pub(crate) fn new(config: &Config, filters: [Filters; 2]) -> Self {
        pin::pin_thread();

        let mut flags =
            libc::CLONE_NEWUSER | libc::CLONE_NEWPID | libc::CLONE_NEWNS | libc::CLONE_NEWIPC;
        if config.network.is_some() || config.is_hermetic {
            flags |= libc::CLONE_NEWNET;
        }
        Self {
            flags,
            directory: config.directory.clone(),
            is_hermetic: config.is_hermetic,
            filters,
            all_hosts: config
                .machines
                .iter()
                .map(|host| (host.name.clone(), host.address))
                .collect(),
        }
    }

    /// The `init` of a machine, which is started unless it runs.
    pub(crate) fn boot<'m>(&self, machine: &'m mut Machine) -> Result<&'m mut Init, Error> {
        let init = match machine.init.take() {
            Some(init) => init,
            None => {
                let filters = self.filters[usize::from(machine.has_image())];
                Init::start(self.flags, &self.root_of(machine), filters)?
            }
        };
        Ok(machine.init.insert(init))
    }

    /// The root of a machine, with its names, its `/sys` and its part of the run's directory.
    fn root_of(&self, machine: &Machine) -> Root {
        let mut root = machine.root.clone();
        if self.is_hermetic {
            root.is_read_only = true;
            root.bytes_max = HERMETIC_BYTES_MAX;
        }

        let mut hosts = "127.0.0.1 localhost\n::1 ip6-localhost\n".to_owned();
        let known = machine.known_hosts.as_ref().unwrap_or(&self.all_hosts);
        for (name, address) in known {
            // An image asks DNS for a name with several addresses, and so gets them in turn.
            let is_ambiguous = || known.iter().any(|other| other.0 == *name && other.1 != *address);
            if !(machine.has_image() && is_ambiguous()) {
                hosts += &format!("{address} {name}\n");
            }
        }
        if machine.host_name != machine.name {
            hosts += &format!("{} {}\n", machine.address, machine.host_name);
        }
        root.put("/etc/hosts", Entry::File(hosts));
        root.put("/etc/hostname", Entry::File(format!("{}\n", machine.host_name)));
        root.put("/etc/resolv.conf", Entry::File(format!("nameserver {}\n", machine.dns().ip())));

        let sys = Path::new("/sys");
        root.put(sys, Entry::ReadOnlyDirectory);
        for directory in sysfs::EMPTY_DIRECTORIES {
            root.put(sys.join(directory), Entry::Directory);
        }
        for (path, line) in sysfs::files(machine) {
            root.put(sys.join(path), Entry::File(line + "\n"));
        }

        for name in &machine.directories {
            root.put(Path::new(RUN).join(name), Entry::Shared(self.directory.join(name)));
        }
        root
    }
}
