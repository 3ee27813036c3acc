//! Client side of the service. For each session, one task polls for events and keeps the
//! connection. Calls wait for their replies.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kv::coordination::{
    Change, Changed, Coordination, CoordinationError, Session, SessionEvent, Znode,
};
use kv_core::SessionId;
use madsim::net::Endpoint;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::{Call, Envelope, POLLS_PER_TIMEOUT, REQUESTS, Reply, Request};

/// The timeout of a call is the session timeout divided by this.
const CALLS_PER_TIMEOUT: u32 = 4;
/// A client disconnects after receiving nothing for the session timeout divided by this.
const SILENCES_PER_TIMEOUT: u32 = 2;
/// The timeout for an immediate reply is the session timeout divided by this. The client then
/// retries the poll or the reconnect.
const ROUND_TRIPS_PER_TIMEOUT: u32 = 8;
/// Timeout for opening a session, whose own timeout is not known yet.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);

// There must be time to retry an unanswered poll before the client disconnects.
const _: () = assert!(
    1.0 / POLLS_PER_TIMEOUT as f64 + 2.0 / ROUND_TRIPS_PER_TIMEOUT as f64
        <= 1.0 / SILENCES_PER_TIMEOUT as f64
);

/// Client of the simulated service, for nodes in the simulator.
#[derive(Clone, Copy, Debug)]
pub struct SimCoordination {
    server: SocketAddr,
}

impl SimCoordination {
    /// Creates a client of the service at `server`. It runs on the node that calls `connect`.
    pub fn client(server: SocketAddr) -> Arc<dyn Coordination> {
        Arc::new(Self { server })
    }
}

#[async_trait]
impl Coordination for SimCoordination {
    async fn connect(&self) -> Result<Box<dyn Session>, CoordinationError> {
        let endpoint =
            Endpoint::bind("0.0.0.0:0").await.map_err(|_| CoordinationError::Unreachable)?;

        let server = self.server;
        let opening = exchange(&endpoint, server, Request::Open);
        let reply = tokio::time::timeout(OPEN_TIMEOUT, opening).await;
        let Ok(Some(Reply::Opened { session, timeout })) = reply else {
            // If a session was opened, no client learns of it.
            return Err(CoordinationError::Unreachable);
        };

        let (events, incoming) = mpsc::unbounded_channel();
        let link = Arc::new(Link {
            endpoint,
            server,
            session,
            timeout,
            state: watch::Sender::new(State::Connected(1)),
            changed: Notify::new(),
            heard_at: watch::Sender::new(Instant::now()),
        });

        let task = tokio::spawn(keep_alive(link.clone(), events));
        Ok(Box::new(SimSession {
            link,
            events: tokio::sync::Mutex::new(incoming),
            task: task.abort_handle(),
        }))
    }
}

/// Sends a request and waits for the reply; `None` if this node is going down.
async fn exchange(endpoint: &Endpoint, server: SocketAddr, request: Request) -> Option<Reply> {
    let reply_to = madsim::rand::random();
    let envelope = Envelope { reply_to, request };
    endpoint.send_to_raw(server, REQUESTS, Box::new(envelope)).await.ok()?;

    let (message, _) = endpoint.recv_from_raw(reply_to).await.ok()?;
    let reply = message.downcast::<Reply>();
    Some(*reply.expect("the service sends this"))
}

/// Client's view of its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Connected, on the connection with that number.
    Connected(u64),
    /// The connection with that number was given up.
    Disconnected(u64),
    Expired,
}

/// State that calls share with the task that keeps the session.
struct Link {
    endpoint: Endpoint,
    server: SocketAddr,
    session: SessionId,
    timeout: Duration,
    state: watch::Sender<State>,
    /// Wakes the calls when the state changes. A `watch` would wake them in an order that does not
    /// follow from the seed.
    changed: Notify,
    heard_at: watch::Sender<Instant>,
}

impl Link {
    fn set_state(&self, state: State) {
        self.state.send_replace(state);
        self.changed.notify_waiters();
    }

    async fn call(&self, call: Call) -> Result<Reply, CoordinationError> {
        self.call_within(self.timeout / CALLS_PER_TIMEOUT, call).await
    }

    /// Sends a call on the current connection. Fails if that connection is given up.
    async fn call_within(&self, timeout: Duration, call: Call) -> Result<Reply, CoordinationError> {
        // Subscribe before reading the state, so that no change is missed.
        let changed = self.changed.notified();
        let connection = match *self.state.borrow() {
            State::Connected(connection) => connection,
            State::Disconnected(_) => return Err(CoordinationError::Unreachable),
            State::Expired => return Err(CoordinationError::Expired),
        };

        let reply = tokio::select! {
            biased;
            reply = self.request(connection, call) => reply,
            () = changed => None,
            () = tokio::time::sleep(timeout) => None,
        };

        match reply {
            Some(Reply::Failed(error)) => Err(error),
            Some(Reply::Broken) | None => Err(CoordinationError::Unknown),
            Some(reply) => Ok(reply),
        }
    }

    /// Sends a call on a connection, and updates the session's state from the reply.
    async fn request(&self, connection: u64, call: Call) -> Option<Reply> {
        let session = self.session;
        let request = Request::Session { session, connection, call };
        let reply = exchange(&self.endpoint, self.server, request).await?;
        self.heard_at.send_replace(Instant::now());

        match reply {
            Reply::Failed(CoordinationError::Expired) => self.set_state(State::Expired),
            Reply::Broken if *self.state.borrow() == State::Connected(connection) => {
                self.set_state(State::Disconnected(connection));
            }
            _ => {}
        }
        Some(reply)
    }
}

/// Keeps the session alive: polls while connected, and reconnects otherwise.
async fn keep_alive(link: Arc<Link>, events: mpsc::UnboundedSender<SessionEvent>) {
    let mut polls = Polls::default();
    let mut was_connected = true;
    loop {
        let state = *link.state.borrow();
        match state {
            State::Connected(connection) => {
                let silence = link.timeout / SILENCES_PER_TIMEOUT;
                tokio::select! {
                    biased;
                    () = polls.poll(&link, &events) => {}
                    () = wait_for_silence(&link, silence) => {}
                }

                let is_silent = link.heard_at.borrow().elapsed() >= silence;
                if is_silent && *link.state.borrow() == state {
                    link.set_state(State::Disconnected(connection));
                }
            }
            State::Disconnected(connection) => {
                if was_connected {
                    let _ = events.send(SessionEvent::Disconnected);
                }
                reconnect(&link, connection, &events).await;
            }
            State::Expired => break,
        }
        was_connected = matches!(state, State::Connected(_));
    }
    let _ = events.send(SessionEvent::Expired);
}

/// State of the polling.
#[derive(Default)]
struct Polls {
    number: u64,
    acknowledged: u64,
    /// The last poll got no reply, so the next one requests an immediate reply.
    was_missed: bool,
}

impl Polls {
    /// Polls once, and forwards new events.
    async fn poll(&mut self, link: &Link, events: &mpsc::UnboundedSender<SessionEvent>) {
        self.number += 1;
        let is_urgent = std::mem::replace(&mut self.was_missed, true);
        let poll = Call::Poll { number: self.number, acknowledged: self.acknowledged, is_urgent };

        let hold = if is_urgent { Duration::ZERO } else { link.timeout / POLLS_PER_TIMEOUT };
        let timeout = hold + link.timeout / ROUND_TRIPS_PER_TIMEOUT;

        if let Ok(Reply::Events(news)) = link.call_within(timeout, poll).await {
            self.was_missed = false;
            for (number, path) in news {
                if number > self.acknowledged {
                    self.acknowledged = number;
                    // The receiver is gone once the session is dropped. This task ends then, too.
                    let _ = events.send(SessionEvent::Changed { path });
                }
            }
        }
    }
}

/// Waits until nothing has been received for `silence`.
async fn wait_for_silence(link: &Link, silence: Duration) {
    loop {
        let until = *link.heard_at.borrow() + silence;
        if Instant::now() >= until {
            return;
        }
        tokio::time::sleep_until(until).await;
    }
}

/// Tries once to reconnect. Each attempt has its own number, so that the service recognises a
/// delayed one.
async fn reconnect(link: &Link, connection: u64, events: &mpsc::UnboundedSender<SessionEvent>) {
    let next = connection + 1;
    let timeout = link.timeout / ROUND_TRIPS_PER_TIMEOUT;
    let reply = tokio::time::timeout(timeout, link.request(next, Call::Reconnect)).await;

    match reply {
        Ok(Some(Reply::Reconnected)) => {
            link.set_state(State::Connected(next));
            let _ = events.send(SessionEvent::Connected);
        }
        Ok(Some(_)) => {} // The session is over, as `request` has recorded.
        Ok(None) | Err(_) => link.set_state(State::Disconnected(next)),
    }
}

struct SimSession {
    link: Arc<Link>,
    events: tokio::sync::Mutex<mpsc::UnboundedReceiver<SessionEvent>>,
    task: AbortHandle,
}

impl Drop for SimSession {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[async_trait]
impl Session for SimSession {
    fn id(&self) -> SessionId {
        self.link.session
    }

    fn timeout(&self) -> Duration {
        self.link.timeout
    }

    async fn read(&self, path: &str) -> Result<Option<Znode>, CoordinationError> {
        let call = Call::Read(path.to_string());
        match self.link.call(call).await? {
            Reply::Read(znode) => Ok(znode),
            reply => panic!("{reply:?} answers a read"),
        }
    }

    async fn children(&self, path: &str) -> Result<Vec<String>, CoordinationError> {
        let call = Call::Children(path.to_string());
        match self.link.call(call).await? {
            Reply::Children(names) => Ok(names),
            reply => panic!("{reply:?} answers a listing"),
        }
    }

    async fn multi(&self, changes: Vec<Change>) -> Result<Vec<Changed>, CoordinationError> {
        let call = Call::Multi(changes);
        match self.link.call(call).await? {
            Reply::Multi(changed) => Ok(changed),
            reply => panic!("{reply:?} answers a change"),
        }
    }

    async fn event(&self) -> SessionEvent {
        // The task sends `Expired` last, and ends.
        let event = self.events.lock().await.recv().await;
        event.unwrap_or(SessionEvent::Expired)
    }

    async fn close(&self) {
        // The session is over for this client, whether or not the call arrives. The service ends it
        // after its timeout at the latest.
        let _ = self.link.call(Call::Close).await;
        self.link.set_state(State::Expired);
    }
}
