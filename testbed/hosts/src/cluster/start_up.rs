//! The first start of a cluster, with the crashes that the scenario has for it.

use checker::{NodeEvent, NodeEventKind};
use testbed::cluster::Cluster as _;
use testbed::nemesis::start_up;
use testbed::run::result::Failure;
use testbed::units::nanoseconds;

use super::ServerCluster;
use crate::error::Error;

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
        started
    }

    fn note_crash(&self, kind: NodeEventKind) {
        let index = self.stamp();
        let time = nanoseconds(self.now());

        let mut state = self.state();
        state.has_crashed_in_start_up = true;
        state.events.push(NodeEvent { index, time, node: None, incarnation: 0, sequence: 0, kind });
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
            Error::Exited { host, how } => Failure::NodeStopped { node: host, why: how },
            Error::StartTimeout { .. } if starts_by_itself => Failure::Unfinished {
                what: format!("the cluster is not ready since a crash in its start-up: {error}"),
            },
            _ => Failure::StartInterrupted { why: error.to_string() },
        }
    }
}
