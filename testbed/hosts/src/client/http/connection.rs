//! One HTTP/1.1 connection. It has no task of its own, so dropping it closes the socket at once.

use std::{fmt, io};

use checker::text::{printable, shortened};
use futures::FutureExt as _;
use futures::future::Fuse;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Body as _;
use hyper::client::conn::http1;
use hyper::header::TRANSFER_ENCODING;
use hyper::{HeaderMap, Request, StatusCode};
use hyper_util::rt::TokioIo;
use testbed::units::HumanDuration;

use crate::host::{Connecting, Stream};

/// Maximum size of a body.
const BODY_BYTES_MAX: usize = 64 << 20;
/// Maximum length of what a message shows of a body.
const SHOWN_CHARS_MAX: usize = 120;

/// Why a request has no reply.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoReply {
    /// No byte of the request has left the client.
    #[error("cannot connect: {0}")]
    Unsent(io::Error),
    #[error("no complete reply: {0}")]
    Broken(#[from] Box<dyn std::error::Error + Send + Sync>),
    #[error("timeout: no reply within {0}")]
    Late(HumanDuration),
}

pub(super) struct Reply {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: String,
    /// Whether only the end of the connection has ended the body, as a crash would, too.
    pub(super) may_be_truncated: bool,
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = Vec::from_iter(self.body.split_whitespace().take(SHOWN_CHARS_MAX)).join(" ");
        if words.is_empty() {
            return write!(f, "{} without a body", self.status);
        }
        write!(f, "{} with `{}`", self.status, printable(&shortened(&words, SHOWN_CHARS_MAX)))
    }
}

pub(super) struct Connection {
    sender: http1::SendRequest<String>,
    /// Reads and writes while it is polled. Its errors reach the open request.
    io: Fuse<http1::Connection<TokioIo<Box<dyn Stream>>, String>>,
}

impl Connection {
    pub(super) async fn open(connecting: Connecting) -> io::Result<Self> {
        let stream = TokioIo::new(connecting.await?);

        // Small servers often know only the usual spelling of `Content-Length`.
        let handshake = http1::Builder::new().title_case_headers(true).handshake(stream).await;
        let (sender, io) = handshake.map_err(io::Error::other)?;
        Ok(Self { sender, io: io.fuse() })
    }

    /// Returns the connection, unless the server has closed it meanwhile.
    pub(super) fn if_open(mut self) -> Option<Self> {
        let has_ended = (&mut self.io).now_or_never().is_some();
        (!has_ended && self.sender.is_ready()).then_some(self)
    }

    pub(super) async fn send(&mut self, request: Request<String>) -> Result<Reply, NoReply> {
        let response = self.sender.send_request(request);
        let mut reply = std::pin::pin!(async {
            let (head, body) =
                response.await.map_err(|error| NoReply::Broken(error.into()))?.into_parts();
            let may_be_truncated =
                body.size_hint().exact().is_none() && !head.headers.contains_key(TRANSFER_ENCODING);

            let body = Limited::new(body, BODY_BYTES_MAX).collect().await?.to_bytes();
            let body = String::from_utf8_lossy(&body).into_owned();
            Ok(Reply { status: head.status, headers: head.headers, body, may_be_truncated })
        });

        tokio::select! {
            biased;
            _ = &mut self.io => reply.await,
            reply = &mut reply => reply,
        }
    }
}
