//! `[client]` in a system file: how a session reaches the system, and which requests it can send.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::http::{Route, Routes, Statuses};
use super::{OrderedTable, Template};
use crate::problem::{did_you_mean, listed};
use crate::workload::protocol::Message;
use crate::workload::settings::{ClientCapabilities, Levels};
use crate::workload::{WorkloadKind, request_types};

/// `[client]`. It has `builtin` or `run`.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Client {
    /// The name of a built-in client.
    pub builtin: Option<Builtin>,
    /// `HOST:PORT` for a built-in client. Default: the node, with the usual port.
    pub address: Option<Template>,
    /// The kind of the nodes that clients use. Default: the first in `[kinds]`.
    pub kind: Option<String>,
    /// A program that speaks JSON over stdin and stdout.
    pub run: Option<Template>,
    /// The requests that it knows. Default: `read` and `write`, or all of a built-in client.
    #[serde(default, deserialize_with = "requests")]
    pub operations: Option<Vec<&'static str>>,
    /// Who must answer the final reads: `all`, or only the `leader`. With `[events]`, the default
    /// is `leader`.
    pub serves: Option<Serves>,
    /// Whether a node may lack data for a while after healing. Default: yes, unless the system has
    /// `[events]`, or lists `linearizable` or `strict-serializable` among its promises.
    pub stale: Option<bool>,
    /// Whether `ops_per_second` counts from one request to the next, and not from the reply.
    /// Default: yes.
    pub steady_rate: Option<bool>,
    /// Default shares of the read levels, if it has levels.
    pub levels: Option<Levels>,
    /// Whether keys may be long, and have spaces and other alphabets.
    #[serde(default)]
    pub odd_keys: bool,
    /// etcd: whether a member answers reads from its own state.
    #[serde(default)]
    pub serializable: bool,
    /// ZooKeeper: whether `sync` precedes each read.
    #[serde(default)]
    pub sync: bool,
    /// Redis: the name of the primary, if `address` points to a Sentinel.
    pub sentinel: Option<String>,
    /// Redis: the number of replicas that `WAIT` must report after each write.
    #[serde(default)]
    pub wait: u32,
    /// Redis: whether `WAITAOF` must report each write as synced.
    #[serde(default)]
    pub wait_aof: bool,
    /// etcd, Redis: whether the holder of a lock ignores its fencing token.
    #[serde(default)]
    pub unfenced: bool,
    /// NATS: whether any replica may answer a read.
    #[serde(default)]
    pub direct: bool,
    /// SQL: the isolation level. Default: serializable.
    pub isolation: Option<Isolation>,
    /// SQL: the account. Default: the server's usual administrator.
    pub user: Option<Template>,
    /// SQL, Redis: the password.
    pub password: Option<Template>,
    /// SQL: the database, which must exist.
    pub database: Option<Template>,
    /// SQL: addresses, with commas between them. Writes go to the one that is not read-only.
    pub primaries: Option<Template>,
    /// HTTP: the request of each operation, as `WORKLOAD.OPERATION`.
    #[serde(default)]
    pub requests: OrderedTable<Routes>,
    /// HTTP: requests that are sent once in a run, such as to create an account. All sessions get
    /// the values that they save.
    #[serde(default)]
    pub setup: Vec<Route>,
    /// HTTP: the requests with which each session begins, and begins again if it has ended.
    #[serde(default)]
    pub login: Vec<Route>,
    /// HTTP: the headers of all requests.
    #[serde(default)]
    pub headers: BTreeMap<String, Template>,
    /// HTTP: what statuses mean, unless a request says otherwise.
    #[serde(default)]
    pub statuses: Statuses,
}

/// The nodes that must answer the final reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Serves {
    /// Every node.
    All,
    /// The leader of each shard.
    Leader,
}

/// Reads the names of requests that some workload sends.
fn requests<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<&'static str>>, D::Error> {
    let known = request_types();

    let mut requests = Vec::new();
    for name in Vec::<String>::deserialize(deserializer)? {
        let Some(&request) = known.iter().find(|request| **request == name) else {
            return Err(D::Error::custom(format!(
                "unknown operation `{name}`; allowed: {}; those of your own workload are not \
                 listed{}",
                listed(&known),
                did_you_mean(&name, &known)
            )));
        };
        requests.push(request);
    }
    Ok(Some(requests))
}

/// The field of Maelstrom's counters. The built-in clients have their request `add` only for sets.
const DELTA: &str = "delta";

/// The workloads that can do with the HTTP requests of `register`.
const ON_REGISTERS: [&str; 3] = ["set", "counter", "lin-kv"];

impl Client {
    /// Whether it is the built-in HTTP client.
    #[must_use]
    pub fn is_http(&self) -> bool {
        self.builtin == Some(Builtin::Http)
    }

    /// The names of the values that HTTP requests save.
    pub fn saved_names(&self) -> impl Iterator<Item = &String> {
        let operations = self.requests.entries().flat_map(|(_, routes)| routes.entries());
        let routes = self.setup.iter().chain(&self.login).chain(operations.map(|(_, route)| route));
        routes.flat_map(|route| route.save.keys())
    }

    /// The HTTP requests of a workload, with the name under which the file lists them.
    #[must_use]
    pub fn routes(&self, kind: &WorkloadKind) -> Option<(&str, &Routes)> {
        let built_in = if kind.file().is_some() { kind.extends() } else { Some(kind.name()) };
        let fallback = built_in.filter(|name| ON_REGISTERS.contains(name)).and(Some("register"));

        let mut names = [Some(kind.name()), built_in, fallback].into_iter().flatten();
        names.find_map(|name| self.requests.entries().find(|(listed, _)| *listed == name))
    }

    /// Whether it obeys `value_bytes`. Without a client in between, a node gets values as they are.
    pub fn pads_values(&self) -> bool {
        !self.is_http() && (self.builtin.is_some() || self.run.is_some())
    }

    /// What the client can do in a workload.
    #[must_use]
    pub fn capabilities(&self, kind: &WorkloadKind) -> ClientCapabilities {
        let requests = if let Some(operations) = &self.operations {
            operations.clone()
        } else if let Some((_, routes)) = self.routes(kind) {
            request_types().into_iter().filter(|name| routes.get(name).is_some()).collect()
        } else if let Some(builtin) = self.builtin {
            builtin.requests()
        } else if self.run.is_some() {
            vec!["read", "write"]
        } else {
            request_types().into_iter().collect() // Stdio nodes are asked for any workload.
        };

        ClientCapabilities {
            requests,
            has_levels: self.levels.is_some(),
            has_odd_keys: self.odd_keys,
        }
    }

    /// The requests of a workload that the client does not know.
    pub(crate) fn lacking<'w>(&self, kind: &'w WorkloadKind) -> Vec<&'w str> {
        let capabilities = self.capabilities(kind);
        let required = kind.required(&capabilities).iter();
        let name = |message: &'w Message| message.function.request_type();

        if self.is_http() {
            // It cannot pass on the requests of a user's workload as they are.
            let own = kind.messages().iter().filter(|message| message.is_verbatim);
            let route = |name: &str| self.routes(kind)?.1.get(name);
            return required.chain(own).map(name).filter(|name| route(name).is_none()).collect();
        }

        // `operations` can list only the requests of the built-in workloads.
        let listable = request_types();
        let is_unknown = |message: &&Message| {
            !capabilities.has(message.function)
                || (self.builtin.is_some() && message.fields.contains(&DELTA))
        };
        required.filter(is_unknown).map(name).filter(|name| listable.contains(name)).collect()
    }

    /// Whether `ops_per_second` counts from one request to the next.
    #[must_use]
    pub fn has_steady_rate(&self) -> bool {
        self.steady_rate.unwrap_or(true)
    }
}

/// The built-in clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Builtin {
    /// etcd's JSON gateway.
    Etcd,
    /// Redis, with or without Sentinel.
    Redis,
    /// ZooKeeper.
    Zookeeper,
    /// PostgreSQL, and servers with its protocol.
    Postgres,
    /// MySQL and MariaDB.
    Mysql,
    /// NATS JetStream.
    Nats,
    /// Any HTTP API, with the mapping in `requests`.
    #[value(skip)]
    Http,
}

impl Builtin {
    /// The types of the requests of built-in workloads that it knows.
    #[must_use]
    pub fn requests(self) -> Vec<&'static str> {
        const STORE: &[&str] = &["read", "write", "delete", "cas", "add"];
        const LOCKS: &[&str] = &["lock", "unlock"];
        const QUEUE: &[&str] = &["enqueue", "dequeue", "ack"];
        const LOG: &[&str] = &["send", "poll", "commit_offsets", "list_committed_offsets"];

        match self {
            Self::Etcd => [STORE, LOCKS, &["watch"]].concat(),
            Self::Redis => [STORE, LOCKS, QUEUE, LOG].concat(),
            Self::Http => Vec::new(), // Its file lists them.
            Self::Zookeeper => STORE.to_vec(),
            Self::Postgres | Self::Mysql => [STORE, &["txn", "transfer"]].concat(),
            Self::Nats => [&["read", "write", "cas"], QUEUE, LOG].concat(),
        }
    }
}

/// The isolation levels of SQL. What each one provides depends on the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Isolation {
    /// `READ UNCOMMITTED`.
    ReadUncommitted,
    /// `READ COMMITTED`.
    ReadCommitted,
    /// `REPEATABLE READ`.
    RepeatableRead,
    /// `SERIALIZABLE`.
    #[default]
    Serializable,
}
