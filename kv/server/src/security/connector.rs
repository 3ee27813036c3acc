//! Outgoing connections over TLS, or from a specific local address.

use std::error::Error;
use std::net::IpAddr;
use std::sync::Arc;

use kv::credentials::{Connector, Credentials};
use parking_lot::Mutex;
use tokio_rustls::rustls::{self, CertificateError};
use tonic::transport::{ClientTlsConfig, Endpoint};

/// Connects over TLS.
pub(super) struct TlsConnector(Mutex<ClientTlsConfig>);

impl TlsConnector {
    pub(super) fn new(config: ClientTlsConfig) -> Arc<Self> {
        Arc::new(Self(Mutex::new(config)))
    }

    /// Sets the config of further connections.
    pub(super) fn replace(&self, config: ClientTlsConfig) {
        *self.0.lock() = config;
    }
}

impl Connector for TlsConnector {
    fn endpoint(&self, address: &str) -> Result<Endpoint, tonic::transport::Error> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = host.trim_start_matches('[').trim_end_matches(']');
        let tls = self.0.lock().clone().domain_name(name);
        Endpoint::from_shared(format!("https://{address}"))?.tls_config(tls)
    }

    fn is_encrypted(&self) -> bool {
        true
    }

    fn tls_error(&self, error: &(dyn Error + 'static)) -> Option<String> {
        let mut cause = Some(error);
        while let Some(error) = cause {
            // `io::Error::source` skips the error that it wraps, so that one is checked separately.
            let inner = error
                .downcast_ref::<std::io::Error>()
                .and_then(std::io::Error::get_ref)
                .and_then(|inner| inner.downcast_ref::<rustls::Error>());
            if let Some(tls) = error.downcast_ref::<rustls::Error>().or(inner) {
                return Some(describe(tls));
            }
            cause = error.source();
        }
        None
    }
}

/// Explains an error of TLS, where `rustls` gives only its name.
fn describe(error: &rustls::Error) -> String {
    match error {
        // A CA of the same name, but with another key, causes a bad signature.
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => format!("no trusted CA has issued its certificate ({error})"),
        error => error.to_string(),
    }
}

/// Connects as `access` does, from an address of this machine.
struct SourceConnector {
    access: Credentials,
    source: IpAddr,
}

impl Connector for SourceConnector {
    fn endpoint(&self, address: &str) -> Result<Endpoint, tonic::transport::Error> {
        let endpoint = self.access.endpoint(address)?;
        Ok(endpoint.local_address(Some(self.source)))
    }

    fn is_encrypted(&self) -> bool {
        self.access.is_encrypted()
    }

    fn tls_error(&self, error: &(dyn Error + 'static)) -> Option<String> {
        self.access.tls_error(error)
    }
}

/// The same credentials, for connections from this address of the machine. Without an address, the
/// operating system chooses one.
#[must_use]
pub fn from_source(mut access: Credentials, source: Option<IpAddr>) -> Credentials {
    let Some(source) = source else { return access };
    let connector = SourceConnector { access: access.clone(), source };
    access.connector = Some(Arc::new(connector));
    access
}
