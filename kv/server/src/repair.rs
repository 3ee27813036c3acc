//! Repair of a directory whose log or engine is damaged, with a copy of a peer's data.
//!
//! The peer's snapshot becomes the directory's engine, and the log starts again at the snapshot's
//! end. The node had promised and acknowledged more than it knows now, so it starts in repair. It
//! takes part in no election until the shard's writer has sent it all entries that it may have lost
//! (`kv_core`, `replica/catch_up.rs`). The damaged files are kept.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use kv::client::Client;
use kv::credentials::{Credentials, cluster_name, for_cluster};
use kv::data_dir::{self, DataDirError};
use kv::engine::{self, EngineKind};
use kv::error::ClientError;
use kv::fs::FileSystem;
use kv::store::{self, Generation, Reserve, StoreConfig, StoreError, snapshot};
use kv::wal;
use kv::wire::proto::{self, peer_client::PeerClient};
use kv::wire::{self, MESSAGE_BYTES_MAX};
use kv_core::placement::names;
use kv_core::{NodeId, ShardId, Version};

/// File for the snapshot until it is loaded.
const FETCHED: &str = "snapshot-repair.part";
/// Prefix of the directory in which damaged files are kept.
const ASIDE: &str = "damaged-";

/// Result of a repair.
#[derive(Clone, Debug)]
pub struct RepairReport {
    /// Node to which the directory belongs.
    pub node: NodeId,
    pub shard: ShardId,
    /// The last entry that was taken from the peer.
    pub at: Version,
    /// The size of the snapshot in bytes.
    pub bytes: u64,
    /// The damaged files that were kept.
    pub aside: Vec<String>,
}

/// The peer that sends its data, and how to connect to it.
#[derive(Clone, Debug)]
pub struct Source {
    /// Its address, `HOST:PORT`.
    pub address: String,
    /// Timeout for its status report, and for connecting to it.
    pub timeout: Duration,
    /// Credentials of a member of the cluster.
    pub access: Credentials,
}

/// Replaces the engine and the log of a directory by a copy of a peer's data. An empty directory is
/// assigned to the node `new_node`. The copy gets the engine `kind`, or else the present one, which
/// is one of `known`.
///
/// # Errors
/// If the repair is impossible or fails. The directory is then still damaged, but may have got the
/// id of its node.
pub async fn repair(
    file_system: &Arc<dyn FileSystem>,
    peer: &Source,
    new_node: Option<NodeId>,
    kind: Option<EngineKind>,
    known: &[EngineKind],
    config: engine::EngineConfig,
) -> anyhow::Result<RepairReport> {
    let (lock, node) = match (data_dir::claim_as_owner(file_system.as_ref()).await, new_node) {
        (Err(DataDirError::NoNode { .. }), Some(node)) => {
            (data_dir::lock_dir(file_system.as_ref(), node).await?, node)
        }
        (locked, _) => locked?,
    };

    let new = new_generation(file_system.as_ref(), kind, known)?;
    let (cluster, shard) =
        shard_to_copy(peer, node, data_dir::cluster(file_system.as_ref())?).await?;
    let reserve = StoreConfig::default().reserve(file_system.disk_space());
    let fetched = fetch(file_system, peer, cluster, reserve)
        .await
        .inspect_err(|_| discard_fetched(file_system))?;

    let mut old = store::engine_files(file_system.as_ref())?;
    old.retain(|file| !file.starts_with(&new.name()));
    let position = snapshot::load(file_system, &fetched, new, config, reserve)
        .map(|loaded| loaded.position)
        .inspect_err(|_| discard_fetched(file_system))?;

    if let Some(cluster) = cluster {
        // An empty directory must not bring this data into another cluster.
        data_dir::join(file_system.as_ref(), cluster).await?;
    }

    let aside = unused_aside_dir(file_system.as_ref())?;

    // The log is still damaged until it is restarted in repair, so no node starts on the directory
    // meanwhile.
    store::make_current_generation(file_system, new).await?;
    let mut kept = wal::repair::start_over(file_system.as_ref(), &position.names, &aside).await?;
    for file in old {
        let to = format!("{aside}/{file}");
        file_system.rename(&file, &to).context("cannot move the old engine aside")?;
        kept.push(to);
    }

    file_system.remove(FETCHED).context("cannot remove the loaded snapshot")?;
    file_system.sync_names().await.context("cannot sync the directory")?;
    drop(lock);
    Ok(RepairReport { node, shard, at: fetched.at, bytes: fetched.bytes, aside: kept })
}

/// The generation for the copy, with the engine `kind` or else the present one.
fn new_generation(
    file_system: &dyn FileSystem,
    kind: Option<EngineKind>,
    known: &[EngineKind],
) -> Result<Generation, StoreError> {
    match (store::current_generation(file_system, known), kind) {
        (Ok(Some(old)), _) => Ok(old.next(kind.unwrap_or(old.kind))),
        // It is unknown which engine is current. The repair also restores that.
        (Ok(None) | Err(StoreError::Pointer { .. }), _) => {
            store::fresh_generation(file_system, kind.unwrap_or_default())
        }
        // The directory may be intact, and belong to another program.
        (Err(StoreError::UnknownEngine { .. }), Some(kind)) => {
            store::fresh_generation(file_system, kind)
        }
        (Err(error), _) => Err(error),
    }
}

/// The name of a new directory for the damaged files.
fn unused_aside_dir(file_system: &dyn FileSystem) -> anyhow::Result<String> {
    let taken = file_system.list("").context("cannot list the directory")?;
    let unused =
        (1_u64..).map(|number| format!("{ASIDE}{number}")).find(|name| !taken.contains(name));
    Ok(unused.unwrap_or_else(|| ASIDE.to_owned()))
}

/// Frees the space of a snapshot after an error. A failed removal must not hide that error.
fn discard_fetched(file_system: &Arc<dyn FileSystem>) {
    let _ = file_system.remove(FETCHED);
}

/// Checks that the peer can repair a node of the cluster `own`. Returns its cluster and its shard.
async fn shard_to_copy(
    peer: &Source,
    node: NodeId,
    own: Option<u64>,
) -> anyhow::Result<(Option<u64>, ShardId)> {
    let digest = false;
    let info = Client::info(&peer.address, peer.timeout, digest, &peer.access).await?;
    let status = info.status.ok_or_else(|| unreachable(peer))?;
    let peer = &peer.address;

    if let Some((own, other)) = own.zip(info.cluster.id) {
        ensure!(
            own == other,
            "{peer} belongs to cluster {}, but the directory to {}; use a member of its own shard",
            cluster_name(other),
            cluster_name(own)
        );
    }
    ensure!(
        status.node != node,
        "{peer} is the damaged node itself; use another member of its shard"
    );
    ensure!(!status.is_repairing, "{peer} is under repair itself; use another member of the shard");

    let view = status.shard.and_then(|shard| Some((shard, info.cluster.shards.get(&shard)?)));
    match view {
        Some((shard, view)) if view.voters.contains(&node) => Ok((own.or(info.cluster.id), shard)),
        view => {
            let members = view.map_or_else(BTreeSet::new, |(_, view)| view.voters.clone());
            let members = names(&members);
            bail!(
                "{node} is not a member of the shard of {peer} (members: {members}); use a member of the node's own shard"
            )
        }
    }
}

fn unreachable(peer: &Source) -> ClientError {
    ClientError::Unreachable { tried: vec![peer.address.clone()] }
}

/// Fetches the peer's snapshot into a file.
async fn fetch(
    file_system: &Arc<dyn FileSystem>,
    from: &Source,
    cluster: Option<u64>,
    reserve: Reserve,
) -> anyhow::Result<snapshot::Snapshot> {
    let peer = &from.address;
    let file = file_system.open(FETCHED).context("cannot open a file for the snapshot")?;
    file.set_len(0).context("cannot clear the file for the snapshot")?;

    let endpoint = from.access.endpoint(peer).map_err(|_| unreachable(from))?;
    let channel =
        endpoint.connect_timeout(from.timeout).connect().await.map_err(|_| unreachable(from))?;
    let mut client = PeerClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);

    let broken = |status: tonic::Status| {
        let why = status.message();
        anyhow!("the transfer of the snapshot from {peer} failed ({why}); run the command again")
    };
    let request = for_cluster(from.access.request(proto::FetchSnapshotRequest {}), cluster);
    let mut chunks = client.fetch_snapshot(request).await.map_err(broken)?.into_inner();

    let mut received = 0;
    let mut at = None;
    // The first chunk may take as long as the peer needs to write the snapshot.
    while let Some(chunk) = chunks.message().await.map_err(broken)? {
        let chunk = wire::chunk_from_proto(chunk)
            .with_context(|| format!("{peer} sent an invalid message; check its version"))?;
        let is_next = chunk.position == received && at.is_none_or(|at| at == chunk.at);
        ensure!(
            is_next && crc32fast::hash(&chunk.bytes) == chunk.crc,
            "{peer} sent a damaged snapshot chunk; run the command again"
        );

        reserve.check(file_system.as_ref(), chunk.bytes.len() as u64)?;
        file.write_at(received, &chunk.bytes).context("cannot write the snapshot")?;
        at = Some(chunk.at);
        received += chunk.bytes.len() as u64;
    }

    file.sync().await.context("cannot sync the snapshot")?;
    let at = at.with_context(|| format!("{peer} sent no snapshot; run the command again"))?;
    Ok(snapshot::Snapshot { at, name: FETCHED.to_owned(), bytes: received })
}
