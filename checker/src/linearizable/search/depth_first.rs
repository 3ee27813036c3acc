//! Depth-first search: it extends one order as far as possible, and backtracks at a dead end.

use super::{
    meter::{Meter, Stop},
    space::{Configuration, Placement, Space},
    visited::VisitedSet,
};
use crate::{history::Position, linearizable::model::Model, map::Set};

/// A configuration on the way to the present one.
struct Frame {
    configuration: Configuration,
    /// Number of its moves that were tried.
    tried: usize,
}

/// Whether there is a linearization.
pub(super) fn search<M: Model>(
    space: &mut Space<'_, M>,
    meter: &mut Meter<'_>,
) -> Result<bool, Stop> {
    explore(space, meter, |_| {})
}

/// The order that meets the most deadlines within a budget, as the invocations of its calls.
pub(super) fn longest<M: Model>(
    space: &mut Space<'_, M>,
    steps: u64,
    meter: &mut Meter<'_>,
) -> Vec<Position> {
    let mut deepest = 0;
    let mut moves = Vec::new();
    let on_dead_end = |path: &[Frame]| {
        if let Some(last) = path.last()
            && last.configuration.level > deepest
        {
            deepest = last.configuration.level;
            moves = path
                .iter()
                .take_while(|frame| frame.configuration.level < deepest)
                .map(|frame| frame.tried - 1)
                .collect();
        }
    };
    // However it ends, the best order so far is the result.
    let _ = meter.limited(steps, |meter| explore(space, meter, on_dead_end));

    // A configuration does not know its order, so the moves are replayed with a trace.
    space.trace = Some(Vec::new());
    let mut configuration = space.start();
    for choice in moves {
        space.moves(&configuration);
        configuration = space.apply(&configuration, choice).expect("the move was made before");
    }

    order_of(space.trace.take().unwrap_or_default())
}

/// The calls of a trace in the order in which they take effect, each once.
fn order_of(trace: Vec<Placement>) -> Vec<Position> {
    let mut order = Set::default();
    let mut last_overwrite = 0;
    for placed in trace {
        match placed {
            Placement::Call(call) => {
                // An update without an effect may have been placed twice.
                order.shift_remove(&call);
                order.insert(call);
            }
            Placement::Overwrite(call) => last_overwrite = order.insert_full(call).0,
            Placement::Hidden(call) if order.contains(&call) => {}
            Placement::Hidden(call) => {
                order.shift_insert(last_overwrite.min(order.len()), call);
                last_overwrite += 1;
            }
        }
    }

    order.into_iter().collect()
}

/// Whether there is a linearization. `on_dead_end` sees the path before each step back.
fn explore<M: Model>(
    space: &mut Space<'_, M>,
    meter: &mut Meter<'_>,
    mut on_dead_end: impl FnMut(&[Frame]),
) -> Result<bool, Stop> {
    let mut visited = VisitedSet::default();
    let mut path = vec![Frame { configuration: space.start(), tried: 0 }];

    while let Some(Frame { configuration, tried }) = path.last_mut() {
        if space.is_goal(configuration) {
            return Ok(true);
        }

        let before = *tried;
        let next = (before..space.moves(configuration)).find_map(|choice| {
            *tried += 1;
            space.apply(configuration, choice).filter(|next| !visited.covers(next))
        });
        meter.tick((*tried - before) as u64 + 1 + visited.take_steps())?;
        meter.hold(visited.size + space.size + 2 * path.len() * size_of::<Frame>())?;

        match next {
            Some(next) => {
                // It is cloned only afterwards, since the estimate of its size omits shared memory.
                visited.add(next);
                let added = visited.all.last().cloned().flatten();
                path.extend(added.map(|configuration| Frame { configuration, tried: 0 }));
            }
            None => {
                on_dead_end(&path);
                path.pop();
            }
        }
    }
    Ok(false)
}
