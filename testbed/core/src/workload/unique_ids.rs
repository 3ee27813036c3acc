//! The workload `unique-ids`: a node returns an id that no node has returned before.

use std::sync::Arc;

use checker::ModelName;
use checker::maelstrom::Promise;
use rand::rngs::StdRng;

use super::check::{Checker, Claims};
use super::protocol::{Message, anything};
use super::settings::ClientCapabilities;
use super::{Definition, Function, Generator, Invocation, Shared};

const GENERATE: Function = Function::writing("generate");

const MESSAGES: &[Message] = &[Message::new(GENERATE, &[]).returning("id", "the id", anything)];

pub(super) struct UniqueIds;

impl Definition for UniqueIds {
    fn name(&self) -> &'static str {
        "unique-ids"
    }

    fn summary(&self) -> &'static str {
        "Request unique ids"
    }

    fn messages(&self) -> &'static [Message] {
        MESSAGES
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        Invocation::new(GENERATE, None, ())
    }

    fn generator(&self, _: Arc<Shared>, _: bool) -> Box<dyn Generator> {
        Box::new(Self)
    }

    fn checks(&self, _: &Claims) -> Vec<Checker> {
        vec![Checker::of(Promise::UniqueIds)]
    }

    fn model(&self) -> Option<ModelName> {
        Some(ModelName::UniqueIds)
    }
}

impl Generator for UniqueIds {
    fn next(&mut self, _: &mut StdRng) -> Invocation {
        Invocation::new(GENERATE, None, ())
    }
}
