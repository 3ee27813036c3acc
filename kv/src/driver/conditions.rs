//! Conditional writes (R37): the driver gives the replica the data that it compares with.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_core::limits::BATCH_BYTES_MAX;
use kv_core::{Condition, Entry, Etag, Input, Level, Operation, RequestId, Version, Versioned};

use super::Driver;
use crate::error::NodeError;
use crate::store::StoredValue;

/// The rows of some keys in the store.
type Rows = BTreeMap<Bytes, Option<StoredValue>>;

impl Driver {
    /// Proposes a batch of writes, of which some may have conditions.
    pub(super) fn propose(
        &mut self,
        mut writes: Vec<(RequestId, Operation)>,
    ) -> Result<(), NodeError> {
        let rows = self.rows_to_compare(&mut writes);
        if rows.is_empty() {
            return self.step(Input::Write(writes));
        }

        // The last write of a key is in this batch, in the uncommitted entries, or in the store.
        let uncommitted = self.uncommitted(&rows.keys().collect())?;
        let reads = self.take_written(&mut writes, &uncommitted, &rows);
        let condition = |request: &RequestId| self.waiting.get(request)?.condition();
        let writes = writes
            .into_iter()
            .map(|(request, write)| (request, write, condition(&request).cloned()))
            .collect();
        let stored = |key: &Bytes| Ok::<_, !>(self.versioned(rows[key].clone()));
        let Ok(inputs) = self.replica.compare(self.cluster_id(), writes, &uncommitted, stored);

        // A failed condition becomes a read, so the replica must know whether the lease holds.
        self.follow_ups.push_back(Input::Lease(self.lease_holds()));
        inputs.into_iter().chain(reads).try_for_each(|input| self.step(input))
    }

    /// The stored rows of the keys that have conditions. A write whose row must be fetched first
    /// leaves the batch.
    fn rows_to_compare(&mut self, writes: &mut Vec<(RequestId, Operation)>) -> Rows {
        let mut rows = Rows::new();
        writes.retain(|(request, _)| {
            let waiting = self.waiting.get(request).filter(|waiting| waiting.needs_row());
            let Some(waiting) = waiting else { return true };

            // Any other node refuses the write, whatever the row is.
            let row = waiting.row(&self.store);
            if row.is_none() && self.replica.role_of().is_some() {
                self.fetch_row(*request);
                return false;
            }
            rows.insert(waiting.key(), row.flatten());
            true
        });
        rows
    }

    /// Removes the writes on the condition `Unwritten` whose keys were written or deleted. Returns
    /// the reads that they become, like any write whose condition does not hold.
    fn take_written(
        &self,
        writes: &mut Vec<(RequestId, Operation)>,
        uncommitted: &[Entry],
        rows: &Rows,
    ) -> Vec<Input> {
        let mut reads = Vec::new();
        for (request, write) in std::mem::take(writes) {
            let condition = self.waiting.get(&request).and_then(|waiting| waiting.condition());
            if let (Some(Condition::Unwritten), Some(key)) = (condition, write.key()) {
                let in_log = uncommitted.iter().map(|entry| &entry.operation);
                let in_batch = writes.iter().map(|(_, earlier)| earlier);
                let is_pending = in_log.chain(in_batch).any(|earlier| earlier.key() == Some(key));
                if is_pending || rows[key].is_some() {
                    reads.push(Input::Read { request, level: Level::Lease, token: None });
                    continue;
                }
            }

            writes.push((request, write));
        }
        reads
    }

    /// The writes of some keys in the uncommitted end of a serving writer's log.
    fn uncommitted(&self, keys: &BTreeSet<&Bytes>) -> Result<Vec<Entry>, NodeError> {
        let is_wanted = |entry: &Entry| entry.operation.key().is_some_and(|key| keys.contains(key));
        let end = self.replica.log().end().offset;

        let mut found = Vec::new();
        let mut read_upto = self.replica.committed();
        while read_upto < end && self.replica.writer_of().is_some() {
            let entries = self.log.read(read_upto.next(), end, BATCH_BYTES_MAX)?;
            let last = entries.last().expect("the log has every uncommitted entry");
            read_upto = last.version.offset;
            found.extend(entries.into_iter().filter(is_wanted));
        }
        Ok(found)
    }

    pub(super) fn cluster_id(&self) -> u64 {
        self.cluster_id.borrow().unwrap_or_default()
    }

    pub(super) fn etag(&self, version: Version) -> Etag {
        Etag { cluster: self.cluster_id(), version }
    }

    /// The value with its etag. `None` for a missing key and for a tombstone.
    pub(super) fn versioned(&self, found: Option<StoredValue>) -> Option<Versioned> {
        found.and_then(|found| Some((self.etag(found.version), found.value?)))
    }
}
