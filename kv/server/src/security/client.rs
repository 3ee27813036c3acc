//! Client credentials and trusted CA.

use std::path::PathBuf;

use kv::credentials::Credentials;
use tonic::transport::{Certificate, ClientTlsConfig};

use super::certificates::{Certificates, Identity};
use super::connector::TlsConnector;
use super::tokens::Tokens;

/// Files with a client's credentials, as far as they are configured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFiles {
    /// The CA of the nodes' certificates. If it is set, all connections use TLS.
    pub ca: Option<PathBuf>,
    /// The client's certificate and its private key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The client's token.
    pub token: Option<PathBuf>,
}

/// Reads the files of a client. Also returns warnings for its user.
///
/// # Errors
/// Names the file, what is wrong with it, and what to do.
pub fn client_access(files: &ClientFiles) -> anyhow::Result<(Credentials, Vec<String>)> {
    let mut warnings = Vec::new();
    let tokens = Tokens::read(files.token.as_deref(), &mut warnings)?;
    let mut access = Credentials::with_token(tokens.as_ref().map(Tokens::bearer));

    if let Some(ca) = &files.ca {
        let pem = Certificates::read(ca)?.pem;
        let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem));
        if let Some((cert, key)) = &files.identity {
            let identity = Identity::read(cert, key, &mut warnings)?;
            identity.check(cert, key)?;
            tls = tls.identity(identity.for_client());
        }
        access.connector = Some(TlsConnector::new(tls));
    }
    Ok((access, warnings))
}
