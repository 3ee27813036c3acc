//! Conditional writes (R37): the driver gives the replica the data that it compares with.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::limits::BATCH_BYTES_MAX;
use kv_core::{Entry, Etag, Input, Operation, RequestId, Version, Versioned};

use super::Driver;
use crate::error::NodeError;
use crate::store::StoredValue;

impl Driver {
    /// Proposes a batch of writes, of which some may have conditions.
    pub(super) fn propose(&mut self, writes: Vec<(RequestId, Operation)>) -> Result<(), NodeError> {
        let condition = |request: &RequestId| self.waiting.get(request)?.condition();
        let conditional = writes.iter().filter(|(request, _)| condition(request).is_some());
        let keys: BTreeSet<&Bytes> = conditional.filter_map(|(_, write)| write.key()).collect();
        if keys.is_empty() {
            return self.step(Input::Write(writes));
        }
        let uncommitted = self.uncommitted(&keys)?;
        let writes = writes.into_iter().map(|(id, write)| (id, write, condition(&id).cloned()));
        let stored = |key: &Bytes| self.store.get(key).map(|found| self.versioned(found));
        let inputs =
            self.replica.compare(self.cluster_id(), writes.collect(), &uncommitted, stored)?;
        self.follow_ups.push_back(Input::Lease(self.lease_holds()));
        inputs.into_iter().try_for_each(|input| self.step(input))
    }

    /// The writes of some keys in the uncommitted end of a serving writer's log.
    fn uncommitted(&self, keys: &BTreeSet<&Bytes>) -> Result<Vec<Entry>, NodeError> {
        let (mut read, end) = (self.replica.committed(), self.replica.log().end().offset);
        let mut found = Vec::new();
        while read < end && self.replica.writer_of().is_some() {
            let entries = self.log.read(read.next(), end, BATCH_BYTES_MAX)?;
            read = entries.last().expect("the log has every uncommitted entry").version.offset;
            let is_wanted = |it: &Entry| it.operation.key().is_some_and(|key| keys.contains(key));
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

    pub(super) fn versioned(&self, found: Option<StoredValue>) -> Option<Versioned> {
        found.and_then(|found| Some((self.etag(found.version), found.value?)))
    }
}
