//! What it means that the process of a host has exited by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitStatus;

use testbed::cluster::Endpoint;
use testbed::spec::system::Restart;

use super::Layout;
use crate::host::process::{Signal, fatal_signal};

/// What the meaning of an exit depends on.
#[derive(Default)]
pub(super) struct Exits {
    /// How often each host was restarted since a fault, or the start-up, has started it.
    restarts: BTreeMap<Endpoint, u32>,
    /// The hosts whose last exit was no success.
    failed: BTreeSet<Endpoint>,
    /// The hosts that have done their work.
    done: BTreeSet<Endpoint>,
    /// Those of them that are no declared jobs, and have exited only after a fault.
    doubtful: BTreeSet<Endpoint>,
    has_had_fault: bool,
    /// Whether a host has died of `SIGKILL`.
    has_seen_sigkill: bool,
    /// The hosts that were asked to stop, and have not been started since.
    stopping: BTreeSet<Endpoint>,
}

/// The meaning of an exit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The host is a job, and has done its work.
    Done,
    /// The host is started again.
    Restarts,
    /// It should not have happened.
    Crash,
}

impl Layout {
    /// The restart policy of a host.
    pub(crate) fn restart(&self, host: Endpoint) -> Restart {
        let own = self.section(host).and_then(|section| section.restart);
        own.or(self.scope(host).variant.restart).unwrap_or_default()
    }

    /// Decides what the exit of a host means.
    pub(crate) fn meaning_of_exit(&self, host: Endpoint, status: ExitStatus) -> Exit {
        let section = self.section(host);
        let is_job = section.is_some_and(|section| section.job);
        let mut exits = self.exits.lock();

        let restarts = exits.restarts.get(&host).copied().unwrap_or(0);
        let is_restarted = self.restart(host).applies(status.success(), restarts);
        exits.has_seen_sigkill |= fatal_signal(status) == Some(Signal::SIGKILL);
        if status.success() {
            exits.failed.remove(&host);
        } else {
            exits.failed.insert(host);
        }

        // Compose files have containers that only fill a database, and do not say so.
        let may_be_job = !is_restarted
            && !exits.stopping.contains(&host)
            && self.has_image(host)
            && section.is_some_and(|section| section.container().ports.is_empty());
        if exits.done.contains(&host) || (status.success() && (is_job || may_be_job)) {
            if exits.done.insert(host) && !is_job && exits.has_had_fault {
                exits.doubtful.insert(host);
            }
            return Exit::Done;
        }
        if is_restarted { Exit::Restarts } else { Exit::Crash }
    }

    /// Whether a host has done its work, and is not started again.
    pub(crate) fn is_done(&self, host: Endpoint) -> bool {
        self.exits.lock().done.contains(&host)
    }

    /// Notes that a job has done its work before the run.
    pub(crate) fn note_done(&self, host: Endpoint) {
        self.exits.lock().done.insert(host);
    }

    /// Whether the last exit of a host was no success.
    pub(crate) fn has_failed_last(&self, host: Endpoint) -> bool {
        self.exits.lock().failed.contains(&host)
    }

    /// The hosts that were taken for jobs, but may be workers that a fault has made give up.
    pub(crate) fn doubtful_jobs(&self) -> BTreeSet<Endpoint> {
        self.exits.lock().doubtful.clone()
    }

    pub(crate) fn has_seen_sigkill(&self) -> bool {
        self.exits.lock().has_seen_sigkill
    }

    pub(crate) fn has_had_fault(&self) -> bool {
        self.exits.lock().has_had_fault
    }

    pub(crate) fn note_fault(&self) {
        self.exits.lock().has_had_fault = true;
    }

    /// Notes that a host is asked to stop, so that its exit says nothing about its work.
    pub(crate) fn note_stop(&self, host: Endpoint) {
        self.exits.lock().stopping.insert(host);
    }

    pub(crate) fn note_restart(&self, host: Endpoint) {
        *self.exits.lock().restarts.entry(host).or_default() += 1;
    }

    /// Notes that the end of a fault has started a host.
    pub(crate) fn note_new_start(&self, host: Endpoint) {
        let mut exits = self.exits.lock();
        exits.restarts.remove(&host);
        exits.stopping.remove(&host);
    }

    /// Forgets all exits, since the hosts get new machines.
    pub(crate) fn forget_exits(&self) {
        *self.exits.lock() = Exits::default();
    }
}
