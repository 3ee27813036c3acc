//! Backend of containers: the images of the compose cluster, in a network of their own. Faults are
//! injected through Docker.
//!
//! ```text
//! 10.77.S.1          the host: clients and observers
//! 10.77.S.2          ZooKeeper
//! 10.77.S.(10+i)     node i, gRPC at 7001, HTTP at 8001
//! ```
//!
//! S is the number of the sandbox. To cut one direction of a link, packet filters are set in the
//! network namespaces of both containers: the sender drops outgoing packets, and the receiver
//! incoming ones. So a restart of either does not open the link.
//!
//! A node writes its data and its event file to a directory of the host, in the sandbox. Event
//! times come from the kernel's clock, which all processes of the host share.

mod compose;
mod engine;
mod firewall;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use kv::credentials::Credentials;
use tokio::sync::Mutex;
use tokio::time::sleep;

pub use self::compose::Images;
use self::compose::Subnet;
pub use self::engine::Docker;
use self::firewall::Firewall;
use super::error::BackendError;
use super::real::cluster::{ClusterControl, RealCluster};
use super::real::observer::{NodeAddresses, Observer};
use super::real::reason::Reason;
use super::real::sandbox::{Purpose, Sandbox, leftover};
use super::real::settings::{NodePaths, kv_toml};
use super::real::{keep, run, settings, zookeeper};
use super::{Backend, Endpoint, RunFn, wait_for_stop};
use crate::result::RunResult;
use crate::scenario::{DiskFault, Fault, FaultKind, Scenario};

/// Maximum number of nodes: each needs an address.
const NODES_MAX: u16 = 99;
/// Time within which ZooKeeper must answer.
const UP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Name of ZooKeeper's service and directory.
const ZOOKEEPER: &str = "zookeeper";

/// Backend that starts clusters of containers.
#[derive(Clone, Debug)]
pub struct DockerBackend {
    /// Images of the containers.
    pub images: Images,
    /// Directory for the sandboxes of running clusters.
    pub sites: PathBuf,
}

impl Backend for DockerBackend {
    fn name(&self) -> &'static str {
        "docker"
    }

    fn is_real(&self) -> bool {
        true
    }

    fn unsupported(&self, kind: FaultKind) -> Option<String> {
        let why = match kind {
            FaultKind::Partition
            | FaultKind::SessionLoss
            | FaultKind::ReplaceMember
            | FaultKind::Drain
            | FaultKind::Reshard
            | FaultKind::RemoveMember
            | FaultKind::Admin
            | FaultKind::Kill
            | FaultKind::Restart
            | FaultKind::Stop
            | FaultKind::Pause => {
                return None;
            }
            FaultKind::Network => {
                "link conditions need proxies, and there are none between containers; use the backend local"
            }
            FaultKind::PowerLoss => {
                "data that a killed container wrote stays with the host; use `kill`, or the backend sim"
            }
            FaultKind::Clock => "all containers of a machine have one clock; use the backend sim",
            FaultKind::Suspend => {
                "all containers of a machine have one clock, which cannot stop; use `pause`, or the backend sim"
            }
            FaultKind::Clone => "a container has its data directory to itself; use the backend sim",
            FaultKind::LostDisks | FaultKind::LostRecords => {
                "only simulated runs include the recovery; use the backend sim"
            }
            FaultKind::SlowCoordination => {
                "ZooKeeper cannot be slowed down; use `pause = \"coordination\"`, or the backend sim"
            }
            FaultKind::SlowDisk => "all containers of a machine have one disk; use the backend sim",
            FaultKind::Disk => {
                "containers write to the disk of the host; use the backend local for `full`, `replaced` and `old-copy`, else the backend sim"
            }
        };
        Some(why.to_owned())
    }

    fn unsupported_fault(&self, fault: &Fault) -> Option<String> {
        match fault.kind() {
            FaultKind::Partition | FaultKind::SessionLoss => firewall::missing(),
            _ => None,
        }
    }

    fn unsupported_cluster(&self, scenario: &Scenario) -> Option<String> {
        settings::unsupported(scenario, NODES_MAX)
    }

    fn prepare(&self) -> Result<(), BackendError> {
        let docker = Docker::find()?;
        docker.has_image(&self.images.kv)?;
        docker.has_image(&self.images.zookeeper)?;
        if let Some(dir) = leftover(&self.sites, self.name()) {
            let what = dir.display().to_string();
            return Err(BackendError::Leftover { what });
        }
        let projects: BTreeSet<String> = compose::sites(&self.sites).collect();
        let strangers = docker.projects()?;
        match strangers.difference(&projects).next() {
            Some(project) => {
                Err(BackendError::Leftover { what: format!("the containers of {project}") })
            }
            None => Ok(()),
        }
    }

    fn run(&self, scenario: &Scenario, seed: u64, script: RunFn) -> RunResult {
        run(script, async || DockerCluster::start(self, scenario, seed, Purpose::Run).await)
    }

    fn keep(&self, scenario: &Scenario, tell: &dyn Fn(&[String])) -> Result<(), BackendError> {
        keep(tell, async || DockerCluster::start(self, scenario, 0, Purpose::Play).await)
    }
}

/// A cluster of containers.
pub struct DockerCluster {
    firewall: Firewall,
    nodes: Vec<u64>,
    /// Containers that a fault has stopped.
    down: Mutex<BTreeSet<Endpoint>>,
    cluster: Cluster,
}

/// Containers and network of a cluster. Dropping this removes them.
struct Cluster {
    docker: Docker,
    project: String,
    sandbox: Sandbox,
}

impl Cluster {
    fn container(&self, service: &str) -> String {
        compose::container(&self.project, service)
    }

    /// Container of a node or of ZooKeeper.
    fn container_of(&self, endpoint: Endpoint) -> String {
        match endpoint {
            Endpoint::Node(id) => self.container(&format!("n{id}")),
            _ => self.container(ZOOKEEPER),
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // If this fails, `down` finds the containers by their label.
        let _ = self.docker.remove(&self.project);
    }
}

impl DockerCluster {
    /// Starts the containers, and waits until ZooKeeper answers.
    ///
    /// # Errors
    /// If a part of the cluster cannot be started.
    pub async fn start(
        backend: &DockerBackend,
        scenario: &Scenario,
        seed: u64,
        purpose: Purpose,
    ) -> Result<RealCluster<Self>, BackendError> {
        let docker = Docker::find()?;
        let taken = docker.projects()?;
        let sandbox = Sandbox::claim(&backend.sites, backend.name(), purpose, |number| {
            if taken.contains(&compose::project(number)) {
                Err(BackendError::Leftover { what: compose::project(number) })
            } else {
                Ok(())
            }
        })?;
        let project = compose::project(sandbox.number());
        let subnet = Subnet(sandbox.number());
        sandbox.set_project(&project)?;
        let cluster = Cluster { docker, project, sandbox };
        let dir = cluster.sandbox.dir();
        let nodes: Vec<u64> = (1..=u64::from(scenario.cluster.nodes)).collect();
        let mut addresses = BTreeMap::new();
        make_zookeeper_dir(&dir.join(ZOOKEEPER))?;
        for node in &nodes {
            let node_dir = dir.join(format!("n{node}"));
            addresses.insert(*node, make_node_dir(scenario, *node, subnet, &node_dir)?);
        }
        let file = dir.join("compose.json");
        let text = compose::file(&backend.images, &cluster.project, subnet, dir, &nodes);
        write(&file, &text)?;
        cluster.docker.up(&cluster.project, &file)?;
        let address = format!("{}:{}", subnet.zookeeper(), compose::CLIENT_PORT);
        let began = Instant::now();
        while !zookeeper::serves(&address).await {
            if began.elapsed() > UP_TIMEOUT {
                let why = cluster.docker.last_words(&cluster.container(ZOOKEEPER));
                let what = format!("ZooKeeper at {address}");
                return Err(BackendError::NotUp { what, why });
            }
            sleep(POLL_INTERVAL).await;
        }
        let service = format!("{address}/{}", compose::CHROOT).parse();
        let service = service.expect("it is HOST:PORT and a name");
        let endpoints = nodes.iter().copied().map(Endpoint::Node);
        let endpoints = endpoints.chain([Endpoint::Coordination]);
        let containers = endpoints.map(|endpoint| (endpoint, cluster.container_of(endpoint)));
        let containers: Vec<_> = containers.collect();
        let firewall = Firewall::new(cluster.docker, &containers, subnet);
        let observer = Observer::new(scenario, seed, addresses, service, Credentials::default());
        let cluster = Self { firewall, nodes, down: Mutex::default(), cluster };
        Ok(RealCluster::new(scenario, observer, address, cluster))
    }
}

#[async_trait]
impl ClusterControl for DockerCluster {
    async fn cut(&self, from: Endpoint, to: Endpoint, reason: Reason) -> Result<(), BackendError> {
        self.firewall.cut(from, to, reason).await
    }

    async fn reconnect(
        &self,
        from: Endpoint,
        to: Endpoint,
        reason: Reason,
    ) -> Result<(), BackendError> {
        self.firewall.reconnect(from, to, reason).await
    }

    async fn inject(&self, fault: &Fault<Endpoint>) -> Result<(), BackendError> {
        let docker = &self.cluster.docker;
        match *fault {
            Fault::Kill(process) => {
                if !self.down.lock().await.insert(process) {
                    return Ok(());
                }
                self.firewall.forget(process).await;
                docker.signal("KILL", &self.cluster.container_of(process)).await
            }
            Fault::Stop(process) => {
                let container = self.cluster.container_of(process);
                docker.signal("TERM", &container).await?;
                wait_for_stop(|| async { docker.is_up(&container) }).await;
                Ok(())
            }
            Fault::Pause(process) => docker.pause(&self.cluster.container_of(process)).await,
            _ => unreachable!("refused before the start: {fault:?}"),
        }
    }

    async fn heal(&self, fault: &Fault<Endpoint>) -> Result<(), BackendError> {
        let docker = &self.cluster.docker;
        match *fault {
            Fault::Kill(process) => {
                if !self.down.lock().await.remove(&process) {
                    return Ok(());
                }
                let container = self.cluster.container_of(process);
                docker.start(&container).await?;
                self.firewall.renew(process, docker.pid(&container)).await
            }
            Fault::Pause(process) => docker.unpause(&self.cluster.container_of(process)).await,
            _ => unreachable!("refused before the start: {fault:?}"),
        }
    }

    async fn break_disk(&self, _node: u64, fault: DiskFault) -> Result<String, BackendError> {
        unreachable!("refused before the start: {fault:?}")
    }

    async fn failures(&self) -> BTreeMap<u64, String> {
        let down = self.down.lock().await;
        let docker = &self.cluster.docker;
        let failure = |node: &u64| {
            let endpoint = Endpoint::Node(*node);
            let container = self.cluster.container_of(endpoint);
            let has_ended = !down.contains(&endpoint) && !docker.is_up(&container);
            has_ended.then(|| (*node, docker.last_words(&container)))
        };
        self.nodes.iter().filter_map(failure).collect()
    }

    async fn logs(&self) -> Vec<(String, Vec<u8>)> {
        let nodes = self.nodes.iter().map(|node| format!("n{node}"));
        let services = nodes.chain([ZOOKEEPER.to_owned()]);
        let log = |service: String| {
            let log = self.cluster.docker.log(&self.cluster.container(&service));
            (service, log)
        };
        services.map(log).collect()
    }

    fn dir(&self) -> &Path {
        self.cluster.sandbox.dir()
    }
}

fn make_zookeeper_dir(dir: &Path) -> Result<(), BackendError> {
    make(&dir.join("data"))?;
    make(&dir.join("conf"))?;
    let text = format!(
        "tickTime=500\ndataDir=/data\nclientPort={}\nadmin.enableServer=false\n4lw.commands.whitelist=srvr\nmaxClientCnxns=0\n",
        compose::CLIENT_PORT
    );
    write(&dir.join("conf/zoo.cfg"), &text)
}

fn make_node_dir(
    scenario: &Scenario,
    node: u64,
    subnet: Subnet,
    dir: &Path,
) -> Result<NodeAddresses, BackendError> {
    make(dir)?;
    let front = format!("{}:{}", subnet.node(node), compose::FRONT_PORT);
    let at = NodePaths {
        data: &Path::new(compose::NODE_DIR).join("data"),
        listen: &front,
        advertise: &front,
        source_address: None,
        http: &format!("0.0.0.0:{}", compose::HTTP_PORT),
        zookeeper: &format!("{}:{}/{}", subnet.zookeeper(), compose::CLIENT_PORT, compose::CHROOT),
    };
    write(&dir.join("kv.toml"), &kv_toml(scenario, node, &at))?;
    Ok(NodeAddresses {
        direct_address: front.clone(),
        front,
        http: format!("{}:{}", subnet.node(node), compose::HTTP_PORT),
        dir: dir.to_owned(),
    })
}

fn make(dir: &Path) -> Result<(), BackendError> {
    fs::create_dir_all(dir)
        .map_err(|source| BackendError::Unusable { path: dir.to_owned(), source })
}

fn write(path: &Path, text: &str) -> Result<(), BackendError> {
    fs::write(path, text).map_err(|source| BackendError::Unusable { path: path.to_owned(), source })
}
