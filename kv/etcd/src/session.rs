//! A session: a lease of etcd, and a connection to one member at a time. A task renews the lease,
//! and moves to the next member if this one fails. Only etcd can end the session.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::channel::mpsc;
use kv::coordination::{Change, Changed, CoordinationError, Session, SessionEvent, Znode};
use kv_core::SessionId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use crate::member::{Failure, Member};
use crate::proto::{
    KeyValue, LeaseKeepAliveRequest, LeaseRevokeRequest, RangeRequest, WatchRequest,
};
use crate::watches::{Subject, Watches};
use crate::{Etcd, history, keys};

/// A call waits for its reply for the session timeout divided by this.
const CALLS_PER_TIMEOUT: u32 = 2;
/// Number of renewals within a session timeout. Each may take as long as the pause before it, so a
/// silent member leaves time to try two others.
const RENEWALS_PER_TIMEOUT: u32 = 5;
/// The pause before the next member is tried is the session timeout divided by this.
const PAUSES_PER_TIMEOUT: u32 = 40;

/// A session, held open by its handle.
pub(crate) struct EtcdSession {
    shared: Arc<Shared>,
    task: AbortHandle,
}

/// State that the calls and the task share.
struct Shared {
    service: Etcd,
    lease: i64,
    timeout: Duration,
    state: Mutex<State>,
    has_event: Notify,
}

struct State {
    /// `None` while there is no connection.
    link: Option<Arc<Link>>,
    has_expired: bool,
    events: VecDeque<SessionEvent>,
}

/// A connection with its watchers.
struct Link {
    member: Member,
    watches: Watches,
    /// Tells the task that a call has found the connection useless.
    is_useless: Notify,
}

/// A link, and the requests for its stream of watchers.
type Opened = (Arc<Link>, mpsc::UnboundedReceiver<WatchRequest>);

impl Link {
    fn new(member: Member) -> Opened {
        let (watches, requests) = Watches::new();
        (Arc::new(Self { member, watches, is_useless: Notify::new() }), requests)
    }
}

impl EtcdSession {
    pub(crate) fn start(service: Etcd, member: Member, lease: i64, timeout: Duration) -> Self {
        let opened = Link::new(member);
        let state =
            State { link: Some(opened.0.clone()), has_expired: false, events: VecDeque::new() };
        let shared = Arc::new(Shared {
            service,
            lease,
            timeout,
            state: Mutex::new(state),
            has_event: Notify::new(),
        });

        let task = tokio::spawn(shared.clone().supervise(opened)).abort_handle();
        Self { shared, task }
    }
}

impl Shared {
    /// Follows the session to its end.
    async fn supervise(self: Arc<Self>, mut opened: Opened) {
        loop {
            let (link, requests) = opened;
            let has_expired = tokio::select! {
                biased;
                has_expired = self.keep_alive(&link.member) => has_expired,
                () = self.follow_watchers(&link, requests) => false,
                () = link.is_useless.notified() => false,
                never = history::keep_short(&self.service, &link.member) => never,
            };
            if has_expired {
                return self.expire();
            }

            self.state.lock().link = None;
            self.notify(SessionEvent::Disconnected);
            let missed = link.watches.end();

            let Some(member) = self.resume().await else { return self.expire() };
            opened = Link::new(member);
            self.state.lock().link = Some(opened.0.clone());
            self.notify(SessionEvent::Connected);
            missed.into_iter().for_each(|path| self.notify(SessionEvent::Changed { path }));
        }
    }

    /// Renews the lease until that fails. Returns whether the lease has ended.
    async fn keep_alive(&self, member: &Member) -> bool {
        let pause = self.timeout / RENEWALS_PER_TIMEOUT;
        loop {
            sleep(pause).await;
            match timeout(pause, self.renew(member)).await {
                Ok(Ok(true)) => {}
                failed => return matches!(failed, Ok(Ok(false))),
            }
        }
    }

    /// Renews the lease once. Returns whether it still exists.
    async fn renew(&self, member: &Member) -> Result<bool, Failure> {
        let requests = futures::stream::iter([LeaseKeepAliveRequest { id: self.lease }]);
        let replies = member.leases().lease_keep_alive(member.request(requests)).await?;
        let reply = replies.into_inner().message().await?;
        Ok(reply.ok_or(Failure::Unreachable)?.ttl > 0)
    }

    /// Tries the members in turn, however long that takes. Returns `None` if the lease has ended.
    async fn resume(&self) -> Option<Member> {
        let short = self.timeout / RENEWALS_PER_TIMEOUT;
        let members = self.service.config.servers.len();
        for attempt in 0.. {
            let renewing = async {
                let member = self.service.next_member().await?;
                Ok(self.renew(&member).await?.then_some(member))
            };

            // Later rounds leave more time to distant or busy members.
            let limit = if attempt < members { short } else { self.timeout / CALLS_PER_TIMEOUT };
            match timeout(limit, renewing).await {
                Ok(Ok(member)) => return member,
                Ok(Err(failure)) => drop(self.service.explain(&failure)),
                Err(_) => {}
            }
            sleep(self.timeout / PAUSES_PER_TIMEOUT).await;
        }
        None
    }

    /// Passes the responses of the watchers on, until their stream ends.
    async fn follow_watchers(&self, link: &Link, requests: mpsc::UnboundedReceiver<WatchRequest>) {
        let Ok(stream) = link.member.watchers().watch(link.member.request(requests)).await else {
            return;
        };

        let mut stream = stream.into_inner();
        while let Ok(Some(response)) = stream.message().await {
            if let Some(path) = link.watches.on_response(response) {
                self.notify(SessionEvent::Changed { path });
            }
        }
    }

    fn notify(&self, event: SessionEvent) {
        let mut state = self.state.lock();
        let is_repeated =
            matches!(event, SessionEvent::Changed { .. }) && state.events.contains(&event);
        if !is_repeated {
            state.events.push_back(event);
        }
        self.has_event.notify_one();
    }

    fn expire(&self) {
        let mut state = self.state.lock();
        state.has_expired = true;
        state.link = None;
        self.has_event.notify_one();
    }

    /// Runs a call on the present connection, with a timeout.
    async fn call<T>(
        &self,
        call: impl AsyncFnOnce(&Link) -> Result<T, Failure>,
    ) -> Result<T, CoordinationError> {
        let link = {
            let state = self.state.lock();
            if state.has_expired {
                return Err(CoordinationError::Expired);
            }
            state.link.clone().ok_or(CoordinationError::Unreachable)?
        };

        let failure = match timeout(self.timeout / CALLS_PER_TIMEOUT, call(&link)).await {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(failure)) => failure,
            Err(_) => return Err(CoordinationError::Unknown),
        };

        if failure.needs_new_connection() {
            link.is_useless.notify_one();
        }
        let error = self.service.explain(&failure);
        if error == CoordinationError::Expired {
            self.expire();
        }
        Err(error)
    }

    /// Reads the keys of a subject, and sets a watch on it.
    async fn read(&self, subject: Subject) -> Result<Vec<KeyValue>, CoordinationError> {
        let read = async move |link: &Link| {
            let started = link.watches.start(&subject).await?;
            let Subject { path, key, range_end } = subject;

            let keys_only = !range_end.is_empty();
            let range = RangeRequest { key, range_end, keys_only, limit: 0 };
            let found = link.member.keys().range(link.member.request(range)).await?.into_inner();

            if link.watches.arm(started, found.header.unwrap_or_default().revision) {
                self.notify(SessionEvent::Changed { path });
            }
            Ok(found.kvs)
        };
        self.call(read).await
    }

    /// Applies the changes. Returns `None` if a condition does not hold.
    async fn transact(
        &self,
        member: &Member,
        changes: &[Change],
    ) -> Result<Option<Vec<Changed>>, Failure> {
        let mut counters = self.counters(member, changes).await?;
        loop {
            let transaction = self.service.keys.transaction(self.lease, changes, &counters);
            let request = member.request(transaction.request.clone());
            let response = member.keys().txn(request).await?.into_inner();
            if response.succeeded {
                return Ok(Some(transaction.changed(&response)));
            }

            // Another session may only have taken the number of a sequential znode.
            let before = std::mem::replace(&mut counters, self.counters(member, changes).await?);
            if counters == before {
                return Ok(None);
            }
        }
    }

    /// The next number for each sequential znode of the changes.
    async fn counters(&self, member: &Member, changes: &[Change]) -> Result<Vec<i64>, Failure> {
        let keys: Vec<Bytes> = changes
            .iter()
            .filter_map(keys::counter_of)
            .map(|path| self.service.keys.of(path))
            .collect();

        let mut counters = Vec::new();
        for key in keys {
            let range = member.request(RangeRequest { key, ..RangeRequest::default() });
            let found = member.keys().range(range).await?.into_inner().kvs;
            counters.push(found.first().map_or(0, |counter| counter.version));
        }
        Ok(counters)
    }
}

impl Drop for EtcdSession {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[async_trait]
impl Session for EtcdSession {
    fn id(&self) -> SessionId {
        SessionId(self.shared.lease.cast_unsigned())
    }

    fn timeout(&self) -> Duration {
        self.shared.timeout
    }

    async fn read(&self, path: &str) -> Result<Option<Znode>, CoordinationError> {
        let key = self.shared.service.keys.of(path);
        let found =
            self.shared.read(Subject { path: path.to_owned(), key, range_end: Bytes::new() });
        Ok(found.await?.pop().map(keys::znode))
    }

    async fn children(&self, path: &str) -> Result<Vec<String>, CoordinationError> {
        let keys = &self.shared.service.keys;
        let (key, range_end) = keys.below(path);
        let below = self.shared.read(Subject { path: path.to_owned(), key, range_end }).await?;
        Ok(keys.children(path, &below))
    }

    async fn multi(&self, changes: Vec<Change>) -> Result<Vec<Changed>, CoordinationError> {
        let shared = &*self.shared;
        let changed = shared.call(async move |link| shared.transact(&link.member, &changes).await);
        changed.await?.ok_or(CoordinationError::Conflict)
    }

    async fn event(&self) -> SessionEvent {
        loop {
            {
                let mut state = self.shared.state.lock();
                if state.has_expired {
                    return SessionEvent::Expired;
                }
                if let Some(event) = state.events.pop_front() {
                    return event;
                }
            }
            self.shared.has_event.notified().await;
        }
    }

    async fn close(&self) {
        self.task.abort();

        let id = self.shared.lease;
        let revoke = async move |link: &Link| {
            let request = link.member.request(LeaseRevokeRequest { id });
            Ok(link.member.leases().lease_revoke(request).await.map(drop)?)
        };
        // If this fails, the session ends by its timeout.
        let _ = self.shared.call(revoke).await;
        self.shared.expire();
    }
}
