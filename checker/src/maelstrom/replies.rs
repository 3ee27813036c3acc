//! Guarantees about individual replies: echoes, ids, errors and transactions.

use std::cell::LazyCell;

use super::{in_all, node, time};
use crate::{
    check::Check as _,
    error::Invalid,
    history::{CLIENT_KILLED, History, Operation, Refusal},
    limits::Limits,
    linearizable::Registers,
    map::{Map, Set},
    text::seconds,
    value::Value,
    verdict::Verdict,
};

/// Checks that each reply repeats its request.
pub(super) fn echo(history: &History) -> Verdict {
    // A node is not to blame for a reply that nobody has waited for.
    let is_awaited = |operation: &Operation| {
        let error = operation.details.as_ref().and_then(|details| details.error.as_deref());
        operation.completion.is_some() && error != Some(CLIENT_KILLED)
    };
    let mut wrong = history
        .operations()
        .iter()
        .filter(|operation| is_awaited(operation) && operation.output() != Some(operation.input()));
    let Some(first) = wrong.next() else { return Verdict::Holds };

    let sent = first.input().brief();
    let did = match first.output() {
        Some(output) => format!("echoed {}", output.brief()),
        None => "did not echo it".to_owned(),
    };
    let more = in_all(wrong.count() + 1, "such requests");
    let why = format!("{} received {sent}, but {did} at {}{more}", node(first), time(first));
    Verdict::Violated(history.evidence(why, [first]))
}

/// Checks that no id is returned twice.
pub(super) fn unique_ids(history: &History) -> Verdict {
    let mut firsts = Map::default();
    let mut repeated = history.operations().iter().filter_map(|operation| {
        let first = *firsts.entry(operation.output()?).or_insert(operation);
        (first.invoked != operation.invoked).then_some((first, operation))
    });
    let Some((first, second)) = repeated.next() else { return Verdict::Holds };

    let why = format!(
        "{} returned the id {} at {}, and {} returned it again at {}{}",
        node(first),
        first.output.brief(),
        time(first),
        node(second),
        time(second),
        in_all(repeated.count() + 1, "repeated ids"),
    );
    Verdict::Violated(history.evidence(why, [first, second]))
}

/// Linearizability, where an operation that finds no key is a read of nothing, and a refused `cas`
/// has found another value.
pub(super) fn truthful_errors(history: &History, limits: &Limits) -> Result<Verdict, Invalid> {
    let without_errors = Registers.check_within(history, limits)?.verdict;
    let has_refusals = history.operations().iter().any(|operation| operation.refusal().is_some());
    if !without_errors.holds() || !has_refusals {
        return Ok(without_errors);
    }

    Ok(Registers.check_within(&history.with_refusals_as_claims(), limits)?.verdict)
}

/// Checks that each node has answered its last final read. A client repeats a final read until it
/// is answered, or gives up.
pub(super) fn answers_again(history: &History) -> Verdict {
    let reads =
        || history.operations().iter().filter(|read| read.is_final() && read.completion.is_some());
    let lasts: Map<_, _> = reads().map(|read| (read.node(), read)).collect();

    // "No such key" answers a read of a key, but not one of a counter, a set or a log.
    let is_answered = |read: &Operation| {
        read.is_ok() || (read.refusal() == Some(Refusal::Absent) && !history.key(read).is_null())
    };
    let Some(last) = lasts.values().find(|read| !is_answered(read)) else {
        return Verdict::Holds;
    };

    let first =
        reads().find(|read| read.node() == last.node() && read.key == last.key).unwrap_or(last);
    let from = seconds(first.invocation.time);
    let to = time(last);
    let why = format!(
        "{} answered no read from {from} to {to}, although all faults had ended",
        node(last)
    );
    Verdict::Violated(history.evidence(why, [first, last]))
}

/// Checks that each transaction sees its own writes.
///
/// The weak levels let a read see a later write of another transaction. So a read of a register
/// only must not be empty, older than the transaction's own last write, or written by nobody.
pub(super) fn reads_own_writes(history: &History) -> Verdict {
    let all_writes = LazyCell::new(|| writes(history));
    for operation in history.operations() {
        let mut written: Vec<(&Value, &Value)> = Vec::new();
        for step in operation.output().and_then(Value::as_list).unwrap_or_default() {
            let Some([f, key, value]) = step.as_list() else { continue };
            if f.as_str() != Some("r") {
                written.push((key, value));
                continue;
            }

            let mut own = written.iter().filter(|(of, _)| *of == key).map(|(_, value)| *value);
            let Some(last) = own.next_back() else { continue };
            let is_missed = match value.as_list() {
                _ if value == last => false,
                Some(elements) => !elements.contains(last),
                None => own.any(|earlier| earlier == value) || !all_writes.contains(&(key, value)),
            };

            if is_missed {
                let why = format!(
                    "a transaction wrote {} to key {}, and then read {} there; {} acknowledged it \
                     at {}",
                    last.brief(),
                    key.brief(),
                    value.brief(),
                    node(operation),
                    time(operation)
                );
                return Verdict::Violated(history.evidence(why, [operation]));
            }
        }
    }
    Verdict::Holds
}

/// Each key and value that any transaction has tried to write.
fn writes(history: &History) -> Set<(&Value, &Value)> {
    history
        .operations()
        .iter()
        .filter_map(|operation| operation.input().as_list())
        .flatten()
        .filter_map(|step| match step.as_list()? {
            [f, key, value] if f.as_str() != Some("r") && !value.is_null() => Some((key, value)),
            _ => None,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Event, EventKind, KEY_DOES_NOT_EXIST};

    /// Regression: a counter that answered every final read with error 20 passed.
    #[test]
    fn no_such_key_answers_only_a_read_of_a_key() {
        let verdict = |key: Option<&str>| {
            let event = |kind| Event {
                key: key.map(str::to_owned),
                ..Event::new(0, kind, "final-read", "", Value::Null)
            };
            let refusal =
                Event { error: Some(KEY_DOES_NOT_EXIST.to_owned()), ..event(EventKind::Fail) };
            answers_again(&History::from_events(&[event(EventKind::Invoke), refusal]).unwrap())
        };
        assert!(verdict(Some("k")).holds());
        assert!(verdict(None).is_violated());
    }
}
