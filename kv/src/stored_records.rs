//! The newest records that a node has seen, in the file `records` of its data directory.
//!
//! With them the node notices a coordination service that went back in time (R34), and an operator
//! can restore one that has lost its data (R32). Most changes are stored in the background. These
//! are stored first, so that a restore knows of them:
//! - other voters, quorums, slots or migrations of the node's own shard, before the replica gets
//!   them;
//! - whatever an operator is told.

use std::io;
use std::sync::Arc;

use kv_core::{ShardId, ShardRecord};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::coordination::records::{Records, Revised, decode_shard, encode};
use crate::fs::{FileSystem, files};

const FILE: &str = "records";
/// The file in which earlier versions of the program stored the record of the node's own shard.
const EARLIER_FILE: &str = "shard";

/// The cluster records that a node has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Known {
    /// The shard to which the directory belongs.
    pub home: Option<ShardId>,
    pub records: Records,
}

impl Known {
    /// Reads what a directory has stored.
    ///
    /// # Errors
    /// If the file cannot be read, or is damaged.
    pub fn read(file_system: &dyn FileSystem) -> io::Result<Self> {
        if let Some(bytes) = files::read(file_system, FILE)? {
            return serde_json::from_slice(&bytes).map_err(|error| {
                let dir = file_system.describe();
                io::Error::other(format!(
                    "the file `{FILE}` in {dir} is unreadable: {error}; run the version that wrote it, or, if the \
                     coordination service has all its data, remove the file"
                ))
            });
        }

        let mut known = Self::default();
        let earlier = files::read(file_system, EARLIER_FILE)?;
        if let Some(record) = earlier.and_then(|bytes| decode_shard(&bytes).ok()) {
            known.home = Some(record.shard);
            known.records.merge_shard(&Revised { revision: 0, record });
        }
        Ok(known)
    }

    /// Whether the directory belongs to a shard, and was last used before these records were
    /// restored.
    #[must_use]
    pub fn is_before_restore(&self, records: &Records) -> bool {
        self.home.is_some() && self.records.desired.generation < records.desired.generation
    }

    /// The record of the shard to which the directory belongs.
    #[must_use]
    pub fn own(&self) -> Option<&ShardRecord> {
        Some(&self.records.shards.get(&self.home?)?.record)
    }
}

/// The file of a running node.
pub struct StoredRecords {
    file_system: Arc<dyn FileSystem>,
    state: Mutex<State>,
    /// Held while the file is written.
    writing: tokio::sync::Mutex<()>,
}

struct State {
    newest: Known,
    durable: Known,
    /// Whether a write has failed. The disk may then hold anything, whatever later writes report.
    has_failed: bool,
}

impl StoredRecords {
    /// Reads the file of a locked directory.
    ///
    /// # Errors
    /// As [`Known::read`].
    pub fn open(file_system: Arc<dyn FileSystem>) -> io::Result<Arc<Self>> {
        let known = Known::read(file_system.as_ref())?;
        let state = Mutex::new(State { newest: known.clone(), durable: known, has_failed: false });
        Ok(Arc::new(Self { file_system, state, writing: tokio::sync::Mutex::default() }))
    }

    /// All records that the node has seen, whether stored or not.
    #[must_use]
    pub fn known(&self) -> Known {
        self.state.lock().newest.clone()
    }

    /// Notes records that were read. They are stored by the next [`Self::store`].
    pub fn note(&self, records: &Records) {
        self.state.lock().newest.records.merge(records);
    }

    /// Notes a record of the node's own shard, and stores it if the replica must not get it before
    /// that.
    pub async fn note_own(&self, own: &Revised) -> io::Result<()> {
        let shape = |record: &ShardRecord| {
            (record.membership(), record.slots.clone(), record.migrations.clone())
        };
        let is_stored = {
            let mut state = self.state.lock();
            state.newest.home = Some(own.record.shard);
            state.newest.records.merge_shard(own);
            state.durable.own().map(shape) == state.newest.own().map(shape)
        };
        if is_stored { Ok(()) } else { self.store().await }
    }

    /// Whether something was noted and is not durable yet.
    #[must_use]
    pub fn has_changes(&self) -> bool {
        let state = self.state.lock();
        state.newest != state.durable
    }

    /// Makes everything durable that was noted.
    ///
    /// # Errors
    /// If this write or an earlier one has failed. So the agent, which stops the node then, learns
    /// of a failure that another caller saw.
    pub async fn store(&self) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        if self.state.lock().has_failed {
            return Err(io::Error::other(format!("an earlier write of the file `{FILE}` failed")));
        }

        if self.has_changes() {
            let known = self.known();
            self.write(&known).await.inspect_err(|_| self.state.lock().has_failed = true)?;
            self.state.lock().durable = known;
        }
        Ok(())
    }

    async fn write(&self, known: &Known) -> io::Result<()> {
        let bytes = encode(known);
        files::replace(&*self.file_system, FILE, |file| file.write_at(0, &bytes)).await?;
        self.file_system.sync_names().await
    }
}
