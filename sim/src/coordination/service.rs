//! Server side of the service: one task handles requests in order of arrival, and ends overdue
//! sessions.
//!
//! The task acts as both ZooKeeper follower and leader. It assumes the worst case, in which the
//! follower fails right after a session's last message. A session's deadline therefore depends only
//! on what the leader is certain to know ([`Connection::hear`]).

mod directed;
mod leases;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv::coordination::registry::{CLUSTER, NODES, node_of, node_path};
use kv::coordination::tree::Tree;
use kv::coordination::{Change, CoordinationError, CreateMode, Znode};
use kv_core::{NodeId, SessionId};
use madsim::net::Endpoint;
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::directed::ManualControl;
use super::{Call, Envelope, POLLS_PER_TIMEOUT, REPORTS_PER_TIMEOUT, REQUESTS, Reply, Request};
use crate::checks::Checks;
use crate::tail::Tail;

/// Tail latency of a busy service's replies.
const LATE: Tail = Tail { one_in: 100, doublings: 11 };
/// One call in this many ends with a broken connection. The client reconnects immediately.
const BROKEN_ONE_IN: u32 = 1000;

/// The coordination service. Clones share one state, for the node that serves it and for the tests
/// that inject faults.
///
/// The state lives outside of the serving node, as that of an ensemble would. Killing the node
/// loses nothing.
#[derive(Clone)]
pub struct CoordinationService {
    shared: Arc<Shared>,
}

struct Shared {
    state: Mutex<State>,
    /// Wakes the serving task after a test has changed the state.
    changed_by_test: Notify,
}

struct State {
    session_timeout: Duration,
    started: Instant,
    tree: Tree,
    sessions: BTreeMap<SessionId, Connection>,
    ignored: BTreeSet<SessionId>,
    /// Notifications to hold back, in a directed run.
    control: Option<ManualControl>,
    message_count: u64,
    outgoing: Vec<(ReplyTo, Reply)>,
    /// Replies that are sent later.
    late: Vec<LateReply>,
    /// Random source for late replies and broken connections; `None` disables both.
    rng: Option<StdRng>,
    /// Maximum additional delay of every reply.
    delay_max: Duration,
    /// The checks that compare leases with elections.
    checks: Arc<Checks>,
}

/// State of a session outside of the tree.
#[derive(Default)]
struct Connection {
    /// Number of the current connection. Messages of earlier ones are dropped.
    number: u64,
    polls_seen: u64,
    waiting: Option<Waiting>,
    /// Messages that the follower has received, in order, and of which the leader may not know yet.
    heard: VecDeque<Arrival>,
}

/// A message that extends a session once the leader knows of it.
struct Arrival {
    at: Duration,
    /// Time at which the leader knows of the message, unless the follower has failed by then.
    reported_by: Duration,
}

/// A poll without a reply so far.
struct Waiting {
    reply_to: ReplyTo,
    until: Duration,
}

struct LateReply {
    due_at: Duration,
    to: ReplyTo,
    reply: Reply,
}

#[derive(Clone, Copy)]
struct ReplyTo {
    address: SocketAddr,
    mailbox: u64,
}

impl CoordinationService {
    /// Creates a service without znodes or sessions. Must be called inside the simulation, whose
    /// clock it uses.
    pub fn new(session_timeout: Duration, checks: Arc<Checks>) -> Self {
        let state = State {
            session_timeout,
            started: Instant::now(),
            tree: Tree::default(),
            sessions: BTreeMap::new(),
            ignored: BTreeSet::new(),
            control: None,
            message_count: 0,
            outgoing: Vec::new(),
            late: Vec::new(),
            rng: None,
            delay_max: Duration::ZERO,
            checks,
        };
        Self {
            shared: Arc::new(Shared { state: Mutex::new(state), changed_by_test: Notify::new() }),
        }
    }

    /// Makes some replies late, and breaks some connections.
    pub fn make_busy(&self, seed: u64) {
        self.state().rng = Some(StdRng::seed_from_u64(seed));
    }

    /// Delays every reply by up to `max`. Has an effect only after [`Self::make_busy`].
    pub fn set_delay(&self, max: Duration) {
        self.state().delay_max = max;
    }

    /// Makes a backup of the znodes.
    pub fn backup(&self) -> Tree {
        self.state().tree.clone()
    }

    /// Replaces the znodes with those of a backup, keeping the current sessions. Without a backup,
    /// removes all znodes and drops further messages of the current sessions.
    pub fn lose_data(&self, backup: Option<&Tree>) {
        let mut state = self.state();
        state.tree.restore(backup.unwrap_or(&Tree::default()));
        if backup.is_none() {
            state.ignored = state.sessions.keys().copied().collect();
        }
        self.shared.changed_by_test.notify_one();
    }

    /// Does what an operator can do by hand: deletes a znode or, with a backup, writes the content
    /// that it had there. Returns whether that has changed anything.
    pub fn tamper(&self, path: &str, backup: Option<&Tree>) -> bool {
        let present = self.peek(path).map(|znode| znode.data);
        let earlier = backup.and_then(|backup| backup.peek(path)).map(|znode| znode.data);

        let path = path.to_owned();
        let change = match (present, earlier) {
            (present, earlier) if present == earlier => return false,
            (_, None) => Change::Delete { path, version: None },
            (Some(_), Some(data)) => Change::Set { path, data, version: None },
            (None, Some(data)) => Change::Create { path, data, mode: CreateMode::Persistent },
        };

        self.on_tree(|tree| {
            let session = tree.open_session(None);
            let changed = tree.multi(session, vec![change]);
            tree.end_session(session);
            changed.is_ok()
        })
    }

    /// Ends the sessions of all nodes, which must be down.
    pub fn end_sessions(&self) {
        let mut state = self.state();
        for session in state.sessions.keys().copied().collect::<Vec<_>>() {
            state.end_session(session);
        }
    }

    /// Serves at an address of the current node until that node is killed. Call it again after a
    /// restart.
    ///
    /// # Errors
    /// If the address cannot be bound, or the simulated endpoint fails.
    pub async fn serve(&self, address: SocketAddr) -> io::Result<!> {
        let endpoint = Endpoint::bind(address).await?;
        self.state().begin();

        // Dropping a receive that has begun would lose its message, so it is kept across
        // iterations.
        let mut reception = Box::pin(endpoint.recv_from_raw(REQUESTS));
        loop {
            let (outgoing, next_deadline) = {
                let mut state = self.state();
                state.on_time();
                let next_deadline = state.next_deadline().map(|at| state.started + at);
                (std::mem::take(&mut state.outgoing), next_deadline)
            };
            for (to, reply) in outgoing {
                endpoint.send_to_raw(to.address, to.mailbox, Box::new(reply)).await?;
            }

            tokio::select! {
                biased;
                received = &mut reception => {
                    let (message, from) = received?;
                    reception = Box::pin(endpoint.recv_from_raw(REQUESTS));
                    let envelope = message.downcast::<Envelope>().expect("clients send this");
                    let reply_to = ReplyTo { address: from, mailbox: envelope.reply_to };
                    self.state().on_request(reply_to, envelope.request);
                }
                () = self.shared.changed_by_test.notified() => {}
                () = sleep_until_some(next_deadline) => {}
            }
        }
    }

    /// Ends a session immediately, whatever its client is doing. In a directed run, this also ends
    /// the term of its lease, as if the other nodes' clocks had jumped.
    pub fn expire_session(&self, session: SessionId) {
        let mut state = self.state();
        if state.control.is_some() {
            state.end_term(session);
        }
        state.end_session(session);
        drop(state);
        self.shared.changed_by_test.notify_one();
    }

    /// Drops all further messages of a session, so that it expires after its timeout like that of a
    /// disconnected client.
    pub fn ignore_session(&self, session: SessionId) {
        self.state().ignored.insert(session);
    }

    /// Session under which a node is registered.
    pub fn session_of(&self, node: NodeId) -> Option<SessionId> {
        self.peek(&node_path(node))?.owner
    }

    /// Node that holds a lock: the owner of the first entry in the lock's queue, if it is a
    /// registered node.
    pub fn holder_of(&self, lock: &str) -> Option<NodeId> {
        let state = self.state();
        let owner = |path: &str| state.tree.peek(path)?.owner;
        let holder = *queue_of(&state.tree, lock).first()?;

        state.tree.peek_children(NODES).find_map(|name| {
            let path = format!("{NODES}/{name}");
            node_of(&path).filter(|_| owner(&path) == Some(holder))
        })
    }

    /// Sets the cluster's id in advance, so that nodes need not race to set it. Directed runs have
    /// no step for that race.
    pub fn set_cluster_id(&self) {
        let tree = &mut self.state().tree;
        let session = tree.open_session(None);
        let create = Change::Create {
            path: CLUSTER.to_owned(),
            data: format!("{:016x}", 1).into_bytes(),
            mode: CreateMode::Persistent,
        };

        let created = tree.multi(session, vec![create]);
        assert!(created.is_ok(), "no name was set before");
        tree.end_session(session);
    }

    /// Opens a session that no fault affects.
    pub(super) fn open_direct_session(&self) -> SessionId {
        self.state().tree.open_session(None)
    }

    /// Runs a call on the service's data, outside of the simulated network.
    pub(super) fn on_tree<T>(&self, call: impl FnOnce(&mut Tree) -> T) -> T {
        let result = call(&mut self.state().tree);
        self.shared.changed_by_test.notify_one();
        result
    }

    /// Content of a znode, read without a session.
    pub fn peek(&self, path: &str) -> Option<Znode> {
        self.state().tree.peek(path)
    }

    /// Number of messages that have arrived.
    pub fn message_count(&self) -> u64 {
        self.state().message_count
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock()
    }
}

impl Connection {
    /// Starts a new connection. The follower asks the leader at once whether the session is alive.
    /// Only a message on the connection shows that the client has it, too.
    fn begin(&mut self, now: Duration) {
        self.heard = VecDeque::from([Arrival { at: now, reported_by: now }]);
    }

    /// Records a message on the current connection. It shows that the follower is alive, so the
    /// leader knows of the earlier messages that were due for a report. Returns the time of the
    /// last of them, from which the leader counts the session's timeout.
    fn hear(&mut self, now: Duration, report_interval: Duration) -> Option<Duration> {
        let mut last_reported = None;
        while let Some(heard) = self.heard.pop_front_if(|heard| heard.reported_by <= now) {
            last_reported = Some(heard.at);
        }

        let reported_by = now + report_interval;
        self.heard.push_back(Arrival { at: now, reported_by });
        last_reported
    }
}

/// The sessions in the queue of a lock. The first one holds it.
fn queue_of(tree: &Tree, lock: &str) -> Vec<SessionId> {
    let number = |name: &&str| name.rsplit_once('-')?.1.parse::<u64>().ok();
    let owner = |name: &str| tree.peek(&format!("{lock}/{name}"))?.owner;
    let mut queue: Vec<&str> = tree.peek_children(lock).collect();
    queue.sort_by_key(number);
    queue.into_iter().filter_map(owner).collect()
}

async fn sleep_until_some(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

impl State {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Starts the process, possibly again. No poll waits, and every session gets its whole timeout.
    fn begin(&mut self) {
        let deadline = Some(self.now() + self.session_timeout);
        self.outgoing.clear();
        self.late.clear();

        for (session, connection) in &mut self.sessions {
            connection.waiting = None;
            connection.heard.clear();
            // A session that is over stays over.
            let _ = self.tree.keep_session(*session, deadline);
        }
    }

    fn on_request(&mut self, reply_to: ReplyTo, request: Request) {
        self.message_count += 1;
        self.on_time();

        match request {
            Request::Open => {
                let timeout = self.session_timeout;
                let session = self.tree.open_session(Some(self.now() + timeout));
                let connection = Connection { number: 1, ..Connection::default() };
                self.sessions.insert(session, connection);

                if let Some(control) = &mut self.control {
                    control.opened(session);
                }
                self.reply(reply_to, Reply::Opened { session, timeout });
            }
            Request::Session { session, connection, call } => {
                self.on_call(reply_to, session, connection, call)
            }
        }
    }

    fn on_call(&mut self, reply_to: ReplyTo, session: SessionId, number: u64, call: Call) {
        if self.holds(session, reply_to, &call) {
            return;
        }

        let now = self.now();
        let Some(connection) = self.sessions.get_mut(&session) else {
            return self.reply(reply_to, Reply::Failed(CoordinationError::Expired));
        };
        if self.ignored.contains(&session) {
            return;
        }

        if matches!(call, Call::Reconnect) {
            if number > connection.number {
                connection.number = number;
                connection.waiting = None;
                connection.begin(now);
                self.reply(reply_to, Reply::Reconnected);
            }
            return;
        }

        if number != connection.number {
            return; // The client has given up this connection, and waits for no reply.
        }

        if let Some(last_reported) =
            connection.hear(now, self.session_timeout / REPORTS_PER_TIMEOUT)
        {
            let deadline = last_reported + self.session_timeout;
            let kept = self.tree.keep_session(session, Some(deadline));
            assert!(kept.is_ok(), "a session that is over has no connection");
        }

        // A call whose connection breaks may or may not have taken effect.
        let breaks = |rng: &mut StdRng| rng.random_ratio(1, BROKEN_ONE_IN);
        if self.rng.as_mut().is_some_and(breaks) {
            let is_performed = self.rng.as_mut().is_some_and(|rng| rng.random_bool(0.5));
            if is_performed && let Call::Multi(changes) = call {
                let _ = self.multi(session, changes); // The client never learns the result.
            }
            return self.reply(reply_to, Reply::Broken);
        }

        match call {
            Call::Poll { number, acknowledged, is_urgent } => {
                self.tree.acknowledge(session, acknowledged);
                self.on_poll(reply_to, session, number, is_urgent);
            }
            call => self.perform(reply_to, session, call),
        }
    }

    /// Performs a call that needs no connection, and replies.
    fn perform(&mut self, reply_to: ReplyTo, session: SessionId, call: Call) {
        let reply = match call {
            Call::Read(path) => self.tree.read(session, &path).map(Reply::Read),
            Call::Children(path) => {
                let children = self.tree.children(session, &path);
                children.map(|children| Reply::Children(self.shuffled(children)))
            }
            Call::Multi(changes) => self.multi(session, changes).map(Reply::Multi),
            Call::Close => {
                self.end_session(session);
                Ok(Reply::Closed)
            }
            Call::Poll { .. } | Call::Reconnect => unreachable!("the connection handles these"),
        };
        self.reply(reply_to, reply.unwrap_or_else(Reply::Failed));
    }

    /// Shuffles the names, since the service guarantees no order of children.
    fn shuffled(&mut self, mut children: Vec<String>) -> Vec<String> {
        if let Some(rng) = &mut self.rng {
            children.shuffle(rng);
        }
        children
    }

    fn on_poll(&mut self, reply_to: ReplyTo, session: SessionId, number: u64, is_urgent: bool) {
        let hold =
            if is_urgent { Duration::ZERO } else { self.session_timeout / POLLS_PER_TIMEOUT };
        let until = self.now() + hold;
        let connection = self.sessions.get_mut(&session).expect("the session lives");

        // A later poll may have overtaken this one. The client then waits for the later one.
        if number > connection.polls_seen {
            connection.polls_seen = number;
            connection.waiting = Some(Waiting { reply_to, until });
        }
    }

    /// Ends the overdue sessions, and replies to the polls that have an event or were held long
    /// enough.
    fn on_time(&mut self) {
        let now = self.now();
        for session in self.tree.expire(now) {
            self.forget_connection(session);
        }

        let due = self.late.extract_if(.., |late| late.due_at <= now);
        self.outgoing.extend(due.map(|late| (late.to, late.reply)));

        let mut replies = Vec::new();
        for (session, connection) in &mut self.sessions {
            let is_notified =
                self.control.as_ref().is_none_or(|control| control.is_notified(*session));
            let events = if is_notified { self.tree.events(*session) } else { Vec::new() };
            if let Some(waiting) =
                connection.waiting.take_if(|waiting| !events.is_empty() || waiting.until <= now)
            {
                replies.push((waiting.reply_to, Reply::Events(events)));
            }
        }

        for (reply_to, reply) in replies {
            self.reply(reply_to, reply);
        }
    }

    fn next_deadline(&self) -> Option<Duration> {
        let polls = self
            .sessions
            .values()
            .filter_map(|connection| connection.waiting.as_ref())
            .map(|waiting| waiting.until);
        let late = self.late.iter().map(|late| late.due_at);
        polls.chain(late).chain(self.tree.next_deadline()).min()
    }

    fn end_session(&mut self, session: SessionId) {
        self.tree.end_session(session);
        self.forget_connection(session);
    }

    /// Removes a session's connection. A poll that waits gets `Expired`.
    fn forget_connection(&mut self, session: SessionId) {
        let is_ignored = self.ignored.remove(&session);
        let connection = self.sessions.remove(&session);

        if let Some(waiting) = connection.and_then(|connection| connection.waiting)
            && !is_ignored
            && !self.holds_end(session, waiting.reply_to)
        {
            self.reply(waiting.reply_to, Reply::Failed(CoordinationError::Expired));
        }
    }

    fn reply(&mut self, reply_to: ReplyTo, reply: Reply) {
        let max = self.delay_max;
        let draw = |rng: &mut StdRng| {
            if max.is_zero() { LATE.draw(rng) } else { LATE.draw(rng) + max.mul_f64(rng.random()) }
        };

        let delay = self.rng.as_mut().map(draw);
        match delay.filter(|delay| !delay.is_zero()) {
            Some(delay) => {
                self.late.push(LateReply { due_at: self.now() + delay, to: reply_to, reply });
            }
            None => self.outgoing.push((reply_to, reply)),
        }
    }
}
