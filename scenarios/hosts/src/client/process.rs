//! A client in any language: a program that reads one request a line from stdin, and prints one
//! reply a line. `docs/systems.md` describes the protocol. Its requests, replies and error codes
//! are the message bodies of Maelstrom's workloads.
//!
//! Each session has one process. It is replaced only if it hangs, so it can keep a session's state.

use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use checker::{EventKind, Value, Version};
use rand::Rng as _;
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::unix::pipe::{Receiver, Sender};
use tokio::time::{sleep, timeout};

use super::{Alarm, timed_out};
use crate::host::Hosts;
use crate::host::layout::Layout;
use crate::host::process::{Process, last_lines, open_log};
use testbed::cluster::{Client, Completion, Endpoint, Invocation};
use testbed::seed::stream;
use testbed::spec::scenario::Function;
use testbed::workload::protocol::{
    MALFORMED, NO_SUCH_KEY, NOT_SUPPORTED, definite, matches_request, request,
};

/// Time within which a new process must answer `init`.
const INIT_TIMEOUT: Duration = Duration::from_secs(20);
/// Time after the deadline in which a process may still report its own timeout.
const GRACE: Duration = Duration::from_secs(1);
/// Time that a process which has closed its stdout gets to exit.
const EXIT_TAKES: Duration = Duration::from_millis(200);
/// Maximum length of a reply in bytes, and of what a message shows of it.
const LINE_BYTES_MAX: u64 = 16 << 20;
const SHOWN_CHARS_MAX: usize = 200;

pub(super) struct ClientProcess {
    hosts: Arc<dyn Hosts>,
    layout: Arc<Layout>,
    session: u64,
    node: Endpoint,
    alarm: Alarm,
    running: Option<Running>,
    /// Id of the last request.
    msg_id: u64,
}

struct Running {
    process: Process,
    requests: Sender,
    replies: BufReader<Receiver>,
}

#[derive(Deserialize)]
struct Reply {
    #[serde(rename = "type")]
    kind: String,
    in_reply_to: Option<u64>,
    #[serde(default, deserialize_with = "present")]
    value: Option<Value>,
    txn: Option<Value>,
    code: Option<u32>,
    text: Option<String>,
    version: Option<Version>,
    version_shard: Option<u32>,
    token: Option<Version>,
    shard: Option<u32>,
    slot: Option<u32>,
    node: Option<u64>,
    violation: Option<String>,
}

/// Tells `null` from a field that is missing.
fn present<'de, D: serde::Deserializer<'de>>(field: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(field).map(Some)
}

impl ClientProcess {
    pub(super) fn new(hosts: Arc<dyn Hosts>, session: u64, node: Endpoint, alarm: Alarm) -> Self {
        let layout = hosts.layout().clone();
        Self { hosts, layout, session, node, alarm, running: None, msg_id: 0 }
    }

    fn start(&self) -> io::Result<Running> {
        let run = self.layout.system().client().run.as_ref().expect("the client is not built in");
        let seed = stream(self.layout.seed(), "client", self.session).random::<u32>();
        let mut command = self.layout.command(run, self.node, &[("seed", seed.to_string())]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let name = format!("{}-{}", self.session, self.node);
        let log = open_log(&self.layout.log(Endpoint::Clients, Some(&name)))?;
        let mut process = self.hosts.spawn(Endpoint::Clients, &mut command, log)?;
        let (stdin, stdout) = (process.child().stdin.take(), process.child().stdout.take());
        let requests = Sender::from_owned_fd(stdin.expect("it is a pipe").into())?;
        let replies =
            BufReader::new(Receiver::from_owned_fd(stdout.expect("it is a pipe").into())?);
        Ok(Running { process, requests, replies })
    }

    /// Sends a request, and converts its reply. `None` if there is none in time. An error
    /// continues a sentence that begins with the name of the client.
    async fn call<T>(
        &mut self,
        mut request: serde_json::Value,
        within: Duration,
        convert: impl FnOnce(Reply) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let Running { process, requests, replies } = self.running.as_mut().expect("it was started");
        self.msg_id += 1;
        request["msg_id"] = self.msg_id.into();
        let mut line = Vec::new();
        let exchange = async {
            // If the process has exited, the read finds that, after what it has printed.
            let _ = requests.write_all(format!("{request}\n").as_bytes()).await;
            replies.take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await
        };
        let is_late = timeout(within, exchange).await.is_err();
        let text = String::from_utf8_lossy(&line);
        let shown: String = text.trim_end().chars().take(SHOWN_CHARS_MAX).collect();
        let why = match serde_json::from_slice::<Reply>(&line) {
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
            Ok(reply) if reply.in_reply_to.is_some_and(|id| id != self.msg_id) => {
                "in_reply_to is not the msg_id of the request; print one reply for each".to_owned()
            }
            Ok(reply) if reply.kind == "error" && reply.code.is_none() => {
                "an error needs a code".to_owned()
            }
            Ok(reply)
                if reply.kind == "error"
                    || reply.kind.strip_suffix("_ok") == request["type"].as_str() =>
            {
                match convert(reply) {
                    Ok(converted) => return Ok(Some(converted)),
                    Err(why) => why,
                }
            }
            Ok(_) => format!(
                "the type must be {}_ok or error",
                request["type"].as_str().unwrap_or_default()
            ),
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
        self.call(request, INIT_TIMEOUT, |_| Ok(())).await?.ok_or_else(|| {
            let log = self.running.as_ref().map(|it| it.process.log()).unwrap_or_default();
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

fn completion(invocation: &Invocation, reply: Reply) -> Result<Completion, String> {
    let is_number = |value: &Value| value.as_i64().is_some();
    let (kind, value) = match (reply.code.filter(|_| reply.kind == "error"), invocation.function) {
        (Some(NOT_SUPPORTED | MALFORMED), _) => {
            return Err("implement the request, or remove it from `operations`".to_owned());
        }
        (Some(NO_SUCH_KEY), Function::Read) => (EventKind::Ok, Value::Null),
        (Some(code), _) if definite(code).is_some() => (EventKind::Fail, Value::Null),
        (Some(_), _) => (EventKind::Info, Value::Null),
        (None, Function::Read) if invocation.key.is_some() => {
            let value = reply.value.filter(|it| it.is_null() || is_number(it));
            (EventKind::Ok, value.ok_or("`value` must be the integer that was written, or null")?)
        }
        (None, Function::Read) => {
            let value =
                reply.value.filter(|it| it.as_list().is_some_and(|it| it.iter().all(is_number)));
            (EventKind::Ok, value.ok_or("`value` must be the list of the integers in the set")?)
        }
        (None, Function::Scan) => {
            let is_row = |row: &Value| {
                row.as_pair().is_some_and(|(key, it)| key.as_str().is_some() && is_number(it))
            };
            let rows =
                reply.value.filter(|it| it.as_list().is_some_and(|it| it.iter().all(is_row)));
            (EventKind::Ok, rows.ok_or("`value` must be a list of [key, integer]")?)
        }
        (None, Function::Txn) => {
            let steps = reply.txn.filter(|steps| matches_request(&invocation.value, steps));
            (
                EventKind::Ok,
                steps.ok_or(
                    "`txn` must have the steps of the request, with the results of the reads",
                )?,
            )
        }
        (None, _) => (EventKind::Ok, Value::Null),
    };
    let Reply { code, text, version, version_shard, token, shard, slot, node, violation, .. } =
        reply;
    let error =
        code.filter(|_| kind != EventKind::Ok).map(|code| text.unwrap_or(format!("error {code}")));
    Ok(Completion {
        kind,
        value,
        version,
        version_shard,
        token,
        shard,
        slot,
        node,
        error,
        violation,
    })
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
        let deadline = self.layout.scenario().workload.deadline;
        match self
            .call(
                request(self.layout.scenario().workload.kind, invocation),
                deadline + GRACE,
                |it| completion(invocation, it),
            )
            .await
        {
            Ok(Some(completion)) => completion,
            Ok(None) => {
                self.running = None;
                timed_out(deadline)
            }
            Err(why) => self.abort(&why),
        }
    }
}
