//! The commands of a workload: their environment, and when a cluster without a client is ready.

mod junit;
pub(super) mod quiet;

use std::io;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use testbed::cluster::{Endpoint, RunningCommand, TestCase};
use testbed::workload::shell_line;
use tokio::time::{Instant, sleep};

use self::junit::Reports;
use crate::error::NotYet;
use crate::host::Hosts;
use crate::host::launch::{Launch, Process, Purpose};
use crate::host::layout::Layout;
use crate::host::listener::Listener;

/// Time after which a node that listens on no port counts as a worker, which never will.
const WORKER_AFTER: Duration = Duration::from_secs(3);

/// Time for which no further port may open before a cluster counts as ready.
const PORTS_SETTLE: Duration = Duration::from_millis(500);

/// The processes that commands have left behind. They end with the cluster.
#[derive(Clone, Default)]
pub(super) struct Leftovers(Arc<Mutex<Vec<Box<dyn Process>>>>);

struct Command {
    /// `None` only while the command is dropped.
    process: Option<Box<dyn Process>>,
    leftovers: Leftovers,
    reports: Reports,
}

/// Starts a command on the machine of the clients, in the user's working directory.
pub(super) fn start(
    hosts: &dyn Hosts,
    leftovers: &Leftovers,
    session: u64,
    words: &[String],
) -> io::Result<Box<dyn RunningCommand>> {
    let layout = hosts.layout();
    let mut environment = environment(layout);
    let reports = Reports::request(hosts, session, &mut environment);
    if layout.scenario().templates().is_some() {
        environment
            .push((quiet::VARIABLE.to_owned(), quiet::install(layout)?.display().to_string()));
    }

    let words = match layout.scenario().command().and_then(|command| command.built.as_ref()) {
        Some(script) => vec!["sh".to_owned(), layout.seen_path(script).display().to_string()],
        None => Vec::from_iter(words.iter().map(|word| layout.seen_text(word))),
    };
    let log = layout.log(Endpoint::Clients, Some(&format!("command-{session}")));
    let launch = Launch {
        script: format!("exec {}", shell_line(&words)).into(),
        purpose: Purpose::Command { session, environment, dir: std::env::current_dir()? },
        log: layout.sandbox().append(&log)?,
    };

    let process = hosts.spawn(Endpoint::Clients, launch)?;
    let reports = reports.with_outputs(hosts);
    Ok(Box::new(Command { process: Some(process), leftovers: leftovers.clone(), reports }))
}

/// The addresses, the variables of the system file, and those of `--env`. A later one overrides.
fn environment(layout: &Layout) -> Vec<(String, String)> {
    let scenario = layout.scenario();
    let mut variables = vec![("SPLITBRAIN_SEED".to_owned(), layout.seed().to_string())];

    let mut add = |name: &str, hosts: &[Endpoint]| {
        let name = name.to_uppercase().replace(['-', '.'], "_");
        let ips = Vec::from_iter(hosts.iter().map(|host| layout.ip(*host).to_string()));
        let Some(first) = ips.first() else { return };
        variables.push((format!("SPLITBRAIN_{name}_IP"), first.clone()));
        variables.push((format!("SPLITBRAIN_{name}_IPS"), ips.join(",")));
    };

    add("node", &Vec::from_iter(layout.nodes()));
    for part in scenario.topology().parts() {
        add(&part.name, &part.hosts);
    }
    for host in layout.hosts() {
        add(&host.to_string(), &[host]);
    }

    for (name, value) in layout.system().command.env.entries() {
        variables.push((name.to_owned(), layout.render(value, Endpoint::Node(1), &[])));
    }
    variables
        .extend(scenario.command().into_iter().flat_map(|command| command.environment.clone()));
    variables
}

/// Checks that the nodes have opened their ports. The wait for that has begun at `since`.
pub(super) async fn listens(hosts: &dyn Hosts, since: Instant) -> Result<(), NotYet> {
    // The probe of the kind that serves has succeeded, and says more. So has the wait for an image.
    let layout = hosts.layout();
    let serving = layout.section(Endpoint::Node(1));
    if serving.is_some_and(|kind| kind.ready.is_some() || kind.image.is_some()) {
        return Ok(());
    }

    let ports = || {
        let of_nodes = layout.nodes().map(|node| hosts.listeners(node));
        of_nodes.collect::<Option<Vec<_>>>().ok_or(NotYet::UnknownPorts)
    };
    let before = ports()?;
    let serving =
        before.iter().filter(|ports| ports.iter().copied().any(Listener::is_reachable)).count();
    if serving == 0 || (serving < before.len() && since.elapsed() < WORKER_AFTER) {
        return Err(NotYet::Ports);
    }

    sleep(PORTS_SETTLE).await;
    if ports()? == before { Ok(()) } else { Err(NotYet::Ports) }
}

#[async_trait]
impl RunningCommand for Command {
    async fn wait(&mut self) -> ExitStatus {
        let process = self.process.as_mut().expect("it is not dropped");
        process.wait().await;
        process.ended().expect("it has ended")
    }

    fn kill(mut self: Box<Self>) {
        self.process = None;
    }

    fn output(&self) -> String {
        self.process.iter().map(|process| process.log()).collect()
    }

    fn junit(&self) -> Option<Vec<TestCase>> {
        self.reports.read()
    }

    fn unresolved_names(&self) -> Vec<String> {
        self.process.iter().flat_map(|process| process.unresolved_names()).collect()
    }
}

impl Drop for Command {
    fn drop(&mut self) {
        let alive = self.process.take_if(|process| process.is_alive());
        self.leftovers.0.lock().extend(alive);
    }
}
