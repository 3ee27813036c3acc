//! Conditional writes (R37). The writer compares, and the log gets a plain write.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Replica;
use crate::step::Input;
use crate::{Condition, Entry, Etag, Level, Operation, RequestId, Version, Versioned, slot_of};

/// A client's write, which may have a condition.
pub type Write = (RequestId, Operation, Option<Condition>);

impl Replica {
    /// Decides the conditions of a batch of writes. Returns the inputs that the driver must pass
    /// next, in this order and before any other.
    ///
    /// Each condition is compared with the last write of its key: in the batch before it, else in
    /// `uncommitted`, the entries of the log above the commit offset, else in the store, which
    /// `stored` reads. If it holds, the write is passed on as a plain one.
    ///
    /// Any other request becomes a `lease` read that waits for the entry that it saw. At its
    /// `Effect::Read` the driver compares again, since that entry may have been rolled back or
    /// overwritten. So a client is told only of a committed value. A member that cannot compare
    /// refuses the read.
    ///
    /// # Errors
    /// Those of `stored`.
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
