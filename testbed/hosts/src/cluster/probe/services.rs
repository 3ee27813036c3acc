//! Starts the services in the order of their dependencies, and finds out whether they answer.

use futures::future::try_join_all;
use serde_json::{Value, json};
use testbed::cluster::Endpoint;
use testbed::spec::scenario::{Part, Scope, Start, SystemUnderTest};
use testbed::spec::system::{Builtin, Included, Role, Serves};
use testbed::workload::protocol::{self, NO_SUCH_KEY};
use tokio::time::{sleep, timeout};

use super::{Prober, READY_TIMEOUT, REQUEST_RETRY_MAX, RETRY_AFTER, Setup, service_rounds};
use crate::client::{NoAnswer, ask_once, http_address};
use crate::error::{Error, NotYet, unusable};

impl Prober<'_> {
    /// Starts all services in rounds. Each round has those whose dependencies are ready.
    pub(super) async fn start_services(self, setup: Setup) -> Result<(), Error> {
        let is_late = |host: &Endpoint| self.layout.is_set_up_late(*host);
        if setup == Setup::Due {
            self.set_up(self.layout.services().filter(|host| !is_late(host))).await?;
        }

        for round in service_rounds(self.layout.scenario().topology().scope()) {
            for service in &round {
                self.wait_for_dependencies(service).await?;
                if setup < Setup::Done {
                    self.set_up(service.hosts.iter().copied().filter(is_late)).await?;
                }
                match service.included() {
                    Some(scope) => self.start_nodes(scope).await?,
                    None => self.start_all(&service.hosts)?,
                }
            }
            self.let_open_ports(&round).await;

            for service in round.iter().filter(|service| !service.starts_in_background()) {
                self.wait_for_first_start(service, setup).await?;
                if setup != Setup::Started {
                    self.initialize(service).await?;
                }
                for &host in &service.hosts {
                    self.clients.close(host);
                }
            }
        }
        Ok(())
    }

    /// Waits until a service is ready, and ends its start-up: the nodes and their `setup` may rely
    /// on a service that has answered.
    async fn wait_for_first_start(self, service: &Part<'_>, setup: Setup) -> Result<(), Error> {
        match service.included() {
            Some(scope) if setup != Setup::Started => self.bootstrap(scope).await?,
            None if service.section.ready.is_none() && service.section.image.is_none() => {
                return Ok(());
            }
            _ => {}
        }
        self.wait_for_service(service).await?;

        let Some(hardware) = self.hosts.hardware() else { return Ok(()) };
        for &host in &service.hosts {
            hardware.end_start_up(host);
        }

        // It may have reached a point right after its answer.
        let may_have_crashed = self.layout.scenario().faults.iter().any(|fault| {
            let mut watched = fault.point.iter().flat_map(|point| &point.node.0);
            fault.start == Start::StartUp
                && watched.any(|target| target.service() == Some(service.name))
        });
        if may_have_crashed {
            sleep(RETRY_AFTER).await;
            self.wait_for_service(service).await?;
        }
        Ok(())
    }

    async fn wait_for_service(self, service: &Part<'_>) -> Result<(), Error> {
        match service.included() {
            Some(scope) => self.wait_for_system(scope).await,
            None if service.section.image.is_some() => self.wait_for_container(service).await,
            None => self.wait_for_probe(service).await,
        }
    }

    /// Waits for all that an included system waits for when it is tested alone.
    async fn wait_for_system(self, scope: Scope<'_>) -> Result<(), Error> {
        self.wait_for_kinds(scope).await?;
        self.wait_for_containers(&scope.parts()).await?;

        let mut hosts = scope.serving();
        if let Some(ready) = &scope.variant.probe.ready {
            if !ready.is_of_nodes(&scope.variant.node_placeholders()) {
                hosts.truncate(1);
            }
            self.wait(Some(ready), || self.is_ready(ready, hosts.clone())).await?;
        } else {
            let wait = |host| self.retry(REQUEST_RETRY_MAX, move || self.serves(host));
            try_join_all(hosts.into_iter().map(wait)).await?;
        }

        let Some(Role::Probe(probe)) = scope.variant.roles.get("leader") else { return Ok(()) };
        for (shard, members) in (0..).zip(scope.fixed_shards()) {
            let attempt = || async {
                let hosts = members.clone();
                let found =
                    self.query_role(scope, ("leader", probe), shard, hosts, |_, _| {}).await;
                found.map(drop).map_err(|why| why.within(scope))
            };
            self.wait(Some(probe), attempt).await?;
        }
        Ok(())
    }

    /// Loads the `schema` of a service that is ready, and runs its `init`.
    async fn initialize(self, service: &Part<'_>) -> Result<(), Error> {
        let first = service.hosts[0];
        let failed = |field, how| Error::Init { field, service: service.name.to_string(), how };

        if let Some(path) = service.schema() {
            let statements = user_files::read_text(&path).map_err(unusable(&path))?;
            let reply = ask_once(self.hosts, first, &sql(&statements), self.start_timeout()).await;
            reply.map_err(|error| failed("schema", error.reason()))?;
        }

        if let Some(init) = &service.section.init {
            // It needs a machine with the host names of the file that has the command.
            let scope = service.scope;
            let at = if scope.service.is_some() { scope.nodes()[0] } else { Endpoint::Clients };

            let script = self.layout.in_dir_of(scope, self.layout.render_in(scope, init, first));
            let output = self.run(script, at, self.start_timeout()).await;
            if !output.is_ok() {
                return Err(failed("init", output.how_with_stdout()));
            }
        }
        Ok(())
    }

    /// Asks once whether a host of a service answers after a restart.
    pub(in crate::cluster) async fn is_service_ready(self, host: Endpoint) -> Result<(), NotYet> {
        if let Some(ready) = self.layout.section(host).and_then(|section| section.ready.as_ref()) {
            return self.is_ready(ready, vec![host]).await;
        }

        self.is_healthy(host).await?;

        // The `ready` of a system describes a new cluster, and need not hold after a failover.
        let serving = self.layout.scope(host).serving();
        if serving.contains(&host) {
            self.serves(host).await?;
            for host in serving {
                self.clients.close(host);
            }
        }
        Ok(())
    }

    /// Tries an operation through a node of an included system, or through any node of its shard if
    /// followers refuse.
    async fn serves(self, node: Endpoint) -> Result<(), NotYet> {
        let scope = self.layout.scope(node);
        let section = self.layout.system().service(node.into());
        let Some(request) = section.and_then(|section| trial(section.included.as_ref()?)) else {
            return self.listens(node).await;
        };

        let mut asked = vec![node];
        if scope.variant.client().serves == Some(Serves::Leader) {
            let running = self.hosts.states();
            let shard =
                scope.fixed_shards().into_iter().filter(|shard| shard.contains(&node)).flatten();
            asked.extend(shard.filter(|peer| *peer != node && running.contains_key(peer)));
        }

        let mut first_reason = None;
        for host in asked {
            match self.clients.send(self.hosts, host, &request).await {
                Ok(_) => return Ok(()),
                Err(NoAnswer::Error(reply)) if reply["code"] == NO_SUCH_KEY => return Ok(()),
                Err(error) => first_reason = first_reason.or(Some(error.reason())),
            }
        }
        Err(NotYet::Operation { node, why: first_reason.unwrap_or_default() })
    }

    /// The same for a system whose client cannot be asked. One with an HTTP client must accept a
    /// connection, since its requests would change its data.
    async fn listens(self, node: Endpoint) -> Result<(), NotYet> {
        let system = self.layout.scope(node).variant;
        if !system.client().is_http() {
            let Some(ready) = &system.probe.ready else { return Ok(()) };
            return self.is_ready(ready, vec![node]).await;
        }

        let (_, address) = http_address(self.layout, node)
            .map_err(|mistake| NotYet::Broken { why: mistake.to_string() })?;
        let connected = timeout(READY_TIMEOUT, self.hosts.connect(node, address)).await;
        connected.unwrap_or_else(|late| Err(late.into())).map(drop).map_err(|error| {
            NotYet::Operation { node, why: format!("cannot connect to {address}: {error}") }
        })
    }
}

fn sql(statements: &str) -> Value {
    json!({ "type": "sql", "statements": [statements] })
}

/// A request that shows whether a system serves. If possible, it leaves nothing in the data, which
/// belongs to the application.
fn trial(included: &Included) -> Option<Value> {
    let client = included.variant().client();
    match client.builtin {
        _ if client.is_http() => None,
        None if client.run.is_none() => None,
        Some(Builtin::Postgres | Builtin::Mysql) => Some(sql("select 1")),
        Some(_) => Some(json!({ "type": "read", "key": "splitbrain-ready" })),
        None => {
            let alone =
                SystemUnderTest::new(included.system.clone()).find("no-faults").ok()?.scenario;
            let workload = &alone.workload.kind;
            Some(protocol::request(workload, &workload.readiness(&alone.client_capabilities())))
        }
    }
}
