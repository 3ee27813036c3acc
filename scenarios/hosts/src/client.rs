//! The client of a session with real servers: one of the crate `clients`, or any program that
//! speaks JSON (`client/process.rs`).

mod process;

use std::sync::{Arc, OnceLock};

use clients::{Config, Options};
use testbed::cluster::Endpoint;
use testbed::workload::Client;

use self::process::{ClientProcess, Source};
use crate::host::Hosts;

/// The first reason why a run cannot continue, such as a client that prints nonsense.
#[derive(Clone, Default)]
pub(crate) struct Alarm(Arc<OnceLock<String>>);

impl Alarm {
    /// Records a reason, unless there is an earlier one.
    pub(crate) fn raise(&self, why: impl ToString) {
        self.0.get_or_init(|| why.to_string());
    }

    pub(crate) fn reason(&self) -> Option<String> {
        self.0.get().cloned()
    }
}

/// Creates the client of a session, which is bound to a node.
pub(crate) fn new(
    hosts: &Arc<dyn Hosts>,
    session: u64,
    node: Endpoint,
    alarm: &Alarm,
) -> Box<dyn Client> {
    let layout = hosts.layout();
    let section = layout.system().client();
    let as_process =
        |source| Box::new(ClientProcess::new(hosts.clone(), source, session, node, alarm.clone()));
    let Some(builtin) = section.builtin else {
        return as_process(Source::Command(section.run.clone().expect("the file is valid")));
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
        password: render(&section.password),
        database: render(&section.database),
        primaries: render(&section.primaries),
    };
    let address = match &section.address {
        Some(address) => layout.render(address, node, &[]),
        None => format!("{}:{}", layout.ip(node), clients::usual_port(builtin, &options)),
    };

    let workload = &layout.scenario().workload;
    let config = Config {
        address,
        node: node.node(),
        nodes: layout.nodes().count(),
        options,
        deadline: workload.deadline,
        value_bytes: workload.value_bytes as usize,
    };

    // In virtual time, only a traced process can reach the servers. The requests of a workload file
    // may be anything, and only a process can refuse them.
    if hosts.is_virtual() || workload.kind.file().is_some() {
        as_process(Source::Builtin(builtin, Box::new(config)))
    } else {
        clients::new(builtin, config, workload.kind.clone())
    }
}
