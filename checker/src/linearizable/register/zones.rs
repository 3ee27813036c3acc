//! Values that were written once, without a search (Gibbons and Korach 1997, section 4).
//!
//! The only write of a value and the reads of it form a cluster: in any linearization they are
//! adjacent. Let f be the position where the first of them ends, and s the position where the last
//! of them begins. If f < s, the register certainly had the value from f to s, a *forward zone*. If
//! not, they all overlap, and can take effect at any one point from s to f, a *backward zone*. If
//! all values were written once, a linearization exists exactly under these conditions: no read
//! ends before its write begins, no two forward zones overlap, and no backward zone lies inside a
//! forward one.
//!
//! ```text
//!   w(1) |---|  f                       s |---| r(1)      1 was there all along from f to s,
//!                   |---| w(2)                            so nothing else can have been there in between
//! ```
//!
//! If no read returned a value, each write of it is a cluster by itself. The initial state counts
//! as a write of no value before everything else. So reads of no value form a cluster as long as
//! there is no delete.
//!
//! If a read value was written more than once, the rules cannot prove a linearization, but can
//! still refute one: each such operation takes effect between its invocation and its completion,
//! and that must not be inside a forward zone of another value.

use super::actions::{BothSides, Conflict, Decision, INITIAL, Register};
use crate::history::Position;

/// Position in the order of lines, counted from 1, so that 0 is before everything.
type Point = u64;

/// The operations on one value, reduced to the first end and the last beginning.
#[derive(Clone, Copy)]
struct Cluster {
    first_end: Point,
    /// `None` for the initial state.
    first_ended: Option<u32>,
    last_begin: Point,
    last_begun: u32,
}

impl Cluster {
    /// The initial state, as a write that ends before everything.
    const INITIAL: Self = Self { first_end: 0, first_ended: None, last_begin: 0, last_begun: 0 };

    fn of(index: u32, invoked: Position, completed: Position) -> Self {
        Self {
            first_end: Point::from(completed) + 1,
            first_ended: Some(index),
            last_begin: Point::from(invoked) + 1,
            last_begun: index,
        }
    }

    fn join(&mut self, other: &Self) {
        if other.first_end < self.first_end {
            self.first_end = other.first_end;
            self.first_ended = other.first_ended;
        }
        if other.last_begin > self.last_begin {
            self.last_begin = other.last_begin;
            self.last_begun = other.last_begun;
        }
    }

    fn is_forward(&self) -> bool {
        self.first_end < self.last_begin
    }
}

/// Decides a register as far as the zones of its values allow.
pub(super) fn decide(register: &Register) -> Decision {
    let action = |index: &u32| register.action(*index);
    let single = |index: &u32| Cluster::of(*index, action(index).invoked, action(index).completed);
    let mut by_value: Vec<u32> = register.indexes().collect();
    by_value
        .sort_by_key(|index| (action(index).value, !action(index).is_write, action(index).invoked));

    let mut clusters: Vec<Cluster> = Vec::new();
    let mut is_decided = true;
    for group in by_value.chunk_by(|a, b| action(a).value == action(b).value) {
        let (writes, reads) = group.split_at(group.partition_point(|index| action(index).is_write));
        if reads.is_empty() {
            clusters.extend(writes.iter().map(single));
            continue;
        }

        // With several writes, it is unknown which of them a read belongs to.
        let is_initial = action(&group[0]).value == INITIAL;
        if writes.len() + usize::from(is_initial) > 1 {
            is_decided = false;
            clusters.extend(group.iter().filter(|index| !action(index).is_open()).map(single));
            continue;
        }

        let mut cluster = match writes {
            [write] => {
                if let Some(&read) =
                    reads.iter().find(|read| action(read).completed < action(write).invoked)
                {
                    return Decision::Refuted(Conflict::ReadBeforeWrite { read });
                }
                single(write)
            }
            _ if is_initial => Cluster::INITIAL,
            _ => return Decision::Refuted(Conflict::NeverWritten { read: reads[0] }),
        };
        for read in reads {
            cluster.join(&single(read));
        }
        clusters.push(cluster);
    }

    match conflict(&mut clusters) {
        Some(conflict) => Decision::Refuted(conflict),
        None if is_decided => Decision::Linearizable,
        None => Decision::Unknown,
    }
}

/// Finds a cluster that contains another operation.
fn conflict(clusters: &mut [Cluster]) -> Option<Conflict> {
    clusters.sort_by_key(|cluster| (!cluster.is_forward(), cluster.first_end));
    let (forward, backward) = clusters.split_at(clusters.partition_point(Cluster::is_forward));
    let both_sides = |outer: &Cluster, inner: &Cluster| {
        Conflict::BothSides(BothSides {
            before: outer.first_ended,
            after: outer.last_begun,
            begun: inner.last_begun,
            ended: inner.first_ended.unwrap_or(inner.last_begun),
        })
    };

    // The zones are sorted, so if any two overlap, two neighbours do.
    if let Some(pair) = forward.windows(2).find(|pair| pair[1].first_end < pair[0].last_begin) {
        return Some(both_sides(&pair[0], &pair[1]));
    }

    // The forward zones are disjoint, so only the last to start before a zone can contain it.
    backward.iter().find_map(|inner| {
        let before = forward.partition_point(|outer| outer.first_end < inner.last_begin);
        let outer = forward[..before].last().filter(|outer| inner.first_end < outer.last_begin)?;
        Some(both_sides(outer, inner))
    })
}
