//! Compares a node with its cluster before the node takes part in it: the settings, and the records
//! that the node has seen before (R32, R34).

use kv_core::placement::Setting;

use super::Disk;
use crate::config::{ClusterConfig, NodeConfig};
use crate::coordination::records::{Records, Revised};
use crate::coordination::snapshot::read_records;
use crate::coordination::{CoordinationError, Session, registry};
use crate::error::Mismatch;
use crate::stored_records::StoredRecords;

/// Checks a node's config against records of its cluster.
///
/// # Errors
/// The first setting that contradicts them.
pub fn check_settings(config: &ClusterConfig, records: &Records) -> Result<(), Mismatch> {
    let Some(Revised { record: first, .. }) = records.shards.values().next() else {
        return Ok(());
    };
    if first.fencing != config.fencing {
        return Err(Mismatch::Fencing(first.fencing));
    }

    let Some(&stated) = config.stated.iter().find(|setting| records.desired.excludes(**setting))
    else {
        return Ok(());
    };

    let cluster = match stated {
        Setting::Shards(_) => Setting::Shards(records.shards.len()),
        Setting::ReplicationFactor(_) => Setting::ReplicationFactor(first.voters.len()),
        Setting::WriteQuorum(_) => Setting::WriteQuorum(first.write_quorum),
        Setting::ElectionQuorum(_) => Setting::ElectionQuorum(first.election_quorum),
        Setting::Placement(_) => Setting::Placement(records.desired.mode.unwrap_or_default()),
    };
    Err(Mismatch::Setting { stated, cluster })
}

/// Reads the records in a new session, and checks the node against them. Returns the records if it
/// may join.
pub(super) async fn check(
    session: &dyn Session,
    config: &NodeConfig,
    disk: &Disk,
    stored: &StoredRecords,
) -> Result<Result<Records, Mismatch>, CoordinationError> {
    let known = stored.known();
    let ((_, mut records), is_outdated) =
        futures::try_join!(read_records(session), registry::is_outdated(session))?;

    // The server that answered may only lag behind the others, so read again after it has caught
    // up.
    if is_outdated || records.are_behind(&known.records) {
        registry::catch_up(session).await?;
        (_, records) = read_records(session).await?;
        if registry::is_outdated(session).await? || records.are_behind(&known.records) {
            registry::mark_outdated(session, config.id).await?;
            return Ok(Err(Mismatch::WentBack));
        }
    }

    if known.is_before_restore(&records) {
        let has_run_since = |end| disk.found_end.is_none() || disk.first_end > end;
        match records.desired.restored_logs.get(&config.id) {
            None => return Ok(Err(Mismatch::NotRestored)),
            Some(end) if has_run_since(*end) => {
                registry::mark_outdated(session, config.id).await?;
                return Ok(Err(Mismatch::OutdatedDescription));
            }
            Some(_) => {}
        }
    }

    let member = records
        .shards
        .values()
        .find(|revised| revised.record.has_member(config.id))
        .map(|revised| revised.record.shard);
    if let Some((dir, member)) = known.home.zip(member).filter(|(dir, member)| dir != member) {
        return Ok(Err(Mismatch::OtherShard { dir, member }));
    }

    Ok(check_settings(&config.cluster, &records).map(|()| records))
}
