//! Explanation of a conflict that a fast path found: one sentence and a few operations.

use super::actions::{BothSides, Conflict, Register};
use crate::{
    history::{Access, History, KeyId, Operation, ValueId},
    verdict::Evidence,
};

/// Explains a conflict. `history` has the operations as reads and writes.
pub(super) fn evidence(
    history: &History,
    key: KeyId,
    register: &Register,
    conflict: &Conflict,
) -> Evidence {
    let on_key = OnKey { history, key, register };
    match *conflict {
        Conflict::NeverWritten { read } | Conflict::ReadBeforeWrite { read } => {
            on_key.unwritten_value(read)
        }
        Conflict::Stale { source, over, read } => on_key.stale_read(source, over, read),
        Conflict::BothSides(conflict) => on_key.both_sides(conflict),
    }
}

/// A register, and the operations that its actions stand for.
struct OnKey<'h> {
    history: &'h History,
    key: KeyId,
    register: &'h Register,
}

impl OnKey<'_> {
    fn unwritten_value(&self, read: u32) -> Evidence {
        let read = self.operation(read);
        let seen = self.history.observation(read);

        // An attempt that began in time must have failed, or it would explain the read.
        if let Some(failed) =
            self.attempts(read.value).rfind(|write| write.invoked < read.completed)
        {
            let why = format!("{seen}, but every earlier write of that value had failed");
            self.history.evidence(why, [failed, read])
        } else if let Some(write) = self.attempts(read.value).next() {
            let why = format!("{seen} before the write of that value began");
            self.history.evidence(why, [read, write])
        } else if read.register_value().is_null() {
            self.history.evidence(format!("{seen}, but no client deleted it"), [read])
        } else {
            self.history.evidence(format!("{seen}, which no client wrote"), [read])
        }
    }

    fn stale_read(&self, source: Option<u32>, over: u32, read: u32) -> Evidence {
        let source = source.map(|source| self.operation(source));
        let over = self.operation(over);
        let read = self.operation(read);

        let seen = self.history.observation(read);
        let write = over.source_text();
        let why = format!("{seen}, although it began after the {write} had taken effect");
        self.history.evidence(why, source.into_iter().chain([over, read]))
    }

    fn both_sides(&self, conflict: BothSides) -> Evidence {
        let before = conflict.before.map(|before| self.operation(before));
        let after = self.operation(conflict.after);
        let mut begun = self.operation(conflict.begun);
        let mut ended = self.operation(conflict.ended);

        // If one operation lies between by itself, the proof does not need the other.
        let lies_between = |inner: &&Operation| {
            before.is_none_or(|before| before.precedes(inner)) && inner.precedes(after)
        };
        let between = [ended, begun].into_iter().filter(lies_between);
        if let Some(alone) = between.max_by_key(|inner| inner.is_write()) {
            begun = alone;
            ended = alone;
        }

        // All of these may be reads, so add the writes that their values came from.
        let mut proof: Vec<&Operation> = before.into_iter().chain([begun, ended, after]).collect();
        for value in [after.value, begun.value] {
            if !proof.iter().any(|shown| shown.is_write() && shown.value == value) {
                proof.extend(self.attempts(value).find(|write| !write.is_failed()));
            }
        }

        let why = format!(
            "{} had {} both before and after it had {}, but no operation can have changed it back",
            self.history.key_name(self.key),
            after.value_text(),
            begun.value_text(),
        );
        self.history.evidence(why, proof)
    }

    /// The operation that the action with this index stands for.
    fn operation(&self, index: u32) -> &Operation {
        let action = self.register.action(index);

        // The read and the write of a compare-and-set have the same invocation.
        self.history
            .on_key(self.key)
            .find(|found| found.invoked == action.invoked && found.is_write() == action.is_write)
            .expect("an action of the register is an operation on its key")
    }

    /// All attempts to write a value, failed ones included.
    fn attempts(&self, value: ValueId) -> impl DoubleEndedIterator<Item = &Operation> {
        self.history
            .on_key(self.key)
            .filter(|operation| operation.is_write() || operation.access == Access::FailedCas)
            .filter(move |write| write.value == value)
    }
}
