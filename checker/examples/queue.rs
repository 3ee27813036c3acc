//! A model of your own: a FIFO queue. `cargo run --example queue HISTORY` checks a history of
//! `enqueue` and `dequeue`, in any format. A dequeue of an empty queue returns nil.

use std::{collections::VecDeque, process::ExitCode};

use splitbrain_checker::{Check, History, Invalid, Linearizable, Model, Operation, Value, Verdict};

#[derive(Clone)]
struct Queue;

#[derive(PartialEq, Eq, Hash)]
enum Call {
    Enqueue(Value),
    /// The result is `None` if it is unknown.
    Dequeue(Option<Value>),
}

impl Model for Queue {
    type State = VecDeque<Value>;
    type Call = Call;

    fn parse(&mut self, operation: &Operation) -> Result<Option<Call>, Invalid> {
        match operation.f() {
            "enqueue" => Ok(Some(Call::Enqueue(operation.input().clone()))),
            "dequeue" => Ok(Some(Call::Dequeue(operation.output().cloned()))),
            _ => Err(operation.unknown_function("enqueue or dequeue")),
        }
    }

    fn init(&self) -> Self::State {
        VecDeque::new()
    }

    fn step(&self, queue: &Self::State, call: &Call) -> Option<Self::State> {
        let mut queue = queue.clone();
        match call {
            Call::Enqueue(value) => queue.push_back(value.clone()),
            Call::Dequeue(result) => {
                let head = queue.pop_front().unwrap_or(Value::Null);
                if result.as_ref().is_some_and(|result| *result != head) {
                    return None;
                }
            }
        }
        Some(queue)
    }
}

fn main() -> anyhow::Result<ExitCode> {
    let path = std::env::args().nth(1).ok_or_else(|| anyhow::anyhow!("usage: queue HISTORY"))?;
    let verdict = Linearizable(Queue).check(&History::read(path.as_ref())?)?;
    println!("{verdict}");

    Ok(match verdict {
        Verdict::Holds => ExitCode::SUCCESS,
        Verdict::Violated(_) => ExitCode::from(1),
        Verdict::Unknown(_) => ExitCode::from(3),
    })
}
