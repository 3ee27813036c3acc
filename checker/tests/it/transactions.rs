//! The checks of transactions decide histories of simulated databases that are too long for the
//! oracle in `isolation.rs`.

use std::collections::BTreeMap;

use proptest::prelude::*;
use splitbrain_checker::{
    Check, Consistency, Event, EventKind, History, ListAppend, RwRegister, Value, Verdict,
};

use crate::{
    database::{Keys, Order, Planted, Store, Workload},
    simulation::{Simulation, execute},
};

type Database = BTreeMap<Value, Vec<Value>>;

fn check(events: &[Event], write: &str, level: Consistency) -> Verdict {
    let history = History::from_events(events).unwrap();
    let check: &dyn Check = if write == "append" { &ListAppend(level) } else { &RwRegister(level) };
    check.check(&history).unwrap()
}

/// Runs the transactions of a history again, so that each reads the state of some time ago and
/// commits at its completion. With `first_wins`, that is snapshot isolation; otherwise it is read
/// committed.
fn with_snapshots(events: &mut [Event], write: &str, lags: &[usize], first_wins: bool) {
    let mut states = vec![Database::new()];
    let mut begun = BTreeMap::new();
    for (event, lag) in events.iter_mut().zip(lags.iter().cycle()) {
        if event.kind == EventKind::Invoke {
            begun.insert(event.process, (states.len() - 1).saturating_sub(*lag));
            continue;
        }

        let start = &states[begun[&event.process]];
        let mut newest = states[states.len() - 1].clone();
        let mut snapshot = start.clone();
        let steps = event.value.as_list().unwrap();
        let is_conflict = steps.iter().filter_map(Value::as_list).any(|step| {
            let length = |of: &Database| of.get(&step[1]).map_or(0, Vec::len);
            step[0].as_str() == Some(write) && length(start) != length(&newest)
        });
        if first_wins && is_conflict {
            event.kind = EventKind::Fail;
            continue;
        }

        let result = |step: &Value| {
            let latest = execute(&mut newest, step, write);
            let is_written =
                step.as_list().is_some_and(|parts| snapshot.get(&parts[1]) != start.get(&parts[1]));
            let own = execute(&mut snapshot, step, write);
            if is_written && !first_wins { latest } else { own }
        };
        event.value = steps.iter().map(result).collect();
        states.push(newest);
    }
}

fn history(operations: usize) -> impl Strategy<Value = (Vec<Event>, &'static str)> {
    let write = prop::sample::select(vec!["append", "w"]);
    (any::<u64>(), 1..=operations, 1..5u64, 1..5u64, write).prop_map(
        |(seed, operations, clients, width, write)| {
            let simulation = Simulation { seed, operations, clients, keys: 1, timeouts: 0.1 };
            (simulation.transactions(write, width), write)
        },
    )
}

/// Whether the verdict is `holds`, or `unknown` for a history in which no read has returned.
fn is_accepted(verdict: &Verdict, events: &[Event]) -> bool {
    let completions = events.iter().filter(|event| event.kind == EventKind::Ok);
    let mut steps = completions.flat_map(|event| event.value.as_list().unwrap());
    let has_read = steps.any(|step| step.as_list().unwrap()[0].as_str() == Some("r"));

    verdict.holds() || (verdict.is_unknown() && !has_read)
}

fn lags() -> impl Strategy<Value = Vec<usize>> {
    prop::collection::vec(0..3usize, 1..8)
}

proptest! {
    #![proptest_config(crate::brute_force::config(1_000))]

    #[test]
    fn databases_keep_their_own_level((mut events, write) in history(60), lags in lags()) {
        let verdict = check(&events, write, Consistency::StrictSerializable);
        prop_assert!(is_accepted(&verdict, &events), "{verdict}");

        let levels = [
            (Consistency::ReadCommitted, &lags[..], false),
            (Consistency::StrongSnapshotIsolation, &[0], true),
            (Consistency::SnapshotIsolation, &lags, true),
        ];
        for (level, lags, first_wins) in levels {
            let original = events.clone();
            with_snapshots(&mut events, write, lags, first_wins);
            let verdict = check(&events, write, level);
            prop_assert!(is_accepted(&verdict, &events), "{level}: {verdict}");
            events = original;
        }
    }
}

/// Every reader misses every append, which would be millions of edges.
#[test]
fn many_lost_appends_are_found_with_a_cycle_of_two() {
    let step = |number: i64| match number % 2 {
        0 => [Value::from("append"), 1.into(), number.into()],
        _ => [Value::from("r"), 1.into(), Value::Null],
    };
    let events = (0..4_000).flat_map(|number| {
        [EventKind::Invoke, EventKind::Ok]
            .map(|kind| Event::new(0, kind, "txn", "", [step(number)].into()))
    });
    let events: Vec<Event> = events.collect();

    assert_eq!(check(&events, "append", Consistency::Serializable), Verdict::Holds);
    let verdict = check(&events, "append", Consistency::StrictSerializable);
    assert!(
        matches!(&verdict, Verdict::Violated(evidence) if evidence.cycle.len() == 2),
        "{verdict}"
    );
}

/// A history of each store and each distribution of keys.
fn workloads(order: Order, planted: Option<Planted>) -> impl Iterator<Item = Workload> {
    [Store::Serializable, Store::SnapshotIsolation].into_iter().flat_map(move |store| {
        [Keys::Uniform, Keys::Zipf].map(|keys| Workload {
            seed: 1,
            transactions: 500,
            store,
            keys,
            order,
            planted,
        })
    })
}

/// The variants of a store's level: plain, with sessions, and with real time.
fn levels_of(store: Store) -> [Consistency; 3] {
    match store {
        Store::Serializable => [
            Consistency::Serializable,
            Consistency::StrongSessionSerializable,
            Consistency::StrictSerializable,
        ],
        Store::SnapshotIsolation => [
            Consistency::SnapshotIsolation,
            Consistency::StrongSessionSnapshotIsolation,
            Consistency::StrongSnapshotIsolation,
        ],
    }
}

#[test]
#[ignore = "long"]
fn long_histories_of_registers_hold_at_exactly_the_levels_of_their_store() {
    let expectations = [
        (Order::RealTime, ["holds", "holds", "holds"]),
        (Order::Grouped, ["holds", "holds", "holds"]),
        (Order::StaleAcrossSessions, ["holds", "holds", "violated"]),
        (Order::Stale, ["holds", "violated", "violated"]),
    ];
    for (order, expected) in expectations {
        for workload in workloads(order, None) {
            let events = workload.events();
            let verdicts = levels_of(workload.store).map(|level| check(&events, "w", level));
            assert_eq!(verdicts.each_ref().map(Verdict::word), expected, "{workload:?}");
        }
    }
}

#[test]
fn one_violation_in_a_long_history_of_registers_is_found() {
    for planted in [Planted::WriteSkew, Planted::LongFork, Planted::Causality] {
        for workload in workloads(Order::Grouped, Some(planted)) {
            let [level, ..] = levels_of(workload.store);
            let verdict = check(&workload.events(), "w", level);

            let is_allowed =
                planted == Planted::WriteSkew && workload.store == Store::SnapshotIsolation;
            let expected = if is_allowed { "holds" } else { "violated" };
            assert_eq!(verdict.word(), expected, "{workload:?}: {verdict}");
        }
    }
}
