//! The built-in clients of the test bed: etcd, Redis, ZooKeeper, PostgreSQL, MySQL and NATS. They
//! know an address, and nothing of where the server runs. The runner calls them directly ([`new`]),
//! or starts them as client programs ([`program`]).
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
use testbed::spec::system::{Builtin, Isolation};
use testbed::units::HumanDuration;
use testbed::workload::{Client, Completion, Invocation, WorkloadKind, protocol};
use tokio::time::timeout;

use self::request::Request;

/// Creates a client for a built-in workload. It connects at its first operation.
#[must_use]
pub fn new(builtin: Builtin, config: Config, workload: WorkloadKind) -> Box<dyn Client> {
    Box::new(Direct { client: ReconnectingClient::new(builtin, config), workload })
}

/// The port on which a server usually listens.
#[must_use]
pub fn usual_port(builtin: Builtin, options: &Options) -> u16 {
    match builtin {
        Builtin::Etcd => 2379,
        Builtin::Redis if options.sentinel.is_some() => 26379,
        Builtin::Redis => 6379,
        Builtin::Zookeeper => 2181,
        Builtin::Postgres => 5432,
        Builtin::Mysql => 3306,
        Builtin::Nats => 4222,
        Builtin::Http => 80,
    }
}

/// The options of `[client]` in a system file.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// etcd: let a member answer reads from its own state
    #[arg(long)]
    pub serializable: bool,
    /// ZooKeeper: call `sync` before each read
    #[arg(long)]
    pub sync: bool,
    /// Redis: the name of the primary, if the address is that of a Sentinel
    #[arg(long, value_name = "NAME")]
    pub sentinel: Option<String>,
    /// Redis: the number of replicas that `WAIT` must report after each write
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    pub wait: u32,
    /// Redis: call `WAITAOF` after each write
    #[arg(long)]
    pub wait_aof: bool,
    /// etcd, Redis: grant locks without fencing tokens
    #[arg(long)]
    pub unfenced: bool,
    /// NATS: let any replica answer reads
    #[arg(long)]
    pub direct: bool,
    /// SQL: the isolation level
    #[arg(long, value_enum, default_value_t)]
    pub isolation: Isolation,
    /// SQL: the account
    #[arg(long)]
    pub user: Option<String>,
    /// SQL, Redis: the password
    #[arg(long)]
    pub password: Option<String>,
    /// SQL: the database
    #[arg(long)]
    pub database: Option<String>,
    /// SQL: send writes to the one of these servers that is not read-only
    #[arg(long, value_name = "HOST:PORT,…")]
    pub primaries: Option<String>,
}

/// What a built-in client needs to know.
#[derive(Debug)]
pub struct Config {
    /// `HOST:PORT`.
    pub address: String,
    /// The node at that address, which completions then name.
    pub node: Option<u64>,
    /// Number of nodes of the cluster.
    pub nodes: usize,
    /// How it reads and writes.
    pub options: Options,
    /// Time within which an operation completes.
    pub deadline: Duration,
    /// Minimum size of a value.
    pub value_bytes: usize,
}

impl Config {
    /// The node that serves the operations, unless a Sentinel may send the client to another.
    #[must_use]
    pub fn serving_node(&self) -> Option<u64> {
        self.node.filter(|_| self.options.sentinel.is_none())
    }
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
        let completion = completion.unwrap_or_else(|_| Ok(timed_out(deadline)))?;
        Ok(Completion { node: self.config.serving_node(), ..completion })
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

/// A client in the process of the runner.
struct Direct {
    client: ReconnectingClient,
    workload: WorkloadKind,
}

#[async_trait]
impl Client for Direct {
    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        const CHECKED: &str = "a scenario has only workloads that fit its client";

        let request = Request::parse(protocol::request(&self.workload, invocation)).expect(CHECKED);
        self.client.perform(&request).await.expect(CHECKED)
    }
}

/// The completion of an operation that has no reply by its deadline.
#[must_use]
pub fn timed_out(deadline: Duration) -> Completion {
    Completion::info(format!("timeout: no reply within {}", HumanDuration(deadline)))
}
