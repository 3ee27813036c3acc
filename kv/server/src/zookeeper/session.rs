//! A session, with one client of the crate at a time. A task follows the client's state. When the
//! crate has given the session up by its own clock, the task resumes it with a new client.
//!
//! ```text
//! Connected ◄──────────────────────────────────────┐
//!     │  nothing heard for 2/5 of the timeout      │ a server is reached, and knows the session
//!     ▼                                            │
//! Disconnected ── the crate tries, then this task ─┤
//!     ▲                                            │ a server is reached, and does not know it
//!     └── not reached: try again                   ▼
//!                                               Expired
//! ```

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kv::coordination::{Change, Changed, CoordinationError, Session, SessionEvent, Znode};
use kv_core::SessionId;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use zookeeper_client as zk;

use super::watches::Watches;
use super::{ZooKeeper, calls};

/// A call waits for its reply for the session timeout divided by this. The crate gives a silent
/// connection up earlier.
const CALLS_PER_TIMEOUT: u32 = 2;
/// The attempts to resume the session may take the session timeout divided by these, in turn. Each
/// tries the servers in a random order. Most are short, because a silent server would use up the
/// one timeout that a new leader grants. The long one is for distant or busy servers.
const ATTEMPTS_PER_TIMEOUT: [u32; 5] = [10, 10, 10, 5, 2];
/// The pause after an attempt that was refused immediately is the session timeout divided by this.
const PAUSES_PER_TIMEOUT: u32 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Connected,
    Disconnected,
    Expired,
}

/// A session, held open by its handle.
pub(super) struct ZooKeeperSession {
    link: Arc<Link>,
    events: tokio::sync::Mutex<mpsc::UnboundedReceiver<SessionEvent>>,
    task: AbortHandle,
}

/// State that the calls and the task share.
struct Link {
    service: ZooKeeper,
    info: zk::SessionInfo,
    /// `None` once the session is closed.
    client: Mutex<Option<zk::Client>>,
    /// Session timeout that the servers granted.
    timeout: Mutex<Duration>,
    state: watch::Sender<State>,
    watches: Watches,
}

impl ZooKeeperSession {
    pub(super) fn start(service: ZooKeeper, client: zk::Client) -> Self {
        let (events, incoming) = mpsc::unbounded_channel();
        let link = Arc::new(Link {
            service,
            info: client.session().clone(),
            timeout: Mutex::new(client.session_timeout()),
            client: Mutex::new(Some(client)),
            state: watch::Sender::new(State::Connected),
            watches: Watches::default(),
        });

        let task = tokio::spawn(supervise(link.clone(), events));
        Self { link, events: tokio::sync::Mutex::new(incoming), task: task.abort_handle() }
    }
}

/// Follows the session to its end.
async fn supervise(link: Arc<Link>, events: mpsc::UnboundedSender<SessionEvent>) {
    loop {
        link.follow(&events).await;
        link.enter(State::Disconnected, &events);

        if !link.resume().await {
            break;
        }

        link.watches.invalidate_all();
        link.enter(State::Connected, &events);
    }
    link.enter(State::Expired, &events);
}

impl Link {
    fn timeout(&self) -> Duration {
        *self.timeout.lock()
    }

    /// Reports a new state. The receiver is gone once the session is dropped.
    fn enter(&self, state: State, events: &mpsc::UnboundedSender<SessionEvent>) {
        if self.state.send_replace(state) != state {
            let _ = events.send(match state {
                State::Connected => SessionEvent::Connected,
                State::Disconnected => SessionEvent::Disconnected,
                State::Expired => SessionEvent::Expired,
            });
        }
    }

    /// Follows the state of the client until it has given up. Holds no client meanwhile, because
    /// `close` must drop the last one.
    async fn follow(&self, events: &mpsc::UnboundedSender<SessionEvent>) {
        let watching =
            self.client.lock().as_ref().map(|client| (client.state_watcher(), client.state()));
        let Some((mut states, mut state)) = watching else {
            return;
        };

        while !state.is_terminated() {
            let reported = match state {
                zk::SessionState::SyncConnected => State::Connected,
                _ => State::Disconnected,
            };
            self.enter(reported, events);
            state = states.changed().await;
        }
    }

    /// Resumes the session with a new client, however long that takes. Returns false if a server
    /// reports that the session has expired.
    async fn resume(&self) -> bool {
        let mut attempts = ATTEMPTS_PER_TIMEOUT;
        loop {
            // The crate would pause for 300 ms and more after it has tried each of three servers.
            let connector = self
                .service
                .connector()
                .with_detached()
                .with_fail_eagerly()
                .with_session(self.info.clone());
            let bound = self.timeout() / attempts[0];
            attempts.rotate_left(1);

            let resuming = async {
                let reached = tokio::time::timeout(bound, self.service.reach(connector)).await;
                let client = reached.unwrap_or(Err(zk::Error::Timeout))?;
                // The new client does not know what this session has seen, and its server may be
                // behind that.
                client.sync("/").await?;
                Ok::<zk::Client, zk::Error>(client)
            };

            match tokio::time::timeout(self.timeout() / CALLS_PER_TIMEOUT, resuming).await {
                Ok(Ok(client)) => {
                    let granted = client.session_timeout();
                    *self.timeout.lock() = granted;
                    *self.client.lock() = Some(client);
                    return true;
                }
                Ok(Err(zk::Error::SessionExpired)) => return false,
                Ok(Err(zk::Error::Timeout)) | Err(_) => {}
                Ok(Err(_)) => tokio::time::sleep(self.timeout() / PAUSES_PER_TIMEOUT).await,
            }
        }
    }

    /// Client for calls, if there is a connection.
    fn connected(&self) -> Result<zk::Client, CoordinationError> {
        match *self.state.borrow() {
            State::Connected => self.client.lock().clone().ok_or(CoordinationError::Expired),
            // The crate would hold the call back until there is a connection again.
            State::Disconnected => Err(CoordinationError::Unreachable),
            State::Expired => Err(CoordinationError::Expired),
        }
    }

    /// Runs a call with a timeout. After the timeout, it is unknown whether the call took effect.
    async fn bounded<T>(
        &self,
        call: impl Future<Output = Result<T, CoordinationError>>,
    ) -> Result<T, CoordinationError> {
        let bound = self.timeout() / CALLS_PER_TIMEOUT;
        tokio::time::timeout(bound, call).await.unwrap_or(Err(CoordinationError::Unknown))
    }

    /// Ends the session at the servers: a client that is not detached resumes it, and ends it when
    /// it is dropped.
    async fn close(&self) -> Result<(), zk::Error> {
        let connector = self.service.connector().with_session(self.info.clone());
        let client = self.service.reach(connector).await?;

        let mut states = client.state_watcher();
        drop(client);
        while !states.changed().await.is_terminated() {}
        Ok(())
    }
}

impl Drop for ZooKeeperSession {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[async_trait]
impl Session for ZooKeeperSession {
    fn id(&self) -> SessionId {
        calls::session_id(self.link.info.id())
    }

    fn timeout(&self) -> Duration {
        self.link.timeout()
    }

    async fn read(&self, path: &str) -> Result<Option<Znode>, CoordinationError> {
        let client = self.link.connected()?;
        let reading = calls::read(&client, &self.link.watches, path);
        self.link.bounded(reading).await
    }

    async fn children(&self, path: &str) -> Result<Vec<String>, CoordinationError> {
        let client = self.link.connected()?;
        let listing = calls::children(&client, &self.link.watches, path);
        self.link.bounded(listing).await
    }

    async fn multi(&self, changes: Vec<Change>) -> Result<Vec<Changed>, CoordinationError> {
        let client = self.link.connected()?;
        let writing = calls::multi(&client, self.link.service.acls(), &changes);
        self.link.bounded(writing).await
    }

    async fn event(&self) -> SessionEvent {
        let mut events = self.events.lock().await;
        tokio::select! {
            biased;
            // The task reports `Expired` last, and ends.
            event = events.recv() => event.unwrap_or(SessionEvent::Expired),
            path = self.link.watches.next() => SessionEvent::Changed { path },
        }
    }

    async fn close(&self) {
        self.task.abort();
        drop(self.link.client.lock().take());

        if self.link.state.send_replace(State::Expired) != State::Expired {
            let bound = self.link.timeout() / CALLS_PER_TIMEOUT;
            // If no server is reached, the session ends by its timeout.
            let _ = tokio::time::timeout(bound, self.link.close()).await;
        }
    }
}
