//! Symmetry reduction (Ip and Dill, "Better verification through symmetry", 1996): of all states
//! that differ only in the names of the members, one is explored.
//!
//! States are compared after sorting their members by content, ignoring names. If two members look
//! the same but have different neighbours, the order is not canonical. That only costs an extra
//! state; it never skips one.
//!
//! The protocol depends on the order of names in one place: an elector that finds several equal
//! logs takes the lowest name (R14). The result would therefore depend on which of the states is
//! explored. So the choice is also made with the names in reverse order
//! ([`Event::Mirrored`](crate::action::Event::Mirrored)). With three or more candidates, neither
//! order chooses the middle one.

use std::cell::RefCell;

use arrayvec::ArrayVec;
use kv_core::{NodeId, Renaming};
use nohash_hasher::IntMap;

use crate::bounds::VOTERS_MAX;
use crate::ghost::GhostState;
use crate::interned::{Internable, Interned, hash_of};
use crate::network::{Envelope, Network};
use crate::service::{Service, place, renamed_session};
use crate::state::{ModelMember, Proposal, State};

/// A permutation of the members: the member at index `i` moves to index `0[i]`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Permutation(ArrayVec<usize, VOTERS_MAX>);

impl Permutation {
    /// The permutation that reverses the order.
    pub fn reversal(length: usize) -> Self {
        Self((0..length).rev().collect())
    }

    pub fn node(&self, node: NodeId) -> NodeId {
        let place = self.0[place(node)];
        NodeId(u64::try_from(place + 1).expect("there are few members"))
    }

    /// A unique number of the permutation, with its bits spread.
    fn code(&self) -> u64 {
        let digits = self.0.iter().fold(1, |code, place| code * 8 + *place as u64);
        digits.wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    fn is_identity(&self) -> bool {
        self.0.iter().enumerate().all(|(from, to)| from == *to)
    }

    /// Calls `then` with the renaming that this permutation defines.
    pub fn with<T>(&self, then: impl FnOnce(&Renaming<'_>) -> T) -> T {
        then(&Renaming {
            node: &|node| self.node(node),
            session: &|session| renamed_session(session, |node| self.node(node)),
        })
    }
}

/// The canonical representative of all states that differ from this one only in member names.
pub fn representative(state: &State) -> State {
    let mut order: ArrayVec<usize, VOTERS_MAX> = (0..state.members.len()).collect();
    let signatures: ArrayVec<u64, VOTERS_MAX> = state.members.iter().map(signature).collect();
    order.sort_by_key(|place| signatures[*place]);

    // `order` gives the old index for each new one, and a permutation is the inverse of that.
    let mut places = order.clone();
    for (to, from) in order.iter().enumerate() {
        places[*from] = to;
    }

    let permutation = Permutation(places);
    if permutation.is_identity() { state.clone() } else { renamed(state, &permutation, &order) }
}

fn renamed(state: &State, names: &Permutation, order: &[usize]) -> State {
    let member = |place: &usize| {
        MEMBERS
            .with_borrow_mut(|cache| cached(cache, &state.members[*place], names, renamed_member))
    };
    State {
        members: order.iter().map(member).collect(),
        network: NETWORKS
            .with_borrow_mut(|cache| cached(cache, &state.network, names, renamed_network)),
        service: SERVICES
            .with_borrow_mut(|cache| cached(cache, &state.service, names, renamed_service)),
        ghost: GHOSTS.with_borrow_mut(|cache| cached(cache, &state.ghost, names, renamed_ghost)),
        left: state.left,
        broken: state.broken,
    }
}

/// Hash of a member without its name and the names that it knows.
fn signature(member: &Interned<ModelMember>) -> u64 {
    SIGNATURES.with_borrow_mut(|cache| {
        if cache.len() > CACHE_MAX {
            cache.clear();
        }

        *cache.entry(member.hash_value()).or_insert_with(|| {
            let replica = &member.replica;
            let roles =
                (replica.role_of(), replica.writer_of(), replica.sealing(), replica.promised());
            let log = (
                &member.log,
                &member.disk,
                member.unsynced.len(),
                member.applied,
                replica.committed(),
            );
            let process =
                (member.incarnation, member.sessions, member.lease, member.proposal.is_some());
            let seen =
                replica.observed().map(|seen| (seen.revision, seen.writer_session.is_some()));
            hash_of(&(roles, log, process, seen))
        })
    })
}

type Cache<T> = IntMap<u64, Interned<T>>;

/// Maximum number of cached renamed parts per thread. A full cache is cleared.
const CACHE_MAX: usize = 200_000;

thread_local! {
    static SIGNATURES: RefCell<IntMap<u64, u64>> = RefCell::default();
    static MEMBERS: RefCell<Cache<ModelMember>> = RefCell::default();
    static NETWORKS: RefCell<Cache<Network>> = RefCell::default();
    static SERVICES: RefCell<Cache<Service>> = RefCell::default();
    static GHOSTS: RefCell<Cache<GhostState>> = RefCell::default();
}

fn cached<T: Internable>(
    cache: &mut Cache<T>,
    part: &Interned<T>,
    names: &Permutation,
    rename: fn(&T, &Permutation) -> T,
) -> Interned<T> {
    if cache.len() > CACHE_MAX {
        cache.clear();
    }

    let key = part.hash_value() ^ names.code();
    *cache.entry(key).or_insert_with(|| Interned::new(rename(part, names)))
}

fn renamed_member(member: &ModelMember, names: &Permutation) -> ModelMember {
    let mut renamed = member.clone();
    names.with(|names| {
        renamed.replica = Interned::new(member.replica.renamed(names));
        renamed.proposal = member.proposal.as_ref().map(|proposal| Proposal {
            revision: proposal.revision,
            record: names.record(&proposal.record),
        });
    });
    renamed
}

fn renamed_network(network: &Network, names: &Permutation) -> Network {
    let renamed = network.envelopes().iter().map(|envelope| Envelope {
        from: names.node(envelope.from),
        to: names.node(envelope.to),
        message: names.with(|names| names.message(&envelope.message)),
    });
    Network::of(renamed.collect())
}

fn renamed_service(service: &Service, names: &Permutation) -> Service {
    let mut sessions = service.sessions.clone();
    for (place, session) in service.sessions.iter().enumerate() {
        let renamed = |session| renamed_session(session, |node| names.node(node));
        sessions[names.0[place]] = session.map(renamed);
    }
    Service {
        revision: service.revision,
        record: Interned::new(names.with(|names| names.record(&service.record))),
        sessions,
        lock: service.lock.map(|node| names.node(node)),
    }
}

fn renamed_ghost(ghost: &GhostState, names: &Permutation) -> GhostState {
    let mut renamed = ghost.clone();
    renamed.logs = ghost.logs.renamed(&|node| names.node(node));
    renamed.promises = ghost.promises.renamed(&|node| names.node(node));
    for read in &mut renamed.reads {
        read.node = names.node(read.node);
    }
    renamed.reads.sort_unstable();
    renamed
}
