//! Arguments that several commands share, and their parsers.

use std::hash::{BuildHasher as _, Hasher as _};
use std::net::{Ipv4Addr, TcpStream};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use crate::net::is_address;
use crate::security::{ClientFiles, client_access};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use kv::client::{Client, ClientConfig, ReplicaChoice};
use kv::credentials::{Credentials, MALFORMED_CLUSTER, parse_cluster};
use kv::error::ClientError;
use kv::units::HumanDuration;
use kv::wire::{WireError, check_key, check_value};
use kv_core::{NodeId, SlotRange};
use serde::{Deserialize, Serialize};

use super::usage;

/// Ports to try when no node is given: those that `kv cluster` uses.
const DEFAULT_PORTS: RangeInclusive<u16> = 7001..=7009;

/// Retry timeout of long-running commands.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct RetryFlags {
    /// Retry a request for this long while a shard is unavailable, such as during a failover.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "30s")]
    pub(super) retry_for: Duration,
}

/// Nodes to connect to, timeout and output format.
#[derive(Clone, Debug, Args)]
pub(super) struct Target {
    /// Connect to this node; repeat to add fallbacks [default: the first reachable of
    /// 127.0.0.1:7001 to 7009].
    #[arg(long = "node", value_name = "HOST:PORT", value_parser = address)]
    nodes: Vec<String>,
    /// Use only the cluster with this id, which `kv info` shows [default: that of the nodes].
    #[arg(long = "cluster", value_name = "ID", value_parser = cluster_id)]
    cluster_id: Option<u64>,
    /// Time out after this long, such as `5s` or `300ms`.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "5s")]
    pub(super) timeout: Duration,
    /// Print the result as one line of JSON.
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) credentials: CredentialFlags,
}

/// Client credentials and trusted CA.
#[derive(Clone, Debug, Args)]
pub(super) struct CredentialFlags {
    /// Use TLS, and verify the nodes against the CA certificate in this PEM file.
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Authenticate with the client certificate in this PEM file.
    #[arg(long, value_name = "FILE", requires_all = ["tls_ca", "tls_key"])]
    tls_cert: Option<PathBuf>,
    /// Read the private key of --tls-cert from this PEM file.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Authenticate with the first token in this file.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

impl CredentialFlags {
    /// Loads the credentials from their files.
    pub(super) fn load(&self) -> anyhow::Result<Credentials> {
        let files = ClientFiles {
            ca: self.tls_ca.clone(),
            identity: self.tls_cert.clone().zip(self.tls_key.clone()),
            token: self.token_file.clone(),
        };
        let (access, warnings) = client_access(&files).map_err(usage)?;

        for warning in warnings {
            eprintln!("warning: {warning}");
        }
        Ok(access)
    }
}

impl Target {
    /// Addresses of the seed nodes.
    pub(super) fn nodes(&self) -> Vec<String> {
        if !self.nodes.is_empty() {
            return self.nodes.clone();
        }

        let is_open = |port: &u16| {
            TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, *port).into(), self.timeout).is_ok()
        };
        let first = *DEFAULT_PORTS.start();
        let port = DEFAULT_PORTS.into_iter().find(is_open).unwrap_or(first);
        if port != first {
            eprintln!("note: 127.0.0.1:{first} is down; asking 127.0.0.1:{port}");
        }
        vec![format!("127.0.0.1:{port}")]
    }

    /// Connects a client, which loads the cluster map.
    pub(super) async fn connect(
        &self,
        replica: ReplicaChoice,
        access: &Credentials,
    ) -> Result<Client, ClientError> {
        let config = ClientConfig { replica, ..self.config(access) };
        Client::connect(self.nodes(), config).await
    }

    /// Client config from these arguments, with defaults for the rest.
    pub(super) fn config(&self, access: &Credentials) -> ClientConfig {
        ClientConfig {
            timeout: self.timeout,
            seed: seed(),
            access: access.clone(),
            cluster: self.cluster_id,
            ..ClientConfig::default()
        }
    }
}

/// Consistency level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    /// Served by the writer without a check: may be stale during a failover
    Local,
    /// Served by the writer under its lease: linearizable if clock drift is within the bound
    Lease,
    /// Served by the writer after a quorum has confirmed its role: linearizable
    Quorum,
    /// Served by any member: may be stale, but never older than what this client has seen
    Replica,
}

impl From<Level> for kv_core::Level {
    fn from(level: Level) -> Self {
        match level {
            Level::Local => Self::Local,
            Level::Lease => Self::Lease,
            Level::Quorum => Self::Quorum,
            Level::Replica => Self::Replica,
        }
    }
}

fn cluster_id(text: &str) -> Result<u64, &'static str> {
    parse_cluster(text.as_bytes()).ok_or(MALFORMED_CLUSTER)
}

/// Parses a half-open range of slots.
pub(super) fn slots(text: &str) -> Result<SlotRange, &'static str> {
    let parse = || {
        let (start, end) = text.split_once("..")?;
        SlotRange::new(start.parse().ok()?, end.parse().ok()?)
    };
    parse().ok_or("expected START..END with START < END <= 1024, such as 0..256")
}

/// Parses a key: 1 to 4096 bytes.
pub(super) fn key(text: &str) -> Result<Bytes, WireError> {
    check_key(text.as_bytes())?;
    Ok(Bytes::copy_from_slice(text.as_bytes()))
}

/// Parses a value: up to 1 MiB.
pub(super) fn value(text: &str) -> Result<Bytes, WireError> {
    check_value(text.as_bytes())?;
    Ok(Bytes::copy_from_slice(text.as_bytes()))
}

/// Parses `HOST:PORT`.
pub(super) fn address(text: &str) -> Result<String, &'static str> {
    if is_address(text) {
        Ok(text.to_owned())
    } else {
        Err("expected HOST:PORT, such as 127.0.0.1:7001")
    }
}

/// Parses a duration such as `5s`, `300ms` or `2m`.
pub(super) fn duration(text: &str) -> Result<Duration, &'static str> {
    let allowed = Duration::from_millis(1)..=Duration::from_secs(3600);
    match text.parse() {
        Ok(HumanDuration(time)) if allowed.contains(&time) => Ok(time),
        _ => Err("expected a duration between 1ms and 1h, such as 300ms, 5s or 2m"),
    }
}

/// Parses a node ID, with or without the prefix `n`.
pub(super) fn node_id(text: &str) -> Result<NodeId, &'static str> {
    let number = text.trim_prefix('n');
    match number.parse() {
        Ok(id @ 1..) => Ok(NodeId(id)),
        _ => Err("expected a node ID of 1 or more, such as 3 or n3"),
    }
}

/// A seed that differs from run to run: the standard library seeds its hashers from the operating
/// system.
pub(super) fn seed() -> u64 {
    std::hash::RandomState::new().build_hasher().finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_need_a_host_and_a_port() {
        for good in ["127.0.0.1:7001", "localhost:1", "[::1]:7001", "my-node.lan:65535"] {
            assert_eq!(address(good), Ok(good.to_owned()));
        }
        for bad in
            ["", "7001", "localhost", ":7001", "a:0", "a:65536", "a:b", "http://a:1", "a b:1"]
        {
            assert!(address(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn times_need_a_unit_and_have_a_range() {
        assert_eq!(duration("300ms"), Ok(Duration::from_millis(300)));
        assert_eq!(duration("5s"), Ok(Duration::from_secs(5)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        for bad in ["", "5", "0s", "s", "-1s", "2h", "61m", "99999999999999999999s"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn nodes_are_numbered_from_one() {
        assert_eq!(node_id("3"), Ok(NodeId(3)));
        assert_eq!(node_id("n3"), Ok(NodeId(3)));
        assert!(node_id("0").is_err() && node_id("nn1").is_err() && node_id("").is_err());
    }
}
