//! Authentication of callers, and their permissions: certificates and tokens.
//!
//! There are three kinds of callers. **Clients** read and write. **Operators** may also make
//! requests that cost the node more, such as a digest of all data. **Peers** are the other nodes of
//! the cluster. Only they may send the messages of the protocol, so no client can ever send a
//! `Prepare`. A peer has a certificate of `peer_ca` that names its node (the URI `kv://node/3`
//! among its alternative names), or the peers' token. An operator has a certificate of `peer_ca`
//! with the URI `kv://operator`, or an operator's token. A client has a certificate of `client_ca`,
//! or a client's token. A peer may do what an operator may, and an operator what a client may.
//!
//! Without configured credentials, all callers have access. This is meant for addresses that only
//! this machine can reach. Changed files take effect while the node runs (`security/reload.rs`). No
//! secret is ever part of a message, of an error, or of `Debug` output.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv::admission::{AdmissionResult, Caller};
use kv::credentials::Credentials;
use kv_core::NodeId;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::CertificateDer;

mod certificates;
mod client;
mod connector;
mod contents;
mod monitoring;
mod reload;
mod tls;
mod tokens;

pub(crate) use certificates::read_file;
pub use certificates::{NODE_URI, OPERATOR_URI, node_uri};
pub use client::{ClientFiles, client_access};
use connector::TlsConnector;
pub use connector::from_source;
use contents::Contents;
pub use reload::Reloader;
pub use tls::CertificateProblem;
use tls::Server;
use tokens::Tokens;

/// Callers that may use a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllowedCallers {
    /// Any caller, authenticated or not.
    Anyone,
    /// Clients, operators and members of the cluster.
    Clients,
    /// Members of the cluster only.
    Peers,
}

/// Files with certificates, keys and tokens, as far as they are configured.
#[derive(Clone, Debug, Default)]
pub struct SecurityFiles {
    pub tls: TlsFiles,
    pub auth: AuthFiles,
}

/// The section `[tls]` of the config: files in PEM.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct TlsFiles {
    /// The node's certificate, followed by any intermediate certificates.
    pub cert: Option<PathBuf>,
    /// Its private key.
    pub key: Option<PathBuf>,
    /// The CA of the clients' certificates.
    pub client_ca: Option<PathBuf>,
    /// The CA of the nodes' certificates.
    pub peer_ca: Option<PathBuf>,
}

/// The `[auth]` section of the config. Each file has one token per line.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuthFiles {
    pub client_tokens_file: Option<PathBuf>,
    pub operator_tokens_file: Option<PathBuf>,
    /// The nodes' tokens. This node sends the first one.
    pub peer_token_file: Option<PathBuf>,
    /// Whether other machines may connect without TLS or without authentication.
    pub insecure: bool,
}

/// Authentication and permissions of the callers of a node.
#[derive(Default)]
pub struct Security {
    current: RwLock<Arc<ActiveCredentials>>,
    /// Number of times that `current` has been replaced.
    generation: AtomicU64,
    /// Number of files whose new content is not in use.
    refused_files: AtomicU64,
    /// Credentials of the node for the other nodes.
    access: Credentials,
    /// Whether clients must authenticate.
    authenticates_clients: bool,
    /// Whether the senders of the protocol's messages must authenticate.
    authenticates_peers: bool,
}

/// The certificates and tokens in use.
#[derive(Default)]
struct ActiveCredentials {
    contents: Contents,
    server: Option<Server>,
}

impl ActiveCredentials {
    fn new(contents: Contents) -> anyhow::Result<Arc<Self>> {
        Ok(Arc::new(Self { server: contents.server()?, contents }))
    }
}

/// Result of [`Security::load`].
#[derive(Debug)]
pub struct LoadedSecurity {
    pub security: Arc<Security>,
    /// Credentials of the node for the other nodes.
    pub access: Credentials,
    /// Keeps `security` and `access` up to date with the files.
    pub reloader: Reloader,
    /// Warnings about files that work but are unsafe, one line each.
    pub warnings: Vec<String>,
}

impl fmt::Debug for Security {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Security")
            .field("tls", &self.access.is_encrypted())
            .field("authenticates_clients", &self.authenticates_clients)
            .field("authenticates_peers", &self.authenticates_peers)
            .finish_non_exhaustive()
    }
}

/// Reason that a caller was refused. It names the required credentials, never the presented ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    #[error(
        "authentication required: use a token (--token-file FILE) or a client certificate (--tls-cert FILE --tls-key FILE)"
    )]
    NoCredentials,
    #[error("authentication failed: unknown token; check --token-file")]
    UnknownToken,
    #[error("authentication failed: the node has refused the certificate, because {0}")]
    Certificate(CertificateProblem),
    #[error(
        "authentication required: only members of the cluster may do this, with a node certificate or the peer token"
    )]
    NoPeerCredentials,
    #[error("permission denied: only members of the cluster may do this")]
    NotAMember,
    #[error("the node has reached its connection limit; use another node, or try again later")]
    TooManyConnections,
}

impl AuthError {
    /// Result as which the refusal is counted, unless it has already been counted.
    pub(crate) fn result(self) -> Option<AdmissionResult> {
        match self {
            Self::NoCredentials
            | Self::UnknownToken
            | Self::Certificate(_)
            | Self::NoPeerCredentials => Some(AdmissionResult::Unauthenticated),
            Self::NotAMember => Some(AdmissionResult::Forbidden),
            Self::TooManyConnections => None,
        }
    }
}

impl Security {
    /// Reads the files of a node and checks that they are consistent. A node that runs `alone` has
    /// no peers to admit.
    ///
    /// # Errors
    /// Names the file, what is wrong with it, and what to do. The error never contains what the
    /// file holds.
    pub fn load(
        files: &SecurityFiles,
        node: NodeId,
        alone: bool,
    ) -> anyhow::Result<LoadedSecurity> {
        let SecurityFiles { tls, auth } = files;
        let mut warnings = Vec::new();
        let contents = Contents::read(files, node, &mut warnings)?;

        let connector = contents.client().map(TlsConnector::new);
        let mut access = Credentials::with_token(contents.peer_token());
        if let Some(connector) = &connector {
            access.connector = Some(connector.clone());
        }
        // Only `auth.insecure` lets a node speak plain text beyond this machine.
        access.allows_plain_token = true;

        let authenticates_clients = tls.client_ca.is_some() || auth.client_tokens_file.is_some();
        let has_peer_credentials = tls.peer_ca.is_some() || auth.peer_token_file.is_some();
        let security = Arc::new(Self {
            current: RwLock::new(ActiveCredentials::new(contents)?),
            access: access.clone(),
            authenticates_clients,
            authenticates_peers: has_peer_credentials || (alone && authenticates_clients),
            ..Self::default()
        });
        let reloader = Reloader::new(Arc::clone(&security), connector, files.clone(), node);
        Ok(LoadedSecurity { security, access, reloader, warnings })
    }

    fn current(&self) -> Arc<ActiveCredentials> {
        Arc::clone(&self.current.read())
    }

    /// A number that changes with the certificates and tokens in use. Read it before a decision: if
    /// it differs later, the decision must be made again.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    pub(crate) fn access(&self) -> Credentials {
        self.access.clone()
    }

    pub(crate) fn authenticates_clients(&self) -> bool {
        self.authenticates_clients
    }

    /// TLS config of a port with these protocols (ALPN), or `None` for plain text. A caller may
    /// present a certificate, which [`caller`](Self::caller) identifies.
    #[must_use]
    pub fn server_config(&self, protocols: Vec<Vec<u8>>) -> Option<Arc<ServerConfig>> {
        let mut config = self.current().server.as_ref()?.config.clone();
        config.alpn_protocols = protocols;
        Some(Arc::new(config))
    }

    /// Caller that the certificates of a connection identify. TLS has verified that the caller owns
    /// them, and nothing else.
    ///
    /// # Errors
    /// If the caller has presented a certificate that the node does not trust.
    pub fn caller(&self, presented: &[CertificateDer<'_>]) -> Result<Caller, CertificateProblem> {
        match (&self.current().server, presented) {
            (Some(server), [own, intermediates @ ..]) => server.caller(own, intermediates),
            _ => Ok(Caller::Anyone),
        }
    }

    /// The earliest expiry, as Unix time in seconds, among the node's own certificates and those
    /// that the caller presented.
    #[must_use]
    pub fn expires(&self, presented: &[CertificateDer<'_>]) -> Option<u64> {
        let current = self.current();
        let own = &current.contents.identity.as_ref()?.certificates.list;
        presented
            .iter()
            .chain(own)
            .filter_map(certificates::validity)
            .map(|validity| validity.end)
            .min()
    }

    /// Authorizes a request by the connection's certificate (`by_certificate`) and the
    /// `Authorization` header, and returns its caller.
    ///
    /// # Errors
    /// If the caller has no permission. The error names the required credentials.
    pub fn admit(
        &self,
        allowed: AllowedCallers,
        by_certificate: Caller,
        authorization: Option<&[u8]>,
    ) -> Result<Caller, AuthError> {
        let contents = &self.current().contents;
        let token = authorization.and_then(|text| text.strip_prefix(b"Bearer "));
        let knows = |tokens: &Option<Tokens>| match (tokens, token) {
            (Some(tokens), Some(token)) => tokens.contains(token),
            _ => false,
        };

        // The certificate or the token decides, whichever gives more permissions.
        let caller = match by_certificate {
            Caller::Peer(_) => by_certificate,
            _ if knows(&contents.peer_tokens) => Caller::Peer(None),
            Caller::Operator => by_certificate,
            _ if knows(&contents.operator_tokens) => Caller::Operator,
            Caller::Anyone if knows(&contents.client_tokens) => Caller::Client,
            _ => by_certificate,
        };

        let unknown = token.is_some().then_some(AuthError::UnknownToken);
        match (allowed, caller) {
            (AllowedCallers::Anyone, _) | (_, Caller::Peer(_)) => Ok(caller),
            (AllowedCallers::Clients, Caller::Client | Caller::Operator) => Ok(caller),
            (AllowedCallers::Clients, Caller::Anyone) if !self.authenticates_clients => Ok(caller),
            (AllowedCallers::Clients, Caller::Anyone) => {
                Err(unknown.unwrap_or(AuthError::NoCredentials))
            }
            (AllowedCallers::Peers, _) if !self.authenticates_peers => Ok(caller),
            (AllowedCallers::Peers, Caller::Client | Caller::Operator) => {
                Err(AuthError::NotAMember)
            }
            (AllowedCallers::Peers, Caller::Anyone) => {
                Err(unknown.unwrap_or(AuthError::NoPeerCredentials))
            }
        }
    }

    /// Whether a caller may make requests that are for operators. If any caller may send the
    /// messages of members, any caller may make these, too.
    #[must_use]
    pub fn is_operator(&self, caller: Caller) -> bool {
        let is_open =
            !self.authenticates_peers && self.current().contents.operator_tokens.is_none();
        is_open || matches!(caller, Caller::Operator | Caller::Peer(_))
    }
}
