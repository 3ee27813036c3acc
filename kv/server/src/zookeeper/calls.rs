//! Single calls of the `Session` contract, as requests to ZooKeeper.

use kv::coordination::{Change, Changed, CoordinationError, CreateMode, Znode};
use kv_core::SessionId;
use zookeeper_client as zk;
use zookeeper_client::{CreateMode as ZkMode, Error, MultiWriteError, MultiWriteResult};

use super::watches::{Kind, Watches};

/// Converts an id bit by bit. ZooKeeper's ids are signed, and their highest bits are the number of
/// a server.
pub(super) fn session_id(id: zk::SessionId) -> SessionId {
    SessionId(u64::from_ne_bytes(id.0.to_ne_bytes()))
}

/// Meaning of an error for the caller. It is `Unknown` if the call may have taken effect; other
/// errors are refusals of a server.
pub(super) fn coordination_error(error: Error) -> CoordinationError {
    match error {
        Error::NoNode
        | Error::BadVersion
        | Error::NodeExists
        | Error::NotEmpty
        | Error::NoChildrenForEphemerals => CoordinationError::Conflict,
        Error::NoAuth | Error::AuthFailed | Error::InvalidAcl | Error::QuotaExceeded => {
            CoordinationError::Forbidden
        }
        Error::NotReadOnly | Error::Throttled => CoordinationError::Unreachable,
        // The session may still be alive although the crate reports its end: `session.rs` checks
        // this with a server.
        _ => CoordinationError::Unknown,
    }
}

fn absolute(path: &str) -> String {
    format!("/{path}")
}

/// Reads a znode and watches it, whether it exists or not.
pub(super) async fn read(
    client: &zk::Client,
    watches: &Watches,
    path: &str,
) -> Result<Option<Znode>, CoordinationError> {
    let absolute = absolute(path);
    loop {
        match client.get_and_watch_data(&absolute).await {
            Ok((data, stat, watcher)) => {
                watches.arm(path, Kind::Data, watcher);
                let owner = zk::SessionId(stat.ephemeral_owner);
                return Ok(Some(Znode {
                    data,
                    version: version(stat),
                    owner: (owner.0 != 0).then(|| session_id(owner)),
                }));
            }
            Err(Error::NoNode) => {}
            Err(error) => return Err(coordination_error(error)),
        }

        // A failed read leaves no watch. If the znode is created before one is set, read it again.
        if watch_absent(client, watches, path, Kind::Data).await? {
            return Ok(None);
        }
    }
}

/// Lists the children of a znode and watches the list. A znode that does not exist has no children,
/// and its creation is watched.
pub(super) async fn children(
    client: &zk::Client,
    watches: &Watches,
    path: &str,
) -> Result<Vec<String>, CoordinationError> {
    let absolute = absolute(path);
    loop {
        match client.list_and_watch_children(&absolute).await {
            Ok((mut names, watcher)) => {
                watches.arm(path, Kind::Children, watcher);
                names.sort();
                return Ok(names);
            }
            Err(Error::NoNode) => {}
            Err(error) => return Err(coordination_error(error)),
        }

        if watch_absent(client, watches, path, Kind::Children).await? {
            return Ok(Vec::new());
        }
    }
}

/// Watches the creation of a znode. Returns false if it exists by now.
async fn watch_absent(
    client: &zk::Client,
    watches: &Watches,
    path: &str,
    kind: Kind,
) -> Result<bool, CoordinationError> {
    let (stat, watcher) =
        client.check_and_watch_stat(&absolute(path)).await.map_err(coordination_error)?;
    let is_absent = stat.is_none();
    if is_absent {
        watches.arm(path, kind, watcher);
    }
    Ok(is_absent)
}

/// Performs all changes or none. Missing parents are created first, so they remain if the changes
/// fail.
pub(super) async fn multi(
    client: &zk::Client,
    acls: zk::Acls<'static>,
    changes: &[Change],
) -> Result<Vec<Changed>, CoordinationError> {
    // Each failed attempt creates the missing parent of one change.
    for _ in 0..=changes.len() {
        let refused = match write(client, acls, changes).await {
            Ok(results) => return Ok(outcome(changes, results)),
            Err(refused) => refused,
        };

        let parent = match &refused {
            MultiWriteError::OperationFailed { index, source: Error::NoNode } => {
                parent_of(&changes[*index])
            }
            _ => None,
        };
        let Some(parent) = parent else {
            return Err(coordination_error(refused.into()));
        };

        let directory = ZkMode::Persistent.with_acls(acls);
        client.mkdir(&parent, &directory).await.map_err(coordination_error)?;
    }
    Err(CoordinationError::Conflict) // Another client keeps deleting the parents.
}

/// Parent of the znode that a change creates. Other changes have no parent that could be created.
fn parent_of(change: &Change) -> Option<String> {
    let Change::Create { path, .. } = change else {
        return None;
    };
    let (parent, _) = path.rsplit_once('/')?;
    Some(absolute(parent))
}

async fn write(
    client: &zk::Client,
    acls: zk::Acls<'static>,
    changes: &[Change],
) -> Result<Vec<MultiWriteResult>, MultiWriteError> {
    let mut writer = client.new_multi_writer();
    for change in changes {
        match change {
            Change::Create { path, data, mode } => {
                let mode = match mode {
                    CreateMode::Persistent => ZkMode::Persistent,
                    CreateMode::Ephemeral => ZkMode::Ephemeral,
                    CreateMode::EphemeralSequential => ZkMode::EphemeralSequential,
                };
                writer.add_create(&absolute(path), data, &mode.with_acls(acls))?;
            }
            Change::Set { path, data, version } => {
                writer.add_set_data(&absolute(path), data, expected_version(*version)?)?
            }
            Change::Delete { path, version } => {
                writer.add_delete(&absolute(path), expected_version(*version)?)?;
            }
        }
    }
    writer.commit().await
}

/// A version that is out of ZooKeeper's range cannot be that of the znode.
fn expected_version(version: Option<u64>) -> Result<Option<i32>, Error> {
    version.map(i32::try_from).transpose().map_err(|_| Error::BadVersion)
}

fn version(stat: zk::Stat) -> u64 {
    u64::try_from(stat.version).unwrap_or_default()
}

fn outcome(changes: &[Change], results: Vec<MultiWriteResult>) -> Vec<Changed> {
    assert_eq!(changes.len(), results.len(), "every change has its result");

    let changed = |(change, result): (&Change, MultiWriteResult)| match (change, result) {
        (Change::Create { .. }, MultiWriteResult::Create { path, .. }) => {
            Changed { path: path.trim_start_matches('/').to_owned(), version: 0 }
        }
        (Change::Set { path, .. }, MultiWriteResult::SetData { stat }) => {
            Changed { path: path.clone(), version: version(stat) }
        }
        (Change::Delete { path, .. }, _) => Changed { path: path.clone(), version: 0 },
        (change, result) => panic!("{result:?} is no result of {change:?}"),
    };
    changes.iter().zip(results).map(changed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_server_refusals_are_definite_failures() {
        for (error, expected) in [
            (Error::BadVersion, CoordinationError::Conflict),
            (Error::NodeExists, CoordinationError::Conflict),
            (Error::NoAuth, CoordinationError::Forbidden),
            (Error::Throttled, CoordinationError::Unreachable),
            (Error::ConnectionLoss, CoordinationError::Unknown),
            (Error::SessionExpired, CoordinationError::Unknown),
            (Error::Timeout, CoordinationError::Unknown),
            (Error::ClientClosed, CoordinationError::Unknown),
        ] {
            assert_eq!(coordination_error(error.clone()), expected, "{error}");
        }
    }

    #[test]
    fn a_session_id_keeps_its_bits() {
        assert_eq!(session_id(zk::SessionId(-2)), SessionId(u64::MAX - 1));
        assert_eq!(session_id(zk::SessionId(7)), SessionId(7));
    }
}
