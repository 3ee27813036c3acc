//! State of ZooKeeper, observed from outside of the cluster: the registered nodes, and the holders
//! of the election locks.
//!
//! Watches keep it up to date, over a connection that no fault cuts. While ZooKeeper is down or
//! paused, the last known state counts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kv::coordination::registry::{NODES, node_of, shard_lock};
use kv::coordination::{Coordination as _, CoordinationError, Session, SessionEvent, lock};

use kv_core::{SessionId, ShardId};
use kv_server::zookeeper::{ZooKeeper, ZooKeeperAddress};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// Session timeout of the observer.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before another attempt to connect to ZooKeeper.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Poll interval for the end of a session.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Last known state of ZooKeeper.
#[derive(Debug)]
pub struct ZooKeeperView {
    seen: Arc<Mutex<Seen>>,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct Seen {
    sessions: BTreeMap<u64, SessionId>,
    /// Sessions that hold the election locks.
    locks: BTreeMap<u32, Option<SessionId>>,
}

impl ZooKeeperView {
    /// Starts to observe the cluster at that address.
    #[must_use]
    pub fn follow(address: ZooKeeperAddress, shards: Vec<u32>) -> Self {
        let seen = Arc::<Mutex<Seen>>::default();
        let zookeeper = ZooKeeper::new(address, None, SESSION_TIMEOUT);
        let task = tokio::spawn(follow(zookeeper, shards, seen.clone()));
        Self { seen, task }
    }

    /// Session under which a node is registered.
    #[must_use]
    pub fn session_of(&self, node: u64) -> Option<SessionId> {
        self.seen().sessions.get(&node).copied()
    }

    /// Waits until no node is registered under a session any more.
    pub async fn ended(&self, session: SessionId) {
        while self.seen().sessions.values().any(|open| *open == session) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Node that holds the lock of a shard's elections.
    #[must_use]
    pub fn elector(&self, shard: u32) -> Option<u64> {
        let seen = self.seen();
        let holder = (*seen.locks.get(&shard)?)?;
        seen.sessions.iter().find_map(|(node, session)| (*session == holder).then_some(*node))
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ZooKeeperView {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn follow(zookeeper: ZooKeeper, shards: Vec<u32>, seen: Arc<Mutex<Seen>>) {
    loop {
        if let Ok(session) = zookeeper.connect().await {
            // This ends with an error: the session has expired, or ZooKeeper does not answer.
            let _ = watch(&*session, &shards, &seen).await;
        }
        sleep(RETRY_AFTER).await;
    }
}

async fn watch(
    session: &dyn Session,
    shards: &[u32],
    seen: &Mutex<Seen>,
) -> Result<(), CoordinationError> {
    let locks: BTreeMap<String, u32> =
        shards.iter().map(|shard| (shard_lock(ShardId(u64::from(*shard))), *shard)).collect();
    look_at_nodes(session, seen).await?;
    for (path, shard) in &locks {
        look_at_lock(session, path, *shard, seen).await?;
    }
    loop {
        match session.event().await {
            SessionEvent::Changed { path } => match locks.get(&path) {
                Some(shard) => look_at_lock(session, &path, *shard, seen).await?,
                None => look_at_nodes(session, seen).await?,
            },
            SessionEvent::Expired => return Err(CoordinationError::Expired),
            _ => {}
        }
    }
}

async fn look_at_nodes(session: &dyn Session, seen: &Mutex<Seen>) -> Result<(), CoordinationError> {
    let mut sessions = BTreeMap::new();
    for name in session.children(NODES).await? {
        let path = format!("{NODES}/{name}");
        let znode = session.read(&path).await?;
        let owner = znode.and_then(|znode| znode.owner);
        sessions.extend(node_of(&path).map(|node| node.0).zip(owner));
    }
    seen.lock().unwrap_or_else(PoisonError::into_inner).sessions = sessions;
    Ok(())
}

async fn look_at_lock(
    session: &dyn Session,
    path: &str,
    shard: u32,
    seen: &Mutex<Seen>,
) -> Result<(), CoordinationError> {
    let holder = lock::holder(session, path).await?;
    let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
    seen.locks.insert(shard, holder);
    Ok(())
}
