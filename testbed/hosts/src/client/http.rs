//! The built-in HTTP client, which follows the mapping of the system file
//! (`docs/testbed/systems.md`).
//!
//! It uses the sockets of the runner, so in virtual time it costs neither a process nor a system
//! call. It sends each request at most once.
//!
//! | file | content |
//! |---|---|
//! | `request.rs` | from an operation to a request |
//! | `connection.rs`, `redirect.rs` | from a request to a reply |
//! | `reply.rs` | from a reply to a completion |
//! | `login.rs`, `session.rs` | how a session begins; its cookies and saved values |
//! | `rehearsal.rs`, `ledger.rs` | how a wrong mapping is told from a wrong server |

mod connection;
mod ledger;
mod login;
mod redirect;
mod rehearsal;
mod reply;
mod request;
mod session;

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
use self::login::NoLogin;
use self::redirect::Sent;
pub(crate) use self::rehearsal::rehearse;
use self::reply::Reader;
use self::session::Session;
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
    #[error("correct that request, or accept its reply with `statuses` and `expect`")]
    Step,
    #[error("it has nothing for `{0}`; correct `save`")]
    NotSaved(String),
    #[error("no earlier reply has given {{{0}}}")]
    Unsaved(String),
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
    idle: Option<(SocketAddrV4, Connection)>,
    memory: Session,
    is_logged_in: bool,
    /// The last operation with its request and its reply, for messages.
    transcript: String,
    /// The status of that reply.
    status: Option<StatusCode>,
}

impl HttpClient {
    pub(super) fn new(hosts: Arc<dyn Hosts>, session: u64, node: Endpoint, alarm: Alarm) -> Self {
        Self {
            hosts,
            session,
            node,
            alarm,
            idle: None,
            memory: Session::default(),
            is_logged_in: false,
            transcript: String::new(),
            status: None,
        }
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
        self.status = None;

        match self.log_in().await {
            Ok(()) => {}
            Err(NoLogin::Wrong(mistake)) if !self.alarm.http.blames_fault() => return Err(mistake),
            Err(_) => return Ok(Completion::fail(&self.transcript)),
        }

        self.transcript = format!("{workload}.{operation}");
        let Sent { reply, was_taken } = match self.send(route, fields, creates, false).await {
            // Another operation of the session has to come first.
            Err(unsaved @ Mistake::Unsaved(_)) => return Ok(Completion::fail(unsaved)),
            sent => sent?,
        };
        let reply = match reply {
            Ok(reply) => reply,
            Err(error @ NoReply::Unsent(_)) if !was_taken => return Ok(Completion::fail(error)),
            Err(error) => {
                // Small servers close the connection when a handler throws an exception.
                if matches!(error, NoReply::Broken(_)) {
                    self.alarm.http.note_reply(message, Evidence::Error, &self.transcript);
                }
                return Ok(protocol::without_reply(invocation, error.to_string()));
            }
        };

        let unknown = || protocol::without_reply(invocation, reply.to_string());
        if self.asks_for_login(route, &reply) {
            self.is_logged_in = false;
            self.alarm.http.note_reply(message, Evidence::Error, &self.transcript);
            return Ok(unknown());
        }

        let reading = Reader { client, route, message, invocation, reply: &reply }.read();
        let reading = reading.and_then(|reading| {
            if reading.completion.kind == EventKind::Ok && !reading.is_blank {
                self.memory.save(route, &reply)?;
            }
            Ok(reading)
        });
        let is_about_page =
            was_taken && reading.iter().any(|read| read.completion.kind == EventKind::Fail);
        if is_about_page {
            return Ok(unknown());
        }
        if reading.is_err() && self.alarm.http.blames_server(message, reply.status) {
            if reply.status.is_success() {
                self.alarm.http.note_odd_success(&self.transcript);
            }
            return Ok(unknown());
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

        let idle = self.idle.take().filter(|(peer, _)| *peer == address);
        let mut connection = if let Some(open) = idle.and_then(|(_, idle)| idle.if_open()) {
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
        self.idle = connection.if_open().map(|open| (address, open));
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
    match resolve(layout, node, authority) {
        Some(address) => Ok((authority.to_owned(), address)),
        None => Err(Mistake::Address(written)),
    }
}

/// The address of `HOST` or `HOST:PORT` in the file of a node, if that is one of the system.
fn resolve(layout: &Layout, node: Endpoint, authority: &str) -> Option<SocketAddrV4> {
    let (name, port) = authority.split_once(':').unwrap_or((authority, "80"));
    let written = format!("{name}:{port}");

    // Only the clients have the published ports.
    let is_of_system = |own: &SocketAddrV4| layout.hosts().any(|host| layout.ip(host) == *own.ip());
    let seen_at = |host| layout.resolve(host, &written).parse().ok().filter(is_of_system);
    seen_at(node).or_else(|| seen_at(Endpoint::Clients))
}
