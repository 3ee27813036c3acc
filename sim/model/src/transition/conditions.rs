//! Compare-and-sets (R37), as the driver passes them to the replica.

use kv_core::{Condition, Etag, Input, Offset, RequestId};

use super::Transition;
use crate::ghost::{LoggedWrite, Property};
use crate::show;
use crate::wal::{Item, length, offset_of, range, set};

impl Transition<'_> {
    /// A client asks to change the key from one value to another. 0 stands for no value.
    pub fn compare_and_set(&mut self, expected: u8, value: u8) {
        let request = RequestId(value.into());
        let log = self.member.log.clone();
        let applied = self.member.applied;
        let end = offset_of(log.len()).previous();

        // The replica compares with the stored value and with the entries that are not applied yet.
        let stored = last_write(&log, applied).map(|write| {
            let version = write.item.at(write.offset).version;
            (Etag { cluster: 0, version }, text(write.item.value))
        });
        let condition =
            if expected == 0 { Condition::Absent } else { Condition::Value(text(expected)) };
        let writes = vec![(request, set(value), Some(condition))];
        let uncommitted = range(&log, applied, end);
        let stored = |_: &_| Ok::<_, !>(stored.clone());
        let Ok(inputs) = self.member.replica.compare(0, writes, &uncommitted, stored);

        // A compare-and-set whose condition fails becomes a read.
        let seen = last_write(&log, end);
        for input in inputs {
            if let Input::Read { .. } = input {
                self.ghost.begin_read(self.node, request.0);
                self.ghost.compared.extend(seen.map(|seen| (request.0, seen)));
            }
            self.input(input);
        }

        let found = seen.map_or(0, |seen| seen.item.value);
        if self.member.log.iter().any(|item| item.value == value) && found != expected {
            self.break_property(Property::Conditions, || {
                format!("the write of {value} expects {expected}, and follows {found} in the log")
            });
        }
    }

    /// Checks that the entry that a failed compare-and-set saw is committed by now, or gone.
    pub(super) fn check_seen_is_committed(&mut self, request: u64) {
        let Some(&(_, seen)) = self.ghost.compared.iter().find(|(id, _)| *id == request) else {
            return;
        };
        if seen.offset > self.member.applied && seen.is_in(&self.member.log, seen.offset) {
            self.break_property(Property::Conditions, || {
                format!(
                    "a compare-and-set is answered before {} is committed",
                    show::logged_write(&seen)
                )
            });
        }
    }
}

/// The last write of a log up to an offset.
fn last_write(log: &[Item], upto: Offset) -> Option<LoggedWrite> {
    let index = log[..length(upto)].iter().rposition(|item| item.value != 0)?;
    Some(LoggedWrite { offset: offset_of(index), item: log[index] })
}

fn text(value: u8) -> bytes::Bytes {
    value.to_string().into()
}
