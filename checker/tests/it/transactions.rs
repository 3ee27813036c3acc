//! The checks of transactions agree with a brute-force search of all serial orders, and raise no
//! false alarm on simulated databases of the weaker levels.

use std::collections::BTreeMap;

use proptest::prelude::*;
use splitbrain_checker::{
    Check, Consistency, Event, EventKind, History, ListAppend, Operation, RwRegister, Value,
    Verdict,
};

use crate::simulation::{Simulation, execute};

type Relation = fn(&Operation, &Operation) -> bool;
type Database = BTreeMap<Value, Vec<Value>>;

fn check(events: &[Event], write: &str, level: Consistency) -> Verdict {
    let history = History::from_events(events).unwrap();
    let check: &dyn Check = if write == "append" { &ListAppend(level) } else { &RwRegister(level) };
    check.check(&history).unwrap()
}

/// Whether the transactions have a serial order that respects `must_precede`.
fn is_serial(
    left: &[&Operation],
    database: &Database,
    write: &str,
    must_precede: Relation,
) -> bool {
    left.iter().all(|it| !it.is_ok())
        || left.iter().enumerate().any(|(at, next)| {
            let mut database = database.clone();
            let steps = next.input().as_list().unwrap().iter();
            let result: Value = steps.map(|step| execute(&mut database, step, write)).collect();
            !left.iter().any(|other| must_precede(other, next))
                && next.output().is_none_or(|output| *output == result)
                && is_serial(
                    &[&left[..at], &left[at + 1..]].concat(),
                    &database,
                    write,
                    must_precede,
                )
        })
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
        let (start, mut newest) =
            (&states[begun[&event.process]], states[states.len() - 1].clone());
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
                step.as_list().is_some_and(|it| snapshot.get(&it[1]) != start.get(&it[1]));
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

fn lags() -> impl Strategy<Value = Vec<usize>> {
    prop::collection::vec(0..3usize, 1..8)
}

proptest! {
    #![proptest_config(crate::brute_force::config(1_000))]

    #[test]
    fn verdicts_agree_with_brute_force((mut events, write) in history(6), lags in lags(), first_wins: bool) {
        with_snapshots(&mut events, write, &lags, first_wins);
        let history = History::from_events(&events).unwrap();
        let live: Vec<&Operation> = history.operations().iter().filter(|it| !it.is_failed()).collect();
        let levels: [(_, Relation); 3] = [
            (Consistency::Serializable, |_, _| false),
            (Consistency::StrongSessionSerializable, |a, b| a.process() == b.process() && a.precedes(b)),
            (Consistency::StrictSerializable, Operation::precedes),
        ];
        for (level, must_precede) in levels {
            let (verdict, expected) = (check(&events, write, level), is_serial(&live, &Database::new(), write, must_precede));
            prop_assert!(!(expected && verdict.is_violated()), "{level}: {verdict}");
            // Only lists show enough of the order to find every anomaly.
            prop_assert!(expected || write != "append" || !verdict.holds(), "{level} is missed");
        }
    }

    #[test]
    fn databases_keep_their_own_level((mut events, write) in history(60), lags in lags()) {
        let verdict = check(&events, write, Consistency::StrictSerializable);
        prop_assert!(!verdict.is_violated(), "{verdict}");
        let levels = [
            (Consistency::ReadCommitted, &lags[..], false),
            (Consistency::StrongSnapshotIsolation, &[0], true),
            (Consistency::SnapshotIsolation, &lags, true),
        ];
        for (level, lags, first_wins) in levels {
            let original = events.clone();
            with_snapshots(&mut events, write, lags, first_wins);
            let verdict = check(&events, write, level);
            prop_assert!(!verdict.is_violated(), "{level}: {verdict}");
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
    assert!(matches!(&verdict, Verdict::Violated(it) if it.cycle.len() == 2), "{verdict}");
}
