//! The model `queue` agrees with a search over all executions of a bag.

use proptest::prelude::*;
use splitbrain_checker::{Check as _, EventKind, History, Limits, Queue, Recorder, Value, Verdict};

#[derive(Clone, Copy, Debug)]
enum Call {
    Enqueue(i64),
    Dequeue(i64),
}

/// Operations that run one after the other, before a drain.
type Calls = [(Call, EventKind)];

fn history(calls: &Calls, drained: &[i64]) -> History {
    let recorder = Recorder::new();
    for (process, &(call, outcome)) in (0..).zip(calls) {
        let (open, element) = match call {
            Call::Enqueue(element) => (recorder.invoke(process, "enqueue", element), element),
            Call::Dequeue(element) => (recorder.invoke(process, "dequeue", ()), element),
        };
        match outcome {
            EventKind::Ok => open.ok(element),
            EventKind::Fail => open.fail(),
            _ => open.info(),
        }
    }

    let drained: Value = drained.iter().copied().collect();
    recorder.invoke(calls.len() as u64, "drain", ()).ok(drained);
    recorder.finish().unwrap()
}

/// Whether a bag can give these results. `takers` indeterminate dequeues are still open. The oracle
/// lets each indeterminate enqueue take effect at once or never, since waiting gains nothing.
fn is_possible(calls: &Calls, mut bag: Vec<i64>, takers: usize, drained: &[i64]) -> bool {
    let take = |bag: &mut Vec<i64>, element: i64| {
        bag.iter().position(|held| *held == element).map(|index| bag.remove(index)).is_some()
    };
    let Some((&(call, outcome), rest)) = calls.split_first() else {
        return drained.iter().all(|element| take(&mut bag, *element)) && bag.len() <= takers;
    };

    match (call, outcome) {
        (_, EventKind::Fail) => is_possible(rest, bag, takers, drained),
        (Call::Enqueue(element), _) => {
            let without =
                outcome == EventKind::Info && is_possible(rest, bag.clone(), takers, drained);
            bag.push(element);
            without || is_possible(rest, bag, takers, drained)
        }
        (Call::Dequeue(element), EventKind::Ok) => {
            take(&mut bag, element) && is_possible(rest, bag, takers, drained)
        }
        (Call::Dequeue(_), _) => is_possible(rest, bag, takers + 1, drained),
    }
}

fn calls() -> impl Strategy<Value = Vec<(Call, EventKind)>> {
    let call =
        prop_oneof![3 => (0..3i64).prop_map(Call::Enqueue), 2 => (0..3i64).prop_map(Call::Dequeue)];
    let outcome =
        prop::sample::select(&[EventKind::Ok, EventKind::Ok, EventKind::Fail, EventKind::Info][..]);
    prop::collection::vec((call, outcome), 0..8)
}

proptest! {
    #![proptest_config(crate::brute_force::config(20_000))]

    #[test]
    fn queue_agrees_with_brute_force(
        calls in calls(),
        drained in prop::collection::vec(0..3i64, 0..3),
    ) {
        let is_legal = is_possible(&calls, Vec::new(), 0, &drained);
        let verdict = Queue { forbids_duplicates: true }.check(&history(&calls, &drained)).unwrap();

        // The checker does not decide whether a timeout or a loss explains a missing element.
        let is_open = |call: &_| matches!(call, (Call::Dequeue(_), EventKind::Info));
        match verdict {
            Verdict::Holds => prop_assert!(is_legal),
            Verdict::Violated(_) => prop_assert!(!is_legal, "{verdict}"),
            Verdict::Unknown(_) => prop_assert!(calls.iter().any(is_open), "{verdict}"),
        }
    }
}

#[test]
fn duplicates_are_reported_and_allowed_by_default() {
    let calls = [(Call::Enqueue(1), EventKind::Ok), (Call::Dequeue(1), EventKind::Ok)];
    let history = history(&calls, &[1]);

    let checked = Queue::default().check_within(&history, &Limits::default()).unwrap();
    assert!(checked.verdict.holds());
    assert_eq!(checked.anomalies[0].name, "duplicated");
}
