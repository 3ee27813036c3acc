//! A state under construction. Parts that are written to are copied, and become shared parts only
//! when the state is finished.

use arrayvec::ArrayVec;
use kv_core::NodeId;

use crate::bounds::{Budget, VOTERS_MAX};
use crate::ghost::{GhostState, Property, ViolatedProperties};
use crate::interned::{Interned, Part};
use crate::network::Network;
use crate::service::{Service, place};
use crate::state::{ModelMember, State};

/// The members, n1 first, each copied on its first write.
pub(crate) type DraftMembers<'a> = ArrayVec<Part<'a, ModelMember>, VOTERS_MAX>;

/// A state under construction.
#[derive(Debug)]
pub struct Draft {
    /// The members, n1 first.
    pub(crate) members: DraftMembers<'static>,
    pub(crate) network: Part<'static, Network>,
    /// The coordination service, which few steps change.
    pub(crate) service: Interned<Service>,
    pub(crate) ghost: Part<'static, GhostState>,
    pub(crate) left: Budget,
    pub(crate) broken: ViolatedProperties,
}

/// The result of a transition. A part that it left unchanged is `None`.
#[derive(Debug)]
pub struct Changes {
    pub(crate) members: ArrayVec<Option<Box<ModelMember>>, VOTERS_MAX>,
    pub(crate) network: Option<Box<Network>>,
    pub(crate) service: Option<Box<Service>>,
    pub(crate) ghost: Option<Box<GhostState>>,
    pub(crate) left: Budget,
    pub(crate) broken: ViolatedProperties,
    /// Descriptions of the results, for a trace.
    pub(crate) notes: Vec<String>,
    /// The violated properties, each with an explanation.
    pub(crate) violations: Vec<(Property, String)>,
}

impl Draft {
    /// Starts from a state, sharing all of its parts.
    pub fn of(state: &State) -> Self {
        Self {
            members: state.members.iter().copied().map(Part::Old).collect(),
            network: Part::Old(state.network),
            service: state.service,
            ghost: Part::Old(state.ghost),
            left: state.left,
            broken: state.broken,
        }
    }

    pub(crate) fn member(&self, node: NodeId) -> &ModelMember {
        &self.members[place(node)]
    }

    /// The members' names.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..).take(self.members.len()).map(NodeId)
    }

    pub(crate) fn take(&mut self, changes: Changes) {
        for (member, changed) in self.members.iter_mut().zip(changes.members) {
            member.replace(changed);
        }
        self.network.replace(changes.network);
        self.ghost.replace(changes.ghost);
        if let Some(service) = changes.service {
            self.service = Interned::of(service);
        }
        self.left = changes.left;
        self.broken = changes.broken;
    }

    /// Interns the changed parts, and returns the state.
    pub fn finish(self) -> State {
        State {
            members: self.members.into_iter().map(Part::finish).collect(),
            network: self.network.finish(),
            service: self.service,
            ghost: self.ghost.finish(),
            left: self.left,
            broken: self.broken,
        }
    }
}
