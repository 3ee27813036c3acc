//! The description of a stopped node's directory: the few kilobytes that are needed to restore the
//! records (R32). It contains no keys or values.

use std::sync::Arc;

use kv_core::migration::SlotTable;
use kv_core::{Epoch, LogEpochs, NodeId, Offset, Version, follows};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::coordination::registry::DiskRecord;
use crate::data_dir::{self, DataDirError};
use crate::engine::{EngineConfig, EngineKind};
use crate::error::NodeError;
use crate::fs::FileSystem;
use crate::stored_records::Known;
use crate::wal::inspection::{Inspection, inspect};
use crate::{integrity, store};

/// Description of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Description {
    pub node: NodeId,
    /// `None` if the node has never joined a cluster.
    pub(super) cluster: Option<u64>,
    pub(super) disk: DiskRecord,
    pub(super) promised: Epoch,
    #[serde(serialize_with = "serialize_runs", deserialize_with = "deserialize_runs")]
    pub(super) log: LogEpochs,
    /// The states of the slots by the whole log.
    pub(super) slots: SlotTable,
    pub(super) known: Known,
}

impl Description {
    /// Describes the directory of a stopped node, which has one of these engines. `seed` gives an
    /// id to a disk that has none.
    ///
    /// # Errors
    /// Fails if the node is running or its directory cannot be read.
    pub async fn of(
        directory: &Arc<dyn FileSystem>,
        engines: &[EngineKind],
        seed: u64,
    ) -> Result<Self, NodeError> {
        let files = directory.as_ref();
        let (_lock, node) = data_dir::claim_as_owner(files).await?;
        let identity = data_dir::disk(files, seed).await?;
        let log = inspect(files, &mut |_, _, _| {})?;
        let known = Known::read(files).map_err(DataDirError::Io)?;

        // A node stores records once it is registered. Before that, it has not compared its disk
        // with the one that it had (R40).
        let is_unchecked = known == Known::default();
        let (log_names, slots) = replay(directory, engines, &log)?;

        Ok(Self {
            node,
            cluster: data_dir::cluster(files)?,
            disk: DiskRecord {
                disk: identity.id,
                end: log.found_end,
                is_repairing: log.suspect.is_some() || log.damaged.is_some() || is_unchecked,
                losses: identity.losses,
                shard: known.home.map(|shard| shard.0),
            },
            promised: log.promised,
            log: log_names,
            slots,
            known,
        })
    }
}

/// The versions of the entries and the states of the slots, by the engine and the whole log.
fn replay(
    directory: &Arc<dyn FileSystem>,
    engines: &[EngineKind],
    log: &Inspection,
) -> Result<(LogEpochs, SlotTable), NodeError> {
    let position = match integrity::check(directory.as_ref(), engines)? {
        Some(generation) => store::inspect(directory, generation, EngineConfig::default())?.0,
        None => store::Position::default(), // The node has never applied an entry.
    };
    let applied = position.names.end();
    let mut slots = position.slots;

    // After a crash during the installation of a snapshot, the engine is ahead of the log.
    if !log.names.holds(applied) {
        return Ok((position.names, slots));
    }

    for (version, entry) in log.slots.iter().filter(|(version, _)| version.offset > applied.offset)
    {
        slots.apply(version.epoch, entry);
    }
    Ok((log.names.clone(), slots))
}

fn serialize_runs<S: Serializer>(log: &LogEpochs, to: S) -> Result<S::Ok, S::Error> {
    log.runs().serialize(to)
}

fn deserialize_runs<'de, D: Deserializer<'de>>(from: D) -> Result<LogEpochs, D::Error> {
    let runs: Vec<(Epoch, Offset, Offset)> = Deserialize::deserialize(from)?;
    let mut end = Version::ZERO;
    for &(epoch, first, last) in &runs {
        if !follows(end, Version::new(epoch, first)) || last < first {
            return Err(serde::de::Error::custom("the entries of the log are not in order"));
        }
        end = Version::new(epoch, last);
    }
    Ok(LogEpochs::from_runs(&runs))
}
