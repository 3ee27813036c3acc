//! Injects and heals the faults of a cluster, by calls of its [`Hosts`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use testbed::cluster::{
    Cluster as _, Endpoint, ResolvedFault, STOP_TIMEOUT, Unsupported, wait_for_stop,
};
use testbed::run::result::{Failure, Kind};
use testbed::spec::scenario::{DiskFault, FaultKind, LinkConditions};
use testbed::units::HumanDuration;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};

use super::{POLL_INTERVAL, ServerCluster};
use crate::error::Error;
use crate::host::process::Signal;
use crate::host::small_disk::{Ballast, FullDiskDetector};
use crate::host::{Hosts, LinkChange, data};

/// Time after `SIGSTOP` until no thread is inside a write any more.
const PAUSE_TAKES: Duration = Duration::from_millis(100);

impl ServerCluster {
    /// Injects or heals a fault. An error of the hosts goes to the log, which fails the run.
    pub(super) async fn change(
        &self,
        fault: &ResolvedFault,
        is_active: bool,
    ) -> Result<(), Unsupported> {
        let began = self.now();
        let change_hardware = || self.hosts.hardware().ok_or(Unsupported)?.change(fault, is_active);

        let done = match *fault {
            ResolvedFault::Cut { from, to } => {
                let change = if is_active { LinkChange::Cut } else { LinkChange::Heal };
                self.change_link(from, to, change).await
            }
            ResolvedFault::Network { from, to, conditions } => {
                let conditions = if is_active { conditions } else { LinkConditions::default() };
                let change = LinkChange::Conditions(conditions);
                self.change_link(from, to, change).await
            }
            ResolvedFault::Kill(host) if is_active => self.kill(host).await,
            ResolvedFault::Stop(host) if is_active => {
                let asked = self.stop(host).await;
                asked.and(self.check_shutdown(host).await)
            }
            ResolvedFault::PowerLoss(host) if is_active => {
                change_hardware()?;
                let disks = self.disks().ok_or(Unsupported)?;
                disks.lose_power(self, host);
                self.state().missed.note_power_loss(disks, host);
                self.kill(host).await
            }
            ResolvedFault::Kill(host)
            | ResolvedFault::Stop(host)
            | ResolvedFault::PowerLoss(host) => self.start_again(host).await,
            ResolvedFault::Pause(host) if is_active => {
                self.state().paused.insert(host);
                self.signal(host, Signal::SIGSTOP).await
            }
            ResolvedFault::Pause(host) => {
                self.state().paused.remove(&host);
                self.state().signalled.remove(&(host, Signal::SIGSTOP));
                self.signal(host, Signal::SIGCONT).await
            }
            ResolvedFault::Machine(host, change) => {
                if change.pauses() && is_active {
                    self.state().suspended.insert(host);
                } else if change.pauses() {
                    self.state().suspended.remove(&host);
                }
                Ok(change_hardware()?)
            }
            ResolvedFault::Connection(..) => Ok(change_hardware()?),
            ResolvedFault::Action(_) => return Err(Unsupported),
        };

        let verb = if is_active { "inject" } else { "heal" };
        self.fault_log.note(format!("{verb}: {fault}"), began, self.now(), done.as_ref().err());
        Ok(())
    }

    async fn change_link(
        &self,
        from: Endpoint,
        to: Endpoint,
        change: LinkChange,
    ) -> Result<(), Error> {
        self.call(move |hosts| hosts.change_link(from, to, change)).await
    }

    /// Sends a signal, unless it has gone ahead of its fault.
    async fn signal(&self, host: Endpoint, signal: Signal) -> Result<(), Error> {
        if self.state().signalled.remove(&(host, signal)) {
            return Ok(());
        }
        self.call(move |hosts| hosts.signal(host, signal)).await
    }

    async fn kill(&self, host: Endpoint) -> Result<(), Error> {
        self.state().faulty.insert(host);
        self.state().paused.remove(&host);
        self.state().signalled.retain(|(other, _)| *other != host);
        self.call(move |hosts| hosts.kill(host)).await
    }

    /// Asks a host to stop, and waits for its end.
    pub(super) async fn stop(&self, host: Endpoint) -> Result<(), Error> {
        self.state().faulty.insert(host);
        self.layout.note_stop(host);
        self.signal(host, Signal::SIGTERM).await?;

        let is_alive =
            move |hosts: &dyn Hosts| hosts.states().get(&host).is_some_and(|state| state.is_alive);
        // At the end of the fault, another process takes its place.
        let is_stopping = || self.state().faulty.contains(&host);
        let limit = self.grace_period(host).unwrap_or_else(|| self.prober().start_timeout());
        wait_for_stop(limit, || async { self.call(is_alive).await && is_stopping() }).await;
        Ok(())
    }

    /// The time after which the shutdown of a host may be cut short by a kill. `None` if the system
    /// does not claim to survive that. A container must, since its engine does the same.
    fn grace_period(&self, host: Endpoint) -> Option<Duration> {
        let stated = self.layout.section(host).and_then(|part| part.container().stop_grace_period);
        let tolerates_kill =
            self.layout.scenario().variant().tolerates(FaultKind::Kill.name(), host.into());
        let may_be_killed = tolerates_kill || self.layout.has_image(host);
        stated.map(|period| period.0).or(may_be_killed.then_some(STOP_TIMEOUT))
    }

    /// Fails the run if a host has crashed while it shut down. Its exit code does not matter, since
    /// many servers answer `SIGTERM` with one that is not 0.
    ///
    /// # Errors
    /// If it still runs, and the kill that follows is more than it claims to survive.
    async fn check_shutdown(&self, host: Endpoint) -> Result<(), Error> {
        let state = self.call(|hosts| hosts.states()).await.remove(&host).unwrap_or_default();

        // An exit before the fault is recorded already.
        if self.has_disk_errors(host) || self.state().exits.has(host) {
            if state.crashed.is_some() {
                self.note_exit(host, &state);
            }
        } else if let Some(how) = &state.crashed {
            let why = format!("{how}\nit was shutting down for the fault `stop`");
            self.state().shutdown_crashes.push(Failure::stopped(host, why));
        } else if state.hides_an_end {
            let what = format!(
                "{host} may have crashed in its shutdown: a script has ended before its server, \
                 and this kernel does not keep the server's exit status; start the server with \
                 `exec`, or use virtual time or Linux 6.15"
            );
            self.state().unclear_shutdown = Some(Failure::new(Kind::UnclearShutdown, what));
        }

        // At the end of another fault, a new process may have taken its place.
        let is_late = state.is_alive && self.state().faulty.contains(&host);
        if is_late && self.grace_period(host).is_none() {
            let timeout = HumanDuration(self.prober().start_timeout());
            return Err(Error::StopTimeout { host, timeout });
        }
        Ok(())
    }

    /// Starts a host that is down.
    async fn start_again(&self, host: Endpoint) -> Result<(), Error> {
        self.call(move |hosts| hosts.start(host)).await?;
        self.state().faulty.remove(&host);
        self.state().restarted.insert(host, Instant::now());
        self.reset_supervision(host);
        Ok(())
    }

    /// Fills a disk or replaces its data, in real time. Returns a sentence about the effect.
    pub(super) async fn break_real_disk(
        &self,
        host: Endpoint,
        fault: DiskFault,
    ) -> Result<String, Error> {
        let (copy, what) = match fault {
            DiskFault::Full => return self.fill_disk(host).await,
            DiskFault::OldCopy(age) => {
                let copy = self.snapshot(host).await?;
                sleep(age).await;
                (Some(copy), format!("a copy that is {} old", HumanDuration(age)))
            }
            _ => (None, "an empty directory".to_owned()),
        };

        self.kill(host).await?;
        let sandbox = self.layout.sandbox().open();
        block_in_place(|| data::replace(sandbox, &self.layout.data(host), copy.as_deref()))?;
        Ok(format!("the data of {host} is replaced by {what}"))
    }

    /// Copies the data of a host, and returns the path of the copy.
    async fn snapshot(&self, host: Endpoint) -> Result<PathBuf, Error> {
        let copy = self.layout.sandbox().dir().join(format!("copy-{}", self.clock.stamp()));

        // The host is paused meanwhile, so that the copy has the data of one moment.
        self.signal(host, Signal::SIGSTOP).await?;
        sleep(PAUSE_TAKES).await;
        let sandbox = self.layout.sandbox().open();
        let copied = block_in_place(|| data::back_up(sandbox, &self.layout.data(host), &copy));

        // It resumes even if the copy has failed, unless another fault keeps it paused.
        if !self.state().paused.contains(&host) {
            self.signal(host, Signal::SIGCONT).await?;
        }
        copied.map(|()| copy)
    }

    /// Fills a disk, and waits until a write has found no space.
    async fn fill_disk(&self, host: Endpoint) -> Result<String, Error> {
        let began = self.now();
        let ballast = Arc::new(Ballast::new(&self.layout, host)?);
        let ballast = self.state().ballast.entry(host).or_insert(ballast).clone();
        let mut witness = FullDiskDetector::new(self.layout.dir(host), self.layout.data(host));

        self.state().faulty.insert(host);
        block_in_place(|| ballast.grow());
        self.fault_log.note(format!("fill: the disk of {host}"), began, self.now(), None);

        loop {
            let has_ended = self.exited().await.contains_key(&host);
            if has_ended || block_in_place(|| witness.has_seen_a_failed_write()) {
                return Ok(format!("the disk of {host} is full, and a write found no space"));
            }
            sleep(POLL_INTERVAL / 2).await;

            // Meanwhile the host may have been restarted, or have freed some space.
            self.state().faulty.insert(host);
            block_in_place(|| ballast.grow());
        }
    }
}
