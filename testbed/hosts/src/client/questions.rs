//! The clients that answer the questions of probes and roles.
//!
//! Each node gets one at its first question, which then stays. It runs on the node's machine, as a
//! command would, so no partition lies between them. Its requests are not in the history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use testbed::cluster::Endpoint;
use testbed::spec::system::Template;

use super::process::{ClientError, ClientProcess, Source};
use super::{Alarm, source};
use crate::host::Hosts;

/// Why a client has not answered a question.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoAnswer {
    #[error("the client replies {0}")]
    Error(serde_json::Value),
    #[error("the client does not reply by its deadline")]
    Late,
    /// A fault of its machine may be the reason.
    #[error("the client {0}")]
    Gone(String),
    /// It does not know the request, or does not keep to the protocol.
    #[error("the client {0}")]
    Broken(String),
}

impl NoAnswer {
    /// The text of an error reply, or else the message.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Error(reply) if let Some(text) = reply["text"].as_str() => text.to_owned(),
            _ => self.to_string(),
        }
    }
}

/// The idle clients, by their nodes.
#[derive(Default)]
pub(crate) struct ProbeClients(Mutex<BTreeMap<Endpoint, ClientProcess>>);

impl ProbeClients {
    /// Sends a request to the client of a node. Returns the reply as JSON without spaces.
    pub(crate) async fn ask(
        &self,
        hosts: &Arc<dyn Hosts>,
        node: Endpoint,
        request: &Template,
    ) -> Result<String, NoAnswer> {
        if hosts.layout().system().client().is_http() {
            let why = "http takes no questions; write the probe as { http = \"IP:PORT/PATH\" }";
            return Err(NoAnswer::Broken(why.to_owned()));
        }

        let request = hosts.layout().render_escaped(request, node, escape);
        let request = serde_json::from_str(&request).map_err(|_| {
            NoAnswer::Broken("gets no request, since a parameter in it is not set".to_owned())
        })?;

        self.send(hosts, node, &request).await
    }

    /// Ends the client of a node. An open connection can keep a server from stopping.
    pub(crate) fn close(&self, node: Endpoint) {
        self.0.lock().remove(&node);
    }

    /// As [`ask`](Self::ask), for a request without placeholders.
    pub(crate) async fn send(
        &self,
        hosts: &Arc<dyn Hosts>,
        node: Endpoint,
        request: &serde_json::Value,
    ) -> Result<String, NoAnswer> {
        // If this call is cancelled, the client ends with it, and so does its late reply.
        let idle = self.0.lock().remove(&node);
        let is_new = idle.is_none();
        let mut client = idle.unwrap_or_else(|| new_client(hosts, node));

        // A fault since the last question may have ended the client, or its connection.
        let mut reply = answer(&mut client, request).await;
        if !is_new && matches!(reply, Err(NoAnswer::Error(_) | NoAnswer::Gone(_))) {
            reply = answer(&mut client, request).await;
        }

        self.0.lock().insert(node, client);
        reply
    }
}

/// Sends a request that must not be repeated, and may take long, through a new built-in client.
pub(crate) async fn ask_once(
    hosts: &Arc<dyn Hosts>,
    node: Endpoint,
    request: &serde_json::Value,
    deadline: Duration,
) -> Result<String, NoAnswer> {
    let source = source(hosts.layout(), node);
    let mut client = ClientProcess::new(hosts.clone(), source, None, node, Alarm::default());
    client.deadline = deadline;
    answer(&mut client, request).await
}

fn new_client(hosts: &Arc<dyn Hosts>, node: Endpoint) -> ClientProcess {
    let mut source = source(hosts.layout(), node);
    if let Source::Builtin { options, .. } = &mut source {
        options.primaries = None; // The question is about this node.
    }
    ClientProcess::new(hosts.clone(), source, None, node, Alarm::default())
}

async fn answer(
    client: &mut ClientProcess,
    request: &serde_json::Value,
) -> Result<String, NoAnswer> {
    match client.ask(request.clone()).await {
        Ok(Some(reply)) if reply["type"] == "error" => Err(NoAnswer::Error(reply)),
        Ok(Some(reply)) => Ok(reply.to_string()),
        Ok(None) => Err(NoAnswer::Late),
        Err(error @ ClientError::BadReply { .. }) => Err(NoAnswer::Broken(error.to_string())),
        Err(error) => Err(NoAnswer::Gone(error.to_string())),
    }
}

/// A text as a part of a JSON string.
fn escape(text: &str) -> String {
    let quoted = serde_json::Value::from(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}
