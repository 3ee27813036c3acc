//! Verifies an order by executing the transactions in it. It uses only their steps, and nothing
//! that the search has inferred from them.

use super::Point;
use crate::{
    history::Session,
    map::Map,
    transactions::{
        analysis::Analysis,
        anomaly::Order,
        transaction::{Datatype, TransactionId},
        undecided::Mismatch,
    },
    value::Value,
};

/// Fails with the first transaction that the order does not explain.
type ReplayResult = Result<(), (TransactionId, Mismatch)>;

/// The committed state of a key.
#[derive(Clone, Default)]
struct KeyState<'h> {
    /// The elements of a list, or the one value of a register.
    values: Vec<&'h Value>,
    /// The place of the last commit that wrote it.
    written_at: Option<u32>,
}

/// Executes the transactions in the order of `points`.
///
/// Each transaction reads at its begin and writes at its commit, and none may write a key that
/// another has written in between. If each commit follows its begin directly, that is a serial
/// execution; otherwise it is snapshot isolation.
pub(super) fn replay(analysis: &Analysis<'_>, points: &[Point], order: Order) -> ReplayResult {
    let mut database = vec![KeyState::default(); analysis.keys.len()];
    let mut begins = vec![None; analysis.steps.len()];
    let mut commits = vec![None; analysis.steps.len()];

    for (place, point) in (0..).zip(points) {
        match *point {
            Point::Begin(id) => {
                begins[id as usize] = Some(place);
                check_reads(analysis, id, &database)?;
            }
            Point::Commit(id) => {
                let begin = begins[id as usize].ok_or((id, Mismatch::CommitBeforeBegin))?;
                commits[id as usize] = Some(place);

                for write in analysis.steps[id as usize].iter().filter(|step| step.is_write) {
                    let stored = &mut database[write.key as usize];
                    if stored.written_at.is_some_and(|other| begin < other && other < place) {
                        return Err((id, Mismatch::WriteConflict));
                    }
                    stored.written_at = Some(place);
                    apply(analysis.datatype, &mut stored.values, write.value);
                }
            }
        }
    }

    for (id, operation) in (0..).zip(analysis.history.operations()) {
        let has_committed = commits[id as usize].is_some();
        if (operation.is_ok() && !has_committed) || (operation.is_failed() && has_committed) {
            return Err((id, Mismatch::Outcome));
        }
    }

    check_client_order(analysis, order, &begins, &commits)
}

fn apply<'h>(datatype: Datatype, values: &mut Vec<&'h Value>, written: &'h Value) {
    if datatype == Datatype::Register {
        values.clear();
    }
    values.push(written);
}

/// Checks that a transaction reads the committed state, with its own writes on top.
fn check_reads<'h>(
    analysis: &Analysis<'h>,
    id: TransactionId,
    database: &[KeyState<'h>],
) -> ReplayResult {
    let mut own_writes: Map<u32, Vec<&Value>> = Map::default();
    for step in analysis.steps[id as usize].iter() {
        if step.is_write {
            apply(analysis.datatype, own_writes.entry(step.key).or_default(), step.value);
            continue;
        }

        let own = own_writes.get(&step.key).map_or(&[][..], Vec::as_slice);
        let is_replaced = analysis.datatype == Datatype::Register && !own.is_empty();
        let committed = if is_replaced { &[][..] } else { &database[step.key as usize].values };
        if !committed.iter().chain(own).copied().eq(step.seen(analysis.datatype)) {
            return Err((id, Mismatch::Read));
        }
    }
    Ok(())
}

/// Checks that each transaction begins after the commits of those that the clients saw end before.
fn check_client_order(
    analysis: &Analysis<'_>,
    order: Order,
    begins: &[Option<u32>],
    commits: &[Option<u32>],
) -> ReplayResult {
    if order == Order::None {
        return Ok(());
    }

    // Real time orders all transactions as one group.
    let group =
        |id: usize| (order == Order::Session).then(|| analysis.operation(id as u32).session());

    let operations = analysis.history.operations();
    let mut by_completion: Vec<usize> = (0..operations.len()).collect();
    by_completion.sort_by_key(|id| operations[*id].completed);
    let mut by_completion = by_completion.into_iter().peekable();

    let mut last_commits: Map<Option<Session>, Option<u32>> = Map::default();
    for (id, operation) in operations.iter().enumerate() {
        while let Some(ended) =
            by_completion.next_if(|other| operations[*other].precedes(operation))
        {
            let last = last_commits.entry(group(ended)).or_default();
            *last = commits[ended].max(*last);
        }

        let last = last_commits.get(&group(id)).copied().flatten();
        if begins[id].is_some() && begins[id] < last {
            return Err((id as u32, Mismatch::ClientOrder));
        }
    }
    Ok(())
}
