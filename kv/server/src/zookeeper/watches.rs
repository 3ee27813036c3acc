//! Watches of one session: the watched paths, and those that have changed.
//!
//! Each call that watches returns its own watcher, and one change fires all watchers of a path. The
//! contract requires one event, so a path has at most one watcher for its data and one for its
//! children: the newest.
//!
//! Replacing an older watcher loses no event. The crate notifies watchers and answers calls in the
//! order in which the server sent both. So if the older watcher has not fired when the reply with
//! the newer one arrives, any later change fires the newer one, too.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use futures::FutureExt;
use parking_lot::Mutex;
use zookeeper_client::{EventType, OneshotWatcher, WatchedEvent};

/// Watched part of a znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Its data, and whether it exists.
    Data,
    /// The list of its children. While the znode does not exist: its creation.
    Children,
}

type WatchFuture = Pin<Box<dyn Future<Output = WatchedEvent> + Send>>;

/// All watches of a session.
#[derive(Default)]
pub(super) struct Watches {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    armed: BTreeMap<String, Watchers>,
    /// Paths that have changed and have not been reported yet.
    fired: VecDeque<String>,
    /// Paths whose watchers ended with their client.
    lost: BTreeSet<String>,
    /// Waker of the task that waits for the next change.
    waker: Option<Waker>,
}

/// The watchers of one path.
#[derive(Default)]
struct Watchers {
    data: Option<WatchFuture>,
    children: Option<WatchFuture>,
}

impl Watches {
    /// Watches a path. Replaces an earlier watcher.
    pub(super) fn arm(&self, path: &str, kind: Kind, watcher: OneshotWatcher) {
        let mut state = self.state.lock();
        state.lost.remove(path); // The caller has just read it again.

        let armed = state.armed.entry(path.to_owned()).or_default();
        let earlier = armed.slot(kind).replace(Box::pin(watcher.changed()));

        // The earlier watcher may have fired since the last poll. That change must be reported.
        let fired = earlier.and_then(FutureExt::now_or_never);
        if fired.is_some_and(|event| event.event_type != EventType::Session) {
            state.fired.push_back(path.to_owned());
        }

        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }

    /// Reports all watched paths as changed: the session continues with a new client, which has no
    /// watches yet.
    pub(super) fn invalidate_all(&self) {
        let mut state = self.state.lock();
        let armed = std::mem::take(&mut state.armed).into_keys();
        let mut paths = std::mem::take(&mut state.lost);
        paths.extend(armed);
        state.fired.extend(paths);

        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }

    /// Waits for the next path that has changed. Cancel-safe.
    pub(super) async fn next(&self) -> String {
        std::future::poll_fn(|context| self.state.lock().poll(context)).await
    }
}

impl State {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<String> {
        let Self { armed, fired, lost, .. } = self;
        armed.retain(|path, slots| {
            for event in slots.poll(context) {
                match event {
                    EventType::Session => drop(lost.insert(path.clone())),
                    _ if fired.back() == Some(path) => {}
                    _ => fired.push_back(path.clone()),
                }
            }
            slots.data.is_some() || slots.children.is_some()
        });

        match self.fired.pop_front() {
            Some(path) => Poll::Ready(path),
            None => {
                self.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Watchers {
    fn slot(&mut self, kind: Kind) -> &mut Option<WatchFuture> {
        match kind {
            Kind::Data => &mut self.data,
            Kind::Children => &mut self.children,
        }
    }

    /// Events that have occurred. The creation or deletion of a znode fires both watchers, but one
    /// event is enough.
    fn poll(&mut self, context: &mut Context<'_>) -> Vec<EventType> {
        let mut events = Vec::new();
        for kind in [Kind::Data, Kind::Children] {
            let Some(watcher) = self.slot(kind) else {
                continue;
            };
            let Poll::Ready(event) = watcher.as_mut().poll(context) else {
                continue;
            };

            *self.slot(kind) = None;
            events.push(event.event_type);
            if matches!(event.event_type, EventType::NodeCreated | EventType::NodeDeleted) {
                *self = Self::default();
            }
        }
        events
    }
}
