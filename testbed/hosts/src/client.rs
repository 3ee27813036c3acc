//! The client of a session with real servers: that for HTTP (`client/http.rs`), or a program that
//! speaks JSON (`client/process.rs`), such as a built-in client.

mod http;
mod process;
mod questions;

use std::sync::{Arc, OnceLock};

use testbed::builtin_client::{self, Options};
use testbed::cluster::Endpoint;
use testbed::workload::Client;

use self::http::{HttpClient, Ledger};
pub(crate) use self::http::{Mapping, address as http_address, rehearse};
use self::process::{ClientProcess, Source};
pub(crate) use self::questions::{NoAnswer, ProbeClients, ask_once};
use crate::host::Hosts;
use crate::host::layout::Layout;

/// The first reason why a run cannot continue, such as a client that prints nonsense.
#[derive(Clone, Default)]
pub(crate) struct Alarm {
    reason: Arc<OnceLock<String>>,
    /// The evidence on the mapping of the HTTP client.
    pub(crate) http: Arc<Ledger>,
}

impl Alarm {
    /// Records a reason, unless there is an earlier one.
    pub(crate) fn raise(&self, why: impl ToString) {
        self.reason.get_or_init(|| why.to_string());
    }

    pub(crate) fn reason(&self) -> Option<String> {
        self.reason.get().cloned()
    }
}

/// Creates the client of a session, which is bound to a node.
pub(crate) fn new(
    hosts: &Arc<dyn Hosts>,
    session: u64,
    node: Endpoint,
    alarm: &Alarm,
) -> Box<dyn Client> {
    if hosts.layout().system().client().is_http() {
        return Box::new(HttpClient::new(hosts.clone(), session, node, alarm.clone()));
    }
    let source = source(hosts.layout(), node);
    Box::new(ClientProcess::new(hosts.clone(), source, Some(session), node, alarm.clone()))
}

/// The client that the system file describes, for a node.
fn source(layout: &Layout, node: Endpoint) -> Source {
    let section = layout.scope(node).variant.client();
    let Some(builtin) = section.builtin else {
        return Source::Command(section.run.clone().expect("the file is valid"));
    };

    let render = |text: &Option<_>| text.as_ref().map(|text| layout.render(text, node, &[]));
    let options = Options {
        serializable: section.serializable,
        sync: section.sync,
        sentinel: section.sentinel.clone(),
        wait: section.wait,
        wait_aof: section.wait_aof,
        unfenced: section.unfenced,
        direct: section.direct,
        isolation: section.isolation.unwrap_or_default(),
        user: render(&section.user),
        password: render(&section.password).filter(|password| !password.is_empty()),
        database: render(&section.database),
        primaries: render(&section.primaries),
    };
    let address = match &section.address {
        Some(address) => layout.resolve(node, &layout.render(address, node, &[])),
        None => format!("{}:{}", layout.ip(node), builtin_client::usual_port(builtin, &options)),
    };

    Source::Builtin { builtin, address, options: Box::new(options) }
}
