//! The fault `lost_records`: the coordination service loses its data, and the code behind `kv admin
//! describe` and `kv admin restore-records` restores it.

use kv::coordination::registry;
use kv::coordination::snapshot::read_records;
use kv::data_dir::DataDirError;
use kv::error::NodeError;
use kv::operator::describe::Description;
use kv::operator::restore::{Lost, restore_records};
use kv::stored_records::Known;
use kv::wal::WalError;
use kv_core::{NodeId, ShardId};

use super::SimCluster;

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

impl SimCluster {
    pub(super) async fn take_records_step(
        &self,
        fault: usize,
        step: RecordsStep,
    ) -> Result<(), String> {
        match step {
            RecordsStep::BackUp => {
                self.backups.lock().await.insert(fault, self.coordination.backup());
                Ok(())
            }
            RecordsStep::Lose => {
                self.check_seen().await?;
                self.coordination.lose_data(self.backups.lock().await.get(&fault));
                Ok(())
            }
            RecordsStep::AwaitNotice => self.check_noticed().await,
            RecordsStep::Restore => self.restore().await,
        }
    }

    /// R34: checks that every running node has seen the current records. Otherwise it could not
    /// detect older ones.
    async fn check_seen(&self) -> Result<(), String> {
        let read = read_records(&self.coordination.operator()).await;
        let (_, records) = read.map_err(|error| error.to_string())?;
        let cluster = self.cluster.lock().await;
        let has_seen = |node: &NodeId| {
            let known = cluster.disk(*node).and_then(|disk| Known::read(&*disk.mount()).ok());
            known.is_some_and(|known| !known.records.are_behind(&records))
        };
        match cluster.nodes().into_iter().find(|node| cluster.is_alive(*node) && !has_seen(node)) {
            Some(node) => Err(format!("{node} has not seen the current records")),
            None => Ok(()),
        }
    }

    async fn check_noticed(&self) -> Result<(), String> {
        let read = read_records(&self.coordination.operator()).await;
        let (_, records) = read.map_err(|error| error.to_string())?;
        let is_older = |shard: ShardId| {
            let present = records.shards.get(&shard).map(|it| (it.record.epoch, Some(it.revision)));
            let seen = self.recorder.configuration(shard).map(|it| it.order());
            present < seen && !records.desired.is_removed(shard)
        };
        let went_back = (0..self.settings.nodes).map(ShardId).any(is_older);
        let cluster = self.cluster.lock().await;
        match cluster.nodes().into_iter().find(|node| went_back && cluster.is_alive(*node)) {
            Some(node) => Err(format!(
                "{node} is still running, although the records were reset to an older state"
            )),
            None => Ok(()),
        }
    }

    async fn restore(&self) -> Result<(), String> {
        self.coordination.end_sessions();
        let cluster = self.cluster.lock().await;
        let disks =
            cluster.nodes().into_iter().filter_map(|node| Some(cluster.disk(node)?.mount()));
        let disks: Vec<_> = disks.collect();
        drop(cluster);
        let (mut descriptions, mut lost) = (Vec::new(), Lost::Nodes([].into()));
        for (seed, disk) in (0..).zip(disks) {
            match Description::of(&disk, seed).await {
                Ok(description) => descriptions.push(description),
                // The disk was replaced by an empty one.
                Err(
                    NodeError::DataDir(DataDirError::NoNode { .. })
                    | NodeError::Wal(WalError::NoLog { .. }),
                ) => lost = Lost::Others,
                Err(error) => return Err(error.to_string()),
            }
        }
        let operator = self.coordination.operator();
        let restored = restore_records(&operator, &descriptions, &lost, false).await;
        let restored = restored.map_err(|error| error.to_string())?;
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
