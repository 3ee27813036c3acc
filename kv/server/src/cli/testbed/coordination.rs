//! What the test bed needs to know from the coordination service: the holders of the election
//! locks, and the end of a session. While the service is down or paused, the last known state
//! counts.

use std::collections::BTreeMap;
use std::time::Duration;

use kv::coordination::registry::{NODES, node_of, shard_lock};
use kv::coordination::{CoordinationError, Session, SessionEvent, lock};
use kv_core::{NodeId, SessionId, ShardId};
use serde_json::json;
use tokio::time::sleep;

use crate::cli::services::ServiceFlags;
use crate::cli::{print, usage};

const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before another attempt to connect.
const RETRY_AFTER: Duration = Duration::from_millis(200);

type WatchResult = Result<(), CoordinationError>;

/// Runs a watch until it succeeds, with a new session after each error.
async fn retry_in_new_sessions(
    flags: &ServiceFlags,
    mut watch: impl AsyncFnMut(&dyn Session) -> WatchResult,
) -> anyhow::Result<()> {
    let service = flags.open(SESSION_TIMEOUT)?.ok_or_else(|| usage("--coordination is missing"))?;
    loop {
        if let Ok(session) = service.connect().await
            && watch(&*session).await.is_ok()
        {
            return Ok(());
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Waits until a znode that was read has changed, and returns its path.
async fn next_change(session: &dyn Session) -> Result<String, CoordinationError> {
    loop {
        match session.event().await {
            SessionEvent::Changed { path } => return Ok(path),
            SessionEvent::Expired => return Err(CoordinationError::Expired),
            _ => {}
        }
    }
}

/// The registered nodes, by their sessions.
async fn nodes(session: &dyn Session) -> Result<BTreeMap<SessionId, NodeId>, CoordinationError> {
    let mut nodes = BTreeMap::new();
    for name in session.children(NODES).await? {
        let path = format!("{NODES}/{name}");
        let owner = session.read(&path).await?.and_then(|znode| znode.owner);
        nodes.extend(owner.zip(node_of(&path)));
    }
    Ok(nodes)
}

/// Prints the event `elector` whenever the holder of a shard's lock changes. Never returns.
pub(super) async fn electors(service: &ServiceFlags, shards: u64) -> anyhow::Result<()> {
    let mut electors: BTreeMap<u64, Option<NodeId>> = BTreeMap::new();
    let watch = async |session: &dyn Session| {
        let mut registered = BTreeMap::new();
        let mut changed = None;
        loop {
            // If one lock has changed, only that lock is read again. Otherwise everything is.
            let lock_of = |shard| shard_lock(ShardId(shard));
            let only = (0..shards).find(|shard| Some(lock_of(*shard)) == changed);
            if only.is_none() {
                registered = nodes(session).await?;
            }

            for shard in only.map_or(0..shards, |shard| shard..shard + 1) {
                let holder = lock::holder(session, &lock_of(shard)).await?;
                let elector = holder.and_then(|holder| registered.get(&holder).copied());
                if electors.insert(shard, elector).flatten() != elector {
                    let event = json!({
                        "index": kv::events::clock::monotonic(),
                        "event": "elector",
                        "shard": shard,
                        "nodes": elector.as_slice(),
                    });
                    print(&event.to_string());
                }
            }

            changed = Some(next_change(session).await?);
        }
    };
    retry_in_new_sessions(service, watch).await
}

/// Waits until a node is not registered.
pub(super) async fn expiry(service: &ServiceFlags, node: NodeId) -> anyhow::Result<()> {
    let watch = async |session: &dyn Session| {
        while nodes(session).await?.values().any(|registered| *registered == node) {
            next_change(session).await?;
        }
        Ok(())
    };
    retry_in_new_sessions(service, watch).await
}
