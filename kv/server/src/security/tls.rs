//! TLS of a node as a server, and the verification of callers' certificates.
//!
//! The handshake only proves that a caller owns its certificate. [`Server::caller`] verifies the
//! certificate before the first request, as the API server of Kubernetes does. So the node can
//! reply with the reason for a refusal. An alert would often be lost: in TLS 1.3 it arrives after
//! the client has finished its handshake, and libraries report it as a broken connection.

use std::sync::Arc;

use anyhow::Context as _;
use kv::admission::Caller;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig,
    SignatureScheme,
};

use super::certificates::{Certificates, Identity, is_operator, node_of, provider};

/// Reason that a certificate is not trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateProblem {
    #[error("no trusted CA has issued it; check the node's tls.client_ca and tls.peer_ca")]
    UnknownIssuer,
    #[error("it has expired; renew it")]
    Expired,
    #[error("it is not valid yet; check the clocks")]
    NotValidYet,
    #[error("it is unsuitable; it must be an end-entity certificate with the usage clientAuth")]
    Unsuitable,
}

impl From<Error> for CertificateProblem {
    fn from(error: Error) -> Self {
        use CertificateError::{
            BadSignature, Expired, ExpiredContext, NotValidYet, NotValidYetContext, UnknownIssuer,
        };
        match error {
            Error::InvalidCertificate(UnknownIssuer | BadSignature) => Self::UnknownIssuer,
            Error::InvalidCertificate(Expired | ExpiredContext { .. }) => Self::Expired,
            Error::InvalidCertificate(NotValidYet | NotValidYetContext { .. }) => Self::NotValidYet,
            _ => Self::Unsuitable,
        }
    }
}

/// Verifies that one of some CAs has issued a certificate. Without CAs, it trusts none.
pub(super) struct Verifier(Option<Arc<dyn ClientCertVerifier>>);

impl Verifier {
    pub(super) fn new<'a>(cas: impl IntoIterator<Item = &'a Certificates>) -> anyhow::Result<Self> {
        let mut roots = RootCertStore::empty();
        for certificate in cas.into_iter().flat_map(|ca| &ca.list) {
            roots.add(certificate.clone())?;
        }
        if roots.is_empty() {
            return Ok(Self(None));
        }

        let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), provider());
        Ok(Self(Some(builder.build()?)))
    }

    pub(super) fn verify(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), CertificateProblem> {
        let verifier = self.0.as_ref().ok_or(CertificateProblem::UnknownIssuer)?;
        verifier.verify_client_cert(own, intermediates, UnixTime::now())?;
        Ok(())
    }
}

/// TLS as a server.
pub(super) struct Server {
    pub(super) config: ServerConfig,
    peers: Verifier,
    clients: Verifier,
    either: Verifier,
}

impl Server {
    pub(super) fn new(
        identity: &Identity,
        peer_ca: Option<&Certificates>,
        client_ca: Option<&Certificates>,
    ) -> anyhow::Result<Self> {
        let either = Verifier::new(peer_ca.into_iter().chain(client_ca))?;

        let builder = ServerConfig::builder_with_provider(provider());
        let builder = builder.with_safe_default_protocol_versions()?;
        let builder = match either.0.clone() {
            Some(verifier) => builder.with_client_cert_verifier(Arc::new(OwnershipOnly(verifier))),
            None => builder.with_no_client_auth(),
        };
        let key = identity.private_key().context("tls.key has no private key")?;
        let config = builder.with_single_cert(identity.certificates.list.clone(), key)?;

        Ok(Self {
            config,
            peers: Verifier::new(peer_ca)?,
            clients: Verifier::new(client_ca)?,
            either,
        })
    }

    /// Verifies a certificate, and returns the caller that it identifies.
    pub(super) fn caller(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<Caller, CertificateProblem> {
        self.either.verify(own, intermediates)?;

        let is_of = |ca: &Verifier| ca.verify(own, intermediates).is_ok();
        Ok(match node_of(own) {
            Some(node) if is_of(&self.peers) => Caller::Peer(Some(node)),
            None if is_operator(own) && is_of(&self.peers) => Caller::Operator,
            _ if is_of(&self.clients) => Caller::Client,
            _ => Caller::Anyone,
        })
    }
}

/// Asks for an optional certificate, and checks only that the caller has its private key.
#[derive(Debug)]
struct OwnershipOnly(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for OwnershipOnly {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _own: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
