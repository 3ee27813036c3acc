//! A client in any language: a program that reads one request a line from stdin, and prints one
//! reply a line. `docs/testbed/systems.md` describes the protocol. Its requests, replies and error
//! codes are the message bodies of Maelstrom's workloads.
//!
//! Each session has one process. It is replaced only if it hangs, so it can keep a session's state.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use checker::Value;
use checker::text::printable;
use rand::RngExt as _;
use serde_json::json;
use testbed::builtin_client::{self, Options, timed_out};
use testbed::cluster::Endpoint;
use testbed::seed::stream;
use testbed::spec::system::{Builtin, Template};
use testbed::workload::protocol::{self, MALFORMED, NOT_SUPPORTED, ReplyError, field};
use testbed::workload::{Client, Completion, Invocation};
use tokio::time::{sleep, timeout};

use super::Alarm;
use crate::host::Hosts;
use crate::host::excerpt::last_lines;
use crate::host::launch::{Launch, Process, Purpose};
use crate::host::layout::Layout;

/// Time within which a new process must answer `init`.
const INIT_TIMEOUT: Duration = Duration::from_secs(20);
/// Time after the deadline in which a process may still report its own timeout.
const GRACE: Duration = Duration::from_secs(1);
/// Time that a process which has closed its stdout gets to exit.
const EXIT_TAKES: Duration = Duration::from_millis(200);
/// Maximum length of what a message shows of a reply.
const SHOWN_CHARS_MAX: usize = 200;

/// The program of a client.
pub(super) enum Source {
    /// A command of the system file.
    Command(Template),
    /// This program, as `splitbrain client`.
    Builtin { builtin: Builtin, address: String, options: Box<Options> },
}

/// Why a client does not work. Each message continues a sentence that begins with its name, and
/// `excerpt` is the end of its log.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClientError {
    #[error("cannot be started: {0}")]
    Start(io::Error),
    #[error(
        "does not answer `init` within {}s; answer it before connecting, and flush stdout{excerpt}",
        INIT_TIMEOUT.as_secs()
    )]
    InitTimeout { excerpt: String },
    #[error("has ended instead of answering {request}: {how}")]
    Ended { request: String, how: String },
    #[error("answers {request} with `{reply}`: {error}{excerpt}")]
    BadReply { request: String, reply: String, error: Box<BadReply>, excerpt: String },
}

/// What is wrong with the line that a client has printed.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadReply {
    #[error("the line has no end; print a newline, and flush stdout")]
    Unterminated,
    #[error("{0}; print only replies on stdout, and all else on stderr")]
    NotJson(serde_json::Error),
    #[error("in_reply_to is not the msg_id of the request; print one reply for each")]
    OtherRequest,
    #[error("its type must be init_ok, or error")]
    NotInitOk,
    #[error("implement the request, or remove it from `operations`")]
    NotImplemented,
    #[error("implement the request, or correct `client` in the probe or the role")]
    UnknownQuestion,
    #[error(transparent)]
    Protocol(ReplyError),
}

/// The client of one session.
pub(super) struct ClientProcess {
    source: Source,
    hosts: Arc<dyn Hosts>,
    layout: Arc<Layout>,
    /// `None` if it answers the questions of probes instead.
    session: Option<u64>,
    node: Endpoint,
    alarm: Alarm,
    /// Time within which it must reply.
    pub(super) deadline: Duration,
    /// `None` before the first operation, and after the process has hung or failed.
    running: Option<Box<dyn Process>>,
    /// Id of the last request.
    msg_id: u64,
}

impl ClientProcess {
    pub(super) fn new(
        hosts: Arc<dyn Hosts>,
        source: Source,
        session: Option<u64>,
        node: Endpoint,
        alarm: Alarm,
    ) -> Self {
        let layout = hosts.layout().clone();
        let deadline = layout.scenario().workload.deadline;
        Self { source, hosts, layout, session, node, alarm, deadline, running: None, msg_id: 0 }
    }

    fn start(&self) -> io::Result<Box<dyn Process>> {
        let script = match &self.source {
            Source::Command(run) => {
                let number = self.session.unwrap_or(u64::MAX);
                let seed = stream(self.layout.seed(), "client", number).random::<u32>();
                let script = self.layout.render(run, self.node, &[("seed", seed.to_string())]);
                self.layout.in_dir_of(self.layout.scope(self.node), script)
            }
            Source::Builtin { builtin, address, options } => {
                format!("exec {}", builtin_client::command(*builtin, address, options))
            }
        };

        let (name, host, purpose) = match self.session {
            Some(session) => (session.to_string(), Endpoint::Clients, Purpose::Client { session }),
            None => ("probes".to_owned(), self.node, Purpose::ProbeClient),
        };
        let log = self.layout.log(Endpoint::Clients, Some(&format!("{name}-{}", self.node)));
        let log = self.layout.sandbox().append(&log)?;
        self.hosts.spawn(host, Launch { script: script.into(), purpose, log })
    }

    /// Sends a request, and converts its reply. Returns `None` if there is none in time.
    async fn call<T>(
        &mut self,
        mut request: serde_json::Value,
        time_limit: Duration,
        convert: impl FnOnce(&Value) -> Result<T, BadReply>,
    ) -> Result<Option<T>, ClientError> {
        let process = self.running.as_mut().expect("it was started");
        self.msg_id += 1;
        request["msg_id"] = self.msg_id.into();
        let request = request.to_string();

        let mut line = Vec::new();
        let is_late = timeout(time_limit, process.exchange(&format!("{request}\n"), &mut line))
            .await
            .is_err();
        if line.is_empty() {
            if is_late {
                return Ok(None);
            }

            sleep(EXIT_TAKES).await;
            let closed = format!("it has closed its stdout{}", last_lines(&process.log()));
            let how = process.exit_summary().unwrap_or(closed);
            return Err(ClientError::Ended { request, how });
        }

        let converted = if is_late {
            Err(BadReply::Unterminated)
        } else {
            parse_reply(&line, self.msg_id).and_then(|reply| convert(&reply))
        };
        converted.map(Some).map_err(|error| ClientError::BadReply {
            request,
            reply: shown(&line),
            error: Box::new(error),
            excerpt: last_lines(&process.log()),
        })
    }

    /// Starts the process, and waits for its reply to `init`.
    async fn init(&mut self) -> Result<(), ClientError> {
        self.running = Some(self.start().map_err(ClientError::Start)?);

        let workload = &self.layout.scenario().workload;
        let name = |node: Endpoint| Endpoint::Node(node.number()).to_string();
        let serving = self.layout.scope(self.node).serving();
        let request = json!({
            "type": "init",
            "node_id": name(self.node),
            "node_ids": serving.into_iter().map(name).collect::<Vec<_>>(),
            "timeout_ms": self.deadline.as_millis(),
            "value_bytes": workload.value_bytes,
        });

        // Any answer shows that the process runs. A fault may keep it from its node for now.
        self.call(request, INIT_TIMEOUT, check_init_reply).await?.ok_or_else(|| {
            let log = self.running.as_ref().map(|process| process.log()).unwrap_or_default();
            ClientError::InitTimeout { excerpt: last_lines(&log) }
        })
    }

    /// Sends the request of a probe. Returns `None` if there is no reply in time.
    pub(super) async fn ask(
        &mut self,
        request: serde_json::Value,
    ) -> Result<Option<serde_json::Value>, ClientError> {
        let time_limit = self.deadline + GRACE;
        let convert = |reply: &Value| match protocol::error_code(reply) {
            Some(NOT_SUPPORTED | MALFORMED) => Err(BadReply::UnknownQuestion),
            _ => Ok(json!(reply)),
        };

        let exchange = async {
            if !self.running.as_mut().is_some_and(|process| process.is_alive()) {
                self.init().await?;
            }
            self.call(request, time_limit, convert).await
        };
        let reply = exchange.await;

        if !matches!(reply, Ok(Some(_))) {
            self.running = None;
        }
        reply
    }

    /// Kills the process, and raises the alarm that ends the run.
    fn abort(&mut self, why: &ClientError) -> Completion {
        self.running = None;
        self.alarm.raise(format!("the client of {} {why}", self.node));
        Completion::info("the client does not work")
    }
}

/// Parses the reply to the request with this `msg_id`.
fn parse_reply(line: &[u8], msg_id: u64) -> Result<Value, BadReply> {
    let reply = serde_json::from_slice(line).map_err(BadReply::NotJson)?;

    // A client has one request open, so it may leave out `in_reply_to`.
    match field(&reply, "in_reply_to") {
        Some(id) if !id.is_null() && id.as_u64() != Some(msg_id) => Err(BadReply::OtherRequest),
        _ => Ok(reply),
    }
}

/// The beginning of a line, for a message.
fn shown(line: &[u8]) -> String {
    let text = String::from_utf8_lossy(line);
    let beginning: String = text.trim_end().chars().take(SHOWN_CHARS_MAX).collect();
    printable(&beginning).into_owned()
}

fn check_init_reply(reply: &Value) -> Result<(), BadReply> {
    match field(reply, "type").and_then(Value::as_str) {
        Some("init_ok" | "error") => Ok(()),
        _ => Err(BadReply::NotInitOk),
    }
}

#[async_trait]
impl Client for ClientProcess {
    async fn prepare(&mut self) {
        if self.running.is_none()
            && self.alarm.reason().is_none()
            && let Err(why) = self.init().await
        {
            self.abort(&why);
        }
    }

    async fn invoke(&mut self, invocation: &Invocation) -> Completion {
        if self.running.is_none() {
            return Completion::info("the client does not work");
        }

        let workload = &self.layout.scenario().workload;
        let kind = &workload.kind.clone();
        let deadline = self.deadline;
        let is_builtin = matches!(self.source, Source::Builtin { .. });
        let convert = |reply: &Value| match protocol::error_code(reply) {
            Some(NOT_SUPPORTED | MALFORMED) => Err(BadReply::NotImplemented),
            Some(code) if is_builtin => Ok(builtin_client::failure(code, reply)),
            _ => protocol::completion(kind, invocation, reply).map_err(BadReply::Protocol),
        };

        let request = protocol::request(kind, invocation);
        let mut completion = match self.call(request, deadline + GRACE, convert).await {
            Ok(Some(completion)) => completion,
            Ok(None) => {
                // Its late reply would be taken for the next one. `prepare` starts a new process.
                self.running = None;
                timed_out(deadline)
            }
            Err(why) => return self.abort(&why),
        };

        if let Source::Builtin { options, .. } = &self.source {
            // A Sentinel may send the client to another node.
            let node = self.node.node().filter(|_| options.sentinel.is_none());
            return Completion { node, ..completion };
        }

        // With events, the checks compare the node of a reply with that node's records, so only the
        // client may name it. A final read always stands for the node that was asked.
        if self.layout.system().events.is_none()
            && (invocation.is_final || completion.node.is_none())
        {
            completion.node = self.node.node();
        }
        completion
    }
}
