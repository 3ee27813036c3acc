//! Histories of a simulated system that is linearizable by construction. The benchmark uses them,
//! too.
//!
//! Each operation takes effect at a random moment while it is open. One that times out takes effect
//! with a probability of one half, possibly long after its timeout.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use rand::{RngExt as _, SeedableRng, rngs::StdRng};
use splitbrain_checker::{Event, EventKind, Value};

/// Mean duration of an operation, in nanoseconds.
const DURATION: f64 = 1e6;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Simulation {
    pub(crate) seed: u64,
    pub(crate) operations: usize,
    pub(crate) clients: u64,
    pub(crate) keys: u64,
    /// Share of the operations that time out.
    pub(crate) timeouts: f64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Moment {
    Invoke { process: u64 },
    Effect { operation: usize },
    Complete { operation: usize, is_timeout: bool },
}

/// An operation that has been invoked.
struct Invoked {
    key: usize,
    /// The place of its invocation among the events.
    place: usize,
    /// `None` until it takes effect, and if it fails.
    result: Option<Value>,
}

impl Simulation {
    /// Registers with `values` different values, or with unique ones if that is 0. `functions` are
    /// drawn with equal probability.
    pub(crate) fn registers(self, values: i64, functions: &[&'static str]) -> Vec<Event> {
        let mut count = 0;
        let generate = |rng: &mut StdRng, present: &Value| {
            count += 1;
            let mut value = || if values == 0 { count } else { rng.random_range(0..values) };
            // With unique values, a cas can only succeed if it expects one that was written.
            let from = if values == 0 { present.clone() } else { value().into() };
            let to = value();
            match functions[rng.random_range(0..functions.len())] {
                "write" => ("write", to.into()),
                "cas" => ("cas", [from, to.into()].into()),
                f => (f, Value::Null),
            }
        };

        self.run(generate, |register: &mut Value, f, input| {
            match (f, input.as_pair()) {
                ("read", _) => return Some(register.clone()),
                ("cas", Some((from, to))) => *register = (from == register).then(|| to.clone())?,
                _ => *register = input.clone(),
            }
            Some(input.clone())
        })
    }

    /// Strings with `get`, `put` and `append`.
    pub(crate) fn strings(self) -> Vec<Event> {
        let mut count = 0;
        let generate = |rng: &mut StdRng, _: &String| {
            count += 1;
            match rng.random_range(0..10) {
                0..5 => ("get", Value::Null),
                5..9 => ("append", format!("{count};").into()),
                _ => ("put", format!("{count};").into()),
            }
        };

        self.run(generate, |text: &mut String, f, input| {
            match (f, input.as_str()) {
                ("append", Some(end)) => *text += end,
                ("put", Some(new)) => *text = new.to_owned(),
                _ => return Some(text.as_str().into()),
            }
            Some(input.clone())
        })
    }

    /// Transactions of one to four steps on `width` keys at a time. A key is retired after 32
    /// writes, as in Elle. `write` is `append` or `w`.
    pub(crate) fn transactions(self, write: &'static str, width: u64) -> Vec<Event> {
        let mut keys: Vec<(u64, i64)> = (0..width).map(|key| (key, 0)).collect();
        let generate = |rng: &mut StdRng, _: &BTreeMap<Value, Vec<Value>>| {
            let steps = (0..rng.random_range(1..=4)).map(|_| {
                let (key, count) = &mut keys[rng.random_range(0..width) as usize];
                if *count == 32 {
                    *key += width;
                    *count = 0;
                }
                if rng.random() {
                    return [Value::from("r"), (*key).into(), Value::Null];
                }
                *count += 1;
                [write.into(), (*key).into(), (*count).into()]
            });
            ("txn", steps.collect())
        };

        let mut events = Self { keys: 1, ..self }.run(generate, |lists, _, input| {
            Some(input.as_list()?.iter().map(|step| execute(lists, step, write)).collect())
        });
        for event in &mut events {
            event.key = None;
        }
        events
    }

    /// `apply` changes the state of a key and returns the result, or `None` if the operation fails.
    pub(crate) fn run<S: Default>(
        self,
        mut generate: impl FnMut(&mut StdRng, &S) -> (&'static str, Value),
        mut apply: impl FnMut(&mut S, &str, &Value) -> Option<Value>,
    ) -> Vec<Event> {
        let mut rng = StdRng::seed_from_u64(self.seed);
        let mut states: Vec<S> = (0..self.keys).map(|_| S::default()).collect();
        let mut moments: BinaryHeap<_> = (0..self.clients)
            .map(|process| Reverse((1 + process, Moment::Invoke { process })))
            .collect();
        let mut operations: Vec<Invoked> = Vec::new();
        let mut events: Vec<Event> = Vec::new();

        while let Some(Reverse((time, moment))) = moments.pop() {
            let mut after = |delay: f64, next| moments.push(Reverse((time + delay as u64, next)));
            let duration = DURATION * (0.05 - (1.0 - rng.random::<f64>()).ln());

            match moment {
                Moment::Invoke { .. } if operations.len() == self.operations => {}
                Moment::Invoke { process } => {
                    let operation = operations.len();
                    let key = rng.random_range(0..states.len());
                    let (f, value) = generate(&mut rng, &states[key]);
                    let event =
                        Event::new(process, EventKind::Invoke, f, &format!("k{key}"), value);
                    operations.push(Invoked { key, place: events.len(), result: None });
                    events.push(Event { time, ..event });

                    let is_timeout = rng.random_bool(self.timeouts);
                    if !is_timeout || rng.random() {
                        let within = if is_timeout { 20.0 * duration } else { duration };
                        after(rng.random::<f64>() * within, Moment::Effect { operation });
                    }
                    after(duration, Moment::Complete { operation, is_timeout });
                }
                Moment::Effect { operation } => {
                    let Invoked { key, place, result } = &mut operations[operation];
                    let invocation = &events[*place];
                    *result = apply(&mut states[*key], &invocation.f, &invocation.value);
                }
                Moment::Complete { operation, is_timeout } => {
                    let Invoked { place, result, .. } = &mut operations[operation];
                    let invocation = events[*place].clone();
                    // After a timeout, the client goes on as a new process.
                    let process = invocation.process + if is_timeout { self.clients } else { 0 };
                    after(0.3 * duration, Moment::Invoke { process });

                    events.push(match result.take() {
                        _ if is_timeout => Event { kind: EventKind::Info, time, ..invocation },
                        Some(value) => Event { kind: EventKind::Ok, value, time, ..invocation },
                        None => Event { kind: EventKind::Fail, time, ..invocation },
                    });
                }
            }
        }
        events
    }
}

/// Executes a step of a transaction on the versions of all keys, and returns it with its result.
pub(crate) fn execute(lists: &mut BTreeMap<Value, Vec<Value>>, step: &Value, write: &str) -> Value {
    let Some([f, key, value]) = step.as_list() else { panic!("{step} is no step") };
    let list = lists.entry(key.clone()).or_default();
    let result = match f.as_str() {
        Some("r") if write == "append" => list.iter().cloned().collect(),
        Some("r") => list.last().cloned().unwrap_or_default(),
        _ => {
            list.push(value.clone());
            value.clone()
        }
    };
    [f.clone(), key.clone(), result].into()
}

/// Adds a violation at a place of a history of registers that only counting finds: the reads need
/// three writes of a new value, and two exist.
pub(crate) fn plant_shortage(events: &mut Vec<Event>, place: usize) {
    let key = events[place].key.clone();
    let time = events[place].time;
    let operation = |process: u64, f, outcome, value: i64| {
        let invoked = if f == "read" { Value::Null } else { value.into() };
        [(EventKind::Invoke, invoked), (outcome, value.into())].map(|(kind, value)| Event {
            key: key.clone(),
            time,
            ..Event::new(u64::MAX - process, kind, f, "", value)
        })
    };

    let writes = (0..)
        .zip([-1, -1, -2, -2])
        .map(|(process, value)| operation(process, "write", EventKind::Info, value));
    let reads = [-1, -2, -1, -2, -1].map(|value| operation(4, "read", EventKind::Ok, value));
    events.splice(place..place, writes.chain(reads).flatten());
}
