//! Clients of real servers: built in, or any program that speaks JSON (`client/process.rs`).
//!
//! An operation is `fail` only if it has certainly not happened. After a timeout or an unknown
//! error it is `info`, and the client connects again.

mod etcd;
mod process;
mod redis;
mod zookeeper;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use checker::Value;
use tokio::time::timeout;

use crate::real::layout::Layout;
use testbed::cluster::{Client, Completion, Endpoint, Invocation};
use testbed::spec::scenario::Function;
use testbed::spec::system::{self, Builtin};
use testbed::units::HumanDuration;

/// The first reason why a run cannot continue, such as a client that prints nonsense.
#[derive(Clone, Default)]
pub(crate) struct Alarm(Arc<OnceLock<String>>);

impl Alarm {
    pub(crate) fn raise(&self, why: String) {
        self.0.get_or_init(|| why);
    }

    pub(crate) fn reason(&self) -> Option<String> {
        self.0.get().cloned()
    }
}

/// Creates the client of a session, which is bound to a node.
pub(crate) fn new(
    layout: &Arc<Layout>,
    session: u64,
    node: Endpoint,
    alarm: &Alarm,
) -> Box<dyn Client> {
    let (options, workload) = (layout.system().client(), &layout.scenario().workload);
    let config = |port: u16| Config {
        address: options.address.as_ref().map_or_else(
            || format!("{}:{port}", layout.ip(node)),
            |address| layout.render(address, node, &[]),
        ),
        options,
        deadline: workload.deadline,
        value_bytes: workload.value_bytes as usize,
    };
    match options.builtin {
        Some(Builtin::Etcd) => Reconnecting::<etcd::Etcd>::boxed(config(2379), node),
        Some(Builtin::Redis) => {
            let port = if options.sentinel.is_some() { 26379 } else { 6379 };
            Reconnecting::<redis::Redis>::boxed(config(port), node)
        }
        Some(Builtin::Zookeeper) => Reconnecting::<zookeeper::ZooKeeper>::boxed(config(2181), node),
        None => Box::new(process::ClientProcess::new(layout.clone(), session, node, alarm.clone())),
    }
}

/// What a built-in client needs to know.
struct Config {
    /// `HOST:PORT`.
    address: String,
    options: &'static system::Client,
    deadline: Duration,
    /// Minimum size of a value.
    value_bytes: usize,
}

/// An operation on a store of texts.
enum Request<'a> {
    Read(&'a str),
    Write(&'a str, String),
    Delete(&'a str),
    /// An empty `from` stands for no value.
    Cas {
        key: &'a str,
        from: String,
        to: String,
    },
    Add(String),
    ReadSet,
}

impl Config {
    fn request<'a>(&self, invocation: &'a Invocation) -> Request<'a> {
        let text = |value: &Value| {
            let digits = value.to_string();
            " ".repeat(self.value_bytes.saturating_sub(digits.len())) + &digits
        };
        match (invocation.function, invocation.key.as_deref(), invocation.value.as_pair()) {
            (Function::Read, Some(key), _) => Request::Read(key),
            (Function::Write, Some(key), _) => Request::Write(key, text(&invocation.value)),
            (Function::Delete, Some(key), _) => Request::Delete(key),
            (Function::Cas, Some(key), Some((from, to))) => {
                let from = if from.is_null() { String::new() } else { text(from) };
                Request::Cas { key, from, to: text(to) }
            }
            (Function::Add, ..) => Request::Add(invocation.value.to_string()),
            (Function::Read, None, _) => Request::ReadSet,
            _ => unreachable!("no built-in client has {invocation:?}"),
        }
    }
}

/// The number in a stored text. Any other text stays one, which no session has written.
fn value(stored: &[u8]) -> Value {
    let text = String::from_utf8_lossy(stored);
    text.trim_start().parse::<i64>().map_or_else(|_| Value::from(&*text), Value::from)
}

/// The result of a compare-and-set.
fn swapped(is_swapped: bool) -> Completion {
    if is_swapped { Completion::ok(()) } else { Completion::fail("the key has another value") }
}

/// Connection of a built-in client.
#[async_trait]
trait Connection: Sized + Send + 'static {
    async fn connect(config: &Config) -> anyhow::Result<Self>;

    /// Performs a request. After an error, the connection is not used again. The outcome is then
    /// unknown, unless the error is [`Refused`].
    async fn perform(
        &mut self,
        config: &Config,
        request: Request<'_>,
    ) -> anyhow::Result<Completion>;
}

/// Error of a request that has certainly not happened.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refused(String);

/// A built-in client. It connects when it needs to, within the deadline of an operation.
struct Reconnecting<C> {
    config: Config,
    node: Endpoint,
    connection: Option<C>,
}

impl<C: Connection> Reconnecting<C> {
    fn boxed(config: Config, node: Endpoint) -> Box<dyn Client> {
        Box::new(Self { config, node, connection: None })
    }

    async fn attempt(&mut self, invocation: &Invocation) -> Completion {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => match C::connect(&self.config).await {
                Ok(connection) => connection,
                Err(error) => return Completion::fail(format!("cannot connect: {error}")),
            },
        };
        match connection.perform(&self.config, self.config.request(invocation)).await {
            Ok(completion) => {
                self.connection = Some(connection);
                completion
            }
            Err(error) if error.is::<Refused>() => Completion::fail(error),
            Err(error) => Completion::info(error),
        }
    }
}

#[async_trait]
impl<C: Connection> Client for Reconnecting<C> {
    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        let deadline = self.config.deadline;
        let completion = timeout(deadline, self.attempt(invocation)).await;
        let completion = completion.unwrap_or_else(|_| timed_out(deadline));
        // A Sentinel may have sent the client to another node.
        let node = self.node.node().filter(|_| self.config.options.sentinel.is_none());
        Completion { node, ..completion }
    }
}

fn timed_out(deadline: Duration) -> Completion {
    Completion::info(format!("timeout: no reply within {}", HumanDuration(deadline)))
}
