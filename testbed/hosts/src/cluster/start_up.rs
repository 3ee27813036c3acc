//! The first start of a cluster, with the crashes that the scenario has for it.

use std::collections::BTreeSet;
use std::time::Duration;

use checker::NodeEventKind;
use testbed::cluster::Endpoint;
use testbed::nemesis::start_up;
use testbed::run::result::{Failure, Kind};
use tokio::time::{sleep, timeout};

use super::ServerCluster;
use crate::error::Error;

/// A host that runs for longer must be declared as a job, if it is one.
const JOB_ENDS_WITHIN: Duration = Duration::from_secs(300);

impl ServerCluster {
    /// Awaits the start of the cluster, and injects the faults of the start-up meanwhile.
    pub(crate) async fn with_crashes<T>(&self, start: impl Future<Output = T>) -> T {
        let note = |kind| self.note_crash(kind);
        let crashes = start_up::crashes(self.layout.scenario(), self, self.layout.seed(), &note);
        let started = tokio::select! {
            biased;
            never = crashes => match never {},
            started = start => started,
        };

        if let Some(hardware) = self.hosts.hardware() {
            self.layout.hosts().for_each(|host| hardware.end_start_up(host));
        }
        self.state().has_started = true;
        started
    }

    /// Starts the hosts for the first time, and stops them in good order, for the sake of their
    /// disks.
    pub(crate) async fn start_and_stop(&self) -> Result<(), Error> {
        let prober = self.prober();
        self.supervised(prober.start_once()).await?;

        self.hosts.states(); // This notes the jobs that have ended.
        for host in prober.start_order().into_iter().rev() {
            self.stop(host).await?;
            self.hosts.kill(host)?;
        }
        Ok(())
    }

    /// Starts the hosts for the first time, and waits for some of them to end by themselves.
    pub(crate) async fn start_and_await(&self, jobs: &BTreeSet<Endpoint>) -> Result<(), Error> {
        self.supervised(self.prober().start_once()).await?;

        let all_done = async {
            while !jobs.iter().all(|job| self.layout.is_done(*job)) {
                sleep(Duration::from_secs(1)).await;
                self.hosts.states(); // This notes the exits.
            }
        };
        let _ = timeout(JOB_ENDS_WITHIN, self.supervised(all_done)).await;
        Ok(())
    }

    fn note_crash(&self, kind: NodeEventKind) {
        self.state().has_crashed_in_start_up = true;
        self.note_event(kind);
    }

    /// Whether a fault of the start-up has fired. A cluster that does not start is then a finding,
    /// and not a mistake in its installation.
    pub(crate) fn has_crashed_in_start_up(&self) -> bool {
        self.state().has_crashed_in_start_up
    }

    /// What it means for the run that the cluster has not started.
    pub(super) fn failure_to_start(&self, error: Error) -> Failure {
        if !self.has_crashed_in_start_up() {
            return error.into();
        }

        // Nothing says that `bootstrap` can be repeated after it has done half of its work.
        let scopes = self.layout.scenario().topology().scopes();
        let starts_by_itself = scopes.iter().all(|scope| scope.variant.bootstrap.is_none());
        match error {
            Error::Exited { host, how } => Failure::stopped(host, how),
            Error::StartTimeout { .. } if starts_by_itself => Failure::new(
                Kind::Unfinished,
                format!("the cluster is not ready since a crash in its start-up: {error}"),
            ),
            _ => Failure::new(
                Kind::StartInterrupted,
                format!(
                    "the cluster was not set up after a crash in its start-up; check that \
                     `bootstrap` and the client can start over: {error}"
                ),
            ),
        }
    }
}
