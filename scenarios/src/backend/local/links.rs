//! State of each direction of each link, which the proxies apply.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use rand::Rng as _;
use rand::rngs::StdRng;
use tokio::sync::watch;

use crate::backend::Endpoint;
use crate::backend::real::reason::Reason;
use crate::scenario::LinkConditions;
use crate::seed::stream;

/// State of one direction of a link.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct LinkState {
    /// Reasons for a cut. Nothing passes while there is one.
    pub(super) cut: BTreeSet<Reason>,
    /// Loss and delay of pieces of sent data. A lost piece breaks its connection.
    pub(super) conditions: LinkConditions,
}

impl LinkState {
    /// Whether data passes.
    pub(super) fn is_open(&self) -> bool {
        self.cut.is_empty()
    }
}

/// All links of a cluster.
#[derive(Debug)]
pub(super) struct Links {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    links: BTreeMap<(Endpoint, Endpoint), watch::Sender<LinkState>>,
    rng: StdRng,
}

impl Links {
    /// Creates links without faults. All randomness comes from the seed.
    pub(super) fn new(seed: u64) -> Arc<Self> {
        let state = State { links: BTreeMap::new(), rng: stream(seed, "links", 0) };
        Arc::new(Self { state: Mutex::new(state) })
    }

    /// Returns a receiver for the state of a link from one endpoint to the other, which sees every
    /// change.
    pub(super) fn watch(&self, from: Endpoint, to: Endpoint) -> watch::Receiver<LinkState> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.links.entry((from, to)).or_default().subscribe()
    }

    /// Draws a seed for one direction of a connection.
    pub(super) fn seed(&self) -> u64 {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.rng.random()
    }

    /// Cuts a link from one endpoint to the other, for this reason. There may be several.
    pub(super) fn cut(&self, from: Endpoint, to: Endpoint, reason: Reason) {
        self.change(from, to, |link| link.cut.insert(reason));
    }

    /// Removes a reason for a cut. The link heals when no reason is left.
    pub(super) fn reconnect(&self, from: Endpoint, to: Endpoint, reason: Reason) {
        self.change(from, to, |link| link.cut.remove(&reason));
    }

    /// Sets the loss and the delay of data from one endpoint to the other.
    pub(super) fn set_conditions(&self, from: Endpoint, to: Endpoint, conditions: LinkConditions) {
        self.change(from, to, |link| {
            std::mem::replace(&mut link.conditions, conditions) != conditions
        });
    }

    fn change(&self, from: Endpoint, to: Endpoint, change: impl FnOnce(&mut LinkState) -> bool) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let link = state.links.entry((from, to)).or_default();
        link.send_if_modified(change);
    }
}
