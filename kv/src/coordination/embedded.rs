//! A coordination service inside one process, so that a cluster on a single machine needs no
//! server.
//!
//! Persistent znodes are kept in one file, `coordination.json`. It is replaced atomically and
//! synced before any call is answered, so every visible change is durable. Its first eight
//! characters are the CRC-32 of the rest. Sessions and their ephemeral znodes end with the process.
//!
//! A session exists as long as its handle. If the handle is dropped without `close`, the session
//! ends after its timeout, like that of a killed process. This happens when a node inside
//! `kv cluster` is killed. There is no background task: a session that waits for an event also
//! waits for the next such deadline.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kv_core::SessionId;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::coordination::tree::Tree;
use crate::coordination::{
    Change, Changed, Coordination, CoordinationError, Session, SessionEvent, Znode,
};
use crate::fs::{File, FileSystem, files, vanished};

const FILE: &str = "coordination.json";
/// Number of characters of the checksum at the start of the file.
const CHECKSUM_LEN: usize = 8;

/// The service. Clones are handles of the same service.
#[derive(Clone)]
pub struct Embedded {
    shared: Arc<Shared>,
}

struct Shared {
    session_timeout: Duration,
    started: Instant,
    state: tokio::sync::Mutex<State>,
    store: Option<Arc<dyn FileSystem>>,
    /// Sessions whose handles were dropped, and their deadlines. They are not in `state`, because
    /// `drop` cannot wait for its lock.
    dropped: Mutex<Vec<(SessionId, Duration)>>,
    /// Wakes each session that has a handle, when it may have an event.
    wakers: Mutex<BTreeMap<SessionId, Arc<Notify>>>,
    /// The error of a failed write. The state of the disk is unknown then, so the service answers
    /// no further calls.
    broken: watch::Sender<Option<String>>,
}

struct State {
    tree: Tree,
    /// Revision of the tree on the disk.
    saved: u64,
}

/// Error while the service is opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("cannot read {FILE} in {dir}: {error}")]
    Io { dir: String, error: io::Error },
    #[error(
        "{FILE} in {dir} is damaged: its checksum or its format is wrong; move it away, and \
         rebuild it with `kv admin restore-records` from the directories of all nodes"
    )]
    Damaged { dir: String },
}

/// Error that stopped the service.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {FILE}: {why}")]
pub struct Broken {
    /// The operating system's error, with the path.
    why: String,
}

impl Embedded {
    /// Creates a service that keeps its state in memory only.
    #[must_use]
    pub fn in_memory(session_timeout: Duration) -> Self {
        Self::new(session_timeout, Tree::default(), None)
    }

    /// Opens a service that keeps its persistent znodes in a data directory.
    ///
    /// # Errors
    /// Returns an [`OpenError`] if the file of the znodes is unreadable or damaged.
    pub fn open(session_timeout: Duration, store: Arc<dyn FileSystem>) -> Result<Self, OpenError> {
        let dir = || store.describe();
        let bytes = files::read(store.as_ref(), FILE)
            .map_err(|error| OpenError::Io { dir: dir(), error })?;
        let tree = match bytes {
            None => Tree::default(),
            Some(bytes) => decode(&bytes).ok_or_else(|| OpenError::Damaged { dir: dir() })?,
        };
        Ok(Self::new(session_timeout, tree, Some(store)))
    }

    fn new(session_timeout: Duration, tree: Tree, store: Option<Arc<dyn FileSystem>>) -> Self {
        let saved = tree.revision();
        let state = State { tree, saved };
        let shared = Shared {
            session_timeout,
            started: Instant::now(),
            state: tokio::sync::Mutex::new(state),
            store,
            dropped: Mutex::new(Vec::new()),
            wakers: Mutex::default(),
            broken: watch::Sender::new(None),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Waits until the service's disk fails. The service answers no calls after that, so nodes
    /// without another service must stop.
    pub async fn broken(&self) -> Broken {
        let mut broken = self.shared.broken.subscribe();
        match broken.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(why)) => Broken { why: why.clone() },
            _ => std::future::pending().await, // The sender lives as long as the service.
        }
    }

    /// Ends a session whose handle still exists, as an administrator can.
    pub async fn expire(&self, session: SessionId) {
        self.shared.state.lock().await.tree.end_session(session);
        self.shared.announce();
    }
}

#[async_trait]
impl Coordination for Embedded {
    async fn connect(&self) -> Result<Box<dyn Session>, CoordinationError> {
        // The handle exists before the save is awaited. So if the caller is cancelled there, the
        // session ends like any other.
        let open = |tree: &mut Tree| {
            let id = tree.open_session(None);
            let waker = self.shared.wakers.lock().entry(id).or_default().clone();
            Ok(EmbeddedSession { id, waker, shared: self.shared.clone() })
        };
        let session = self.shared.perform(open).await.map_err(|error| match error {
            CoordinationError::Unknown => CoordinationError::Unreachable,
            other => other,
        })?;
        Ok(Box::new(session))
    }
}

struct EmbeddedSession {
    id: SessionId,
    waker: Arc<Notify>,
    shared: Arc<Shared>,
}

impl Drop for EmbeddedSession {
    fn drop(&mut self) {
        let ends_at = self.shared.started.elapsed() + self.shared.session_timeout;
        self.shared.dropped.lock().push((self.id, ends_at));
        self.shared.wakers.lock().remove(&self.id);
        self.shared.announce();
    }
}

#[async_trait]
impl Session for EmbeddedSession {
    fn id(&self) -> SessionId {
        self.id
    }

    fn timeout(&self) -> Duration {
        self.shared.session_timeout
    }

    async fn read(&self, path: &str) -> Result<Option<Znode>, CoordinationError> {
        self.shared.perform(|tree| tree.read(self.id, path)).await
    }

    async fn children(&self, path: &str) -> Result<Vec<String>, CoordinationError> {
        self.shared.perform(|tree| tree.children(self.id, path)).await
    }

    async fn multi(&self, changes: Vec<Change>) -> Result<Vec<Changed>, CoordinationError> {
        let change = |tree: &mut Tree| {
            let changed = tree.multi(self.id, changes);
            self.shared.wake(|session| tree.next_event(session).is_some());
            changed
        };
        self.shared.perform(change).await
    }

    async fn event(&self) -> SessionEvent {
        loop {
            let woken = self.waker.notified();
            let next_deadline = {
                let mut state = self.shared.lock_up_to_date().await;
                if !state.tree.is_alive(self.id) {
                    return SessionEvent::Expired;
                }
                if let Some((number, path)) = state.tree.next_event(self.id) {
                    state.tree.acknowledge(self.id, number);
                    return SessionEvent::Changed { path };
                }
                state.tree.next_deadline()
            };

            let ends_at = next_deadline.map(|at| self.shared.started + at);
            tokio::select! {
                biased;
                () = woken => {}
                () = sleep_until_some(ends_at) => {}
            }
        }
    }

    async fn close(&self) {
        let mut state = self.shared.state.lock().await;
        state.tree.end_session(self.id);
        drop(state);
        self.shared.announce();
    }
}

/// Sleeps until `at`; with `None`, it never returns.
async fn sleep_until_some(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

impl Shared {
    /// Wakes the sessions that wait for an event.
    fn announce(&self) {
        self.wake(|_| true);
    }

    /// Wakes some of them. To wake all for each renewal would cost the square of their number.
    fn wake(&self, is_concerned: impl Fn(SessionId) -> bool) {
        for (_, waker) in self.wakers.lock().iter().filter(|(session, _)| is_concerned(**session)) {
            waker.notify_waiters();
        }
    }

    /// Locks the state, ends the expired sessions, and saves the state to the disk if that is
    /// possible.
    ///
    /// If a caller is cancelled while it waits for the disk, the next one saves the state.
    async fn lock_up_to_date(&self) -> tokio::sync::MutexGuard<'_, State> {
        let mut state = self.state.lock().await;

        let dropped = std::mem::take(&mut *self.dropped.lock());
        for (session, ends_at) in dropped {
            // The session may already have ended.
            let _ = state.tree.keep_session(session, Some(ends_at));
        }
        if !state.tree.expire(self.started.elapsed()).is_empty() {
            self.announce();
        }

        self.save(&mut state).await;
        state
    }

    /// Runs an operation on the tree. Returns its result once the disk is synced.
    async fn perform<T>(
        &self,
        operation: impl FnOnce(&mut Tree) -> Result<T, CoordinationError>,
    ) -> Result<T, CoordinationError> {
        let mut state = self.lock_up_to_date().await;
        if self.is_broken() {
            return Err(CoordinationError::Unreachable);
        }

        let result = operation(&mut state.tree);
        self.save(&mut state).await;
        if self.is_broken() {
            return Err(CoordinationError::Unknown);
        }
        result
    }

    fn is_broken(&self) -> bool {
        self.broken.borrow().is_some()
    }

    async fn save(&self, state: &mut State) {
        let revision = state.tree.revision();
        if self.is_broken() || state.saved == revision {
            return;
        }

        if let Some(store) = &self.store {
            // A failure is permanent. A cancelled save is not a failure, and is repeated.
            if let Err(error) = write(store.as_ref(), &encode(&state.tree)).await {
                let why = match error.kind() {
                    // The write creates its file, so it is the directory that is missing.
                    io::ErrorKind::NotFound => format!("{}: {}", store.describe(), vanished()),
                    _ => error.to_string(),
                };
                self.broken.send_replace(Some(why));
                return;
            }
        }
        state.saved = revision;
    }
}

fn encode(tree: &Tree) -> Vec<u8> {
    let json = serde_json::to_string_pretty(tree).expect("maps of text and numbers are JSON");
    format!("{:08x}\n{json}\n", crc32fast::hash(json.as_bytes())).into_bytes()
}

fn decode(bytes: &[u8]) -> Option<Tree> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (checksum, rest) = text.split_at_checked(CHECKSUM_LEN)?;
    let json = rest.strip_circumfix('\n', '\n')?;

    let expected = u32::from_str_radix(checksum, 16).ok()?;
    if crc32fast::hash(json.as_bytes()) != expected {
        return None;
    }
    serde_json::from_str(json).ok()
}

async fn write(store: &dyn FileSystem, bytes: &[u8]) -> io::Result<()> {
    files::replace(store, FILE, |file: &dyn File| file.write_at(0, bytes)).await?;
    store.sync_names().await
}
