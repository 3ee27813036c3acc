//! Client credentials and trusted CA.

use std::path::PathBuf;
use std::sync::Arc;

use kv::credentials::Credentials;
use tonic::transport::{Certificate, ClientTlsConfig};

use super::certificates::{read_certificates, read_identity};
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
    let mut access =
        Credentials { token: tokens.as_ref().map(Tokens::bearer), ..Credentials::default() };
    if let Some(ca) = &files.ca {
        let (pem, _) = read_certificates(ca)?;
        let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem));
        if let Some((cert, key)) = &files.identity {
            let (identity, ..) = read_identity(cert, key, &mut warnings)?;
            tls = tls.identity(identity);
        }
        access.connector = Some(Arc::new(TlsConnector(tls)));
    }
    Ok((access, warnings))
}
