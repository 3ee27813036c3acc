//! Certificates and keys: reading them, and the identities that they contain.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use kv_core::NodeId;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tonic::transport::Identity;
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
pub(crate) fn read_file(path: &Path) -> anyhow::Result<Vec<u8>> {
    let bytes = || {
        if std::fs::metadata(path)?.len() > FILE_BYTES_MAX {
            Err(io::ErrorKind::FileTooLarge.into())
        } else {
            std::fs::read(path)
        }
    };
    bytes().with_context(|| format!("cannot read {}", path.display()))
}

/// Warns if other users than the owner can read or write a file with secrets.
pub(super) fn warn_if_others_can_read(path: &Path, warnings: &mut Vec<String>) {
    let mode = std::fs::metadata(path).map(|about| about.permissions().mode());
    if mode.is_ok_and(|mode| mode & 0o077 != 0) {
        let file = path.display();
        warnings.push(format!(
            "other users can read or write {file}, which contains a secret; run `chmod 600 {file}`"
        ));
    }
}

/// Reads the certificates of a file, in their order: at least one. Also returns the content of the
/// file.
pub(super) fn read_certificates(
    path: &Path,
) -> anyhow::Result<(Vec<u8>, Vec<CertificateDer<'static>>)> {
    let pem = read_file(path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let found = found.ok().filter(|found| !found.is_empty());
    let found = found.with_context(|| no_pem("certificate", path))?;
    Ok((pem, found))
}

fn no_pem(what: &str, path: &Path) -> String {
    let file = path.display();
    format!("{file} has no {what} in PEM format; `kv certs` creates certificates for tests")
}

/// Reads a certificate that is valid now, with its private key. Returns both in the forms of a
/// client and of a server.
pub(super) fn read_identity(
    cert: &Path,
    key: &Path,
    warnings: &mut Vec<String>,
) -> anyhow::Result<(Identity, Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
    let (cert_pem, chain) = read_certificates(cert)?;
    let key_pem = read_file(key)?;
    warn_if_others_can_read(key, warnings);
    let private_key = PrivateKeyDer::from_pem_slice(&key_pem).ok();
    let private_key = private_key.with_context(|| no_pem("private key", key))?;
    check_time(&chain[0], cert)?;
    Ok((Identity::from_pem(cert_pem, key_pem), chain, private_key))
}

/// Checks that a certificate is valid now.
fn check_time(certificate: &CertificateDer<'_>, path: &Path) -> anyhow::Result<()> {
    let file = path.display();
    let (_, parsed) = X509Certificate::from_der(certificate)
        .ok()
        .with_context(|| format!("the certificate in {file} is damaged or unsupported"))?;
    let (validity, now) = (parsed.validity(), ASN1Time::now());
    ensure!(
        now >= validity.not_before,
        "the certificate in {file} is not valid before {}; check the clock of this machine",
        validity.not_before
    );
    ensure!(
        now <= validity.not_after,
        "the certificate in {file} expired at {}; replace it and restart",
        validity.not_after
    );
    Ok(())
}

/// Expiry of a certificate, in seconds since 1970.
pub(super) fn expires(certificate: &CertificateDer<'_>) -> Option<u64> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    u64::try_from(parsed.validity().not_after.timestamp()).ok()
}

/// The node that a certificate names, if it names exactly one.
pub(super) fn node_of(certificate: &CertificateDer<'_>) -> Option<NodeId> {
    let uris = uris(certificate);
    let mut nodes = uris.iter().filter_map(|uri| {
        let number = uri.strip_prefix(NODE_URI)?;
        let number = number.parse().ok().filter(|number| *number > 0);
        number.map(NodeId)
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
