//! Certificates and keys: reading them, and the identities that they contain.

use std::io;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use kv_core::NodeId;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::time::ASN1Time;

/// Maximum size of a file with certificates, keys or tokens.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Prefix of the alternative name in a node's certificate. The node's number follows it.
pub const NODE_URI: &str = "kv://node/";

/// Alternative name, a URI, that makes a certificate that of an operator.
pub const OPERATOR_URI: &str = "kv://operator";

/// Alternative name, a URI, that makes a certificate that of this node.
#[must_use]
pub fn node_uri(node: NodeId) -> String {
    format!("{NODE_URI}{}", node.0)
}

/// Reads a file with certificates, keys or tokens.
pub(crate) fn read_file(path: &Path) -> anyhow::Result<String> {
    let text = || {
        if std::fs::metadata(path)?.len() > FILE_BYTES_MAX {
            Err(io::ErrorKind::FileTooLarge.into())
        } else {
            user_files::read_text(path)
        }
    };
    text().with_context(|| format!("cannot read {}", path.display()))
}

/// Warns if other users than the owner can read or write a file with secrets.
pub(super) fn warn_if_others_can_read(path: &Path, warnings: &mut Vec<String>) {
    let mode = std::fs::metadata(path).map(|metadata| metadata.permissions().mode());
    if mode.is_ok_and(|mode| mode & 0o077 != 0) {
        let file = path.display();
        warnings.push(format!(
            "other users can read or write {file}, which contains a secret; run `chmod 600 {file}`"
        ));
    }
}

/// The content of a file with certificates.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Certificates {
    pub(super) pem: Vec<u8>,
    /// In the order of the file; at least one.
    pub(super) list: Vec<CertificateDer<'static>>,
}

impl Certificates {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let pem = read_file(path)?.into_bytes();
        let list: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();

        // The parser's error may quote the file.
        let list = list.ok().with_context(|| {
            format!("{} is incomplete or damaged; write it again", path.display())
        })?;
        ensure!(!list.is_empty(), no_pem("certificate", path));
        Ok(Self { pem, list })
    }
}

/// A certificate, its intermediate certificates, and its private key.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) certificates: Certificates,
    key_pem: Vec<u8>,
}

impl Identity {
    pub(super) fn read(
        cert: &Path,
        key: &Path,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<Self> {
        let identity =
            Self { certificates: Certificates::read(cert)?, key_pem: read_file(key)?.into_bytes() };
        warn_if_others_can_read(key, warnings);
        Ok(identity)
    }

    /// Checks that the certificate is valid now, and that the key belongs to it.
    pub(super) fn check(&self, cert: &Path, key: &Path) -> anyhow::Result<()> {
        let chain = &self.certificates.list;
        let private_key = self.private_key().with_context(|| no_pem("private key", key))?;
        check_time(&chain[0], cert)?;

        let pair = CertifiedKey::from_der(chain.clone(), private_key, &provider());
        pair.map(drop).with_context(|| {
            format!(
                "the key in {} does not belong to the certificate in {}",
                key.display(),
                cert.display()
            )
        })
    }

    pub(super) fn private_key(&self) -> Option<PrivateKeyDer<'static>> {
        PrivateKeyDer::from_pem_slice(&self.key_pem).ok()
    }

    pub(super) fn for_client(&self) -> tonic::transport::Identity {
        tonic::transport::Identity::from_pem(&self.certificates.pem, &self.key_pem)
    }
}

fn no_pem(what: &str, path: &Path) -> String {
    let file = path.display();
    format!("{file} has no {what} in PEM format; `kv certs` creates certificates for tests")
}

/// Checks that a certificate is valid now.
pub(super) fn check_time(certificate: &CertificateDer<'_>, path: &Path) -> anyhow::Result<()> {
    let file = path.display();
    let (_, parsed) = X509Certificate::from_der(certificate)
        .ok()
        .with_context(|| format!("the certificate in {file} is damaged or unsupported"))?;

    let validity = parsed.validity();
    let now = ASN1Time::now();
    ensure!(
        now >= validity.not_before,
        "the certificate in {file} is not valid before {}; check the clock of this machine",
        validity.not_before
    );
    ensure!(
        now <= validity.not_after,
        "the certificate in {file} expired at {}; replace it",
        validity.not_after
    );
    Ok(())
}

/// The time in which a certificate is valid, in seconds since 1970.
pub(super) fn validity(certificate: &CertificateDer<'_>) -> Option<Range<u64>> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let seconds = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
    Some(seconds(parsed.validity().not_before)..seconds(parsed.validity().not_after))
}

/// The node that a certificate names, if it names exactly one.
pub(super) fn node_of(certificate: &CertificateDer<'_>) -> Option<NodeId> {
    let uris = uris(certificate);
    let mut nodes = uris.iter().filter_map(|uri| {
        uri.strip_prefix(NODE_URI)?.parse().ok().filter(|number| *number > 0).map(NodeId)
    });

    let node = nodes.next();
    node.filter(|_| nodes.next().is_none())
}

/// Whether a certificate is that of an operator.
pub(super) fn is_operator(certificate: &CertificateDer<'_>) -> bool {
    uris(certificate).iter().any(|uri| uri == OPERATOR_URI)
}

/// The URIs among the alternative names of a certificate.
fn uris(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else {
        return Vec::new();
    };
    let Ok(Some(names)) = parsed.subject_alternative_name() else {
        return Vec::new();
    };

    let uris = names.value.general_names.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => Some((*uri).to_owned()),
        _ => None,
    });
    uris.collect()
}

/// The cryptography of keys and connections.
#[expect(deprecated, reason = "the alternative, aws-lc-rs, is a large C library to compile")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
