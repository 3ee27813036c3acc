//! Linearizability agrees with a brute-force search of all orders on small random histories, and
//! the fast paths of registers agree with the general search on larger ones.
//!
//! The histories repeat values, delete, compare and set, leave operations open, and carry versions
//! that are right, wrong or missing. The oracle is independent of the checker: it tries all orders
//! of all subsets of the open operations.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use proptest::prelude::*;
use splitbrain_checker::{
    Check, Effect, Event, EventKind, Guarantee, History, Invalid, Kv, Limits, Linearizable, Model,
    Mutex, Operation, Reading, Registers, Value, Verdict, Witness, check_all,
    history::{FailedCas, NilRead},
    limits::Limit,
};

use crate::simulation::{Simulation, plant_shortage};

/// The specification of all operations. A string is a register that has appends, and a lock is one
/// that holds nothing or `true`.
fn step(state: &Value, f: &str, value: &Value) -> Option<Value> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    match (f, value.as_pair()) {
        ("read", _) => (state == value).then(|| state.clone()),
        ("get", _) => (text(state) == text(value)).then(|| state.clone()),
        ("cas", Some((from, to))) => (state == from).then(|| to.clone()),
        ("mismatch", Some((from, _))) => (state != from).then(|| state.clone()),
        ("append", _) => Some((text(state) + &text(value)).into()),
        ("acquire", _) => state.is_null().then_some(true.into()),
        ("release", _) => (!state.is_null()).then_some(Value::Null),
        _ => Some(value.clone()),
    }
}

/// The specification as a user's model, with or without the hints.
#[derive(Clone)]
struct Plain {
    has_hints: bool,
}

impl Model for Plain {
    type State = Value;
    type Call = (String, Value);

    fn parse(&mut self, operation: &Operation) -> Result<Option<Self::Call>, Invalid> {
        let is_read = matches!(operation.f(), "read" | "get");
        let value = if is_read { operation.output() } else { Some(operation.input()) };
        Ok(value.map(|value| (operation.f().to_owned(), value.clone())))
    }

    fn init(&self) -> Value {
        Value::Null
    }

    fn step(&self, state: &Value, (f, value): &Self::Call) -> Option<Value> {
        step(state, f, value)
    }

    fn effect(&self, (f, _): &Self::Call) -> Effect {
        match &**f {
            "read" | "get" if self.has_hints => Effect::Read,
            "write" | "put" | "delete" if self.has_hints => Effect::Overwrite,
            "append" if self.has_hints => Effect::Update,
            _ => Effect::Conditional,
        }
    }
}

/// An operation in the form that the oracle uses.
#[derive(Clone, Debug)]
struct Step {
    f: String,
    value: Value,
    begin: usize,
    end: usize,
    is_required: bool,
}

fn steps(events: &[Event], reading: &Reading) -> Vec<Step> {
    let invocations =
        events.iter().enumerate().filter(|(_, event)| event.kind == EventKind::Invoke);
    let step = |(begin, invoke): (usize, &Event)| {
        let end = (begin + 1..events.len()).find(|&at| events[at].process == invoke.process)?;
        let is_read = matches!(&*invoke.f, "read" | "get");
        let value = if is_read { &events[end].value } else { &invoke.value }.clone();
        let (f, end) = match events[end].kind {
            EventKind::Fail
                if &*invoke.f == "cas" && reading.failed_cas == Some(FailedCas::Mismatch) =>
            {
                ("mismatch", end)
            }
            EventKind::Ok
                if is_read && value.is_null() && reading.nil_read == Some(NilRead::Any) =>
            {
                return None;
            }
            EventKind::Ok => (&*invoke.f, end),
            EventKind::Info if !is_read => (&*invoke.f, usize::MAX),
            _ => return None,
        };
        Some(Step { f: f.to_owned(), value, begin, end, is_required: end != usize::MAX })
    };
    invocations.filter_map(step).collect()
}

/// Whether the steps have an order. `done` has a bit for each step that is placed or left out.
fn explains(steps: &[Step], done: u32, state: Value, seen: &mut BTreeSet<(u32, Value)>) -> bool {
    let left = || steps.iter().enumerate().filter(|(at, _)| done & 1 << at == 0);
    if left().all(|(_, open)| !open.is_required) {
        return true;
    }
    if !seen.insert((done, state.clone())) {
        return false;
    }

    for (at, next) in left() {
        // Steps that ended before this one began cannot follow it, so they are left out.
        let skipped = || left().filter(|(_, other)| other.end < next.begin);
        if skipped().any(|(_, other)| other.is_required) {
            continue;
        }

        let done = skipped().fold(done | 1 << at, |done, (at, _)| done | 1 << at);
        if let Some(state) = step(&state, &next.f, &next.value)
            && explains(steps, done, state, seen)
        {
            return true;
        }
    }
    false
}

fn oracle(steps: &[Step]) -> bool {
    explains(steps, 0, Value::Null, &mut BTreeSet::new())
}

/// Compares a check with the oracle. The evidence must be a proof, whatever the other operations
/// did.
fn agree(check: &dyn Check, events: &[Event], reading: &Reading) {
    let lines: String =
        events.iter().map(|event| serde_json::to_string(event).unwrap() + "\n").collect();
    let history = History::parse(lines.as_bytes(), "history", reading).unwrap();
    let mut steps = steps(events, reading);

    match check.check(&history).unwrap() {
        Verdict::Holds => assert!(oracle(&steps), "a violation was missed\n{lines}"),
        Verdict::Unknown(reason) => assert_eq!(reason.reason, "no operation has completed"),
        Verdict::Violated(evidence) => {
            for step in &mut steps {
                step.is_required &= evidence.events.iter().any(|witness| match witness {
                    Witness::Operation { position, .. } => *position as usize == step.begin,
                    _ => false,
                });
            }
            assert!(!oracle(&steps), "this proves nothing: {evidence}\n{lines}");
        }
    }
}

fn simulation(operations: usize, clients: u64) -> impl Strategy<Value = Simulation> {
    let timeouts = prop::sample::select(vec![0.0, 0.1, 0.4]);
    (any::<u64>(), 1..=operations, 1..=clients, timeouts).prop_map(
        |(seed, operations, clients, timeouts)| Simulation {
            seed,
            operations,
            clients,
            keys: 1,
            timeouts,
        },
    )
}

/// Changes of a history, each as two random numbers.
type Damage = Vec<(usize, usize)>;

fn damage() -> impl Strategy<Value = Damage> {
    prop::collection::vec((0..1000usize, 0..1000usize), 0..4)
}

/// Gives some reads the value of another event, and turns some other outcomes around.
fn damaged(mut events: Vec<Event>, damage: &Damage) -> Vec<Event> {
    for (place, source) in damage {
        let place = place % events.len();
        let source = &events[source % events.len()].value;
        let value = source.as_pair().map_or(source, |(_, to)| to).clone();
        let event = &mut events[place];
        match (event.kind, &*event.f) {
            (EventKind::Ok, "read" | "get") => event.value = value,
            (EventKind::Ok, _) => event.kind = EventKind::Fail,
            (EventKind::Fail, _) => event.kind = EventKind::Ok,
            _ => {}
        }
    }
    events
}

fn functions() -> impl Strategy<Value = &'static [&'static str]> {
    prop::sample::select(vec![
        &["read", "write"][..],
        &["read", "read", "write", "delete"],
        &["read", "write", "cas"],
        &["read", "cas", "cas", "write", "delete"],
    ])
}

fn reading() -> impl Strategy<Value = Reading> {
    (any::<bool>(), any::<bool>()).prop_map(|(is_any, is_mismatch)| Reading {
        nil_read: is_any.then_some(NilRead::Any),
        failed_cas: Some(if is_mismatch { FailedCas::Mismatch } else { FailedCas::DidNotHappen }),
        ..Reading::default()
    })
}

/// More with `PROPTEST_CASES`.
pub(crate) fn config(cases: u32) -> ProptestConfig {
    let config = ProptestConfig { failure_persistence: None, ..ProptestConfig::default() };
    ProptestConfig { cases: config.cases.max(cases), ..config }
}

fn compare_registers(cases: u32) {
    proptest!(config(cases), |(
        simulation in simulation(13, 6),
        values in 0..4i64,
        functions in functions(),
        damage in damage(),
        reading in reading(),
        versions in prop::collection::vec(0..8u64, 0..30),
    )| {
        let mut events = damaged(simulation.registers(values, functions), &damage);
        for (event, offset) in events.iter_mut().zip(versions) {
            event.version = (offset > 0).then_some((1, offset).into());
        }

        agree(&Registers, &events, &reading);
        for has_hints in [false, true] {
            agree(&Linearizable(Plain { has_hints }), &events, &Reading::default());
        }
    });
}

#[test]
fn registers_agree_with_brute_force() {
    compare_registers(2_000);
}

/// Turns a unique string into one of few, which different appends can spell.
fn ambiguous(text: &str) -> String {
    text.chars()
        .filter_map(|character| character.to_digit(10))
        .map(|digit| ["a", "b", "ab"][digit as usize % 3])
        .collect()
}

fn compare_strings(cases: u32) {
    proptest!(config(cases), |(
        simulation in simulation(9, 5),
        damage in damage(),
        repeats in any::<bool>(),
    )| {
        let mut events = damaged(simulation.strings(), &damage);
        if repeats {
            for event in &mut events {
                event.value = event.value.as_str().map(ambiguous).into();
            }
        }

        agree(&Linearizable(Kv::default()), &events, &Reading::default());
        agree(&Linearizable(Plain { has_hints: true }), &events, &Reading::default());
    });
}

#[test]
fn strings_agree_with_brute_force() {
    compare_strings(2_000);
}

fn compare_locks(cases: u32) {
    proptest!(config(cases), |(
        simulation in simulation(13, 6),
        damage in damage(),
    )| {
        let generate = |rng: &mut rand::rngs::StdRng, _: &Value| {
            (if rand::RngExt::random(rng) { "acquire" } else { "release" }, Value::Null)
        };
        let events = simulation.run(generate, |lock, f, _| {
            *lock = step(lock, f, &Value::Null)?;
            Some(Value::Null)
        });
        agree(&Linearizable(Mutex), &damaged(events, &damage), &Reading::default());
    });
}

#[test]
fn locks_agree_with_brute_force() {
    compare_locks(2_000);
}

#[test]
#[ignore = "nightly"]
fn linearizability_agrees_with_brute_force_on_many_histories() {
    compare_registers(20_000);
    compare_strings(20_000);
    compare_locks(20_000);
}

proptest! {
    #![proptest_config(config(300))]

    #[test]
    fn fast_paths_agree_with_the_general_search(
        simulation in simulation(80, 6),
        values in 0..6i64,
        functions in functions(),
        damage in damage(),
    ) {
        let simulation = Simulation { timeouts: simulation.timeouts / 4.0, ..simulation };
        let events = damaged(simulation.registers(values, functions), &damage);
        let history = History::from_events(&events).unwrap();

        let expected = Registers.check(&history).unwrap();
        for has_hints in [false, true] {
            let verdict = Linearizable(Plain { has_hints }).check(&history).unwrap();
            prop_assert_eq!(verdict.word(), expected.word());
        }
    }

    #[test]
    fn no_guarantee_raises_a_false_alarm(
        simulation in simulation(200, 8),
        values in 0..4i64,
        functions in functions(),
    ) {
        let history = History::from_events(&simulation.registers(values, functions)).unwrap();
        for guarantee in Guarantee::ALL {
let (_, verdict) = check_all(&history, &[], &[guarantee], &Limits::default()).remove(0);
            prop_assert!(!verdict.is_violated(), "{guarantee}: {verdict}");
        }
    }
}

#[test]
fn long_histories_with_many_timeouts_are_decided_and_their_evidence_is_small() {
    for seed in 1..=3 {
        let simulation =
            Simulation { seed, operations: 1_500, clients: 10, keys: 1, timeouts: 0.05 };
        let mut events = simulation.registers(5, &["read", "write", "cas"]);
        let check =
            |events: &[Event]| Registers.check(&History::from_events(events).unwrap()).unwrap();
        assert_eq!(check(&events), Verdict::Holds, "seed {seed}");

        plant_shortage(&mut events, 2_000);
        let Verdict::Violated(evidence) = check(&events) else { panic!("seed {seed}") };
        assert_eq!(evidence.events.len(), 9, "seed {seed}: {evidence}");
    }
}

#[test]
fn timeouts_that_were_used_up_long_before_are_found() {
    let simulation = Simulation { seed: 1, operations: 1_000, clients: 6, keys: 1, timeouts: 0.05 };
    let mut events = simulation.registers(5, &["read", "write", "cas"]);
    plant_shortage(&mut events, 100);

    // The last two of the planted reads move to the end, and the second write of -1 becomes a cas.
    let late: Vec<Event> = events.drain(114..118).collect();
    events.extend(late.into_iter().map(|event| Event { time: 0, ..event }));
    for event in &mut events[102..104] {
        event.f = "cas".into();
        event.value = [-2, -1].into();
    }

    let verdict = Registers.check(&History::from_events(&events).unwrap()).unwrap();
    assert!(
        matches!(&verdict, Verdict::Violated(evidence) if evidence.events.len() == 9),
        "{verdict}"
    );
}

#[test]
fn search_beyond_its_limits_is_unknown_and_says_how_far_it_came() {
    let simulation = Simulation { seed: 1, operations: 500, clients: 10, keys: 2, timeouts: 0.05 };
    let history =
        History::from_events(&simulation.registers(5, &["read", "write", "cas"])).unwrap();
    let no_time = Limits { time: std::time::Duration::ZERO, ..Limits::default() };
    let no_memory = Limits { memory: 1_000, ..Limits::default() };
    let stopped = |limit| Limits { reached: Arc::new(OnceLock::from(limit)), ..Limits::default() };
    for (limits, flag) in [
        (no_time, "--time-limit"),
        (no_memory, "--memory-limit"),
        (stopped(Limit::Time), "--time-limit"),
        (stopped(Limit::Memory), "--memory-limit"),
    ] {
        let verdict = Registers.check_within(&history, &limits).unwrap().verdict;
        let text = verdict.to_string();
        assert!(
            verdict.is_unknown() && text.contains(flag) && text.contains("an order for"),
            "{text}"
        );
    }
}

#[test]
fn oracle_accepts_valid_and_rejects_invalid_histories() {
    let step = |f: &str, value: i64, begin| Step {
        f: f.to_owned(),
        value: value.into(),
        begin,
        end: begin + 1,
        is_required: true,
    };
    assert!(oracle(&[step("write", 1, 0), step("read", 1, 2)]));
    assert!(!oracle(&[step("write", 1, 0), step("read", 2, 2)]));
    assert!(!oracle(&[step("read", 1, 0), step("write", 1, 2)]));
}
