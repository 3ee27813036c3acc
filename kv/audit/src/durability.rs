//! A reply contains only synced state, and that state survives a crash (R3, R4, R13).

use std::collections::{BTreeMap, VecDeque};

use kv_core::{Body, Effect, Epoch, Input, Message, NodeId, Offset, Replica, Version};

use crate::{Checked, Incarnation, Step, require};

/// Checks a message that a process sends. `promised` is the promise on its disk, and `synced` the
/// last entry there. The unfenced protocol has no promise.
///
/// # Errors
/// If the message is a reply that contains more: its receiver would rely on state that a crash can
/// undo.
pub fn check_synced(
    process: Incarnation,
    message: &Message,
    promised: Option<Epoch>,
    synced: Offset,
) -> Checked {
    let upto = match message.body {
        Body::Prepared { upto, .. } => upto,
        Body::Sealed { end, .. } => end.offset,
        Body::PrepareRejected { .. } | Body::Committed { .. } => Offset::ZERO,
        _ => return Ok(()),
    };
    check_promise(process, message.epoch, promised)?;
    require!(
        4,
        upto <= synced,
        "{process} reports its log up to {upto}, but has synced only {synced}"
    );
    Ok(())
}

fn check_promise(process: Incarnation, epoch: Epoch, on_disk: Option<Epoch>) -> Checked {
    require!(
        3,
        on_disk.is_none_or(|promised| promised >= epoch),
        "{process} sends a message of {epoch} before that promise is synced"
    );
    Ok(())
}

/// The disk of a process, as far as the driver has reported syncs.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    promised: Epoch,
    /// The last offset up to which the disk holds the current log.
    synced: Offset,
    /// The durable effects in flight, oldest first: the promise and the offset that each syncs.
    unsynced: VecDeque<(Epoch, Offset)>,
}

impl Disk {
    /// The disk from which a replica was recovered.
    pub(crate) fn of(replica: &Replica) -> Self {
        Self { promised: replica.promised(), synced: replica.log().end().offset, ..Self::default() }
    }

    pub(crate) fn on_input(&mut self, input: &Input) {
        if let Input::Synced(count) = *input {
            for (promised, upto) in self.unsynced.drain(..count.min(self.unsynced.len())) {
                (self.promised, self.synced) = (self.promised.max(promised), self.synced.max(upto));
            }
        }
    }

    pub(crate) fn on_effect(&mut self, step: &Step<'_>, effect: &Effect) -> Checked {
        let promised = Some(self.promised);
        match effect {
            Effect::Promise(epoch) => self.unsynced.push_back((*epoch, Offset::ZERO)),
            Effect::Append(entries) => {
                let end = entries.last().map_or(Offset::ZERO, |entry| entry.version.offset);
                self.unsynced.push_back((Epoch::default(), end));
            }
            Effect::Truncate { after } => self.truncate(*after),
            Effect::ResetLog(log) => {
                self.truncate(Offset::ZERO);
                self.synced = log.end().offset; // The engine holds the snapshot durably.
            }
            Effect::Send { message, .. } => {
                check_synced(step.process, message, promised, self.synced)?;
            }
            Effect::SendEntries { epoch, .. } => check_promise(step.process, *epoch, promised)?,
            _ => {}
        }
        Ok(())
    }

    fn truncate(&mut self, after: Offset) {
        self.unsynced.push_back((Epoch::default(), after));
        for upto in self.unsynced.iter_mut().map(|(_, upto)| upto).chain([&mut self.synced]) {
            *upto = after.min(*upto);
        }
    }
}

/// The last entry that each member of a shard has reported as synced, and not removed since.
#[derive(Debug, Default)]
pub(crate) struct Reported(BTreeMap<NodeId, Version>);

impl Reported {
    /// A restarted process has that entry, or knows that its disk has lost data.
    pub(crate) fn on_joined(&mut self, &Step { process, replica, .. }: &Step<'_>) -> Checked {
        if replica.is_repairing() {
            self.0.remove(&process.node);
        }
        let reported = self.0.get(&process.node).copied().unwrap_or_default();
        require!(
            4,
            replica.log().holds(reported),
            "{process} restarts without {reported}, which its node has reported as synced"
        );
        Ok(())
    }

    pub(crate) fn on_effect(&mut self, &Step { process, replica, .. }: &Step<'_>, effect: &Effect) {
        match *effect {
            Effect::Send { message: Message { body: Body::Prepared { upto, .. }, .. }, .. } => {
                self.0.insert(process.node, replica.log().version_at(upto).unwrap_or_default());
            }
            Effect::Truncate { .. } | Effect::ResetLog(_) => {
                self.0.retain(|node, it| *node != process.node || replica.log().holds(*it));
            }
            _ => {}
        }
    }
}
