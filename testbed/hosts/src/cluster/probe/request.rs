//! Probes that start no process: requests over TCP or HTTP, and questions to a client.
//!
//! A request leaves from the machine on which a command would run, so it meets the same faults.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use checker::text::{printable, shortened};
use http_body_util::{BodyExt as _, Limited};
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper::{Method, StatusCode};
use hyper_util::rt::TokioIo;
use testbed::cluster::Endpoint;
use testbed::spec::pattern::{InvalidPattern, Pattern};
use testbed::spec::system::{Request, Template};
use testbed::units::HumanDuration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::Prober;
use super::output::{NOT_EXECUTABLE, Output};
use crate::client::NoAnswer;
use crate::host::Stream;

/// Without `until`, a server that keeps the connection open ends its reply by this much silence.
const SILENCE: Duration = Duration::from_millis(200);
/// Maximum size of a reply.
const REPLY_BYTES_MAX: usize = 4 << 20;
/// Least size of a read.
const READ_BYTES_MIN: usize = 64 << 10;
/// Maximum length of what a message shows of a reply.
const SHOWN_CHARS_MAX: usize = 300;

/// Why a request has not succeeded.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("`{0}` is not an address; write IP:PORT, such as {{ip}}:7000")]
    Address(String),
    #[error("{0}; correct `http` or `headers`")]
    InvalidHttp(#[from] hyper::http::Error),
    #[error(transparent)]
    Pattern(#[from] InvalidPattern),

    #[error("cannot connect to {address}: {error}")]
    Connect { address: String, error: io::Error },
    #[error("the connection has failed: {0}")]
    Connection(#[from] io::Error),
    #[error("no valid HTTP reply: {0}")]
    Http(#[from] hyper::Error),
    #[error(transparent)]
    Client(#[from] NoAnswer),
    #[error("no complete reply within {0}")]
    Late(HumanDuration),

    #[error("the status is {status}, with the reply `{}`", shown(.reply))]
    Status { status: StatusCode, reply: String },
    #[error("the reply `{}` does not match `{expect}`", shown(.reply))]
    Mismatch { reply: String, expect: Pattern },
}

impl RequestError {
    /// Whether the system file or the client is wrong, whatever the server does.
    fn is_mistake(&self) -> bool {
        matches!(
            self,
            Self::Address(_)
                | Self::InvalidHttp(_)
                | Self::Pattern(_)
                | Self::Client(NoAnswer::Broken(_))
        )
    }
}

fn shown(reply: &str) -> String {
    printable(&shortened(reply, SHOWN_CHARS_MAX).replace('\r', "\\r").replace('\n', "\\n"))
        .into_owned()
}

impl Prober<'_> {
    /// Sends a request for a host. The result is that of a command which prints the reply, or the
    /// part of it that `expect` captures.
    pub(super) async fn request(
        self,
        request: &Request,
        expect: Option<&Template>,
        host: Endpoint,
        limit: Duration,
    ) -> Output {
        let result = timeout(limit, self.expected_reply(request, expect, host)).await;
        match result.unwrap_or(Err(RequestError::Late(HumanDuration(limit)))) {
            Ok(text) => Output {
                code: Some(0),
                how: format!("`{}`", shown(&text)),
                stdout: text.into_bytes(),
                ..Output::default()
            },
            Err(error) => Output {
                code: error.is_mistake().then_some(NOT_EXECUTABLE),
                is_late: matches!(error, RequestError::Late(_)),
                how: error.to_string(),
                ..Output::default()
            },
        }
    }

    async fn expected_reply(
        self,
        request: &Request,
        expect: Option<&Template>,
        host: Endpoint,
    ) -> Result<String, RequestError> {
        let pattern =
            |text| Pattern::of_lines(self.layout.render_escaped(text, host, Pattern::escape));
        let expect = expect.map(pattern).transpose()?;

        let reply = match request {
            Request::Tcp { address, send, until } => {
                let until = until.as_ref().map(pattern).transpose()?;
                let mut stream =
                    self.connect(host, &self.layout.render(address, host, &[])).await?;
                if let Some(text) = send {
                    stream.write_all(self.layout.render(text, host, &[]).as_bytes()).await?;
                }
                match (&until, &expect) {
                    (Some(until), _) => read_until(stream, until, None).await?,
                    (None, Some(expect)) => read_until(stream, expect, Some(SILENCE)).await?,
                    (None, None) => String::new(),
                }
            }
            Request::Http { url, headers, body } => {
                self.http(host, url, headers, body.as_ref()).await?
            }
            Request::Client(body) => self.clients.ask(self.hosts, host, body).await?,
        };

        match expect {
            Some(expect) if !expect.matches(&reply) => {
                Err(RequestError::Mismatch { reply, expect })
            }
            Some(expect) if expect.has_group() => Ok(expect.captured(&reply).join("\n")),
            _ => Ok(reply),
        }
    }

    async fn connect(self, from: Endpoint, address: &str) -> Result<Box<dyn Stream>, RequestError> {
        let to = self.layout.resolve(from, address).parse();
        let to = to.map_err(|_| RequestError::Address(address.to_owned()))?;
        let stream = self.hosts.connect(from, to).await;
        stream.map_err(|error| RequestError::Connect { address: address.to_owned(), error })
    }

    /// Returns the body of a successful reply.
    async fn http(
        self,
        host: Endpoint,
        url: &Template,
        headers: &BTreeMap<String, Template>,
        body: Option<&Template>,
    ) -> Result<String, RequestError> {
        let render = |text| self.layout.render(text, host, &[]);
        let url = render(url);
        let (address, path) = url.split_once('/').unwrap_or((&url, ""));

        let method = if body.is_some() { Method::POST } else { Method::GET };
        let mut request = hyper::Request::builder().method(method).uri(format!("/{path}"));
        for (name, value) in headers {
            request = request.header(name, render(value));
        }
        if request.headers_ref().is_some_and(|headers| !headers.contains_key(HOST)) {
            request = request.header(HOST, address);
        }
        let request = request.body(body.map(render).unwrap_or_default())?;

        exchange(self.connect(host, address).await?, request).await
    }
}

/// Sends one HTTP request, and reads its reply.
async fn exchange(
    stream: Box<dyn Stream>,
    request: hyper::Request<String>,
) -> Result<String, RequestError> {
    // Small servers often know only the usual spelling of `Content-Length`.
    let (mut sender, connection) =
        http1::Builder::new().title_case_headers(true).handshake(TokioIo::new(stream)).await?;

    let reply = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, REPLY_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        let reply = String::from_utf8_lossy(&body.to_bytes()).into_owned();
        if !head.status.is_success() {
            return Err(RequestError::Status { status: head.status, reply });
        }
        Ok(reply)
    };

    // The connection ends with its sender, and passes its errors on to the reply.
    futures::future::join(reply, connection).await.0
}

/// Reads until the text matches, the connection ends, or a reply is followed by `silence`.
async fn read_until(
    mut stream: Box<dyn Stream>,
    end: &Pattern,
    silence: Option<Duration>,
) -> io::Result<String> {
    let mut reply = Vec::new();
    loop {
        reply.reserve(READ_BYTES_MIN);
        let read = match silence.filter(|_| !reply.is_empty()) {
            Some(silence) => timeout(silence, stream.read_buf(&mut reply)).await.unwrap_or(Ok(0)),
            None => stream.read_buf(&mut reply).await,
        };

        // A server that closes without reading the whole request resets the connection.
        let count = if reply.is_empty() { read? } else { read.unwrap_or(0) };
        let text = String::from_utf8_lossy(&reply);
        if count == 0 || reply.len() >= REPLY_BYTES_MAX || end.matches(&text) {
            return Ok(text.into_owned());
        }
    }
}
