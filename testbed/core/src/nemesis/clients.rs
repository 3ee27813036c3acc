//! The clients as the nemesis sees them: it pauses and kills them, and hears of full disks.
//!
//! A fault hits each client inside an operation: the open one, or else its next one. Between two
//! operations it would have no effect. A paused client learns the outcome only when it resumes. A
//! killed client never learns it, and a new one takes its place at the end of the fault.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use checker::Event;
use checker::history::CLIENT_KILLED;
use futures::future::{Either, select};
use tokio::sync::{Notify, broadcast};

use super::Nemesis;
use super::effect::tells_of_full_disk;
use crate::cluster::session::Session;
use crate::cluster::{Endpoint, ResolvedFault};
use crate::spec::scenario::{DiskFault, Fault, ScheduledFault, Target};
use crate::workload::{Client, Completion, Invocation};

/// Number of refused writes that the nemesis may fall behind.
const REFUSALS_MAX: usize = 64;

/// What the nemesis shares with all clients.
pub(super) struct ClientFaults {
    is_killed: Flag,
    is_paused: Flag,
    /// For each write that was refused for lack of space: the node, if the client knows it.
    refusals: broadcast::Sender<Option<u64>>,
}

impl Default for ClientFaults {
    fn default() -> Self {
        Self {
            is_killed: Flag::default(),
            is_paused: Flag::default(),
            refusals: broadcast::Sender::new(REFUSALS_MAX),
        }
    }
}

impl ClientFaults {
    /// Begins or ends a fault. Returns whether it is one of the clients.
    pub(super) fn change(&self, fault: &ResolvedFault, is_active: bool) -> bool {
        match fault {
            ResolvedFault::Kill(Endpoint::Clients) => {
                self.is_killed.set(is_active);
                // A killed process is no longer paused. If need be, its successor is paused anew.
                self.is_paused.set(false);
            }
            ResolvedFault::Pause(Endpoint::Clients) => {
                self.is_paused.set(is_active);
            }
            _ => return false,
        }
        true
    }

    /// Waits until a write is refused for lack of space, by this node or by an unknown one. Any
    /// node may pass on the refusal of a service.
    pub(super) async fn refusal_for_space(&self, host: Endpoint) {
        let mut refusals = self.refusals.subscribe();
        loop {
            // The channel stays open, so an error only says that some refusals were missed.
            if let Ok(refuser) = refusals.recv().await
                && refuser.zip(host.node()).is_none_or(|(refuser, node)| refuser == node)
            {
                return;
            }
        }
    }
}

/// A flag that wakes the clients in the order in which they began to wait. A `watch` channel
/// spreads its receivers over several lists at random, so a seed would not repeat their order.
#[derive(Default)]
struct Flag {
    is_set: AtomicBool,
    changed: Notify,
}

impl Flag {
    fn set(&self, is_set: bool) {
        self.is_set.store(is_set, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    async fn wait_until(&self, wanted: bool) {
        loop {
            let changed = self.changed.notified();
            if self.is_set.load(Ordering::SeqCst) == wanted {
                return;
            }
            changed.await;
        }
    }
}

impl Nemesis {
    /// Creates a session that the faults of the scenario can reach. `connect` creates the
    /// successor of its client after each kill.
    pub(crate) fn session(
        &self,
        client: Box<dyn Client>,
        connect: impl Fn() -> Box<dyn Client> + Send + 'static,
        create: impl FnOnce(Box<dyn Client>) -> Session,
    ) -> Session {
        let concerns_clients = |scheduled: &ScheduledFault| match &scheduled.fault {
            Fault::Kill(group) | Fault::Pause(group) => group.0.contains(&Target::Clients),
            Fault::Disk { node, fault: DiskFault::Full } => {
                !self.plan.scenario.variant().disk.stops_on_error
                    || !node.0.iter().all(|target| target.is_node())
            }
            _ => false,
        };
        if !self.plan.scenario.faults.iter().any(concerns_clients) {
            return create(client);
        }

        let faults = self.clients.clone();
        let killable =
            Killable { client: Some(client), connect: Box::new(connect), faults: faults.clone() };

        // The pause wraps all else, so that no deadline runs during it.
        create(Box::new(killable)).wrap_client(|client| Box::new(Pausable { client, faults }))
    }
}

/// Gives the successor of each killed client a session of its own. It has lost what its predecessor
/// knew, so the guarantees of a session do not reach across the kill.
pub(crate) fn separate_sessions(history: &mut [Event]) {
    let sessions = history.iter().filter_map(|event| event.session).max().unwrap_or(0) + 1;
    let mut kills: BTreeMap<u64, u64> = BTreeMap::new();

    for event in history {
        let Some(session) = event.session else { continue };
        event.session = Some(session + sessions * kills.get(&session).unwrap_or(&0));
        if event.error.as_deref() == Some(CLIENT_KILLED) {
            *kills.entry(session).or_default() += 1;
        }
    }
}

/// A client that a kill replaces.
struct Killable {
    /// `None` after a kill.
    client: Option<Box<dyn Client>>,
    connect: Box<dyn Fn() -> Box<dyn Client> + Send>,
    faults: Arc<ClientFaults>,
}

#[async_trait]
impl Client for Killable {
    async fn prepare(&mut self) {
        if self.client.is_none() {
            self.faults.is_killed.wait_until(false).await;
        }
        self.client.get_or_insert_with(&self.connect).prepare().await;
    }

    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        // The client is put back only if it survives the operation.
        let Some(mut client) = self.client.take() else {
            return Completion::info(CLIENT_KILLED);
        };
        let killed = pin!(self.faults.is_killed.wait_until(true));
        let completion = match select(client.invoke(invocation), killed).await {
            Either::Left((completion, _)) => completion,
            Either::Right(_) => return Completion::info(CLIENT_KILLED),
        };
        self.client = Some(client);

        if completion.error.as_deref().is_some_and(tells_of_full_disk) {
            let _ = self.faults.refusals.send(completion.node); // Nobody may be waiting.
        }
        completion
    }
}

/// A client that completes nothing during a pause.
struct Pausable {
    client: Box<dyn Client>,
    faults: Arc<ClientFaults>,
}

#[async_trait]
impl Client for Pausable {
    async fn prepare(&mut self) {
        self.client.prepare().await;
    }

    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        let completion = self.client.invoke(invocation).await;
        self.faults.is_paused.wait_until(false).await;
        completion
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Killed clients completed their operations in a random order, so runs did not repeat.
    #[tokio::test]
    async fn clients_wake_in_the_order_in_which_they_began_to_wait() {
        let flag = Arc::new(Flag::default());
        let woken = Arc::new(parking_lot::Mutex::new(Vec::new()));

        let mut clients = Vec::new();
        for client in 0..100 {
            let flag = flag.clone();
            let woken = woken.clone();
            clients.push(tokio::spawn(async move {
                flag.wait_until(true).await;
                woken.lock().push(client);
            }));
            tokio::task::yield_now().await;
        }

        flag.set(true);
        for client in clients {
            client.await.unwrap();
        }
        assert!(woken.lock().is_sorted());
    }
}
