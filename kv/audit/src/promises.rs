//! A promise is never taken back: neither by a reply in a lower epoch, nor by a crash (R3).

use std::collections::BTreeMap;

use kv_core::{Body, Effect, Epoch, Event, NodeId};

use crate::{Checked, Incarnation, Step, require};

/// The promises of the members of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Promises {
    promised: BTreeMap<Incarnation, Epoch>,
    /// The promises on which other members rely.
    announced: BTreeMap<NodeId, Epoch>,
}

impl Promises {
    /// A member under repair recovers its promise later, when it reports the loss.
    pub(crate) fn on_joined(&mut self, &Step { process, replica, .. }: &Step<'_>) -> Checked {
        if replica.is_repairing() { Ok(()) } else { self.promised(process, replica.promised()) }
    }

    pub(crate) fn on_effect(&mut self, step: &Step<'_>, effect: &Effect) -> Checked {
        let (process, promised) = (step.process, step.replica.promised());
        match effect {
            Effect::Emit(Event::DataLost { .. }) => self.promised(process, promised)?,
            Effect::Send { message, .. } if is_vote(&message.body) => {
                let epoch = message.epoch;
                require!(
                    3,
                    epoch >= promised,
                    "{process} replies in {epoch} after it has promised {promised}"
                );
                // A confirmation says only that there is no higher promise.
                if !matches!(message.body, Body::Confirmed { .. }) {
                    self.announced(process.node, epoch);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// A process promises an epoch, or finds this promise on its disk after a restart.
    ///
    /// # Errors
    /// If it has promised a higher epoch, or if its node has announced one.
    pub fn promised(&mut self, process: Incarnation, epoch: Epoch) -> Checked {
        let announced = self.announced.get(&process.node).copied().unwrap_or_default();
        let own = self.promised.entry(process).or_default();
        let before = announced.max(*own);
        *own = epoch.max(*own);
        require!(3, epoch >= before, "{process} promises {epoch} after {before}");
        Ok(())
    }

    /// A node replies to a message of an epoch: from now on other members rely on its promise.
    pub fn announced(&mut self, node: NodeId, epoch: Epoch) {
        let announced = self.announced.entry(node).or_default();
        *announced = epoch.max(*announced);
    }

    /// A process has ended: forgets what only this process could contradict.
    pub fn ended(&mut self, process: Incarnation) {
        self.promised.remove(&process);
    }

    /// The same observations after a renaming of the nodes.
    #[must_use]
    pub fn renamed(&self, node: &dyn Fn(NodeId) -> NodeId) -> Self {
        let process = |it: &Incarnation| Incarnation { node: node(it.node), ..*it };
        Self {
            promised: self.promised.iter().map(|(it, epoch)| (process(it), *epoch)).collect(),
            announced: self.announced.iter().map(|(id, epoch)| (node(*id), *epoch)).collect(),
        }
    }
}

/// Whether the receiver counts this reply towards a quorum.
fn is_vote(body: &Body) -> bool {
    matches!(
        body,
        Body::Prepared { .. }
            | Body::Committed { .. }
            | Body::Sealed { .. }
            | Body::Confirmed { .. }
    )
}
