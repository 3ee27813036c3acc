//! The nodes as the runner sees them. Their clients and their roles come from the router. Their
//! faults are those of servers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use checker::NodeEvent;
use rand::RngExt as _;
use rand::rngs::StdRng;
use testbed::cluster::{
    Cluster, Endpoint, Reached, ResolvedFault, ResolvedPoint, Roles, Unsupported, Writes,
};
use testbed::name::Name;
use testbed::run::result::{Failure, Kind, RunResult};
use testbed::run::{Ending, Run};
use testbed::seed::stream;
use testbed::spec::scenario::{DiskFault, Pick, Scenario, Target};
use testbed::spec::system::LEADER_OR_ANY;
use testbed::units::nanoseconds;
use testbed::workload::Client;
use tokio::time::sleep;

use super::hosts::RoutedHosts;
use super::session::Session;
use super::{Stdio, course};
use crate::cluster::ServerCluster;
use crate::cluster::phases::Phases;
use crate::cluster::probe::Setup;
use crate::error::Error;
use crate::host::Hosts;
use crate::host::clock::RunClock;

/// Poll interval for the end of the setup.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Time for which a leader has the role `new_leader`. The nemesis asks more often.
const NEW_FOR: Duration = Duration::from_millis(20);

/// A cluster of nodes that communicate over stdin and stdout.
pub(super) struct StdioCluster {
    hosts: Arc<RoutedHosts>,
    /// The same hosts as those of servers.
    servers: ServerCluster,
    scenario: Arc<Scenario>,
}

impl StdioCluster {
    pub(super) fn new(backend: Stdio, machines: Arc<dyn Hosts>, clock: Arc<dyn RunClock>) -> Self {
        let scenario = machines.layout().scenario().clone();
        let hosts = Arc::new(RoutedHosts::new(backend, machines, clock.clone()));
        Self { servers: ServerCluster::new(hosts.clone(), clock), hosts, scenario }
    }

    /// Starts all nodes, and waits until they are set up.
    async fn start(&self) -> Result<(), Error> {
        self.hosts.attach();
        for node in self.hosts.layout().nodes() {
            self.hosts.start(node)?;
        }

        while self.hosts.router_now().ports.values().any(|port| !port.setup.is_empty()) {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl Phases for StdioCluster {
    async fn run(self: &Arc<Self>, _: Setup, stop: impl Future<Output = ()>) -> RunResult {
        let mut broken = pin!(self.hosts.broken());
        let started = tokio::select! {
            biased;
            failure = &mut broken => Err(match failure.kind {
                Kind::Misbehaved if !self.servers.has_crashed_in_start_up() => {
                    Failure { kind: Kind::NotReady, label: None, ..failure }
                }
                _ => failure,
            }),
            started = self.servers.with_crashes(self.start()) => started.map_err(Failure::from),
        };
        if let Err(failure) = started {
            return RunResult { events: self.servers.drain(), ..RunResult::failed(failure) };
        }

        let origin = self.now();
        self.hosts.router.lock().transcript.origin = Some(origin);
        let mut run = Run::begin(self.hosts.layout().plan().clone(), self.clone());
        self.servers.note_workload(run.record.now());
        let phases = async {
            run.workload(Arc::new(course::Operator(self.hosts.clone()))).await;
            run.final_checks(&**self).await;
        };
        let failure = tokio::select! {
            biased;
            failure = broken => Some(failure),
            () = stop => return run.stop(Vec::new()),
            () = phases => self.hosts.broken_at_end(),
        };

        self.servers.explain(&mut run.failures);
        let mut result = run.finish(BTreeMap::new(), Vec::new());
        explain_missing_leader(&mut result);

        // A node that does not work may explain the other failures.
        result.failures.splice(..0, failure);
        result
    }

    fn complete(&self, result: &mut RunResult) {
        for node in self.hosts.layout().nodes() {
            let _ = self.hosts.kill(node); // Otherwise it ends with its hosts.
        }

        std::mem::take(&mut self.hosts.router.lock().transcript).finish(result);
        self.servers.complete_without_logs(result);
    }
}

impl Ending for StdioCluster {}

#[async_trait]
impl Cluster for StdioCluster {
    fn now(&self) -> Duration {
        self.servers.now()
    }

    fn is_real_time(&self) -> bool {
        self.servers.is_real_time()
    }

    fn stamp(&self) -> u64 {
        self.servers.stamp()
    }

    fn drain(&self) -> Vec<NodeEvent> {
        let mut events = std::mem::take(&mut self.hosts.router.lock().events);
        events.extend(self.servers.drain());
        events
    }

    async fn roles(&self, wanted: &[Target]) -> Roles {
        let router = self.hosts.router_now();
        let now = router.now;
        let leader = router.groups.leader(0);
        let any = stream(router.seed, "any", nanoseconds(now))
            .random_range(self.scenario.topology().nodes());

        let groups = &router.groups;
        let holder = |name: Name| {
            if name == LEADER_OR_ANY {
                leader.or(Some(any))
            } else {
                // The only other role is `new_leader`.
                leader.filter(|_| now <= groups.elected_at() + NEW_FOR)
            }
        };
        let named = wanted.iter().filter_map(|target| match target {
            Target::Of(_, Pick::Role(name)) => Some((*target, BTreeSet::from([holder(*name)?]))),
            _ => None,
        });

        Roles { named: named.collect(), shards: groups.shards() }
    }

    /// The sessions are bound to the nodes in turn. So are those of the final reads.
    fn client(&self, session: u64) -> Box<dyn Client> {
        let node = self.scenario.sessions().node_of(session);
        Box::new(Session { hosts: self.hosts.clone(), client: session, node })
    }

    async fn signal_together(&self, faults: &[ResolvedFault]) {
        self.servers.signal_together(faults).await;
    }

    async fn inject(&self, fault: &ResolvedFault) -> Result<(), Unsupported> {
        self.servers.inject(fault).await
    }

    async fn heal(&self, fault: &ResolvedFault) -> Result<(), Unsupported> {
        self.servers.heal(fault).await
    }

    async fn break_disk(
        &self,
        host: Endpoint,
        fault: DiskFault,
        rng: StdRng,
    ) -> Result<String, Unsupported> {
        self.servers.break_disk(host, fault, rng).await
    }

    async fn repair_disk(&self, host: Endpoint, fault: DiskFault) {
        self.servers.repair_disk(host, fault).await;
    }

    async fn reach(&self, point: ResolvedPoint) -> Result<Reached, Unsupported> {
        self.servers.reach(point).await
    }

    fn writes(&self, period: Range<Duration>) -> Writes {
        self.servers.writes(period)
    }

    async fn exited(&self) -> BTreeMap<Endpoint, String> {
        self.servers.exited().await
    }
}

/// Says how a node reports its role, if a fault has found no target and no node has done that.
fn explain_missing_leader(result: &mut RunResult) {
    if result.events.iter().any(|event| event.kind.has_name("leader")) {
        return;
    }

    for failure in result.failures.iter_mut().filter(|failure| failure.kind == Kind::NoTarget) {
        failure.detail = "no node has reported that it leads; a leader sends the body \
                          {\"type\":\"leader\"} to \"splitbrain\""
            .to_owned();
    }
}
