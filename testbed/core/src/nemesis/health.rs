//! The health of the cluster, as the checker learns it from the event `Links`: which nodes and
//! links are down, slow or lossy.

use std::collections::BTreeSet;
use std::time::Duration;

use checker::NodeEventKind;
use checker::limits::LINK_GRACE_NS;

use super::Nemesis;
use super::active::ActiveFaults;
use crate::cluster::{Connection, Endpoint, ResolvedFault};
use crate::spec::scenario::{Action, DiskFault, MachineFault, Scenario};

/// Delay of a disk or a link above which it counts as failed. The bound of `availability` includes
/// the cost of shorter ones.
const SLOW: Duration = Duration::from_millis(300);

impl Nemesis {
    /// Records the nodes and links that are faulty from now on, if they have changed.
    pub async fn note_links(&self) {
        self.note_links_of(&mut *self.active.lock().await);
    }

    /// Same as [`note_links`](Self::note_links), for a caller that holds the lock.
    ///
    /// Healing is recorded before it begins. While it is in flight, a link may be open or not, and
    /// the checker must not report a node that has already used the open link. A service is the
    /// exception: it counts as healed only when it answers, because the guarantees that depend on
    /// it apply from then on.
    pub(super) fn note_links_of(&self, active: &mut ActiveFaults) {
        let links = self.health(active).into_event(&self.plan.scenario);
        if active.recorded.as_ref() != Some(&links) {
            self.record.note(None, links.clone());
            active.recorded = Some(links);
        }
    }

    fn health(&self, active: &ActiveFaults) -> Health {
        let mut health = Health { down: active.starting.clone(), ..Health::default() };
        for fault in active.faults() {
            health.add(fault, &self.plan.scenario);
        }

        // A node that is stopping may still serve, but need not, like one with a slow disk.
        health.slow_disks.extend(&active.stopping);

        for disk in &active.broken_disks {
            if disk.fault == DiskFault::LowSpace {
                health.low_space.insert(disk.host);
            }
        }
        for disk in &active.failed_disks {
            if self.is_dead(disk.host, active) {
                health.down.insert(disk.host);
            } else {
                // The node may still serve. For the checker, a slow disk means just that.
                health.slow_disks.insert(disk.host);
            }
        }

        // The copy of a machine may serve instead of the original, but it may also lack its
        // services.
        for fault in active.faults() {
            if let ResolvedFault::Machine(node, MachineFault::Clone) = *fault
                && health.down.remove(&node)
            {
                for service in self.plan.scenario.topology().services() {
                    health.cut.insert((node, service));
                }
            }
        }
        health
    }
}

/// The combined effect of all active faults. A link is a pair of sender and receiver.
#[derive(Default)]
struct Health {
    /// Processes that do not answer, the paused ones included.
    down: BTreeSet<Endpoint>,
    cut: BTreeSet<(Endpoint, Endpoint)>,
    slow_links: BTreeSet<(Endpoint, Endpoint)>,
    lossy_links: BTreeSet<(Endpoint, Endpoint)>,
    slow_disks: BTreeSet<Endpoint>,
    low_space: BTreeSet<Endpoint>,
}

impl Health {
    fn add(&mut self, fault: &ResolvedFault, scenario: &Scenario) {
        self.down.extend(fault.takes_down());

        match *fault {
            ResolvedFault::Pause(process) => {
                self.down.insert(process);
            }
            ResolvedFault::Cut { from, to } => {
                self.cut.insert((from, to));
            }
            ResolvedFault::Connection(Connection { host, peer, .. }, _) => {
                self.slow_links.extend([(host, peer), (peer, host)]);
            }
            ResolvedFault::Action(Action { ref rule, target, .. }) => {
                if let Some(service) = &rule.isolates
                    && let Some(target) = target
                {
                    let hosts = scenario.topology().hosts_of(service.get_ref());
                    self.cut.extend(hosts.into_iter().map(|host| (target, host)));
                }
                if let Some(service) = &rule.disables {
                    self.down.extend(scenario.topology().hosts_of(service.get_ref()));
                }
            }
            ResolvedFault::Machine(host, fault) if fault.degrades(host.node().is_none(), SLOW) => {
                self.slow_disks.insert(host);
            }
            ResolvedFault::Network { from, to, conditions } => {
                // How long a message waits for a link with a bandwidth depends on the load.
                let delay = conditions.delay + conditions.reorder_delay.unwrap_or_default();
                if delay > SLOW || conditions.bandwidth.is_some() {
                    self.slow_links.insert((from, to));
                } else {
                    self.lossy_links.insert((from, to));
                }
            }
            _ => {}
        }
    }

    /// Whether a node cannot rely on a service or on the clients: the peer is down or slow, or
    /// their link is faulty in either direction.
    fn is_without(&self, node: u64, peer: Endpoint) -> bool {
        let node = Endpoint::Node(node);
        let has_link =
            |links: &BTreeSet<_>| links.contains(&(node, peer)) || links.contains(&(peer, node));

        self.down.contains(&peer)
            || self.slow_disks.contains(&peer)
            || [&self.cut, &self.slow_links, &self.lossy_links].into_iter().any(has_link)
    }

    fn into_event(self, scenario: &Scenario) -> NodeEventKind {
        let lacks_service = |&node: &u64| {
            scenario.topology().services().any(|service| self.is_without(node, service))
        };
        let lacks_clients = |&node: &u64| self.is_without(node, Endpoint::Clients);
        let between_nodes = |(from, to): &(Endpoint, Endpoint)| Some((from.node()?, to.node()?));

        NodeEventKind::Links {
            down: self.down.iter().filter_map(|process| process.node()).collect(),
            cut: self.cut.iter().filter_map(between_nodes).collect(),
            grace_ns: LINK_GRACE_NS,
            without_coordination: Some(scenario.topology().nodes().filter(lacks_service).collect()),
            without_clients: Some(scenario.topology().nodes().filter(lacks_clients).collect()),
            slow_disks: self.slow_disks.into_iter().filter_map(Endpoint::node).collect(),
            slow_links: self.slow_links.iter().filter_map(between_nodes).collect(),
            lossy_links: self.lossy_links.iter().filter_map(between_nodes).collect(),
            low_space: self.low_space.into_iter().filter_map(Endpoint::node).collect(),
        }
    }
}
