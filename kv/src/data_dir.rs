//! The data directory: its lock, and the identity of its node. A node locks its directory before it
//! reads or writes anything in it.
//!
//! A node is its disk (R18): a directory that is started under another id would vote twice. So the
//! file `identity` holds the node's id, the format of the directory and a random id of the disk, as
//! a line of JSON. The coordination service stores the disk id, too, so that the node detects a
//! replaced disk (`agent/disk.rs`).
//!
//! The file `session` names the last session with the coordination service, so that a restart can
//! end it.

use std::io::{self, ErrorKind};

use kv_core::{NodeId, SessionId};
use serde::{Deserialize, Serialize};

use crate::fs::{FileSystem, files};

/// Format of the directory that this program writes.
const FORMAT: u32 = 2;
/// Format before disks had ids. Such a directory is upgraded at its next registration.
const FORMAT_WITHOUT_DISK_ID: u32 = 1;
const IDENTITY: &str = "identity";
const UNFINISHED: &str = "identity.new";
/// Text of the README beside data that was moved aside.
const ABANDONED_NOTE: &str = "An operator accepted the loss of this data, and the shard continued without it.\nThe node \
     has copied the current data from the other members. Delete this directory when it is no \
     longer needed.\n";
const SESSION: &str = "session";
/// Sessions under which the node may be registered, one in each line. This is also the temporary
/// file of [`remember_session`], so storing the registered session removes the others.
const NEW_SESSIONS: &str = "session.new";

/// Reason why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    #[error("{dir} is in use by another process; stop that process, or choose another directory")]
    Locked { dir: String },
    #[error(
        "{dir} belongs to node {owner}, not to node {node}; choose another directory, or start node {owner}",
        owner = .owner.0,
        node = .node.0
    )]
    OtherNode {
        dir: String,
        owner: NodeId,
        /// Node that was to be started.
        node: NodeId,
    },
    #[error(
        "{dir} has format {format}, but this program reads formats up to {FORMAT}; run the version that wrote it"
    )]
    Newer { dir: String, format: u32 },
    #[error(
        "the file `{IDENTITY}` in {dir} is unreadable: {source}; restore the directory from a copy, or start the node on an empty one, which its shard then fills"
    )]
    Unreadable { dir: String, source: serde_json::Error },
    /// The directory has files but no identity.
    #[error(
        "{dir} contains files (`{file}`) but no `{IDENTITY}`: it is not a data directory, or an incomplete one; choose an empty \
         directory, or restore the whole data directory"
    )]
    NoIdentity { dir: String, file: String },
    /// No node has used the directory.
    #[error(
        "{dir} is not a data directory: it has no file `{IDENTITY}`; check the path, or pass \
         --node-id for an empty directory"
    )]
    NoNode { dir: String },
    #[error("cannot use the data directory: {0}")]
    Io(#[from] io::Error),
}

/// Lock on the data directory. Dropping it releases the lock.
pub struct DirLock {
    _lock: Box<dyn Send + Sync>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Identity {
    format: u32,
    node: u64,
    /// Cluster that the node has joined, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<u64>,
    /// Random id of this disk, unique among all disks of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    disk: Option<u64>,
    /// Number of data losses that operators had accepted when the node last registered.
    #[serde(default, skip_serializing_if = "is_zero")]
    losses: u64,
    /// Set if the data was abandoned: the number of accepted data losses at that time. The next
    /// start moves the data aside.
    #[serde(skip_serializing_if = "Option::is_none")]
    abandoned_by: Option<u64>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Identity of the disk that holds a data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskIdentity {
    pub id: u64,
    /// Whether the directory is older than disk ids, and has not been registered since.
    pub predates_ids: bool,
    /// Number of accepted data losses that the disk has seen.
    pub losses: u64,
}

/// Last session of a node, and the directory that it ran on.
#[derive(Debug, Deserialize, Serialize)]
struct SessionFile {
    session: u64,
    /// Instance of the directory on its machine ([`FileSystem::instance`]).
    instance: String,
}

/// Fields of every format, past and future.
#[derive(Debug, Deserialize)]
struct Format {
    format: u32,
}

/// Locks a data directory for a node. An empty directory gets the node's identity.
///
/// # Errors
/// Returns a [`DataDirError`] if the directory is locked, belongs to another node or is unreadable.
/// The directory is left unchanged.
pub async fn lock_dir(file_system: &dyn FileSystem, node: NodeId) -> Result<DirLock, DataDirError> {
    let dir = || file_system.describe();
    let lock = file_system.lock().map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => DataDirError::Locked { dir: dir() },
        _ => error.into(),
    })?;

    let names = file_system.list("")?;
    match read_identity(file_system)? {
        Some(identity) if identity.node != node.0 => {
            return Err(DataDirError::OtherNode { dir: dir(), owner: NodeId(identity.node), node });
        }
        Some(identity) => {
            if let Some(losses) = identity.abandoned_by {
                move_aside(file_system, &names, &identity, losses).await?;
            }
        }
        None => {
            if let Some(file) = names.into_iter().find(|name| name != UNFINISHED) {
                return Err(DataDirError::NoIdentity { dir: dir(), file });
            }

            let identity = Identity { format: FORMAT, node: node.0, ..Identity::default() };
            write_identity(file_system, &identity).await?;
        }
    }

    if file_system.make_private()? {
        tracing::warn!(dir = dir(), "made the data private to its owner; other users had access");
    }

    // The name may come from a process that was killed before it synced the names.
    file_system.sync_names().await?;
    Ok(DirLock { _lock: lock })
}

/// Locks a data directory for work on it while its node is down. Returns the node that it belongs
/// to.
///
/// # Errors
/// Fails if the directory is locked, or has no readable identity.
pub async fn claim_as_owner(
    file_system: &dyn FileSystem,
) -> Result<(DirLock, NodeId), DataDirError> {
    let dir = file_system.describe();
    let identity = read_identity(file_system)?.ok_or(DataDirError::NoNode { dir })?;
    let node = NodeId(identity.node);
    Ok((lock_dir(file_system, node).await?, node))
}

/// Returns the cluster of a locked directory. A directory without a cluster durably joins this one.
///
/// # Errors
/// Fails if the identity file cannot be read or written.
pub async fn join(file_system: &dyn FileSystem, cluster: u64) -> Result<u64, DataDirError> {
    let identity = change_identity(file_system, |identity| {
        identity.cluster.get_or_insert(cluster);
    })
    .await?;
    Ok(identity.cluster.unwrap_or(cluster))
}

/// Returns the cluster that a directory belongs to, if its node has joined one.
///
/// # Errors
/// Fails if the identity file cannot be read.
pub fn cluster(file_system: &dyn FileSystem) -> Result<Option<u64>, DataDirError> {
    Ok(read_identity(file_system)?.and_then(|identity| identity.cluster))
}

/// Returns the disk identity of a locked directory. A disk without an id durably gets `fresh`.
///
/// # Errors
/// Fails if the identity file cannot be read or written.
pub async fn disk(file_system: &dyn FileSystem, fresh: u64) -> Result<DiskIdentity, DataDirError> {
    let identity = change_identity(file_system, |identity| {
        identity.disk.get_or_insert(fresh);
    })
    .await?;

    Ok(DiskIdentity {
        id: identity.disk.unwrap_or(fresh),
        predates_ids: identity.format == FORMAT_WITHOUT_DISK_ID,
        losses: identity.losses,
    })
}

/// Durably gives a disk the id `fresh`, so that no copy of its directory has the same id.
///
/// # Errors
/// Fails if the identity file cannot be read or written.
pub async fn renew_disk(
    file_system: &dyn FileSystem,
    fresh: u64,
) -> Result<DiskIdentity, DataDirError> {
    change_identity(file_system, |identity| identity.disk = Some(fresh)).await?;
    disk(file_system, fresh).await
}

/// Records that the disk is registered, and the number of data losses that had been accepted by
/// then.
///
/// # Errors
/// Fails if the identity file cannot be read or written.
pub async fn registered(file_system: &dyn FileSystem, losses: u64) -> Result<(), DataDirError> {
    change_identity(file_system, |identity| {
        identity.format = FORMAT;
        identity.losses = losses;
    })
    .await?;
    Ok(())
}

/// Abandons the data of a directory: the next start moves it aside, and the node begins without
/// data.
///
/// # Errors
/// Fails if the identity file cannot be read or written.
pub async fn abandon(file_system: &dyn FileSystem, losses: u64) -> Result<(), DataDirError> {
    change_identity(file_system, |identity| identity.abandoned_by = Some(losses)).await?;
    Ok(())
}

/// Changes the identity of a locked directory durably. Without an identity, no data is stored in
/// the directory, and nothing happens.
async fn change_identity(
    file_system: &dyn FileSystem,
    change: impl FnOnce(&mut Identity),
) -> Result<Identity, DataDirError> {
    let Some(old) = read_identity(file_system)? else {
        return Ok(Identity::default());
    };

    let mut identity = old.clone();
    change(&mut identity);
    if identity != old {
        write_identity(file_system, &identity).await?;
        file_system.sync_names().await?;
    }
    Ok(identity)
}

/// Moves all files of a directory into a subdirectory, and writes a new identity.
async fn move_aside(
    file_system: &dyn FileSystem,
    names: &[String],
    identity: &Identity,
    losses: u64,
) -> io::Result<()> {
    const ASIDE: &str = "abandoned-";
    let aside = format!("{ASIDE}{:016x}", identity.disk.unwrap_or_default());

    // Opened first, since that creates the directory.
    let note = file_system.open(&format!("{aside}/README"))?;
    note.write_at(0, ABANDONED_NOTE.as_bytes())?;

    let stays = |name: &String| name.starts_with(ASIDE) || name.starts_with(IDENTITY);
    for name in names.iter().filter(|name| !stays(name)) {
        // There is only one level of directories, so a subdirectory's name becomes a prefix.
        let inside = file_system.list(name).unwrap_or_default();
        if inside.is_empty() {
            file_system.rename(name, &format!("{aside}/{name}"))?;
        }
        for file in inside {
            file_system.rename(&format!("{name}/{file}"), &format!("{aside}/{name}-{file}"))?;
        }
    }

    // The new identity comes last. Until then the old one says that the data is abandoned, so a
    // start after a crash continues the move.
    file_system.sync_names().await?;
    let fresh = Identity {
        format: FORMAT,
        node: identity.node,
        cluster: identity.cluster,
        losses,
        ..Identity::default()
    };
    write_identity(file_system, &fresh).await
}

/// Stores a session before the node registers under it, since the process may be killed right
/// afterwards. This needs no sync: after a reboot, no stored session counts.
///
/// # Errors
/// Fails if the file system fails.
pub fn add_session(file_system: &dyn FileSystem, session: SessionId) -> io::Result<()> {
    let is_new = !earlier_sessions(file_system).contains(&session);
    let Some(instance) = file_system.instance().filter(|_| is_new) else {
        return Ok(());
    };

    let line = serde_json::to_string(&SessionFile { session: session.0, instance })?;
    let file = file_system.open(NEW_SESSIONS)?;
    file.write_at(file.len()?, format!("\n{line}").as_bytes())
}

/// Stores the session under which the node is registered, in place of all others.
///
/// # Errors
/// Fails if the file system fails.
pub async fn remember_session(file_system: &dyn FileSystem, session: SessionId) -> io::Result<()> {
    let Some(instance) = file_system.instance() else {
        return Ok(());
    };

    let line = serde_json::to_vec(&SessionFile { session: session.0, instance })?;
    files::replace(file_system, SESSION, |file| file.write_at(0, &line)).await
}

/// Returns the sessions of earlier processes on this directory. Those processes have ended, since
/// this one holds the lock. In a copy of the directory, here or on another machine, returns none:
/// the process that has the session may still run.
#[must_use]
pub fn earlier_sessions(file_system: &dyn FileSystem) -> Vec<SessionId> {
    let instance = file_system.instance();
    let files = [SESSION, NEW_SESSIONS].map(|name| files::read(file_system, name).ok().flatten());

    files
        .iter()
        .flatten()
        .flat_map(|file| file.split(|byte| *byte == b'\n'))
        .filter_map(|line| serde_json::from_slice::<SessionFile>(line).ok())
        .filter(|stored| instance.as_ref() == Some(&stored.instance))
        .map(|stored| SessionId(stored.session))
        .collect()
}

fn read_identity(file_system: &dyn FileSystem) -> Result<Option<Identity>, DataDirError> {
    let Some(bytes) = files::read(file_system, IDENTITY)? else {
        return Ok(None);
    };

    let dir = || file_system.describe();
    let unreadable = |source| DataDirError::Unreadable { dir: dir(), source };

    // The format is read first: this program does not know the other fields of a newer one.
    let Format { format } = serde_json::from_slice(&bytes).map_err(unreadable)?;
    if format > FORMAT {
        return Err(DataDirError::Newer { dir: dir(), format });
    }

    serde_json::from_slice(&bytes).map(Some).map_err(unreadable)
}

async fn write_identity(file_system: &dyn FileSystem, identity: &Identity) -> io::Result<()> {
    let mut line = serde_json::to_vec(identity)?;
    line.push(b'\n');
    files::replace(file_system, IDENTITY, |file| file.write_at(0, &line)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::memory::MemoryFileSystem;
    use crate::fs::os::OsFileSystem;

    async fn refusal(dir: &MemoryFileSystem, node: u64) -> String {
        let before = dir.list("").unwrap();
        let error = lock_dir(dir, NodeId(node)).await.map(|_| ()).unwrap_err();
        assert_eq!(dir.list("").unwrap(), before, "nothing was written");

        let line = error.to_string();
        assert!(!line.contains('\n') && line.contains("a directory in memory"));
        line
    }

    fn dir_with_identity(content: &str) -> MemoryFileSystem {
        let dir = MemoryFileSystem::default();
        let file = dir.open(IDENTITY).unwrap();
        file.write_at(0, content.as_bytes()).unwrap();
        dir
    }

    #[tokio::test]
    async fn a_dir_stays_with_its_first_node() {
        let dir = MemoryFileSystem::default();
        drop(lock_dir(&dir, NodeId(7)).await.unwrap());
        drop(lock_dir(&dir, NodeId(7)).await.unwrap());

        let line = refusal(&dir, 8).await;
        assert!(line.contains("belongs to node 7, not to node 8"), "{line}");
    }

    #[tokio::test]
    async fn a_dir_has_one_holder_at_a_time() {
        let dir = MemoryFileSystem::default();
        let guard = lock_dir(&dir, NodeId(7)).await.unwrap();
        let line = refusal(&dir, 7).await;
        assert!(line.contains("in use by another process"), "{line}");

        drop(guard);
        drop(lock_dir(&dir, NodeId(7)).await.unwrap());
    }

    #[tokio::test]
    async fn a_newer_format_is_refused_whatever_else_it_holds() {
        let dir = dir_with_identity(r#"{"format": 3, "name": "seven"}"#);
        let line = refusal(&dir, 7).await;
        assert!(line.contains("has format 3"), "{line}");
    }

    #[tokio::test]
    async fn an_unreadable_identity_is_refused() {
        for content in ["", "{", "7", r#"{"node": 7}"#, r#"{"format": 1, "node": 7, "x": 1}"#] {
            let line = refusal(&dir_with_identity(content), 7).await;
            assert!(line.contains("unreadable"), "{line}");
        }
    }

    #[tokio::test]
    async fn a_dir_with_files_of_unknown_owner_is_refused() {
        let dir = MemoryFileSystem::default();
        dir.open("wal-0000000001").unwrap();
        let line = refusal(&dir, 7).await;
        assert!(line.contains("wal-0000000001"), "{line}");
    }

    #[tokio::test]
    async fn session_is_known_in_its_own_dir_and_not_in_a_copy() {
        let place = tempfile::tempdir().unwrap();
        let own = place.path().join("own");
        let copy = place.path().join("copy");
        let dir = OsFileSystem::open(&own).unwrap();
        let _guard = lock_dir(&dir, NodeId(7)).await.unwrap();

        add_session(&dir, SessionId(4)).unwrap();
        remember_session(&dir, SessionId(5)).await.unwrap();
        for session in [6, 7, 7] {
            add_session(&dir, SessionId(session)).unwrap();
        }
        assert_eq!(earlier_sessions(&dir), [5, 6, 7].map(SessionId));

        std::fs::create_dir(&copy).unwrap();
        for file in std::fs::read_dir(&own).unwrap() {
            let file = file.unwrap();
            std::fs::copy(file.path(), copy.join(file.file_name())).unwrap();
        }

        let copied = OsFileSystem::open(&copy).unwrap();
        let _guard = lock_dir(&copied, NodeId(7)).await.unwrap();
        assert_eq!(earlier_sessions(&copied), [], "its process may live");
    }

    #[tokio::test]
    async fn abandoned_dir_keeps_its_node_and_cluster_and_gets_another_disk_id() {
        let dir = MemoryFileSystem::default();
        drop(lock_dir(&dir, NodeId(7)).await.unwrap());
        join(&dir, 3).await.unwrap();
        let old = disk(&dir, 11).await.unwrap();
        assert_eq!(disk(&dir, 12).await.unwrap(), old);

        dir.open("wal/0000000001").unwrap();
        dir.open("engine").unwrap();
        abandon(&dir, 2).await.unwrap();
        drop(lock_dir(&dir, NodeId(7)).await.unwrap());

        let names = dir.list("").unwrap();
        assert_eq!(names, ["abandoned-000000000000000b", IDENTITY]);
        let kept = dir.list(&names[0]).unwrap();
        assert_eq!(kept, ["README", "engine", "wal-0000000001"]);

        assert_eq!(cluster(&dir).unwrap(), Some(3));
        let new = disk(&dir, 13).await.unwrap();
        assert_eq!((new.id, new.losses), (13, 2));
    }

    #[tokio::test]
    async fn an_unfinished_identity_is_written_again() {
        let dir = MemoryFileSystem::default();
        let file = dir.open(UNFINISHED).unwrap();
        file.write_at(0, &[b'x'; 100]).unwrap();

        drop(lock_dir(&dir, NodeId(7)).await.unwrap());
        drop(lock_dir(&dir, NodeId(7)).await.unwrap());
        assert_eq!(dir.list("").unwrap(), [IDENTITY]);
    }
}
