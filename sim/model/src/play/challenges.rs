//! Challenges: situations that the player is asked to bring about. The page ticks the solved ones.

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
        title: "Let two processes write in one epoch",
        hint: "One click is enough: a process that restarts is another process.",
        fencing: Fencing::None,
        bad_clocks: false,
        is_solved: |play| has_broken(play, Property::OneWriter),
    },
    Challenge {
        id: "lost-write",
        title: "Lose an acknowledged write",
        hint: "The client must receive ok first. Then a member becomes the writer that has never seen the write.",
        fencing: Fencing::None,
        bad_clocks: false,
        is_solved: |play| has_broken(play, Property::NoLostWrite),
    },
    Challenge {
        id: "stale-read",
        title: "Make a read stale, and lose no write",
        hint: "The next writer has the first write, and acknowledges a second one. The old writer still answers reads.",
        fencing: Fencing::None,
        bad_clocks: false,
        is_solved: |play| {
            has_broken(play, Property::Linearizable) && !has_broken(play, Property::NoLostWrite)
        },
    },
    Challenge {
        id: "safe-election",
        title: "Now try the same with the fenced protocol",
        hint: "Acknowledge a write, end the session of its writer, and let another member serve. The chosen member learns it from the shard record.",
        fencing: Fencing::Epoch,
        bad_clocks: false,
        is_solved: |play| {
            let state = play.state();
            let first = state.ghost.acknowledged.first();
            let serving = state.members.iter().filter_map(|it| it.replica.writer_of());
            let newest = serving.max().map_or(0, |epoch| epoch.0);
            let is_older = first.is_some_and(|first| u64::from(first.item.epoch) < newest);
            is_older && state.broken == ViolatedProperties::default()
        },
    },
    Challenge {
        id: "rolled-back",
        title: "Let a write end as fail",
        hint: "The writer has waited too long for the others, and requests a rollback. The client learns it when the new epoch is committed.",
        fencing: Fencing::Epoch,
        bad_clocks: false,
        is_solved: |play| !play.state().ghost.failed.is_empty(),
    },
    Challenge {
        id: "bad-clocks",
        title: "Make a read stale in spite of fencing",
        hint: "Here clocks are bad: a session may end before its lease, and the old writer still answers reads.",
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
