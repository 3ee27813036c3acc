//! What all programs of a tracer share.

mod copies;
mod crashes;
mod passed;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use syscalls::Sysno;
use world::Network;

pub(crate) use self::copies::{Copies, FileCopy};
pub(crate) use self::crashes::Crash;
pub use self::crashes::Crashes;
pub(crate) use self::passed::PassedSockets;
use crate::budget::Meter;
use crate::config::Machine;
use crate::error::{Error, Liberty};
use crate::files::Files;
use crate::footprint::Paths;
use crate::log::Log;
use crate::watchdog::Watchdog;

/// Maximum number of recorded paths.
const OPENED_MAX: usize = 10_000;

pub(crate) struct Cluster {
    /// The time of the run.
    pub(crate) now: Duration,
    pub(crate) machines: Vec<Machine>,
    pub(crate) network: Option<Network>,
    pub(crate) passed_sockets: PassedSockets,
    pub(crate) copies: Copies,
    pub(crate) files: Files,
    pub(crate) is_hermetic: bool,
    /// Present if the run has a budget.
    pub(crate) meter: Option<Meter>,
    /// As [`Config::date`](crate::Config::date).
    pub(crate) date: Duration,
    /// The paths that programs have tried to execute, or to open for reading.
    pub(crate) opened: BTreeSet<PathBuf>,
    /// The denied calls that programs have done without, each with the name of the program.
    pub(crate) dispensable: BTreeSet<(String, Sysno)>,
    /// The calls that were denied to the programs that have been removed.
    pub(crate) denied: BTreeSet<String>,
    pub(crate) liberties: BTreeSet<Liberty>,
    /// The first change that an overlay has refused.
    pub(crate) refusal: Option<root::Refusal>,
    /// Whether a program has found no space on the disk of the host.
    pub(crate) has_met_full_host: bool,
    /// The first feature of Linux that a program has used, and that virtual time does not model.
    pub(crate) unmodelled: Option<&'static str>,
    /// The instruction of the last crash on each machine, as a file and an offset.
    pub(crate) crash_places: BTreeMap<usize, String>,
    /// All paths of all calls, if they are recorded.
    pub(crate) footprint: Option<Paths>,
    /// What the running program has done that may concern the others.
    pub(crate) notices: BTreeSet<Notice>,
    /// Whether it may have made one of the kernel's files ready, such as a pipe.
    pub(crate) has_used_kernel: bool,
    pub(crate) crashes: Crashes,
    pub(crate) log: Log,
    pub(crate) watchdog: Arc<Watchdog>,
    pub(crate) is_interrupted: Option<fn() -> bool>,
}

/// An action of one program that may end a wait in another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Notice {
    Signal {
        machine: usize,
        recipient: Recipient,
    },
    /// A process was sent `SIGSTOP` or `SIGCONT`.
    JobControl,
    /// A futex in shared memory was woken.
    SharedFutex,
    ProcessEnded {
        machine: usize,
    },
}

/// Who was sent a signal. Ids are those that programs see.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Recipient {
    Thread(i32),
    Process(i32),
    /// A group, or a process that a descriptor names.
    Any,
}

impl Cluster {
    /// Tells the journal of the network which program is running.
    pub(crate) fn set_author(&mut self, author: Option<u64>) {
        if let Some(network) = &mut self.network {
            network.journal().author = author;
        }
    }

    pub(crate) fn check_interrupt(&self) -> Result<(), Error> {
        if self.is_interrupted.is_some_and(|is_interrupted| is_interrupted()) {
            return Err(Error::Interrupted);
        }
        Ok(())
    }

    /// Records an absolute path as an input of the run, unless the run has made that file, or an
    /// image has it.
    pub(crate) fn note_opened(&mut self, path: PathBuf) {
        if self.opened.len() < OPENED_MAX && !path.starts_with(root::RUN) {
            self.opened.extend(self.files.without_image(path));
        }
    }
}
