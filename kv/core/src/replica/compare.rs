//! Conditional writes (R37). The writer evaluates the condition, and appends a plain write to the
//! log.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Replica;
use crate::step::Input;
use crate::{Condition, Entry, Etag, Level, Operation, RequestId, Version, Versioned, slot_of};

/// A client's write, which may have a condition.
pub type Write = (RequestId, Operation, Option<Condition>);

impl Replica {
    /// Evaluates the conditions of a batch of writes. Returns the inputs that the driver must pass
    /// next, in this order and before any other input.
    ///
    /// Each condition is checked against the latest write to its key: first among the earlier
    /// writes of the batch, then in `uncommitted` (the log entries above the commit offset), then
    /// in the store, which `stored` reads. If the condition holds, the write is passed on as a
    /// plain write.
    ///
    /// Otherwise the request becomes a `lease` read that waits for the entry that it saw. On the
    /// `Effect::Read`, the driver evaluates the condition again, because that entry may have been
    /// rolled back or overwritten. A client therefore only learns of committed values. A member
    /// that cannot evaluate conditions refuses the read.
    ///
    /// # Errors
    /// Returns any error from `stored`.
    pub fn compare<E>(
        &self,
        cluster: u64,
        writes: Vec<Write>,
        uncommitted: &[Entry],
        mut stored: impl FnMut(&Bytes) -> Result<Option<Versioned>, E>,
    ) -> Result<Vec<Input>, E> {
        let member = &self.member;
        let writer = self.writer().filter(|it| it.is_ready(member) && !it.is_stepping_down);
        let mut latest = Latest::new();
        for Entry { version, operation } in uncommitted {
            note(&mut latest, *version, operation);
        }
        let (mut end, mut plain, mut reads) = (member.log.end().offset, Vec::new(), Vec::new());
        for (request, operation, condition) in writes {
            let key = operation.key().expect("a client's write has a key");
            let epoch = writer.filter(|_| member.refusal(&operation).is_none()).map(|it| it.epoch);
            if let Some(condition) = condition {
                let seen = latest.get(key);
                let present = match seen {
                    Some((version, value)) => {
                        value.clone().map(|value| (Etag { cluster, version: *version }, value))
                    }
                    None => stored(key)?,
                };
                let may_write = epoch.is_some() && self.slot_state(slot_of(key)).admits_read();
                if !may_write || !condition.holds(present.as_ref()) {
                    let token = seen.map(|(version, _)| *version);
                    reads.push(Input::Read { request, level: Level::Lease, token });
                    continue;
                }
            }
            if let Some(epoch) = epoch {
                end = end.next();
                note(&mut latest, Version::new(epoch, end), &operation);
            }
            plain.push((request, operation));
        }
        Ok(std::iter::once(Input::Write(plain)).chain(reads).collect())
    }
}

/// The last write of each key that is not committed, and its value unless it is a delete.
type Latest = BTreeMap<Bytes, (Version, Option<Bytes>)>;

fn note(latest: &mut Latest, version: Version, operation: &Operation) {
    match operation {
        Operation::Set { key, value } => latest.insert(key.clone(), (version, Some(value.clone()))),
        Operation::Delete { key } => latest.insert(key.clone(), (version, None)),
        // Rows are copied only into slots that are not served yet.
        Operation::EpochStart | Operation::Slots(_) => None,
    };
}
