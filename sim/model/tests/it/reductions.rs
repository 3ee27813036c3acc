//! The reductions remove states, but no situation: each combination of writers, order of epochs and
//! log ends, and committed entries remains in some state.

use std::collections::BTreeSet;

use model::bounds::{Bounds, Budget};
use model::interned::hash_of;
use model::state::State;
use model::symmetry::representative;
use model::system::System;

/// Relative positions in a state: for each member, in order, whether it is a writer, and the ranks
/// of its promise and of its log end; then the rank of the last committed entry.
type Situation = (Vec<(bool, usize, usize)>, usize);

fn situation(state: &State) -> Situation {
    let committed = state.ghost.logs.committed_log().max();
    let committed = committed.unwrap_or_default();
    let replicas = || state.members.iter().map(|member| &member.replica);

    let ends = replicas().map(|replica| replica.synced());
    let ends: BTreeSet<_> = ends.chain([committed]).collect();
    let promises = replicas().map(|replica| replica.promised());
    let epochs = replicas().map(|replica| replica.synced().epoch);
    let epochs: BTreeSet<_> = promises.chain(epochs).collect();

    let members = replicas().map(|replica| {
        let promise = epochs.range(..replica.promised()).count();
        let end = ends.range(..replica.synced()).count();
        (replica.role_of().is_some(), promise, end)
    });
    let mut members: Vec<_> = members.collect();
    members.sort_unstable();
    (members, ends.range(..committed).count())
}

fn situations(bounds: Bounds) -> BTreeSet<Situation> {
    let system = System::new(bounds).expect("the bounds are right");
    let mut left = vec![system.initial.clone()];
    let mut visited: BTreeSet<u64> =
        left.iter().map(|state| hash_of(&representative(state))).collect();
    let mut situations: BTreeSet<Situation> = left.iter().map(situation).collect();

    let mut actions = Vec::new();
    while let Some(state) = left.pop() {
        system.actions(&state, &mut actions);
        for action in actions.drain(..) {
            let Some(next) = system.next_state(&state, &action) else {
                continue;
            };
            if visited.insert(hash_of(&representative(&next))) {
                situations.insert(situation(&next));
                left.push(next);
            }
        }
    }
    situations
}

#[test]
#[ignore = "nightly"]
fn replaced_disk_with_and_without_reductions_reaches_the_same_situations() {
    let bounds = Bounds {
        voters: 2,
        epochs: 2,
        budget: Budget {
            writes: 0,
            crashes: 0,
            rollbacks: 0,
            replaced_disks: 1,
            ..Bounds::QUICK.budget
        },
        ..Bounds::QUICK
    };

    let everything = Bounds { reduces: false, ..bounds };
    let reduced = situations(bounds);
    assert!(reduced.len() > 3, "{reduced:?}");
    assert_eq!(reduced, situations(everything));
}
