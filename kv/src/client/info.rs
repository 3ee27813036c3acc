//! Requests for the status of single nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_core::{NodeId, Offset};

use super::Client;
use super::pool::ConnectionPool;
use crate::credentials::Credentials;
use crate::error::ClientError;
use crate::status::{ClusterMap, Status};
use crate::wire::Info;
use crate::wire::proto::InfoRequest;

impl Client {
    /// Fetches the cluster map and the status of the node at `address`. With `digest`, the node
    /// also reads all its data to compute a digest.
    ///
    /// # Errors
    /// Fails if the node rejects the request or does not reply within `timeout`.
    pub async fn info(
        address: &str,
        timeout: Duration,
        digest: bool,
        access: &Credentials,
    ) -> Result<Info, ClientError> {
        ConnectionPool::with_access(access)
            .request_info(address, timeout, InfoRequest { digest, ..InfoRequest::default() })
            .await
    }

    /// Like [`info`](Self::info) with a digest. The node computes it at the offset `at` if it
    /// reaches that soon, and otherwise at its present one.
    ///
    /// # Errors
    /// Fails if the node rejects the request or does not reply within `timeout`.
    pub async fn digest(
        address: &str,
        timeout: Duration,
        at: Option<Offset>,
        access: &Credentials,
    ) -> Result<Info, ClientError> {
        let request = InfoRequest { digest: true, digest_at: at.map(|at| at.0), node: None };
        ConnectionPool::with_access(access).request_info(address, timeout, request).await
    }

    /// Concurrently fetches the status of every voter in `map`. Nodes that do not reply within the
    /// timeout are omitted.
    pub async fn statuses(&self, map: &ClusterMap) -> BTreeMap<NodeId, Status> {
        let voters: Vec<NodeId> =
            map.shards.values().flat_map(|view| &view.voters).copied().collect();
        let requests = voters.into_iter().map(|id| async move {
            let info = self.pool.info(map.nodes.get(&id)?, self.config.timeout).await;
            Some((id, info.ok()?.status?))
        });
        futures::future::join_all(requests).await.into_iter().flatten().collect()
    }

    /// Like [`info`](Self::info), for a node of this client's map. Another node forwards the
    /// request if the client cannot reach that one.
    ///
    /// # Errors
    /// Fails if the node rejects the request or does not reply within `timeout`.
    pub async fn info_of(&self, node: NodeId, timeout: Duration) -> Result<Info, ClientError> {
        self.ask(node, timeout, InfoRequest::default()).await
    }

    /// Like [`digest`](Self::digest), for a node of this client's map.
    ///
    /// # Errors
    /// Same as [`info_of`](Self::info_of).
    pub async fn digest_of(
        &self,
        node: NodeId,
        timeout: Duration,
        at: Option<Offset>,
    ) -> Result<Info, ClientError> {
        let request = InfoRequest { digest: true, digest_at: at.map(|at| at.0), node: None };
        self.ask(node, timeout, request).await
    }

    pub(crate) async fn ask(
        &self,
        node: NodeId,
        timeout: Duration,
        request: InfoRequest,
    ) -> Result<Info, ClientError> {
        let direct = self.pool.request_info(self.address_of(node)?, timeout, request).await;
        match (direct, &self.gateway) {
            (Err(ClientError::Unreachable { .. }), Some(gateway)) => {
                let request = InfoRequest { node: Some(node.0), ..request };
                self.pool.request_info(gateway, timeout, request).await
            }
            (direct, _) => direct,
        }
    }

    pub(super) fn address_of(&self, node: NodeId) -> Result<&str, ClientError> {
        self.cluster().nodes.get(&node).map(String::as_str).ok_or(ClientError::NoSuchNode(node))
    }
}
