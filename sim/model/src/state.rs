//! State of the model: the members with their disks, the network, the coordination service, the
//! ghost state, and the remaining budget.

use arrayvec::ArrayVec;
use kv_core::migration::LogSlots;
use kv_core::{Fencing, NodeId, Offset, Recovered, Replica, ShardRecord};

use crate::bounds::{Budget, VOTERS_MAX};
use crate::ghost::{GhostState, ViolatedProperties};
use crate::interned::{Interned, internable};
use crate::network::Network;
use crate::service::{Service, place};
use crate::wal::{Disk, DiskWrite, Items};

/// A member: the real replica, and the state that its driver keeps for it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ModelMember {
    pub replica: Interned<Replica>,
    /// Number of earlier starts.
    pub incarnation: u8,
    /// Number of sessions so far.
    pub sessions: u8,
    /// The log as it was written; the disk may lack its end.
    pub log: Items,
    /// What survives a crash.
    pub disk: Disk,
    /// Requested writes to the disk that are not durable yet, oldest first.
    pub unsynced: Vec<DiskWrite>,
    /// Offset up to which the engine has applied the log.
    pub applied: Offset,
    /// Whether the lease is valid by the member's own clock (R16).
    pub lease: bool,
    /// A conditional set in flight. Only sets whose duration matters are stored here.
    pub proposal: Option<Proposal>,
    /// Whether the member will attempt another election after a backoff. Only used if the bounds
    /// allow retries.
    pub backs_off: bool,
}

internable!(ModelMember);

/// A conditional set of the shard record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Proposal {
    /// The revision that the record must still have.
    pub revision: u64,
    pub record: ShardRecord,
}

impl ModelMember {
    /// Starts a process with the data on its disk.
    pub fn start(
        node: NodeId,
        fencing: Fencing,
        disk: Disk,
        incarnation: u8,
        sessions: u8,
    ) -> Self {
        let recovered = Recovered {
            node,
            fencing,
            promised: disk.promised,
            log: disk.recovered(),
            slots: LogSlots::default(),
            applied: Offset::ZERO,
            suspect: disk.repairing,
        };
        Self {
            replica: Interned::new(Replica::new(recovered)),
            incarnation,
            sessions,
            log: disk.log.clone(),
            disk,
            unsynced: Vec::new(),
            applied: Offset::ZERO,
            lease: false,
            proposal: None,
            backs_off: false,
        }
    }
}

/// A state of the model. Its parts are interned, so it is cheap to clone and hash.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct State {
    /// The members, n1 first.
    pub members: ArrayVec<Interned<ModelMember>, VOTERS_MAX>,
    /// The messages that may still arrive.
    pub network: Interned<Network>,
    /// The coordination service.
    pub service: Interned<Service>,
    pub ghost: Interned<GhostState>,
    /// The remaining budget.
    pub left: Budget,
    /// The properties that were violated on the path to this state.
    pub broken: ViolatedProperties,
}

impl State {
    pub fn member(&self, node: NodeId) -> &Interned<ModelMember> {
        &self.members[place(node)]
    }

    /// The IDs of the members.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..).take(self.members.len()).map(NodeId)
    }
}
