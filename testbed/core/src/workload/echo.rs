//! The workload `echo`: a node returns what it is sent.

use std::sync::Arc;

use checker::maelstrom::Promise;
use checker::{Check as _, History, Invalid, ModelName, Verdict};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::check::{Checker, Claims, RunRecord};
use super::protocol::{Message, anything};
use super::settings::ClientCapabilities;
use super::{Definition, Function, Generator, Invocation, Shared};
use crate::fault_event::FaultEvent;

const ECHO: Function = Function::writing("echo");

const MESSAGES: &[Message] =
    &[Message::new(ECHO, &["echo"]).returning("echo", "the payload", anything)];

pub(super) struct Echo;

impl Definition for Echo {
    fn name(&self) -> &'static str {
        "echo"
    }

    fn summary(&self) -> &'static str {
        "Send a payload, and expect it back"
    }

    fn messages(&self) -> &'static [Message] {
        MESSAGES
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        Invocation::new(ECHO, None, "ready")
    }

    fn generator(&self, _: Arc<Shared>, _: bool) -> Box<dyn Generator> {
        Box::new(Self)
    }

    fn checks(&self, _: &Claims) -> Vec<Checker> {
        vec![Checker::new(Checker::of(Promise::Echo).check, check_echoes)]
    }

    fn model(&self) -> Option<ModelName> {
        Some(ModelName::Echo)
    }
}

/// Every request must be echoed, but faults may keep a node from answering.
fn check_echoes(run: &RunRecord<'_>) -> Result<Verdict, Invalid> {
    let times = || run.events.iter().filter_map(FaultEvent::of).map(|fault| fault.time);
    let Some((first, last)) = times().min().zip(times().max()) else {
        return run.check(&Promise::Echo);
    };

    let mut judged = Vec::new();
    for operation in run.history.operations() {
        let (invocation, Some(completion)) = run.history.events(operation) else { continue };
        if operation.is_ok() || completion.time < first || invocation.time > last {
            judged.extend([invocation, completion]);
        }
    }

    judged.sort_by_key(|event| event.index);
    let history = History::from_events(&judged).expect("a history may lack whole operations");
    Ok(Promise::Echo.check_within(&history, &run.limits)?.verdict)
}

impl Generator for Echo {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        Invocation::new(ECHO, None, format!("Please echo {}", rng.random_range(0..128)))
    }
}
