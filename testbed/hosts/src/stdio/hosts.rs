//! Hosts whose links are those of the router. All else is left to the hosts that servers have.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use checker::NodeEventKind;
use futures::task::AtomicWaker;
use parking_lot::{Mutex, MutexGuard};
use testbed::cluster::Endpoint;
use testbed::units::nanoseconds;

use super::Stdio;
use super::fatal::Fatal;
use super::network::Address;
use super::router::Router;
use crate::cluster::reach::shown_name;
use crate::error::Error;
use crate::host::clock::RunClock;
use crate::host::layout::Layout;
use crate::host::process::Signal;
use crate::host::relay::{End, Output, Relay, WriteInput};
use crate::host::{Hardware, Hosts, LinkChange, State, assertions, traffic};

/// The machines of the nodes, and the router between them.
///
/// The machines call the router, so nothing may call them, or the clock, while it is locked.
pub(super) struct RoutedHosts {
    pub(super) machines: Arc<dyn Hosts>,
    pub(super) router: Mutex<Router>,
    clock: Arc<dyn RunClock>,
    /// The task that waits for the next delivery.
    waker: AtomicWaker,
}

impl RoutedHosts {
    pub(super) fn new(backend: Stdio, machines: Arc<dyn Hosts>, clock: Arc<dyn RunClock>) -> Self {
        let layout = machines.layout();
        let router = Router::new(backend, layout.scenario().clone(), layout.seed());
        Self { machines, router: Mutex::new(router), clock, waker: AtomicWaker::new() }
    }

    /// Lets the machines pass the output of their nodes to the router.
    pub(super) fn attach(self: &Arc<Self>) {
        self.machines.clone().relay_to(Arc::<Self>::downgrade(self), self.clock.clone());
    }

    /// Returns the router at the present time, in order to change it.
    pub(super) fn router_now(&self) -> MutexGuard<'_, Router> {
        let stamp = self.clock.stamp();
        let mut router = self.router_at(self.clock.now());
        router.stamp = router.stamp.max(stamp);

        self.waker.wake();
        router
    }

    fn router_at(&self, now: Duration) -> MutexGuard<'_, Router> {
        let mut router = self.router.lock();
        router.now = router.now.max(now);
        router.stamp = router.stamp.max(self.clock.origin() + nanoseconds(now));
        router
    }

    /// The client that sends the requests of actions. The one before it sends `init`.
    pub(super) fn operator(&self) -> u64 {
        self.layout().scenario().sessions().count() + 1
    }

    /// The addresses that a fault of a link affects. The client that sends `init` is not among
    /// them, so a node can restart during a partition.
    fn addresses(&self, host: Endpoint) -> Vec<Address> {
        if let Some(id) = host.node() {
            return vec![Address::Node(id)];
        }
        let sessions = 0..self.layout().scenario().sessions().count();
        sessions.chain([self.operator()]).map(Address::Client).collect()
    }

    /// The error of a node that has ended by itself.
    fn explain_exit(&self, node: Endpoint, status: ExitStatus) -> Fatal {
        let Some(path) = self.hardware().and_then(|hardware| hardware.disks().refused_path(node))
        else {
            return Fatal::Exited(status);
        };
        Fatal::ExitedAfterRefusedWrite { status, path: shown_name(self.layout(), node, &path) }
    }

    /// Tells the router of a signal, before the node can react to it.
    fn announce(&self, host: Endpoint, signal: Signal) {
        let mut router = self.router_now();
        let Some(port) = router.ports.get_mut(&id_of(host)) else { return };
        match signal {
            Signal::SIGSTOP => port.is_paused = true,
            Signal::SIGCONT => port.is_paused = false,
            _ => port.may_end = true,
        }
    }
}

fn id_of(host: Endpoint) -> u64 {
    host.node().expect("only nodes have processes")
}

impl Hosts for RoutedHosts {
    fn layout(&self) -> &Arc<Layout> {
        self.machines.layout()
    }

    fn start(&self, host: Endpoint) -> Result<(), Error> {
        let id = id_of(host);
        let router = self.router_now();
        if router.groups.is_retired(id) || router.ports.contains_key(&id) {
            return Ok(());
        }
        let is_restart = router.transcript.origin.is_some();
        drop(router);

        if is_restart {
            self.machines.kill(host)?; // If it has ended by itself, its children may be left.
            self.router_now().note(id, NodeEventKind::other("restarted", []));
        }

        self.router_now().connect(id);
        match self.machines.start(host) {
            Ok(()) => self.router_now().set_up(id),
            Err(Error::Start { error, .. }) => self.router_now().fail(id, Fatal::Start(error)),
            Err(other) => return Err(other),
        }
        Ok(())
    }

    fn kill(&self, host: Endpoint) -> Result<(), Error> {
        self.router_now().disconnect(id_of(host));
        self.machines.kill(host)?;

        // Its assertions are among its data, which a fault may replace next.
        assertions::read_all(self.layout(), host);
        Ok(())
    }

    fn reboot(&self, host: Endpoint) -> Result<(), Error> {
        self.machines.reboot(host)
    }

    fn root_of(&self, host: Endpoint) -> Option<PathBuf> {
        self.machines.root_of(host)
    }

    fn signal(&self, host: Endpoint, signal: Signal) -> Result<(), Error> {
        self.announce(host, signal);
        self.machines.signal(host, signal)
    }

    fn signal_together(&self, signals: Vec<(Endpoint, Signal)>) -> Vec<(Endpoint, Signal)> {
        for &(host, signal) in &signals {
            self.announce(host, signal);
        }
        self.machines.signal_together(signals)
    }

    fn states(&self) -> BTreeMap<Endpoint, State> {
        self.machines.states()
    }

    fn change_link(&self, from: Endpoint, to: Endpoint, change: LinkChange) -> Result<(), Error> {
        let mut router = self.router_now();
        for from in self.addresses(from) {
            for to in self.addresses(to) {
                router.network.change(from, to, change);
            }
        }
        Ok(())
    }

    fn hardware(&self) -> Option<&dyn Hardware> {
        self.machines.hardware()
    }
}

impl Relay for RoutedHosts {
    fn next_delivery(&self, task: &Waker) -> Option<Duration> {
        // Under the lock, no change can come between the registration and the look.
        let router = self.router.lock();
        self.waker.register(task);
        router.next_delivery()
    }

    fn deliver(&self, now: Duration, write: &mut WriteInput<'_>) {
        self.router_at(now).deliver_due(write);
    }

    fn accept(&self, now: Duration, id: u64, Output { stdout, stderr, end }: Output<'_>) {
        let mut router = self.router_at(now);

        // Stderr comes first, since the report of a wrong message shows its last lines.
        router.take_stderr(id, stderr);
        if end.is_some() {
            router.flush_stderr(id);
        }
        router.take_stdout(id, stdout);

        let Some(end) = end else { return };
        let may_end = router.ports.get(&id).is_none_or(|port| port.may_end);
        let has_bad_disk =
            |hardware: &dyn Hardware| hardware.disks().excuses_exit(Endpoint::Node(id));
        match end {
            End::Exited(_) if may_end => router.disconnect(id),
            End::Exited(_) if self.hardware().is_some_and(has_bad_disk) => {
                router.disconnect(id);
                router.note(id, NodeEventKind::other("exited", []));
            }
            End::Exited(status) => router.fail(id, self.explain_exit(Endpoint::Node(id), status)),
            #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
            End::Traced(tracer::Error::OverBudget { exhausted, .. }) => {
                let flows = router.flows();
                let traffic = if flows.is_empty() {
                    String::new()
                } else {
                    format!("\n{}", traffic::busiest(&flows))
                };
                router.fail(id, Fatal::OverBudget { exhausted, traffic });
            }
            _ => router.fail(id, end.into()),
        }
    }

    fn reseed(&self, salt: u64) {
        self.router.lock().reseed(salt);
    }

    fn flows(&self) -> Vec<world::Flow> {
        self.router.lock().flows()
    }

    fn has_failed(&self) -> bool {
        self.router.lock().failure.initialized()
    }
}
