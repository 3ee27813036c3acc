//! A client in any language: a program that reads one request a line from stdin, and prints one
//! reply a line. `docs/systems.md` describes the protocol. Its requests, replies and error codes
//! are the message bodies of Maelstrom's workloads.
//!
//! Each session has one process. It is replaced only if it hangs, so it can keep a session's state.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use checker::Value;
use clients::Config;
use rand::Rng as _;
use serde_json::json;
use testbed::cluster::Endpoint;
use testbed::seed::stream;
use testbed::spec::system::{Builtin, Template};
use testbed::workload::protocol::{self, MALFORMED, NOT_SUPPORTED, field};
use testbed::workload::{Client, Completion, Invocation};
use tokio::time::{sleep, timeout};

use super::{Alarm, timed_out};
use crate::host::Hosts;
use crate::host::layout::Layout;
use crate::host::process::{last_lines, open_log};
use crate::host::program::{Launch, Program, Purpose};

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
    Command(&'static Template),
    /// This program, as `splitbrain client`.
    Builtin(Builtin, Box<Config>),
}

pub(super) struct ClientProcess {
    source: Source,
    hosts: Arc<dyn Hosts>,
    layout: Arc<Layout>,
    session: u64,
    node: Endpoint,
    alarm: Alarm,
    running: Option<Box<dyn Program>>,
    /// Id of the last request.
    msg_id: u64,
}

impl ClientProcess {
    pub(super) fn new(
        hosts: Arc<dyn Hosts>,
        source: Source,
        session: u64,
        node: Endpoint,
        alarm: Alarm,
    ) -> Self {
        let layout = hosts.layout().clone();
        Self { source, hosts, layout, session, node, alarm, running: None, msg_id: 0 }
    }

    fn start(&self) -> io::Result<Box<dyn Program>> {
        let script = match &self.source {
            Source::Command(run) => {
                let seed = stream(self.layout.seed(), "client", self.session).random::<u32>();
                self.layout.render(run, self.node, &[("seed", seed.to_string())])
            }
            Source::Builtin(builtin, config) => {
                format!("exec {}", clients::program::command(*builtin, config)?)
            }
        };

        let name = format!("{}-{}", self.session, self.node);
        let log = open_log(&self.layout.log(Endpoint::Clients, Some(&name)))?;
        let purpose = Purpose::Client { session: self.session };
        self.hosts.spawn(Endpoint::Clients, Launch { script, purpose, log })
    }

    /// Sends a request, and converts its reply. `None` if there is none in time. An error
    /// continues a sentence that begins with the name of the client.
    async fn call<T>(
        &mut self,
        mut request: serde_json::Value,
        within: Duration,
        convert: impl FnOnce(&Value) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let process = self.running.as_mut().expect("it was started");
        self.msg_id += 1;
        request["msg_id"] = self.msg_id.into();
        let mut line = Vec::new();
        let is_late =
            timeout(within, process.exchange(&format!("{request}\n"), &mut line)).await.is_err();
        let text = String::from_utf8_lossy(&line);
        let shown: String = text.trim_end().chars().take(SHOWN_CHARS_MAX).collect();
        let why = match serde_json::from_slice::<Value>(&line) {
            _ if line.is_empty() && is_late => return Ok(None),
            _ if line.is_empty() => {
                sleep(EXIT_TAKES).await;
                let closed = format!("it has closed its stdout{}", last_lines(&process.log()));

                return Err(format!(
                    "has ended instead of answering {request}: {}",
                    process.exit_summary().unwrap_or(closed)
                ));
            }
            _ if is_late => "the line has no end; print a newline, and flush stdout".to_owned(),
            Err(error) => format!("{error}; print only replies on stdout, and all else on stderr"),
            Ok(reply) if !answers(&reply, self.msg_id) => {
                "in_reply_to is not the msg_id of the request; print one reply for each".to_owned()
            }
            Ok(reply) => match convert(&reply) {
                Ok(converted) => return Ok(Some(converted)),
                Err(why) => why,
            },
        };
        let shown = checker::text::printable(&shown);
        Err(format!("answers {request} with `{shown}`: {why}{}", last_lines(&process.log())))
    }

    async fn init(&mut self) -> Result<(), String> {
        self.running = Some(self.start().map_err(|error| format!("cannot be started: {error}"))?);
        let workload = &self.layout.scenario().workload;
        let request = json!({
            "type": "init",
            "node_id": self.node.to_string(),
            "node_ids": self.layout.nodes().map(|it| it.to_string()).collect::<Vec<_>>(),
            "timeout_ms": workload.deadline.as_millis(),
            "value_bytes": workload.value_bytes,
        });
        // Any answer shows that the process runs. A fault may keep it from its node for now.
        self.call(request, INIT_TIMEOUT, answers_init).await?.ok_or_else(|| {
            let log = self.running.as_ref().map(|process| process.log()).unwrap_or_default();
            let seconds = INIT_TIMEOUT.as_secs();
            format!("does not answer `init` within {seconds}s; answer it before connecting, and flush stdout{}", last_lines(&log))
        })
    }

    fn abort(&mut self, why: &str) -> Completion {
        self.running = None;
        self.alarm.raise(format!("the client of {} {why}", self.node));
        Completion::info("the client does not work")
    }
}

/// A client has one request open, so it may leave out `in_reply_to`.
fn answers(reply: &Value, msg_id: u64) -> bool {
    field(reply, "in_reply_to").is_none_or(|id| id.is_null() || id.as_u64() == Some(msg_id))
}

fn answers_init(reply: &Value) -> Result<(), String> {
    match field(reply, "type").and_then(Value::as_str) {
        Some("init_ok" | "error") => Ok(()),
        _ => Err("its type must be init_ok, or error".to_owned()),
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
        let (kind, deadline) = (workload.kind, workload.deadline);
        let is_builtin = matches!(self.source, Source::Builtin(..));
        let convert = |reply: &Value| match protocol::error_code(reply) {
            Some(NOT_SUPPORTED | MALFORMED) => {
                Err("implement the request, or remove it from `operations`".to_owned())
            }
            Some(code) if is_builtin => Ok(clients::program::failure(code, reply)),
            _ => protocol::completion(kind, invocation, reply).map_err(|error| error.to_string()),
        };

        let request = protocol::request(kind, invocation);
        let mut completion = match self.call(request, deadline + GRACE, convert).await {
            Ok(Some(completion)) => completion,
            Ok(None) => {
                self.running = None;
                timed_out(deadline)
            }
            Err(why) => return self.abort(&why),
        };

        if let Source::Builtin(_, config) = &self.source {
            return Completion { node: config.serving_node(), ..completion };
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
