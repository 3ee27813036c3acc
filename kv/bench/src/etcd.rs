//! An etcd cluster of three members with default settings, on loopback, without TLS, like
//! Splitbrain's; and a client of its leader.

use std::path::Path;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use hosts::servers::Servers;
use kv_etcd::proto::kv_client::KvClient;
use kv_etcd::proto::maintenance_client::MaintenanceClient;
use kv_etcd::proto::{self, PutRequest, RangeRequest};
use tonic::transport::{Channel, Endpoint};

use crate::NODES;
use crate::load::{Operation, Store};

/// Three running members.
pub(crate) struct Etcd {
    /// The processes.
    pub(crate) members: Servers,
    /// The number of the leader, and its address.
    pub(crate) leader_node: u64,
    leader: String,
    /// Version of etcd, as the leader reports it.
    pub(crate) version: String,
}

impl Etcd {
    /// Starts three members, and finds their leader.
    pub(crate) async fn start(dir: &Path) -> anyhow::Result<Self> {
        let members = Servers::start("etcd", &[("nodes", &NODES.to_string())], Some(dir))?;
        for node in 1..=NODES {
            let address = format!("http://{}:2379", members.ip(node));
            if let Some(status) = status(&address).await
                && status.header.is_some_and(|header| header.member_id == status.leader)
            {
                return Ok(Self {
                    members,
                    leader_node: node,
                    leader: address,
                    version: status.version,
                });
            }
        }
        bail!("no member of etcd is the leader")
    }

    /// The present term of Raft.
    pub(crate) async fn term(&self) -> anyhow::Result<u64> {
        Ok(status(&self.leader).await.context("etcd does not answer")?.raft_term)
    }

    /// Clients that share `connections` connections to the leader.
    pub(crate) async fn clients(
        &self,
        count: usize,
        connections: usize,
    ) -> anyhow::Result<Vec<EtcdClient>> {
        let mut channels = Vec::new();
        for _ in 0..connections.min(count) {
            let endpoint = Endpoint::from_shared(self.leader.clone())?;
            channels.push(endpoint.connect().await?);
        }
        let clients = channels.iter().cycle().take(count);
        let client = |channel: &Channel| EtcdClient(KvClient::new(channel.clone()));
        Ok(clients.map(client).collect())
    }
}

async fn status(address: &str) -> Option<proto::StatusResponse> {
    let endpoint = Endpoint::from_shared(address.to_owned()).ok()?;
    let channel = endpoint.connect().await.ok()?;
    let mut client = MaintenanceClient::new(channel);
    let status = client.status(proto::StatusRequest {}).await.ok()?;
    Some(status.into_inner())
}

/// A client of the leader.
#[derive(Debug)]
pub(crate) struct EtcdClient(KvClient<Channel>);

impl EtcdClient {
    pub(crate) async fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), tonic::Status> {
        self.0.put(PutRequest { key, value, ..PutRequest::default() }).await.map(drop)
    }

    pub(crate) async fn delete(&mut self, key: Bytes) -> Result<(), tonic::Status> {
        self.0.delete_range(proto::DeleteRangeRequest { key }).await.map(drop)
    }

    /// Reads up to `limit` keys and values under a prefix that ends with a slash. Returns their
    /// number.
    pub(crate) async fn count_under(
        &mut self,
        prefix: &'static str,
        limit: usize,
    ) -> Result<usize, tonic::Status> {
        let range_end = format!("{}0", prefix.trim_end_matches('/')).into();
        let range =
            RangeRequest { key: prefix.into(), range_end, limit: limit as i64, keys_only: false };
        let mut client = self.0.clone().max_decoding_message_size(usize::MAX);
        Ok(client.range(range).await?.into_inner().kvs.len())
    }
}

impl Store for EtcdClient {
    async fn perform(&mut self, operation: Operation, key: Bytes, value: Bytes) -> bool {
        match operation {
            Operation::Write => self.put(key, value).await.is_ok(),
            Operation::Read => {
                let found = self.0.range(RangeRequest { key, ..RangeRequest::default() }).await;
                found.is_ok_and(|found| !found.get_ref().kvs.is_empty())
            }
            Operation::WriteIf => unreachable!("it is compared with our own writes"),
        }
    }
}
