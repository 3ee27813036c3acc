//! The handshake of a connection: TLS, if the node uses it, and the first bytes of the protocol.
//!
//! A caller that sends something else is disconnected before any other part of the node sees its
//! bytes. The listener sets one deadline for all of it.

use std::sync::Arc;

use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use super::connection::Stream;
use super::trust::ConnectionTrust;
use crate::security::Security;

/// Connection preface of an HTTP/2 client (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Reply to an HTTP/1.1 client at the gRPC port. Without it, the client would not learn why the
/// connection is closed.
const NO_GRPC: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: 74\r\n\
    connection: close\r\n\r\nthis port serves gRPC only; send HTTP requests to the port of http.listen\n";

/// The first byte of a TLS record that begins a handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// Protocol of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// gRPC: HTTP/2, from its first byte on.
    Grpc,
    /// HTTP/1.1 or HTTP/2.
    Http,
}

impl Protocol {
    /// Its names in TLS (ALPN).
    fn names(self) -> Vec<Vec<u8>> {
        match self {
            Self::Grpc => vec![b"h2".to_vec()],
            Self::Http => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
        }
    }
}

/// Does the handshakes of a port.
#[derive(Clone)]
pub(super) struct Handshake {
    protocol: Protocol,
    security: Arc<Security>,
}

/// A connection after its handshake.
pub(super) struct HandshakeResult {
    pub(super) stream: Box<dyn Stream>,
    pub(super) first: Bytes,
    pub(super) trust: ConnectionTrust,
}

impl Handshake {
    pub(super) fn new(protocol: Protocol, security: Arc<Security>) -> Self {
        Self { protocol, security }
    }

    /// Does a handshake. Returns nothing if the caller's bytes are invalid.
    pub(super) async fn run(self, tcp: TcpStream) -> Option<HandshakeResult> {
        let mut first_byte = [0];
        if tcp.peek(&mut first_byte).await.ok()? == 0 {
            return None;
        }

        let is_tls = first_byte == [TLS_HANDSHAKE];
        let config = self.security.server_config(self.protocol.names());
        let (mut stream, presented): (Box<dyn Stream>, _) = match config {
            Some(config) if is_tls => {
                let tls = TlsAcceptor::from(config).accept(tcp).await.ok()?;
                let (_, session) = tls.get_ref();
                let presented = session.peer_certificates().unwrap_or_default().to_vec();
                (Box::new(tls), presented)
            }
            None if !is_tls => (Box::new(tcp), Vec::new()),
            // The caller speaks plain text to a port with TLS, or the reverse.
            Some(_) | None => return None,
        };

        let first = match self.protocol {
            Protocol::Grpc => preface(&mut *stream).await?,
            Protocol::Http => Bytes::new(),
        };
        Some(HandshakeResult {
            stream,
            first,
            trust: ConnectionTrust::new(self.security, presented),
        })
    }
}

/// Reads the preface of HTTP/2. Stops at the first bytes that do not match it.
async fn preface(stream: &mut dyn Stream) -> Option<Bytes> {
    let mut first = vec![0; PREFACE.len()];
    let mut count = 0;

    while count < first.len() {
        match stream.read(first.get_mut(count..)?).await.ok()? {
            0 => return None,
            more => count += more,
        }

        if first.get(..count) != PREFACE.get(..count) {
            if looks_like_http(first.get(..count)?) {
                let _ = stream.write_all(NO_GRPC).await; // The client may be gone.
                let _ = stream.shutdown().await;
            }
            return None;
        }
    }
    Some(first.into())
}

fn looks_like_http(first: &[u8]) -> bool {
    let methods = ["GET ", "HEAD ", "POST ", "PUT ", "DELETE ", "OPTIONS ", "PATCH "];
    methods.iter().any(|method| first.starts_with(method.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_to_http_has_the_stated_length() {
        let text = std::str::from_utf8(NO_GRPC).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("content-length: {}\r\n", body.len())));
    }
}
