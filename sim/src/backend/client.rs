//! The clients of the simulated store.

use std::time::Duration;

use async_trait::async_trait;
use checker::{EventKind, Value};
use kv::error::client_outcome;
use kv::handle::NodeHandle;
use kv::request::Request;
use kv_core::{Epoch, Level};
use kv_testbed::data::DataShape;
use kv_testbed::session::{Answer, Operation, Session};
use testbed::workload::{Client, Completion, Function, Invocation};

/// The client of a session.
pub(super) struct StoreClient(pub(super) Session);

/// Client of a directed run. It calls one node directly, without the network, and never another
/// one.
pub(super) struct DirectClient {
    /// The node, or `None` if it is down.
    pub(super) node: Option<NodeHandle>,
    /// Timeout of an operation.
    pub(super) deadline: Duration,
}

/// The key and the operation of an invocation, in the store's types.
fn operation(invocation: &Invocation) -> (&str, Operation) {
    let operation = match (invocation.function, invocation.level) {
        (Function::READ, Some(checker::Level::Local)) => Operation::Read(Level::Local),
        (Function::READ, Some(checker::Level::Quorum)) => Operation::Read(Level::Quorum),
        (Function::READ, Some(checker::Level::Replica)) => Operation::Read(Level::Replica),
        (Function::READ, _) => Operation::Read(Level::Lease),
        (Function::WRITE, _) => {
            Operation::Write(invocation.value.as_i64().expect("a value is a number"))
        }
        (Function::DELETE, _) => Operation::Delete,
        (Function::CAS, _) => {
            let (from, to) = invocation.value.as_pair().expect("a cas has two values");
            Operation::Cas(from.as_i64(), to.as_i64().expect("a value is a number"))
        }
        (Function::SCAN, Some(checker::Level::Quorum)) => Operation::Scan(Level::Quorum),
        (Function::SCAN, _) => Operation::Scan(Level::Lease),
        (other, _) => unreachable!("the system file does not list {other:?}"),
    };

    (invocation.key.as_deref().expect("a register has a key"), operation)
}

fn completion(answer: Answer) -> Completion {
    let kind = match (&answer.error, answer.is_unknown) {
        (None, _) => EventKind::Ok,
        (Some(_), false) => EventKind::Fail,
        (Some(_), true) => EventKind::Info,
    };
    let row = |(key, value): (String, i64)| Value::from([Value::from(&*key), value.into()]);

    Completion {
        kind,
        value: answer.rows.map_or(answer.value.into(), |rows| rows.into_iter().map(row).collect()),
        version: answer.version.map(Into::into),
        version_shard: answer.version_shard,
        token: answer.token.map(Into::into),
        shard: answer.shard,
        slot: Some(answer.slot),
        node: answer.node,
        error: answer.error,
        refusal: None, // Its token shows what a refused `cas` has found.
        violation: answer.violation,
    }
}

#[async_trait]
impl Client for StoreClient {
    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        let (key, operation) = operation(invocation);
        completion(self.0.perform(key, operation).await)
    }
}

#[async_trait]
impl Client for DirectClient {
    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        let Some(node) = &self.node else {
            return Completion::of(EventKind::Fail);
        };

        let (name, operation) = operation(invocation);
        let key = DataShape::default().key(name);
        let request = match operation {
            Operation::Read(level) => Request::Get { key, level, token: None, since: Epoch(0) },
            Operation::Write(value) => Request::Set { key, value: value.to_string().into() },
            Operation::Delete => Request::Delete { key },
            Operation::Cas(..) | Operation::Scan(_) => {
                unreachable!("a directed run has no such step")
            }
        };

        let (outcome, _) = node.request(request, self.deadline).await;
        completion(Answer::new(name.as_bytes(), client_outcome(outcome)))
    }
}
