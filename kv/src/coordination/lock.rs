//! A fair lock: the ephemeral-sequential recipe of the ZooKeeper paper (§2.4, "Simple Locks without
//! Herd Effect").
//!
//! Each session that requests the lock creates a child `x<session>-<number>` of the lock's znode.
//! The lowest number holds the lock; every other session watches only the child before its own. The
//! name contains the session, so that a session whose create call timed out recognizes its child
//! and does not create a second one.

use kv_core::SessionId;

use crate::coordination::{Change, CoordinationError, CreateMode, Session};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockPosition {
    Holder,
    Behind {
        /// The child before the session's own. The session watches it.
        path: String,
        /// Number of sessions before this one, the holder included.
        ahead: u32,
    },
    Absent,
}

/// Returns the session's position in the queue, and adds the session if it is absent. `Behind` sets
/// a watch on the child before it.
///
/// # Errors
/// Returns any error of the session. After `Unknown`, the session may be in the queue; the next
/// call finds out.
pub async fn acquire(session: &dyn Session, lock: &str) -> Result<LockPosition, CoordinationError> {
    loop {
        match find_position(session, lock).await? {
            LockPosition::Absent => {}
            position => return Ok(position),
        }

        let create = Change::Create {
            path: format!("{lock}/x{}-", session.id().0),
            data: Vec::new(),
            mode: CreateMode::EphemeralSequential,
        };
        session.multi(vec![create]).await?;
    }
}

/// Releases the lock of a session, or leaves its queue. Another session may do this after the
/// owner's process has ended. The caller must retry after an error.
///
/// # Errors
/// Returns any error of the session.
pub async fn release(
    session: &dyn Session,
    lock: &str,
    owner: SessionId,
) -> Result<(), CoordinationError> {
    for QueueEntry { name, .. } in queue(session, lock).await? {
        if owner_of(&name) == Some(owner) {
            let path = format!("{lock}/{name}");
            let delete = Change::Delete { path, version: None };
            match session.multi(vec![delete]).await {
                Ok(_) | Err(CoordinationError::Conflict) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// The session that holds the lock, if there is one. Sets a watch on the queue.
///
/// # Errors
/// Returns any error of the session.
pub async fn holder(
    session: &dyn Session,
    lock: &str,
) -> Result<Option<SessionId>, CoordinationError> {
    let queue = queue(session, lock).await?;
    Ok(queue.first().and_then(|entry| owner_of(&entry.name)))
}

/// Returns the session's position in the queue, and watches the child before it.
async fn find_position(
    session: &dyn Session,
    lock: &str,
) -> Result<LockPosition, CoordinationError> {
    loop {
        let queue = queue(session, lock).await?;
        let own = queue.iter().position(|entry| owner_of(&entry.name) == Some(session.id()));
        let Some(own) = own else {
            return Ok(LockPosition::Absent);
        };
        let Some(before) = own.checked_sub(1) else {
            return Ok(LockPosition::Holder);
        };

        let path = format!("{lock}/{}", queue[before].name);
        if session.read(&path).await?.is_some() {
            let ahead = u32::try_from(own).unwrap_or(u32::MAX);
            return Ok(LockPosition::Behind { path, ahead });
        }
        // That child was deleted meanwhile, so the queue is read again.
    }
}

/// A child of the lock's znode. Entries are ordered by their numbers.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct QueueEntry {
    number: u64,
    name: String,
}

impl QueueEntry {
    fn parse(name: String) -> Option<Self> {
        let (_, number) = name.rsplit_once('-')?;
        Some(Self { number: number.parse().ok()?, name })
    }
}

/// The children of the lock in the order of their numbers.
async fn queue(session: &dyn Session, lock: &str) -> Result<Vec<QueueEntry>, CoordinationError> {
    let names = session.children(lock).await?;
    let mut queue: Vec<QueueEntry> = names.into_iter().filter_map(QueueEntry::parse).collect();
    queue.sort();
    Ok(queue)
}

fn owner_of(name: &str) -> Option<SessionId> {
    let (session, _) = name.strip_prefix('x')?.rsplit_once('-')?;
    session.parse().ok().map(SessionId)
}
