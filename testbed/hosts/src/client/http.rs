//! The built-in HTTP client, which follows the mapping of the system file (`docs/http.md`).
//!
//! It uses the sockets of the runner, so in virtual time it costs neither a process nor a system
//! call. It sends each request at most once, and follows no redirect.
//!
//! | file | content |
//! |---|---|
//! | `request.rs` | from an operation to a request |
//! | `connection.rs` | from a request to a reply |
//! | `reply.rs` | from a reply to a completion |
//! | `rehearsal.rs`, `ledger.rs` | how a wrong mapping is told from a wrong server |

mod connection;
mod ledger;
mod rehearsal;
mod reply;
mod request;

use std::net::SocketAddrV4;
use std::sync::Arc;

use async_trait::async_trait;
use checker::EventKind;
use hyper::StatusCode;
use testbed::cluster::Endpoint;
use testbed::spec::system::http::CREATE;
use testbed::units::HumanDuration;
use testbed::workload::protocol::{self, Message, ResultField};
use testbed::workload::{Client, Completion, Function, Invocation};
use tokio::time::{Instant, timeout_at};

use self::connection::{Connection, NoReply, Reply};
use self::ledger::Evidence;
pub(crate) use self::ledger::{Ledger, Mapping};
pub(crate) use self::rehearsal::rehearse;
use self::reply::Reader;
use self::request::Placeholders;
use super::Alarm;
use crate::host::Hosts;
use crate::host::layout::Layout;

/// How a mapping does not fit its server or its workload.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Mistake {
    #[error("`{0}` is no address of this system; write HOST:PORT without TLS, such as {{ip}}:8000")]
    Address(String),
    #[error("{{{name}}} has no value in the operation {operation}; correct the placeholder")]
    Placeholder { name: String, operation: String },
    #[error("this cas expects a missing key, so {{from}} is null; map it as `{CREATE}`")]
    NoCreate,
    #[error("{0}; correct the method, the path or the headers")]
    Invalid(#[from] hyper::http::Error),

    #[error(
        "correct the request, or say what this status means, as in statuses = {{ {} = \"{}\" }}",
        .0.as_u16(),
        if *.0 == StatusCode::NOT_FOUND { "missing" } else { "fail" }
    )]
    Status(StatusCode),
    #[error(
        "this operation cannot be `missing`; correct the request, or give it its own `statuses`"
    )]
    NotMissing,
    #[error("that is a web page; correct the path, or accept the page with `expect`")]
    Page,
    #[error(
        "it has nothing at \"{0}\"; correct `reply`, or add optional = true if that means null, \
         or tell errors apart with `expect`"
    )]
    NoMatch(String),
    #[error("that is not Base64; correct `reply`")]
    Base64,
    #[error(
        "the result must be {}; say where it is, as in reply = {{ {} = \"/FIELD\" }}",
        .0.content, .0.name
    )]
    Result(ResultField),
}

/// The client of one session.
pub(super) struct HttpClient {
    hosts: Arc<dyn Hosts>,
    session: u64,
    node: Endpoint,
    alarm: Alarm,
    /// The connection of the last request, if that has got its whole reply.
    idle: Option<Connection>,
    /// The last operation with its request and its reply, for messages.
    transcript: String,
    /// The status of that reply.
    status: Option<StatusCode>,
}

impl HttpClient {
    pub(super) fn new(hosts: Arc<dyn Hosts>, session: u64, node: Endpoint, alarm: Alarm) -> Self {
        Self { hosts, session, node, alarm, idle: None, transcript: String::new(), status: None }
    }

    async fn perform(&mut self, invocation: &Invocation) -> Result<Completion, Mistake> {
        const CHECKED: &str = "a scenario has only workloads that fit its client";

        let layout = self.hosts.layout().clone();
        let client = layout.system().client();
        let kind = &layout.scenario().workload.kind;
        let message = Message::of(kind, invocation).expect(CHECKED);
        let (workload, routes) = client.routes(kind).expect(CHECKED);

        let fields = protocol::request(kind, invocation);
        let creates = invocation.function == Function::CAS
            && !message.is_verbatim
            && fields["from"].is_null();
        let operation = match routes.get(CREATE) {
            Some(_) if creates => CREATE,
            _ => invocation.function.request_type(),
        };
        let route = routes.get(operation).expect(CHECKED);
        self.transcript = format!("{workload}.{operation}");
        self.status = None;

        let (host, address) = address(&layout, self.node)?;
        let uuid = self.alarm.http.next_uuid(layout.seed());
        let placeholders = Placeholders { fields, creates, uuid, layout: &layout, node: self.node };
        let request = placeholders.request(route, &host)?;
        let request_line = format!("{} {}", request.method(), request.uri());

        let reply = match self.exchange(address, request).await {
            Ok(reply) => reply,
            Err(error @ NoReply::Unsent(_)) => return Ok(Completion::fail(error)),
            Err(error) => {
                // Small servers close the connection when a handler throws an exception.
                if matches!(error, NoReply::Broken(_)) {
                    self.transcript =
                        format!("{workload}.{operation}: {request_line} gets {error}");
                    self.alarm.http.note_reply(message, Evidence::Error, &self.transcript);
                }
                return Ok(protocol::without_reply(invocation, error.to_string()));
            }
        };
        self.transcript = format!("{workload}.{operation}: {request_line} gets {reply}");
        self.status = Some(reply.status);

        let reading = Reader { client, route, message, invocation, reply: &reply }.read();
        if reading.is_err() && self.alarm.http.blames_server(message, reply.status) {
            return Ok(protocol::without_reply(invocation, reply.to_string()));
        }

        let reading = reading?;
        let evidence = match reading.completion.kind {
            _ if rehearsal::covers(message) => Evidence::Fits,
            _ if reading.is_blank => Evidence::Blank,
            EventKind::Ok => Evidence::Fits,
            _ => Evidence::Error,
        };
        self.alarm.http.note_reply(message, evidence, &self.transcript);
        Ok(reading.completion)
    }

    /// Sends a request once, and waits for its reply until the deadline.
    async fn exchange(
        &mut self,
        address: SocketAddrV4,
        request: hyper::Request<String>,
    ) -> Result<Reply, NoReply> {
        let limit = self.hosts.layout().scenario().workload.deadline;
        let deadline = Instant::now() + limit;

        let mut connection = if let Some(open) = self.idle.take().and_then(Connection::if_open) {
            open
        } else {
            let opening = Connection::open(self.hosts.connect_client(self.session, address));
            let opened =
                timeout_at(deadline, opening).await.unwrap_or_else(|late| Err(late.into()));
            opened.map_err(NoReply::Unsent)?
        };

        // An error or a timeout drops the connection, so a late reply answers no other request.
        let reply = timeout_at(deadline, connection.send(request)).await;
        let reply = reply.map_err(|_| NoReply::Late(HumanDuration(limit)))??;
        self.idle = connection.if_open();
        Ok(reply)
    }
}

#[async_trait]
impl Client for HttpClient {
    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        let completion = self.perform(invocation).await.unwrap_or_else(|mistake| {
            let why = format!("[client.requests] {}: {mistake}", self.transcript);
            self.alarm.http.note_mistake(&why);
            self.alarm.raise(why);
            Completion::info("the client does not work")
        });

        if completion.kind == EventKind::Ok {
            self.alarm.http.note_success(invocation);
        }
        Completion { node: self.node.node(), ..completion }
    }
}

/// The value of the header `Host` for a node, and the address that it stands for.
pub(crate) fn address(layout: &Layout, node: Endpoint) -> Result<(String, SocketAddrV4), Mistake> {
    let written = match &layout.scope(node).variant.client().address {
        Some(address) => layout.render(address, node, &[]),
        None => layout.ip(node).to_string(),
    };
    let authority = written.trim_start_matches("http://").trim_end_matches('/');
    let (name, port) = authority.split_once(':').unwrap_or((authority, "80"));

    match layout.resolve(node, &format!("{name}:{port}")).parse::<SocketAddrV4>() {
        Ok(address) if layout.hosts().any(|host| layout.ip(host) == *address.ip()) => {
            Ok((authority.to_owned(), address))
        }
        _ => Err(Mistake::Address(written)),
    }
}
