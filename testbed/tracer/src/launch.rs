//! Creates the namespaces of a machine, and starts programs in them.
//!
//! ```text
//! this thread ── clone ──► init: namespaces, mounts, filter ── clone ──► exec of each program
//! ```
//!
//! A PID namespace makes process ids the same in every run. A mount namespace has the directories
//! of `mounts.rs`. A network namespace without interfaces keeps every packet inside, and has the
//! abstract sockets. The first process of a PID namespace ignores signals and must collect orphans,
//! so that is a small `init`, which runs only when the tracer has an order for it.

mod mounts;
mod pin;
mod sysfs;

use std::ffi::CStr;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::libc;
use nix::unistd::{getegid, geteuid};

pub use self::mounts::MOUNT_POINT;
use self::mounts::Mounts;
pub use self::pin::dedicate_thread;
use crate::config::{Config, Machine, User};
use crate::error::{Error, failed};
use crate::init::{Filters, Init};

/// The namespaces that programs get on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// PID, mount, IPC and network namespaces, which root may create.
    Privileged,
    /// The same, inside a user namespace.
    User,
    /// None. Process ids and the path of the directory then differ from run to run, and a
    /// machine has no private directories.
    None,
}

/// The path at which programs see [`Config::directory`].
pub fn seen_directory(config: &Config, isolation: Isolation) -> PathBuf {
    match isolation {
        Isolation::None => config.directory.clone(),
        _ => Path::new(MOUNT_POINT).join(&config.name),
    }
}

/// Boots the machines of a tracer.
pub(crate) struct Launcher {
    /// The `CLONE_NEW*` flags.
    flags: i32,
    id_maps: Vec<(&'static CStr, String)>,
    /// `None` without namespaces.
    mounts: Option<Mounts>,
    filters: Filters,
}

impl Launcher {
    pub(crate) fn new(
        config: &Config,
        isolation: Isolation,
        filters: Filters,
    ) -> Result<Self, Error> {
        pin::pin_thread();
        let flags = namespace_flags(config, isolation)?;
        Ok(Self {
            flags,
            id_maps: if flags & libc::CLONE_NEWUSER == 0 { Vec::new() } else { id_maps(config) },
            mounts: (flags != 0).then(|| Mounts::new(config, seen_directory(config, isolation))),
            filters,
        })
    }

    /// The `init` of a machine, which is started unless it runs.
    pub(crate) fn boot<'m>(&self, machine: &'m mut Machine) -> Result<&'m mut Init, Error> {
        let init = match machine.init.take() {
            Some(init) => init,
            None => self.start_init(machine)?,
        };
        Ok(machine.init.insert(init))
    }

    fn start_init(&self, machine: &Machine) -> Result<Init, Error> {
        let mounts = self.mounts.as_ref().map(|mounts| mounts.steps(machine)).transpose()?;
        Init::start(self.flags, &self.id_maps, mounts, self.filters)
    }
}

/// The files that make the real user appear as that of the config, with their contents.
fn id_maps(config: &Config) -> Vec<(&'static CStr, String)> {
    let real = User { uid: geteuid().as_raw(), gid: getegid().as_raw() };
    let seen = config.user.unwrap_or(real);

    // Without privileges, `gid_map` can be written only once `setgroups` is denied.
    vec![
        (c"/proc/self/setgroups", "deny".to_owned()),
        (c"/proc/self/uid_map", format!("{} {} 1", seen.uid, real.uid)),
        (c"/proc/self/gid_map", format!("{} {} 1", seen.gid, real.gid)),
    ]
}

/// The `CLONE_NEW*` flags that a config needs. Fails if the isolation does not allow them.
fn namespace_flags(config: &Config, isolation: Isolation) -> Result<i32, Error> {
    let mut flags = 0;
    if config.network.is_some() || (config.is_hermetic && isolation != Isolation::None) {
        flags |= libc::CLONE_NEWNET;
    }
    if config.user.is_some() || isolation == Isolation::User {
        flags |= libc::CLONE_NEWUSER;
    }

    match isolation {
        Isolation::None if flags == 0 => Ok(0),
        Isolation::None => Err(failed("creating namespaces")(Errno::EPERM)),
        _ => Ok(flags | libc::CLONE_NEWPID | libc::CLONE_NEWNS | libc::CLONE_NEWIPC),
    }
}
