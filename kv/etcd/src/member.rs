//! A connection to one member of etcd, and the meaning of its errors.

use kv::coordination::CoordinationError;
use kv::coordination::kind::ServiceConfig;
use kv::credentials::{Credentials, error_chain};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::keys::Keys;
use crate::proto::AuthenticateRequest;
use crate::proto::auth_client::AuthClient;
use crate::proto::kv_client::KvClient;
use crate::proto::lease_client::LeaseClient;
use crate::proto::watch_client::WatchClient;

/// A connection, with the token of the user. Clones share it.
#[derive(Clone)]
pub(crate) struct Member {
    address: String,
    channel: Channel,
    token: Option<MetadataValue<Ascii>>,
}

/// Why a call has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// Nothing was sent.
    #[error("etcd cannot be reached")]
    Unreachable,
    #[error("TLS with etcd at {address} has failed: {why}")]
    Tls { address: String, why: String },
    #[error("etcd replies: {}", error_chain(.0))]
    Status(Box<Status>),
    #[error("anyone may change the records")]
    Open,
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self::Status(Box::new(status))
    }
}

impl Failure {
    /// The error of the contract. etcd tells several errors apart only by their texts, as its own
    /// client does.
    pub(crate) fn error(&self) -> CoordinationError {
        let status = match self {
            Self::Unreachable | Self::Tls { .. } => return CoordinationError::Unreachable,
            Self::Open => return CoordinationError::Open,
            Self::Status(status) => status,
        };

        let says = |texts: &[&str]| texts.iter().any(|text| status.message().contains(text));
        match status.code() {
            Code::NotFound if says(&["lease not found"]) => CoordinationError::Expired,
            Code::InvalidArgument if says(&["too many operations", "request is too large"]) => {
                CoordinationError::TooLarge
            }
            _ if says(&[
                "permission denied",
                "authentication failed",
                "user name is empty",
                "authentication is not enabled",
            ]) =>
            {
                CoordinationError::Forbidden
            }
            // Even a transaction that exceeds the quota of space may have been applied.
            _ => CoordinationError::Unknown,
        }
    }

    /// Whether a new connection may help: the token has expired, or the member has no leader.
    pub(crate) fn needs_new_connection(&self) -> bool {
        let Self::Status(status) = self else { return false };
        status.code() == Code::Unauthenticated
            || ["no leader", "revision of auth store is old"]
                .iter()
                .any(|text| status.message().contains(text))
    }

    /// Whether an operator needs the text to find the cause.
    pub(crate) fn needs_explanation(&self) -> bool {
        match self {
            Self::Tls { .. } => true,
            Self::Status(status) => {
                matches!(status.code(), Code::ResourceExhausted | Code::DataLoss | Code::Unknown)
                    || self.error() == CoordinationError::Forbidden
            }
            Self::Unreachable | Self::Open => false,
        }
    }
}

impl Member {
    /// Connects, and logs the user in if there is one.
    pub(crate) async fn connect(address: &str, config: &ServiceConfig) -> Result<Self, Failure> {
        let mut member = Self::anonymous(address, &config.access).await?;
        if let Some(login) = &config.login {
            let request =
                AuthenticateRequest { name: login.user.clone(), password: login.password.clone() };
            let reply = AuthClient::new(member.channel.clone()).authenticate(request).await?;
            let token = reply.into_inner().token.parse();
            member.token = Some(token.map_err(|_| Status::unknown("a token that is not text"))?);
        }
        Ok(member)
    }

    async fn anonymous(address: &str, access: &Credentials) -> Result<Self, Failure> {
        let failed = |error: tonic::transport::Error| match access.tls_error(&error) {
            Some(why) => Failure::Tls { address: address.to_owned(), why },
            None => Failure::Unreachable,
        };
        let channel = access.endpoint(address).map_err(failed)?.connect().await.map_err(failed)?;
        Ok(Self { address: address.to_owned(), channel, token: None })
    }

    /// Whether this member lets a caller without a certificate and without a password change the
    /// cluster's records.
    pub(crate) async fn is_open(
        &self,
        config: &ServiceConfig,
        keys: &Keys,
    ) -> Result<bool, Failure> {
        let anyone = match Self::anonymous(&self.address, &config.anonymous_access).await {
            Ok(anyone) => anyone,
            Err(Failure::Tls { .. }) => return Ok(false),
            Err(failure) => return Err(failure),
        };

        // With TLS 1.3, a member that needs a certificate ends the connection after the handshake.
        match anyone.keys().txn(anyone.request(keys.probe())).await.map_err(Failure::from) {
            Ok(_) => Ok(true),
            Err(failure) if failure.error() == CoordinationError::Forbidden => Ok(false),
            Err(Failure::Status(status)) if !status.message().starts_with("etcdserver:") => {
                Ok(false)
            }
            Err(failure) => Err(failure),
        }
    }

    /// A request that fails at once, and a stream that ends, if the member has no leader. Otherwise
    /// a member that is cut off from the others would only fall silent.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    pub(crate) fn keys(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone())
    }

    pub(crate) fn leases(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel.clone())
    }

    pub(crate) fn watchers(&self) -> WatchClient<Channel> {
        WatchClient::new(self.channel.clone())
    }
}
