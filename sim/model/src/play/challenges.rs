//! Challenges: situations for the user to produce. The page ticks off the solved ones.

use kv_core::Fencing;

use super::{Play, bounds};
use crate::bounds::Bounds;
use crate::ghost::{Property, ViolatedProperties};

pub(super) struct Challenge {
    pub(super) id: &'static str,
    pub(super) title: &'static str,
    pub(super) hint: &'static str,
    fencing: Fencing,
    /// Whether clocks drift beyond the allowed bound.
    bad_clocks: bool,
    is_solved: fn(&Play) -> bool,
}

pub(super) const CHALLENGES: [Challenge; 6] = [
    Challenge {
        id: "two-writers",
        title: "Make two processes write in one epoch",
        hint: "One click is enough: a restarted node is a new process.",
        fencing: Fencing::None,
        bad_clocks: false,
        is_solved: |play| has_broken(play, Property::OneWriter),
    },
    Challenge {
        id: "lost-write",
        title: "Lose an acknowledged write",
        hint: "The client must receive ok first. Then elect a member that has never seen the write.",
        fencing: Fencing::None,
        bad_clocks: false,
        is_solved: |play| has_broken(play, Property::NoLostWrite),
    },
    Challenge {
        id: "stale-read",
        title: "Cause a stale read without losing a write",
        hint: "The next writer has the first write, and acknowledges a second one. The old writer still serves reads.",
        fencing: Fencing::None,
        bad_clocks: false,
        is_solved: |play| {
            has_broken(play, Property::Linearizable) && !has_broken(play, Property::NoLostWrite)
        },
    },
    Challenge {
        id: "safe-election",
        title: "Now try the same with the fenced protocol",
        hint: "Acknowledge a write, expire its writer's session, and let another member serve. The elected member learns of its role from the shard record.",
        fencing: Fencing::Epoch,
        bad_clocks: false,
        is_solved: |play| {
            let state = play.state();
            let first = state.ghost.acknowledged.first();
            let serving = state.members.iter().filter_map(|member| member.replica.writer_of());
            let newest = serving.max().map_or(0, |epoch| epoch.0);
            let is_older = first.is_some_and(|first| u64::from(first.item.epoch) < newest);
            is_older && state.broken == ViolatedProperties::default()
        },
    },
    Challenge {
        id: "rolled-back",
        title: "Make a write fail",
        hint: "The writer times out waiting for a quorum, and requests a rollback. The client receives fail once the new epoch is committed.",
        fencing: Fencing::Epoch,
        bad_clocks: false,
        is_solved: |play| !play.state().ghost.failed.is_empty(),
    },
    Challenge {
        id: "bad-clocks",
        title: "Cause a stale read despite fencing",
        hint: "Clocks drift too far here: a lease can outlive its session, so the old writer still serves reads.",
        fencing: Fencing::Epoch,
        bad_clocks: true,
        is_solved: |play| has_broken(play, Property::Linearizable),
    },
];

impl Challenge {
    pub(super) fn named(id: &str) -> Option<&'static Self> {
        CHALLENGES.iter().find(|challenge| challenge.id == id)
    }

    pub(super) fn bounds(&self) -> Bounds {
        Bounds { bad_clocks: self.bad_clocks, ..bounds(self.fencing, 3, 2) }
    }

    /// Whether the play has reached the situation, under the rules of the challenge.
    pub(super) fn is_solved(&self, play: &Play) -> bool {
        let bounds = &play.system.bounds;
        let is_same = (bounds.fencing, bounds.bad_clocks) == (self.fencing, self.bad_clocks);
        is_same && (self.is_solved)(play)
    }
}

fn has_broken(play: &Play, property: Property) -> bool {
    play.state().broken.has(property)
}
