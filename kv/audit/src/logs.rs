//! An epoch has one writer, all members commit one log, and committed entries stay (R1, R5, R6).

use std::collections::BTreeMap;

use kv_core::{Effect, Entry, Epoch, Event, LogEpochs, NodeId, Offset, Operation, Version};

use crate::{Checked, Incarnation, Step, require};

/// The writers and the committed log of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Logs {
    writers: BTreeMap<Epoch, Incarnation>,
    /// The committed log: the version at each offset, and the hash of the log up to it.
    committed: BTreeMap<Offset, (Version, u64)>,
    /// The last offset that each process has committed.
    reached: BTreeMap<Incarnation, Offset>,
}

impl Logs {
    pub(crate) fn on_effect(&mut self, step: &Step<'_>, effect: &Effect) -> Checked {
        let process = step.process;
        match *effect {
            Effect::Emit(Event::Promoted(epoch) | Event::RolledBack { epoch, .. }) => {
                self.promoted(epoch, process)?;
                self.check_complete(epoch, process, step.replica.log())?;
            }
            Effect::Emit(Event::Truncated { after }) => self.truncated(process, after)?,
            Effect::Emit(Event::CommitConflict { offset, from }) => require!(
                5,
                false,
                "{from} sends {process} another entry for {offset}, which is committed"
            ),
            _ => {}
        }
        Ok(())
    }

    /// A process becomes the writer of an epoch, by an election or by a rollback.
    ///
    /// # Errors
    /// If the epoch has another writer.
    pub fn promoted(&mut self, epoch: Epoch, process: Incarnation) -> Checked {
        let first = *self.writers.entry(epoch).or_insert(process);
        require!(1, first == process, "{epoch} has two writers: {first} and {process}");
        Ok(())
    }

    /// Checks the log of a process that was [`promoted`](Self::promoted).
    ///
    /// # Errors
    /// If the log lacks a committed entry. A process that learns late of an old role may lack
    /// entries that newer epochs have committed: it is fenced.
    pub fn check_complete(&self, epoch: Epoch, writer: Incarnation, log: &LogEpochs) -> Checked {
        if self.writers.keys().next_back() != Some(&epoch) {
            return Ok(());
        }
        for version in self.committed_log() {
            require!(
                5,
                log.holds(version),
                "{writer} became the writer without {version}, which is committed"
            );
        }
        Ok(())
    }

    /// A process has committed an entry. `chain` is the [`chain`] of the log up to it.
    ///
    /// # Errors
    /// If another entry, or the same one after another history, is committed at that offset.
    pub fn committed(&mut self, process: Incarnation, version: Version, chain: u64) -> Checked {
        let reached = self.reached.entry(process).or_default();
        *reached = version.offset.max(*reached);
        let (first, first_chain) =
            *self.committed.entry(version.offset).or_insert((version, chain));
        require!(
            6,
            (first, first_chain) == (version, chain),
            "{first} is committed, and so is {version}, elsewhere"
        );
        Ok(())
    }

    /// A process removes all entries above `after` from its log.
    ///
    /// # Errors
    /// If the process had committed one of them.
    pub fn truncated(&self, process: Incarnation, after: Offset) -> Checked {
        let committed = self.reached.get(&process).copied().unwrap_or_default();
        require!(
            5,
            after >= committed,
            "{process} had committed up to {committed} and removed all above {after}"
        );
        Ok(())
    }

    /// A process has ended: forgets what only this process could contradict.
    pub fn ended(&mut self, process: Incarnation) {
        self.reached.remove(&process);
    }

    /// The same observations after a renaming of the nodes.
    #[must_use]
    pub fn renamed(&self, node: &dyn Fn(NodeId) -> NodeId) -> Self {
        let process = |it: &Incarnation| Incarnation { node: node(it.node), ..*it };
        Self {
            writers: self.writers.iter().map(|(epoch, it)| (*epoch, process(it))).collect(),
            committed: self.committed.clone(),
            reached: self.reached.iter().map(|(it, offset)| (process(it), *offset)).collect(),
        }
    }

    /// The entries that any member has committed, by offset.
    pub fn committed_log(&self) -> impl Iterator<Item = Version> + '_ {
        self.committed.values().map(|(version, _)| *version)
    }
}

/// The hash of a log up to an entry, computed from the hash up to the previous entry (zero before
/// the first). FNV-1a, 64 bits: it distinguishes logs that were not forged, and is the same on
/// every machine.
#[must_use]
pub fn chain(previous: u64, entry: &Entry) -> u64 {
    const PRIME: u64 = 0x0100_0000_01b3;
    let (kind, key, value): (u64, &[u8], &[u8]) = match &entry.operation {
        Operation::EpochStart => (0, &[], &[]),
        Operation::Set { key, value } => (1, key, value),
        Operation::Delete { key } => (2, key, &[]),
        Operation::Slots(entry) => (3, &[], &entry.rows),
    };
    let key_bytes = u64::try_from(key.len()).expect("a length fits into 64 bits");
    let Version { epoch, offset } = entry.version;
    let numbers = [previous, epoch.0, offset.0, kind, key_bytes].map(u64::to_le_bytes);
    let bytes = numbers.iter().flatten().chain(key).chain(value);
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME))
}
