//! What a client says about itself in each request: its credentials, and its cluster (R44).

use std::sync::{Arc, OnceLock};

use tonic::Status;

use crate::credentials::{Credentials, direct, for_cluster, forwarded};
use crate::error::{ClientError, OtherCluster};

/// Who finds the node of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// The client.
    Direct,
    /// The node that gets the request.
    Forwarded,
}

/// The identity of a client. Its clones belong to the same cluster, which never changes.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) access: Credentials,
    cluster: Arc<OnceLock<u64>>,
}

impl Identity {
    pub(super) fn new(access: Credentials, cluster: Option<u64>) -> Self {
        Self { access, cluster: Arc::new(cluster.map(OnceLock::from).unwrap_or_default()) }
    }

    pub(super) fn cluster(&self) -> Option<u64> {
        self.cluster.get().copied()
    }

    /// Makes the cluster of a node that of the client, unless the client has another one.
    pub(super) fn join(&self, cluster: u64) -> Result<(), OtherCluster> {
        OtherCluster::check(Some(cluster), Some(*self.cluster.get_or_init(|| cluster)))
    }

    pub(super) fn request<T>(&self, message: T) -> tonic::Request<T> {
        direct(for_cluster(self.access.request(message), self.cluster()))
    }

    /// A request for a key, which the node may have to forward.
    pub(super) fn routed<T>(&self, message: T, route: Route) -> tonic::Request<T> {
        match route {
            Route::Direct => self.request(message),
            Route::Forwarded => forwarded(self.request(message)),
        }
    }

    /// The error for a status with which a node of another cluster has refused a request.
    pub(super) fn refusal(&self, address: &str, status: &Status) -> Option<ClientError> {
        let mismatch = OtherCluster::of_status(status, self.cluster()?)?;
        Some(ClientError::OtherCluster { address: address.to_owned(), mismatch })
    }
}
