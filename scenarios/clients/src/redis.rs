//! Client of Redis. With Sentinel it follows "Sentinel client spec" of the Redis documentation: it
//! asks for the primary whenever it connects, and verifies the role there.

use anyhow::{Context as _, ensure};
use async_trait::async_trait;
use redis::aio::MultiplexedConnection;
use redis::{Cmd, FromRedisValue, cmd};
use testbed::workload::Completion;

use super::{Config, Connection, Refused, Request, swapped, value};

/// Key of the set.
const SET: &str = "set";
const CAS: &str = "if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] then return 0 end redis.call('SET', KEYS[1], ARGV[2]) return 1";
/// Errors with which a server refuses a command before it runs it.
const REFUSALS: [&str; 6] = ["READONLY", "NOREPLICAS", "LOADING", "MASTERDOWN", "MISCONF", "OOM"];

pub(super) struct Redis(MultiplexedConnection);

impl Redis {
    async fn open(address: &str) -> anyhow::Result<Self> {
        let client = redis::Client::open(format!("redis://{address}"))?;
        Ok(Self(client.get_multiplexed_async_connection().await?))
    }

    async fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> anyhow::Result<T> {
        command.query_async(&mut self.0).await.map_err(|error| match error.code() {
            Some(code) if REFUSALS.contains(&code) => Refused(error.to_string()).into(),
            _ => error.into(),
        })
    }
}

#[async_trait]
impl Connection for Redis {
    async fn connect(config: &Config) -> anyhow::Result<Self> {
        let mut server = Self::open(&config.address).await?;
        if let Some(name) = &config.options.sentinel {
            let primary =
                server.query(cmd("SENTINEL").arg("get-master-addr-by-name").arg(name)).await?;
            let (host, port): (String, u16) =
                Option::context(primary, "Sentinel reports no primary")?;
            server = Self::open(&format!("{host}:{port}")).await?;
            let info: String = server.query(cmd("INFO").arg("replication")).await?;
            ensure!(info.contains("role:master"), "{host} is a replica");
        }
        Ok(server)
    }

    async fn perform(
        &mut self,
        config: &Config,
        request: Request<'_>,
    ) -> anyhow::Result<Completion> {
        match request {
            Request::Read(key) => {
                let stored: Option<Vec<u8>> = self.query(cmd("GET").arg(key)).await?;
                return Ok(Completion::ok(stored.as_deref().map(value)));
            }
            Request::ReadSet => {
                let stored: Vec<Vec<u8>> = self.query(cmd("SMEMBERS").arg(SET)).await?;
                return Ok(Completion::ok(
                    stored.iter().map(|it| value(it)).collect::<checker::Value>(),
                ));
            }
            Request::Cas { key, from, to } => {
                if !self
                    .query::<bool>(cmd("EVAL").arg(CAS).arg(1).arg(key).arg(from).arg(to))
                    .await?
                {
                    return Ok(swapped(false));
                }
            }
            Request::Write(key, value) => self.query::<()>(cmd("SET").arg(key).arg(value)).await?,
            Request::Delete(key) => self.query::<()>(cmd("DEL").arg(key)).await?,
            Request::Add(element) => self.query::<()>(cmd("SADD").arg(SET).arg(element)).await?,
        }
        let wanted = config.options.wait;
        if wanted > 0 {
            // The primary has the write by now, so no error of `WAIT` is a refusal.
            let timeout_ms = u64::try_from(config.deadline.as_millis() / 2)?.max(1);
            let replicas: u32 =
                cmd("WAIT").arg(wanted).arg(timeout_ms).query_async(&mut self.0).await?;
            ensure!(replicas >= wanted, "timeout: {replicas} of {wanted} replicas have the write");
        }
        Ok(Completion::ok(()))
    }
}
