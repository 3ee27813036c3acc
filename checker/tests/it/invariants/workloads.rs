//! The checks of Maelstrom's workloads agree in both directions with their definitions.

use rand::{RngExt as _, SeedableRng, rngs::StdRng};
use serde_json::{Value as Json, json};
use splitbrain_checker::{Analysis, EventKind, ModelName, Options, Recorder, Value, Verdict};

/// A random history in which one operation runs after the other, each in a process of its own.
struct Case {
    rng: StdRng,
    recorder: Recorder,
    processes: u64,
}

/// An update that has not failed.
#[derive(Clone, Copy)]
struct Update {
    value: i64,
    is_acknowledged: bool,
}

impl Case {
    fn record(&mut self, f: &str, input: Json, outcome: EventKind, output: Json) {
        let value = |json| serde_json::from_value::<Value>(json).unwrap();
        self.processes += 1;

        let open = self.recorder.invoke(self.processes, f, value(input));
        match outcome {
            EventKind::Ok => open.ok(value(output)),
            EventKind::Fail => open.fail(),
            _ => open.info(),
        }
    }

    fn outcome(&mut self) -> EventKind {
        match self.rng.random_range(0..5) {
            0 => EventKind::Fail,
            1 => EventKind::Info,
            _ => EventKind::Ok,
        }
    }

    /// Records an update with a random outcome. Returns `None` if it has failed.
    fn update(&mut self, f: &str, input: Json, value: i64) -> Option<Update> {
        let outcome = self.outcome();
        self.record(f, input, outcome, json!(value));
        (outcome != EventKind::Fail)
            .then_some(Update { value, is_acknowledged: outcome == EventKind::Ok })
    }

    /// The values of one of the executions. Sometimes one is removed, or one is inserted.
    fn result(&mut self, updates: &[Update]) -> Vec<i64> {
        let mut all = executions(updates);
        let mut values = all.swap_remove(self.rng.random_range(0..all.len()));

        let place = self.rng.random_range(0..=values.len());
        match self.rng.random_range(0..8) {
            0 => values.insert(place, self.rng.random_range(0..5)),
            1 if place < values.len() => drop(values.remove(place)),
            _ => {}
        }
        values
    }
}

/// Each sequence of values that may have taken effect.
fn executions(updates: &[Update]) -> Vec<Vec<i64>> {
    let mut all = vec![Vec::new()];
    for update in updates {
        let without = if update.is_acknowledged { Vec::new() } else { all.clone() };
        all.iter_mut().for_each(|values| values.push(update.value));
        all.extend(without);
    }
    all
}

fn echo(case: &mut Case) -> bool {
    let mut is_legal = true;
    for sent in 0..case.rng.random_range(1..4) {
        let outcome = case.outcome();
        let echoed = sent + i64::from(case.rng.random_bool(0.2));
        case.record("echo", json!(sent), outcome, json!(echoed));
        is_legal &= outcome == EventKind::Ok && echoed == sent;
    }
    is_legal
}

fn unique_ids(case: &mut Case) -> bool {
    let mut ids = vec![0];
    case.record("generate", Json::Null, EventKind::Ok, json!(0));
    for _ in 0..5 {
        let id = case.rng.random_range(0..10);
        if case.update("generate", Json::Null, id).is_some_and(|update| update.is_acknowledged) {
            ids.push(id);
        }
    }

    (0..ids.len()).all(|place| !ids[..place].contains(&ids[place]))
}

fn broadcast(case: &mut Case) -> bool {
    let mut updates: Vec<_> =
        (0..4).filter_map(|value| case.update("broadcast", json!(value), value)).collect();

    let mut is_legal = true;
    for _ in 0..2 {
        let mut values = case.result(&updates);
        case.record("final-read", Json::Null, EventKind::Ok, json!(values));
        values.sort_unstable();
        is_legal &= executions(&updates).contains(&values);

        // A value that one node has returned must be in every later final read.
        for update in &mut updates {
            update.is_acknowledged |= values.contains(&update.value);
        }
    }
    is_legal
}

fn counter(case: &mut Case) -> bool {
    let mut updates = Vec::new();
    for _ in 0..5 {
        let amount = case.rng.random_range(-5..=5);
        updates.extend(case.update("add", json!(amount), amount));
    }

    // A read before the end may lack any of the adds.
    let stale: Vec<_> =
        updates.iter().map(|update| Update { is_acknowledged: false, ..*update }).collect();

    let mut is_legal = true;
    for (f, updates) in [("read", &stale), ("final-read", &updates), ("final-read", &updates)] {
        let sum: i64 = case.result(updates).iter().sum();
        case.record(f, Json::Null, EventKind::Ok, json!(sum));
        is_legal &= executions(updates).iter().any(|amounts| sum == amounts.iter().sum::<i64>());
    }
    is_legal
}

/// One log, in which each message is equal to its offset.
fn kafka(case: &mut Case) -> bool {
    let updates: Vec<_> =
        (0..4).filter_map(|message| case.update("send", json!(["k", message]), message)).collect();

    let messages = case.result(&updates);
    let pairs: Vec<_> = messages.iter().map(|message| [message, message]).collect();
    case.record("final-poll", json!({ "k": 0 }), EventKind::Ok, json!({ "k": pairs }));
    executions(&updates).contains(&messages)
}

/// `generate` records a history, and returns whether it is legal.
fn compare(model: ModelName, count: u64, generate: fn(&mut Case) -> bool) {
    let options = Options { model: Some(model), ..Options::default() };
    let mut legal = 0;
    for seed in 0..count {
        let mut case =
            Case { rng: StdRng::seed_from_u64(seed), recorder: Recorder::new(), processes: 0 };
        let is_legal = generate(&mut case);
        legal += u64::from(is_legal);

        let history = case.recorder.finish().unwrap();
        let analysis = Analysis::new(&history, None, &options).unwrap();
        let mut verdicts = analysis.verdicts.iter().map(|named| &named.checked.verdict);
        let agrees = if is_legal {
            verdicts.all(Verdict::holds)
        } else {
            verdicts.any(Verdict::is_violated)
        };
        assert!(agrees, "seed {seed}: {analysis:?}");
    }
    assert!(legal.min(count - legal) > count / 10, "{model}: {legal} of {count} are legal");
}

fn compare_all(count: u64) {
    compare(ModelName::Echo, count, echo);
    compare(ModelName::UniqueIds, count, unique_ids);
    compare(ModelName::Broadcast, count, broadcast);
    compare(ModelName::PnCounter, count, counter);
    compare(ModelName::Kafka, count, kafka);
}

#[test]
fn workloads_agree_with_their_definitions() {
    compare_all(1_000);
}

#[test]
#[ignore = "nightly"]
fn workloads_agree_with_their_definitions_on_many_histories() {
    compare_all(20_000);
}
