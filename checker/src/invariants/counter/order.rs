//! One order of the adds and reads of a counter that explains every result: linearizability.

use std::{cmp::Reverse, collections::BinaryHeap};

use super::{
    Event,
    sums::{amount_of, count_of},
};
use crate::{
    error::Invalid,
    history::{History, NilRead, Operation},
    linearizable::{Effect, Model},
    verdict::Evidence,
};

/// The amount of all adds that change the counter, if they have the same.
pub(super) fn common_amount(events: &[Event<'_>]) -> Option<i128> {
    let adds = events.iter().filter(|event| event.is_add() && event.number != 0);
    let mut amounts = adds.map(|add| add.number);
    let first = amounts.next().unwrap_or(1);
    amounts.all(|amount| amount == first).then_some(first)
}

/// Decides a counter whose adds all have this amount, and whose reads are within their bounds.
/// Returns the proof if it has no order.
///
/// Such a counter moves in one direction, and passes through every count. So it is best to let each
/// add take effect as late as possible: when it is acknowledged, or when a read needs it. A read
/// takes the open adds that end first. No other order has a smaller count at any moment.
pub(super) fn refute_steps(
    history: &History,
    events: &[Event<'_>],
    amount: i128,
) -> Option<Evidence> {
    // The adds that have begun and not taken effect, by their completions.
    let mut open = BinaryHeap::new();
    let mut steps = 0;
    // The last read that has needed an add, and the adds that have taken effect since.
    let mut needed_by: Option<&Event<'_>> = None;
    let mut since = Vec::new();

    for event @ &Event { position, operation, number } in events {
        let is_invocation = position == operation.invoked;
        if event.is_add() {
            if is_invocation && number != 0 {
                open.push(Reverse(operation.completed));
            } else if !is_invocation && open.peek() == Some(&Reverse(position)) {
                open.pop();
                steps += 1;
                since.push(operation);
            }
            continue;
        }

        let read = || format!("a read{} returned {number}", history.on(operation.key));
        if number % amount != 0 {
            let why = format!("{}, but every add is of {amount}", read());
            return Some(history.evidence(why, [operation]));
        }

        let wanted = number / amount;
        if is_invocation && wanted < steps {
            let earlier = needed_by.expect("a read within its bounds has all acknowledged adds");
            let mut why = format!("{}, but an earlier read returned {}", read(), earlier.number);

            // Only as many adds are shown as it takes to pass the result.
            since.truncate((wanted + 1 - earlier.number / amount).max(0) as usize);
            if !since.is_empty() {
                why += ", and the adds that were acknowledged between the two go beyond that";
            }
            let proof = since.into_iter().chain([earlier.operation, operation]);
            return Some(history.evidence(why, proof));
        }
        while !is_invocation && steps < wanted {
            open.pop().expect("a read within its bounds has only adds that have begun");
            steps += 1;
            needed_by = Some(event);
            since.clear();
        }
    }
    None
}

/// A counter with any amounts, for the general search.
#[derive(Clone)]
pub(super) struct Sum(pub(super) NilRead);

#[derive(PartialEq, Eq, Hash)]
pub(super) enum Call {
    Add(i128),
    Read(i128),
}

impl Model for Sum {
    type State = i128;
    type Call = Call;

    fn parse(&mut self, operation: &Operation) -> Result<Option<Call>, Invalid> {
        Ok(match operation.output() {
            _ if operation.f() == "add" => {
                Some(amount_of(operation)?).filter(|amount| *amount != 0).map(Call::Add)
            }
            None => None,
            Some(nil) if nil.is_null() => (self.0 == NilRead::Absent).then_some(Call::Read(0)),
            Some(_) => Some(Call::Read(count_of(operation)?)),
        })
    }

    fn init(&self) -> i128 {
        0
    }

    fn step(&self, sum: &i128, call: &Call) -> Option<i128> {
        match call {
            Call::Add(amount) => Some(sum + amount),
            Call::Read(result) => (result == sum).then_some(*sum),
        }
    }

    fn effect(&self, call: &Call) -> Effect {
        match call {
            Call::Add(_) => Effect::Update,
            Call::Read(_) => Effect::Read,
        }
    }
}
