//! The checks of sets, counters and banks agree in both directions with their definitions, which
//! are evaluated here by brute force on small random histories.

mod workloads;

use std::collections::BTreeSet;

use rand::{RngExt as _, SeedableRng, rngs::StdRng};
use splitbrain_checker::{Bank, Check, Counter, Event, EventKind, History, Set, Value};

use crate::simulation::Simulation;

/// An operation, with the places of its events.
struct Call<'a> {
    f: &'a str,
    outcome: EventKind,
    /// The result of a read, and otherwise the argument.
    value: &'a Value,
    invoked: usize,
    completed: usize,
}

impl Call<'_> {
    fn is_ok(&self) -> bool {
        self.outcome == EventKind::Ok
    }

    fn precedes(&self, other: &Self) -> bool {
        self.is_ok() && self.completed < other.invoked
    }

    fn may_affect(&self, read: &Self) -> bool {
        self.outcome != EventKind::Fail && self.invoked < read.completed
    }

    fn elements(&self) -> &[Value] {
        self.value.as_list().unwrap()
    }
}

/// The `ok` reads, and all other operations but reads, each in the order of invocation.
struct Calls<'a> {
    reads: Vec<Call<'a>>,
    updates: Vec<Call<'a>>,
}

fn calls(events: &[Event]) -> Calls<'_> {
    let call = |invoked: usize| {
        let completed = (invoked + 1..events.len())
            .find(|&later| events[later].process == events[invoked].process)
            .unwrap();
        let Event { f, kind, value, .. } = &events[completed];
        Call { f, outcome: *kind, value, invoked, completed }
    };
    let invocations = (0..events.len()).filter(|&at| events[at].kind == EventKind::Invoke);

    let (mut reads, updates): (Vec<_>, _) =
        invocations.map(call).partition(|call| call.f == "read");
    reads.retain(Call::is_ok);
    Calls { reads, updates }
}

/// A correct history of reads and of one kind of update, in which `falsify` has then changed some
/// results, and some updates claim to have failed.
fn history<State: Default>(
    seed: u64,
    mut draw_update: impl FnMut(&mut StdRng) -> (&'static str, Value),
    apply: impl FnMut(&mut State, &str, &Value) -> Option<Value>,
    falsify: impl Fn(&Value, &mut StdRng) -> Value,
) -> Vec<Event> {
    let mut rng = StdRng::seed_from_u64(!seed);
    let simulation = Simulation {
        seed,
        operations: rng.random_range(2..=8),
        clients: rng.random_range(1..=4),
        keys: 1,
        timeouts: 0.15,
    };
    let draw = |rng: &mut StdRng, _: &State| {
        if rng.random() { ("read", Value::Null) } else { draw_update(rng) }
    };

    let mut events = simulation.run(draw, apply);
    for event in events.iter_mut().filter(|event| event.kind == EventKind::Ok) {
        if &*event.f == "read" && rng.random_bool(0.25) {
            event.value = falsify(&event.value, &mut rng);
        } else if rng.random_bool(0.05) {
            event.kind = EventKind::Fail;
        }
    }
    events
}

/// `is_legal` returns `None` if the history shows nothing, and the verdict must be `unknown`.
fn compare(
    check: &dyn Check,
    count: u64,
    generate: impl Fn(u64) -> Vec<Event>,
    is_legal: impl Fn(&Calls<'_>) -> Option<bool>,
) {
    let mut legal = 0;
    let mut illegal = 0;
    for seed in 0..count {
        let events = generate(seed);
        let calls = calls(&events);
        let expected = if calls.reads.is_empty() { None } else { is_legal(&calls) };
        legal += u64::from(expected == Some(true));
        illegal += u64::from(expected == Some(false));

        let verdict = check.check(&History::from_events(&events).unwrap()).unwrap();
        let found = (!verdict.is_unknown()).then(|| verdict.holds());
        let lines = || events.iter().map(|event| serde_json::to_string(event).unwrap() + "\n");
        assert_eq!(found, expected, "{verdict}\n{}", lines().collect::<String>());
    }
    assert!(legal.min(illegal) > count / 10, "{legal} are legal, and {illegal} are not");
}

fn set_history(seed: u64) -> Vec<Event> {
    let mut last = 0_i64;
    let draw_add = |_: &mut StdRng| {
        last += 1;
        ("add", last.into())
    };
    let apply = |set: &mut BTreeSet<Value>, f: &str, element: &Value| {
        if f == "read" {
            return Some(set.iter().cloned().collect());
        }
        set.insert(element.clone());
        Some(element.clone())
    };
    let falsify = |result: &Value, rng: &mut StdRng| {
        let extra = rng.random_bool(0.3).then(|| Value::from(rng.random_range(1..4_i64)));
        result.as_list().unwrap().iter().filter(|_| rng.random()).cloned().chain(extra).collect()
    };
    history(seed, draw_add, apply, falsify)
}

fn is_legal_set(Calls { reads, updates }: &Calls<'_>, forbids_stale: bool) -> Option<bool> {
    let is_possible = |read: &Call<'_>| {
        read.elements().iter().enumerate().all(|(at, element)| {
            !read.elements()[..at].contains(element)
                && updates.iter().any(|add| add.value == element && add.may_affect(read))
        })
    };
    let known_before = |read: &Call<'_>| -> Vec<&Value> {
        let added = updates.iter().filter(|add| add.precedes(read)).map(|add| add.value);
        let returned = reads.iter().filter(|other| other.precedes(read)).flat_map(Call::elements);
        added.chain(returned).collect()
    };
    let is_complete = |read: &Call<'_>| {
        known_before(read).into_iter().all(|element| read.elements().contains(element))
    };

    let last = reads.last()?;
    let is_legal = reads.iter().all(is_possible)
        && if forbids_stale { reads.iter().all(is_complete) } else { is_complete(last) };

    let is_unobserved = updates.iter().any(Call::is_ok)
        && known_before(last).is_empty()
        && reads.iter().all(|read| read.elements().is_empty());
    (!is_unobserved).then_some(is_legal)
}

fn compare_sets(count: u64) {
    for forbids_stale in [false, true] {
        let set = Set { forbids_stale };
        compare(&set, count, set_history, |calls| is_legal_set(calls, forbids_stale));
    }
}

fn counter_history(seed: u64, amounts: &[i64]) -> Vec<Event> {
    let draw_add = |rng: &mut StdRng| ("add", amounts[rng.random_range(0..amounts.len())].into());
    let falsify =
        |sum: &Value, rng: &mut StdRng| (sum.as_i64().unwrap() + rng.random_range(-2..=2)).into();
    history(seed, draw_add, apply_to_counter, falsify)
}

fn apply_to_counter(sum: &mut i64, f: &str, amount: &Value) -> Option<Value> {
    if f == "read" {
        return Some((*sum).into());
    }
    *sum += amount.as_i64()?;
    Some(amount.clone())
}

/// Whether the calls that are left can follow each other from this sum on.
fn has_order(left: &[&Call<'_>], sum: i64) -> bool {
    let can_be_next = |at: usize| {
        let mut rest = left.to_vec();
        let next = rest.remove(at);
        let number = next.value.as_i64().unwrap();

        !rest.iter().any(|other| other.precedes(next))
            && match next.f {
                "read" => number == sum && has_order(&rest, sum),
                _ => has_order(&rest, sum + number),
            }
    };
    !left.iter().any(|call| call.is_ok()) || (0..left.len()).any(can_be_next)
}

fn is_legal_counter(Calls { reads, updates }: &Calls<'_>) -> bool {
    let adds = updates.iter().filter(|add| add.outcome != EventKind::Fail);
    has_order(&Vec::from_iter(reads.iter().chain(adds)), 0)
}

/// Adds of one amount are decided without a search.
fn compare_counters(count: u64) {
    for amounts in [&[1][..], &[0, -2], &[1, 2, 3], &[-2, -1, 0, 1, 2, 3]] {
        let generate = |seed| counter_history(seed, amounts);
        compare(&Counter, count, generate, |calls| Some(is_legal_counter(calls)));
    }
}

#[test]
fn long_history_of_a_correct_counter_holds() {
    for (amounts, clients, timeouts) in [(1..=1, 30, 0.1), (0..=4, 5, 0.02), (-5..=4, 5, 0.0)] {
        let draw = |rng: &mut StdRng, _: &i64| {
            let amount: i64 = rng.random_range(amounts.clone());
            if rng.random() { ("read", Value::Null) } else { ("add", amount.into()) }
        };
        let simulation = Simulation { seed: 1, operations: 2_000, clients, keys: 1, timeouts };
        let history = History::from_events(&simulation.run(draw, apply_to_counter)).unwrap();
        assert!(Counter.check(&history).unwrap().holds(), "{amounts:?}");
    }
}

/// Two accounts that start with 3 each. A transfer may overdraw one.
fn bank_history(seed: u64) -> Vec<Event> {
    let draw_transfer = |rng: &mut StdRng| ("transfer", rng.random_range(-3..=3_i64).into());
    let apply = |moved: &mut i64, f: &str, amount: &Value| {
        if f == "read" {
            return Some([3 - *moved, 3 + *moved].into());
        }
        *moved += amount.as_i64()?;
        Some(amount.clone())
    };
    let falsify = |_: &Value, rng: &mut StdRng| {
        let accounts = 0..rng.random_range(1..=3);
        let balance = |_| Value::from(rng.random_bool(0.9).then(|| rng.random_range(0..=6_i64)));
        accounts.map(balance).collect()
    };
    history(seed, draw_transfer, apply, falsify)
}

fn is_legal_bank(reads: &[Call<'_>], bank: Bank) -> bool {
    let total = |read: &Call<'_>| read.elements().iter().map(Value::as_i64).sum::<Option<i64>>();
    reads.iter().all(|read| {
        let is_overdrawn = read.elements().iter().any(|balance| balance.as_i64() < Some(0));
        total(read).is_some_and(|total| bank.total.is_none_or(|expected| total == expected))
            && reads.iter().all(|other| total(other) == total(read))
            && reads.iter().all(|other| other.elements().len() == read.elements().len())
            && (bank.allows_negative || !is_overdrawn)
    })
}

fn compare_banks(count: u64) {
    for bank in [Bank::default(), Bank { total: Some(6), allows_negative: true }] {
        compare(&bank, count, bank_history, |calls| Some(is_legal_bank(&calls.reads, bank)));
    }
}

#[test]
fn invariants_agree_with_their_definitions() {
    compare_sets(2_000);
    compare_counters(2_000);
    compare_banks(2_000);
}

#[test]
#[ignore = "nightly"]
fn invariants_agree_with_their_definitions_on_many_histories() {
    compare_sets(20_000);
    compare_counters(20_000);
    compare_banks(20_000);
}
