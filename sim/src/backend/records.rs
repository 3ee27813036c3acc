//! The fault `lost_records`: the coordination service loses its data, and the code behind `kv admin
//! describe` and `kv admin restore-records` restores it.

use kv::coordination::snapshot::read_records;
use kv::coordination::{CoordinationError, registry};
use kv::data_dir::DataDirError;
use kv::error::NodeError;
use kv::operator::describe::Description;
use kv::operator::restore::{Lost, RestoreError, restore_records};
use kv::stored_records::Known;
use kv::wal::WalError;
use kv_core::{NodeId, ShardId};

use super::SimCluster;
use crate::system::engines;

/// Step of the fault `lost_records`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordsStep {
    /// Makes a backup of the coordination service.
    BackUp,
    /// Replaces the data of the service by the backup, or by nothing if there is none. Running
    /// nodes must have seen its present data.
    Lose,
    /// Checks that the nodes have stopped themselves if any of them has seen newer records.
    AwaitNotice,
    /// Restores the records from the directories of all nodes, which are down.
    Restore,
}

/// Why a [`RecordsStep`] has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum RecordsError {
    #[error("{0} has not seen the current records")]
    NotSeen(NodeId),
    #[error("{0} is still running, although the records were reset to an older state")]
    NotNoticed(NodeId),
    #[error(transparent)]
    Coordination(#[from] CoordinationError),
    #[error(transparent)]
    Describe(#[from] NodeError),
    #[error(transparent)]
    Restore(#[from] RestoreError),
}

impl SimCluster {
    pub(super) async fn take_records_step(
        &self,
        fault: usize,
        step: RecordsStep,
        only: Option<&str>,
    ) -> Result<(), RecordsError> {
        match step {
            RecordsStep::BackUp => {
                self.backups.lock().await.insert(fault, self.coordination.backup());
                Ok(())
            }
            RecordsStep::Lose => {
                self.check_seen().await?;
                let backups = self.backups.lock().await;
                match only {
                    Some(path) => drop(self.coordination.tamper(path, backups.get(&fault))),
                    None => self.coordination.lose_data(backups.get(&fault)),
                }
                Ok(())
            }
            RecordsStep::AwaitNotice => self.check_noticed().await,
            RecordsStep::Restore => self.restore().await,
        }
    }

    /// R34: checks that every running node has seen the current records. Otherwise it could not
    /// detect older ones.
    async fn check_seen(&self) -> Result<(), RecordsError> {
        let (_, records) = read_records(&self.coordination.operator()).await?;

        let cluster = self.cluster.lock().await;
        let has_seen = |node: &NodeId| {
            let known = cluster.disk(*node).and_then(|disk| Known::read(&*disk.mount()).ok());
            known.is_some_and(|known| !known.records.are_behind(&records))
        };

        match cluster.nodes().into_iter().find(|node| cluster.is_alive(*node) && !has_seen(node)) {
            Some(node) => Err(RecordsError::NotSeen(node)),
            None => Ok(()),
        }
    }

    /// Checks that no node is running if the record of a shard is older than one that was seen.
    async fn check_noticed(&self) -> Result<(), RecordsError> {
        let (_, records) = read_records(&self.coordination.operator()).await?;
        let is_older = |shard: ShardId| {
            let present =
                records.shards.get(&shard).map(|shard| (shard.record.epoch, Some(shard.revision)));
            let seen = self.recorder.configuration(shard).map(|published| published.order());
            present < seen && !records.desired.is_removed(shard)
        };
        let went_back = (0..self.config.nodes).map(ShardId).any(is_older);

        let cluster = self.cluster.lock().await;
        match cluster.nodes().into_iter().find(|node| went_back && cluster.is_alive(*node)) {
            Some(node) => Err(RecordsError::NotNoticed(node)),
            None => Ok(()),
        }
    }

    async fn restore(&self) -> Result<(), RecordsError> {
        self.coordination.end_sessions();

        let cluster = self.cluster.lock().await;
        let disks: Vec<_> = cluster
            .nodes()
            .into_iter()
            .filter_map(|node| Some(cluster.disk(node)?.mount()))
            .collect();
        drop(cluster);

        let mut descriptions = Vec::new();
        let mut lost = Lost::Nodes([].into());
        for (seed, disk) in (0..).zip(disks) {
            match Description::of(&disk, engines::known(), seed).await {
                Ok(description) => descriptions.push(description),
                // The disk was replaced by an empty one.
                Err(
                    NodeError::DataDir(DataDirError::NoNode { .. })
                    | NodeError::Wal(WalError::NoLog { .. }),
                ) => lost = Lost::Others,
                Err(error) => return Err(error.into()),
            }
        }

        let operator = self.coordination.operator();
        let is_dry_run = false;
        let restored = restore_records(&operator, &descriptions, &lost, is_dry_run).await?;

        // A voter without a disk record will repair its disk. Tell the checks that it has a reason.
        let cluster = self.cluster.lock().await;
        for node in restored.shards.into_iter().flat_map(|shard| shard.voters) {
            let is_trusted = self.coordination.peek(&registry::disk_path(node)).is_some();
            if let Some(disk) = cluster.disk(node).filter(|_| !is_trusted) {
                disk.distrust();
            }
        }
        Ok(())
    }
}
