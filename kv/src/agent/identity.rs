//! Finds the id of the cluster whose records a service holds. The first node draws it, and a member
//! puts it back if it was deleted or changed.

use kv_core::NodeId;

use crate::coordination::registry::{self, DiskRecord, Found};
use crate::coordination::snapshot::read_records;
use crate::coordination::{CoordinationError, Session};

/// What a data directory knows of its cluster.
#[derive(Clone, Copy)]
pub(super) struct Joined {
    pub(super) node: NodeId,
    pub(super) cluster: u64,
    pub(super) disk: u64,
}

/// Returns the cluster's id. A new cluster gets `fresh`. Returns `None` if the id is lost, and only
/// another node can put it back. After `Conflict` the caller can retry.
pub(super) async fn find(
    session: &dyn Session,
    joined: Option<Joined>,
    fresh: u64,
) -> Result<Option<u64>, CoordinationError> {
    let (has_format, Found { version, value: found }) =
        futures::try_join!(registry::has_format(session), registry::cluster(session))?;

    let id = match (found, joined) {
        (Some(found), None) => found,
        (Some(found), Some(joined)) if found == joined.cluster => found,
        (_, Some(joined)) if is_recorded(session, joined).await? => joined.cluster,
        (Some(other), Some(_)) => return Ok(Some(other)),
        // Without shards, an unreadable id may be the data of another program.
        (None, _) if read_records(session).await?.1.shards.is_empty() => match version {
            Some(_) => return Err(CoordinationError::Unreadable),
            None => fresh,
        },
        // A server that lags may have returned the shards of a later moment.
        (None, _) => return Ok(registry::cluster(session).await?.value),
    };

    if found != Some(id) {
        session.multi(vec![registry::set_cluster(version, id)]).await?;
    }
    if !has_format {
        registry::check_format(session).await?;
    }
    Ok(Some(id))
}

/// Whether the service has the record of this disk. Its id is random, so no other cluster has it.
async fn is_recorded(session: &dyn Session, joined: Joined) -> Result<bool, CoordinationError> {
    let found = registry::find::<DiskRecord>(session, &registry::disk_path(joined.node)).await?;
    Ok(found.value.is_some_and(|record| record.disk == joined.disk))
}
