//! The built-in clients of the test bed: etcd, Redis, ZooKeeper, PostgreSQL, MySQL and NATS. They
//! know an address, and nothing of where the server runs. The runner starts them as client programs
//! ([`program`]).
//!
//! **This crate is internal**, and any release may change its API. The public crates are
//! `splitbrain` and `splitbrain-checker`.
//!
//! An operation is `fail` only if it has certainly not happened. After a timeout or an unknown
//! error it is `info`, and the client connects again.

mod etcd;
mod nats;
pub mod program;
mod redis;
mod request;
mod sql;
mod zookeeper;

use std::time::Duration;

use async_trait::async_trait;
use checker::Refusal;
use testbed::builtin_client::{Options, timed_out};
use testbed::spec::system::Builtin;
use testbed::workload::Completion;
use tokio::time::timeout;

use self::request::Request;

/// What a built-in client needs to know.
#[derive(Debug)]
struct Config {
    /// `HOST:PORT`.
    address: String,
    /// Number of nodes of the cluster.
    nodes: usize,
    /// How it reads and writes.
    options: Options,
    /// Time within which an operation completes.
    deadline: Duration,
    /// Minimum size of a value.
    value_bytes: usize,
}

/// The result of a compare-and-set.
fn swapped(is_swapped: bool) -> Completion {
    if is_swapped {
        Completion::ok(())
    } else {
        Completion::refused(Refusal::Mismatch, "the key has another value")
    }
}

/// Connection of a built-in client.
#[async_trait]
trait Connection: Send {
    /// Performs a request. After an error, the connection is not used again. The outcome is then
    /// unknown, unless the error is [`Rejection`].
    async fn perform(&mut self, config: &Config, request: &Request) -> anyhow::Result<Completion>;
}

async fn connect(builtin: Builtin, config: &Config) -> anyhow::Result<Box<dyn Connection>> {
    Ok(match builtin {
        Builtin::Etcd => Box::new(etcd::Etcd::connect(config).await?),
        Builtin::Redis => Box::new(redis::Redis::connect(config).await?),
        Builtin::Zookeeper => Box::new(zookeeper::ZooKeeper::connect(config).await?),
        Builtin::Postgres => Box::new(sql::Sql::<sql::Postgres>::connect(config).await?),
        Builtin::Mysql => Box::new(sql::Sql::<sql::Mysql>::connect(config).await?),
        Builtin::Http => unreachable!("the runner sends these requests over its own sockets"),
        Builtin::Nats => Box::new(nats::Nats::connect(config).await?),
    })
}

/// Error of a request that has certainly not happened.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Rejection(anyhow::Error);

/// Error of a request that this kind of server does not have.
#[derive(Debug, thiserror::Error)]
#[error("this built-in client does not have the request")]
struct Unsupported;

/// A built-in client. It connects when it needs to, within the deadline of an operation.
struct ReconnectingClient {
    builtin: Builtin,
    config: Config,
    connection: Option<Box<dyn Connection>>,
}

impl ReconnectingClient {
    fn new(builtin: Builtin, config: Config) -> Self {
        Self { builtin, config, connection: None }
    }

    /// Performs a request within the deadline.
    async fn perform(&mut self, request: &Request) -> Result<Completion, Unsupported> {
        let deadline = self.config.deadline;
        let completion = timeout(deadline, self.attempt(request)).await;
        completion.unwrap_or_else(|_| Ok(timed_out(deadline)))
    }

    async fn attempt(&mut self, request: &Request) -> Result<Completion, Unsupported> {
        // The connection is put back only after a success, so an error or a timeout closes it.
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => match connect(self.builtin, &self.config).await {
                Ok(connection) => connection,
                Err(error) => {
                    let address = &self.config.address;
                    return Ok(Completion::fail(format!("cannot connect to {address}: {error}")));
                }
            },
        };

        match connection.perform(&self.config, request).await {
            Ok(completion) => {
                self.connection = Some(connection);
                Ok(completion)
            }
            Err(error) if error.is::<Unsupported>() => Err(Unsupported),
            Err(error) if error.is::<Rejection>() => Ok(Completion::fail(error)),
            Err(error) => Ok(Completion::info(error)),
        }
    }
}
