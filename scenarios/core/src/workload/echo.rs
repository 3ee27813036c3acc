//! The workload `echo`: a node returns what it is sent.

use std::sync::Arc;

use checker::ModelName;
use checker::maelstrom::Promise;
use rand::Rng as _;
use rand::rngs::StdRng;

use super::check::{Claims, Judge};
use super::protocol::{Message, anything};
use super::settings::ClientCapabilities;
use super::{Function, Generator, Invocation, Shared, Workload};

const ECHO: Function = Function::writing("echo");

const MESSAGES: &[Message] =
    &[Message::new(ECHO, &["echo"]).returning("echo", "the payload", anything)];

pub(super) struct Echo;

impl Workload for Echo {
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

    fn checks(&self, _: &Claims) -> Vec<Judge> {
        vec![Judge::of(Promise::Echo)]
    }

    fn model(&self) -> Option<ModelName> {
        Some(ModelName::Echo)
    }
}

impl Generator for Echo {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        Invocation::new(ECHO, None, format!("Please echo {}", rng.random_range(0..128)))
    }
}
