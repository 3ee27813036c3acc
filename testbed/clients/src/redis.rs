//! Client of Redis. With Sentinel it follows "Sentinel client spec" of the Redis documentation: it
//! asks for the primary whenever it connects, and verifies the role there.
//!
//! The queue is a list that rotates: an element stays in it until its ack, and a key that expires
//! marks it as lent. A log is a stream, and a lock is such a key, too.

use anyhow::{Context as _, bail, ensure};
use async_trait::async_trait;
use checker::Value;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, FromRedisValue, cmd};
use testbed::workload::Completion;

use super::request::{Key, Request, value};
use super::{Config, Connection, Rejection, Unsupported, swapped};

const SET: &str = "splitbrain/set";
const QUEUE: &str = "splitbrain/queue";
const OFFSETS: &str = "splitbrain/offsets";
const BARRIER: &str = "splitbrain/barrier";

// Lua scripts, which the server runs atomically.
const CAS: &str = "if (redis.call('GET', KEYS[1]) or 'none') ~= ARGV[1] then return 0 end \
                   redis.call('SET', KEYS[1], ARGV[2]) return 1";
const LOCK: &str = "return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) \
                    and redis.call('INCR', KEYS[2])";
const UNLOCK: &str = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end \
                      return redis.call('DEL', KEYS[1])";
// A loan lasts a second. If more is left of it, the clock has gone back.
const DEQUEUE: &str = "for _ = 1, redis.call('LLEN', KEYS[1]) do \
                       local element = redis.call('RPOPLPUSH', KEYS[1], KEYS[1]) \
                       local loan = KEYS[1] .. '/' .. redis.sha1hex(element) \
                       local left = redis.call('PTTL', loan) \
                       if left < 0 or left > 1000 then \
                       redis.call('SET', loan, '', 'PX', 1000) return element end end";
const SEND: &str = "local offset = redis.call('XLEN', KEYS[1]) \
                    redis.call('XADD', KEYS[1], '1-' .. offset, 'msg', ARGV[1]) return offset";

/// Maximum number of messages of one log in a poll.
const POLLED_MAX: usize = 100;

/// Errors with which a server refuses a command before it runs it.
const REFUSALS: [&str; 6] = ["READONLY", "NOREPLICAS", "LOADING", "MASTERDOWN", "MISCONF", "OOM"];

/// A connection to one server.
pub(super) struct Redis(MultiplexedConnection);

impl Redis {
    pub(super) async fn connect(config: &Config) -> anyhow::Result<Self> {
        let mut server = Self::open(&config.address).await?;
        let Some(name) = &config.options.sentinel else { return server.log_in(config).await };

        let primary: Option<(String, u16)> =
            server.query(cmd("SENTINEL").arg("get-master-addr-by-name").arg(name)).await?;
        let (host, port) = primary.context("Sentinel reports no primary")?;
        server = Self::open(&format!("{host}:{port}")).await?.log_in(config).await?;

        // The Sentinel may not know of a failover yet.
        let info: String = server.query(cmd("INFO").arg("replication")).await?;
        ensure!(info.contains("role:master"), "{host} is a replica");
        Ok(server)
    }

    async fn open(address: &str) -> anyhow::Result<Self> {
        let client = redis::Client::open(format!("redis://{address}"))?;
        // The library's own timeouts would end an operation before the scenario's deadline.
        let patient =
            AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
        Ok(Self(client.get_multiplexed_async_connection_with_config(&patient).await?))
    }

    async fn log_in(mut self, config: &Config) -> anyhow::Result<Self> {
        if let Some(password) = &config.options.password {
            self.run(cmd("AUTH").arg(password)).await?;
        }
        Ok(self)
    }

    /// Runs a command. An error is [`Rejection`] if the server has not run it.
    async fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> anyhow::Result<T> {
        command.query_async(&mut self.0).await.map_err(|error| match error.code() {
            Some(code) if REFUSALS.contains(&code) => Rejection(error.into()).into(),
            _ => error.into(),
        })
    }

    /// Runs a command whose reply does not matter.
    async fn run(&mut self, command: &Cmd) -> anyhow::Result<Value> {
        self.query::<()>(command).await.map(Value::from)
    }

    /// Runs a command that returns the number of its changes, which may be zero.
    async fn change(&mut self, config: &Config, command: &Cmd) -> anyhow::Result<Value> {
        let changes: u64 = self.query(command).await?;

        // `WAIT` and `WAITAOF` cover only the last command of this client that changed something.
        // If another client has done the work, the wait needs a write that follows that one.
        if changes == 0 && (config.options.wait > 0 || config.options.wait_aof) {
            cmd("INCR").arg(BARRIER).exec_async(&mut self.0).await?;
        }
        Ok(Value::Null)
    }

    /// Runs a command that returns a stored text, or none.
    async fn fetch(&mut self, command: &Cmd) -> anyhow::Result<Value> {
        Ok(self.query::<Option<Vec<u8>>>(command).await?.map(value).into())
    }

    /// Reads a log from an offset on. The id of an entry is `1-OFFSET`.
    async fn poll(&mut self, key: &Key, offset: u64) -> anyhow::Result<Value> {
        let range = (key.within("logs"), format!("1-{offset}"), "+", "COUNT", POLLED_MAX);
        let entries: Vec<redis::Value> = self.query(cmd("XRANGE").arg(range)).await?;

        let message = |entry: redis::Value| {
            let (id, (_, stored)): (String, (String, Vec<u8>)) = redis::from_redis_value(entry)?;
            Ok(Value::from([value(id.trim_start_matches("1-")), value(stored)]))
        };
        entries.into_iter().map(message).collect()
    }

    /// Waits until the last write is as safe as the options ask. The primary has it by now, so no
    /// error here is a refusal.
    async fn wait(&mut self, config: &Config) -> anyhow::Result<()> {
        let timeout_ms = u64::try_from(config.deadline.as_millis() / 2)?.max(1);

        let wanted = config.options.wait;
        if wanted > 0 {
            let replicas: u32 =
                cmd("WAIT").arg((wanted, timeout_ms)).query_async(&mut self.0).await?;
            ensure!(replicas >= wanted, "timeout: {replicas} of {wanted} replicas have the write");
        }

        if config.options.wait_aof {
            // The local file, no replicas, and no timeout.
            let (is_synced, _): (bool, u32) =
                cmd("WAITAOF").arg((1, 0, 0)).query_async(&mut self.0).await?;
            ensure!(is_synced, "the write is not synced");
        }
        Ok(())
    }
}

#[async_trait]
impl Connection for Redis {
    async fn perform(&mut self, config: &Config, request: &Request) -> anyhow::Result<Completion> {
        let text = |number: &i64| config.text(*number);
        let result = match request {
            Request::Read { key } => self.fetch(cmd("GET").arg(key.within("keys"))).await?,
            Request::Write { key, value } => {
                self.run(cmd("SET").arg((key.within("keys"), text(value)))).await?
            }
            Request::Delete { key } => {
                self.change(config, cmd("DEL").arg(key.within("keys"))).await?
            }
            Request::Cas { key, from, to } => {
                let from = from.as_ref().map_or("none".to_owned(), text);
                let script = (CAS, 1, key.within("keys"), from, text(to));
                if !self.query::<bool>(cmd("EVAL").arg(script)).await? {
                    return Ok(swapped(false));
                }
                Value::Null
            }

            Request::Add { element } => {
                self.change(config, cmd("SADD").arg((SET, element))).await?
            }
            Request::ReadSet => {
                let stored: Vec<Vec<u8>> = self.query(cmd("SMEMBERS").arg(SET)).await?;
                stored.iter().map(value).collect()
            }

            Request::Enqueue { element } => {
                self.run(cmd("LPUSH").arg((QUEUE, text(element)))).await?
            }
            Request::Dequeue => self.fetch(cmd("EVAL").arg((DEQUEUE, 1, QUEUE))).await?,
            Request::Ack { element } => {
                self.change(config, cmd("LREM").arg((QUEUE, 1, text(element)))).await?
            }

            Request::Lock { key, owner, lease_ms } => {
                let script = (LOCK, 2, key.within("locks"), key.within("tokens"), owner, lease_ms);
                match self.query::<Option<i64>>(cmd("EVAL").arg(script)).await? {
                    Some(token) if !config.options.unfenced => token.into(),
                    token => token.is_some().into(),
                }
            }
            Request::Unlock { key, owner } => {
                self.change(config, cmd("EVAL").arg((UNLOCK, 1, key.within("locks"), owner)))
                    .await?
            }

            Request::Send { key, msg } => {
                let script = (SEND, 1, key.within("logs"), text(msg));
                self.query::<i64>(cmd("EVAL").arg(script)).await?.into()
            }
            Request::Poll { offsets } => {
                let mut logs = Vec::new();
                for (key, offset) in offsets {
                    logs.push((key.0.as_str().into(), self.poll(key, *offset).await?));
                }
                Value::map(logs)
            }
            Request::CommitOffsets { offsets } => {
                // With `GT`, a committed offset never goes back. `CH` counts the updates.
                let scores = Vec::from_iter(offsets.iter().map(|(Key(key), offset)| (offset, key)));
                self.change(config, cmd("ZADD").arg((OFFSETS, "GT", "CH", scores))).await?
            }
            Request::ListCommittedOffsets { keys } => {
                let keys = Vec::from_iter(keys.iter().map(|Key(key)| key.as_str()));
                let offsets: Vec<Option<i64>> =
                    self.query(cmd("ZMSCORE").arg((OFFSETS, &keys))).await?;
                let pairs = keys.into_iter().zip(offsets);
                Value::map(pairs.filter_map(|(key, offset)| Some((key.into(), offset?.into()))))
            }
            _ => bail!(Unsupported),
        };

        if !request.is_read() {
            self.wait(config).await?;
        }
        Ok(Completion::ok(result))
    }
}
