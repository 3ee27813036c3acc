//! TLS of a node: as a server, and as a client of the other nodes.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use kv::credentials::Credentials;
use kv_core::NodeId;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};
use tonic::transport::{Certificate, ClientTlsConfig};

use super::TlsFiles;
use super::certificates::{
    expires, node_of, node_uri, read_certificates, read_file, read_identity,
};
use super::connector::TlsConnector;

/// TLS as a server.
pub(super) struct Server {
    pub(super) config: ServerConfig,
    /// Expiry of the first of the node's own certificates, in seconds since 1970.
    pub(super) expires: Option<u64>,
    /// Verifies certificates of the peers' CA.
    pub(super) peers: Option<Arc<dyn ClientCertVerifier>>,
    /// Verifies certificates of the clients' CA.
    pub(super) clients: Option<Arc<dyn ClientCertVerifier>>,
}

/// Reads the TLS files of a node. Without a certificate of its own, the node does not use TLS.
pub(super) fn load(
    files: &TlsFiles,
    node: NodeId,
    warnings: &mut Vec<String>,
) -> anyhow::Result<(Option<Server>, Credentials)> {
    let (Some(cert), Some(key)) = (&files.cert, &files.key) else {
        return Ok((None, Credentials::default()));
    };
    let (identity, chain, private_key) = read_identity(cert, key, warnings)?;
    let named = node_of(&chain[0]);
    if files.peer_ca.is_some() && named != Some(node) {
        bail!(
            "the certificate in {} names {}, so the other nodes would refuse node {}; it needs the alternative name URI:{}",
            cert.display(),
            named.map_or("no node".to_owned(), |named| format!("node {}", named.0)),
            node.0,
            node_uri(node)
        );
    }
    let expires = chain.iter().filter_map(expires).min();
    let builder = ServerConfig::builder_with_provider(provider());
    let builder = builder.with_safe_default_protocol_versions()?;
    let builder = match verifier(&[&files.peer_ca, &files.client_ca])? {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let config = builder.with_single_cert(chain, private_key);
    let config = config.with_context(|| {
        let (key, cert) = (key.display(), cert.display());
        format!("the key in {key} does not belong to the certificate in {cert}")
    })?;
    let server = Server {
        config,
        expires,
        peers: verifier(&[&files.peer_ca])?,
        clients: verifier(&[&files.client_ca])?,
    };
    let mut tls = ClientTlsConfig::new().identity(identity);
    if let Some(ca) = &files.peer_ca {
        tls = tls.ca_certificate(Certificate::from_pem(read_file(ca)?));
    }
    let access =
        Credentials { connector: Some(Arc::new(TlsConnector(tls))), ..Credentials::default() };
    Ok((Some(server), access))
}

/// Verifies that a CA of one of these files has issued a certificate. Returns `None` without files.
/// A caller without a certificate can still connect, because the permissions are checked for each
/// request.
fn verifier(files: &[&Option<PathBuf>]) -> anyhow::Result<Option<Arc<dyn ClientCertVerifier>>> {
    let mut roots = RootCertStore::empty();
    for file in files.iter().copied().flatten() {
        for certificate in read_certificates(file)?.1 {
            let added = roots.add(certificate);
            added.with_context(|| format!("cannot use the certificate in {}", file.display()))?;
        }
    }
    if roots.is_empty() {
        return Ok(None);
    }
    let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), provider());
    Ok(Some(builder.allow_unauthenticated().build()?))
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
