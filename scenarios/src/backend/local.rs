//! Backend of real processes on this machine: the store's own program, a ZooKeeper, and a TCP proxy
//! on every link.
//!
//! Each endpoint has its own loopback address, so that both ends of every link are known:
//!
//! ```text
//! 127.77.S.i:17000         node i itself; only observers use this address
//! 127.77.S.i:17001         advertised address of node i: a proxy, which knows callers by their source address
//! 127.77.S.i:18001         node i's HTTP
//! 127.77.S.(100+i):12181   ZooKeeper's address for node i: also a proxy
//! 127.77.S.254:12181       ZooKeeper itself
//! 127.77.S.200             source address of the clients
//! ```
//!
//! S is the number of the sandbox, so that several clusters can run side by side. Nothing else
//! listens on these ports, at any address. A cut link hangs, as a real one does: sent data waits in
//! buffers, and neither end gets an error.
//!
//! Some faults are not possible, because the operating system does not allow them. Unsynced data
//! cannot be taken from a running process, and a killed one leaves it to the kernel. Clocks cannot
//! drift or jump. A TCP stream neither duplicates nor reorders data.

mod disk;
mod links;
mod process;
mod proxy;
mod subnet;
mod zookeeper;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kv::credentials::Credentials;
use kv_server::security::from_source;
use rustix::process::Signal;
use tokio::sync::Mutex;
use tokio::time::sleep;

use self::disk::SmallDisk;
use self::links::Links;
use self::process::Process;
use self::subnet::{CLIENT_PORT, DIRECT_PORT, FRONT_PORT, HTTP_PORT, Subnet};
use self::zookeeper::{Jars, ZooKeeper};
use super::error::BackendError;
use super::real::cluster::{ClusterControl, RealCluster};
use super::real::observer::{NodeAddresses, Observer};
use super::real::reason::Reason;
use super::real::sandbox::{Purpose, Sandbox, leftover};
use super::real::settings::{NodePaths, kv_toml};
use super::real::{keep, run, settings};
use super::{Backend, Endpoint, RunFn, wait_for_stop};
use crate::result::RunResult;
use crate::scenario::{
    DiskFault, Fault, FaultKind, HumanDuration, LinkConditions, Scenario, ScheduledFault,
};

/// Poll interval for the state of processes.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of nodes: each needs an address.
const NODES_MAX: u16 = 99;

/// Backend that starts clusters of processes.
#[derive(Clone, Debug)]
pub struct LocalBackend {
    /// Path of the store's program.
    pub kv: PathBuf,
    /// Directory with ZooKeeper's jars. The default is the directory of Debian's packages.
    pub zookeeper: Option<PathBuf>,
    /// Directory for the sandboxes of running clusters.
    pub sites: PathBuf,
}

impl Backend for LocalBackend {
    fn name(&self) -> &'static str {
        "local"
    }

    fn is_real(&self) -> bool {
        true
    }

    fn unsupported(&self, kind: FaultKind) -> Option<String> {
        let why = match kind {
            FaultKind::PowerLoss => {
                "data that a killed process wrote stays with the operating system; use `kill`, or the backend sim"
            }
            FaultKind::Clock => "all processes of a machine have one clock; use the backend sim",
            FaultKind::Suspend => {
                "all processes of a machine have one clock, which cannot stop; use `pause`, or the backend sim"
            }
            FaultKind::Clone => {
                "a process has its data directory to itself; use `disk` with `old-copy`, or the backend sim"
            }
            FaultKind::LostDisks | FaultKind::LostRecords => {
                "only simulated runs include the recovery; use the backend sim"
            }
            FaultKind::SlowCoordination => {
                "ZooKeeper cannot be slowed down; use `pause = \"coordination\"`, or the backend sim"
            }
            FaultKind::SlowDisk => "all processes of a machine have one disk; use the backend sim",
            FaultKind::Partition
            | FaultKind::Network
            | FaultKind::Kill
            | FaultKind::Restart
            | FaultKind::Stop
            | FaultKind::Pause
            | FaultKind::SessionLoss
            | FaultKind::ReplaceMember
            | FaultKind::Drain
            | FaultKind::Reshard
            | FaultKind::RemoveMember
            | FaultKind::Admin
            | FaultKind::Disk => return None,
        };
        Some(why.to_owned())
    }

    fn unsupported_fault(&self, fault: &Fault) -> Option<String> {
        match fault {
            Fault::Network { conditions, .. }
                if conditions.duplicate > 0.0 || conditions.reorder > 0.0 =>
            {
                let why = "`duplicate` and `reorder` have no effect on a TCP stream; use `loss` and `delay`, or the backend sim";
                Some(why.to_owned())
            }
            Fault::Disk { fault: DiskFault::Full, .. } => disk::missing(&self.sites),
            Fault::Disk { fault, .. } if !fault.replaces_data() => Some(format!(
                "a real disk cannot be made to fail with `{}`; use `full`, `replaced` or `old-copy`, or the backend sim",
                fault.name()
            )),
            _ => None,
        }
    }

    fn unsupported_cluster(&self, scenario: &Scenario) -> Option<String> {
        settings::unsupported(scenario, NODES_MAX)
    }

    fn prepare(&self) -> Result<(), BackendError> {
        if !self.kv.is_file() {
            let path = self.kv.clone();
            return Err(BackendError::NotBuilt { path });
        }
        Jars::find(self.zookeeper.as_deref())?;
        match leftover(&self.sites, self.name()) {
            Some(dir) => Err(BackendError::Leftover { what: dir.display().to_string() }),
            None => Ok(()),
        }
    }

    fn run(&self, scenario: &Scenario, seed: u64, script: RunFn) -> RunResult {
        run(script, async || LocalCluster::start(self, scenario, seed, Purpose::Run).await)
    }

    fn keep(&self, scenario: &Scenario, tell: &dyn Fn(&[String])) -> Result<(), BackendError> {
        keep(tell, async || LocalCluster::start(self, scenario, 0, Purpose::Play).await)
    }
}

/// A cluster of processes.
pub struct LocalCluster {
    links: Arc<Links>,
    nodes: Mutex<BTreeMap<u64, LocalNode>>,
    zookeeper: Mutex<ZooKeeper>,
    kv: PathBuf,
    /// Last field, so that it is dropped after all others.
    sandbox: Sandbox,
}

struct LocalNode {
    dir: PathBuf,
    disk: Option<SmallDisk>,
    /// `None` while a fault keeps the node down.
    process: Option<Process>,
    /// Whether a fault has paused the process.
    is_paused: bool,
}

impl LocalNode {
    /// Directory of the node's data.
    fn data(&self) -> PathBuf {
        data_dir(&self.dir, self.disk.as_ref())
    }
}

fn data_dir(dir: &Path, disk: Option<&SmallDisk>) -> PathBuf {
    disk.map_or(dir, SmallDisk::path).join("data")
}

/// Path in ZooKeeper that belongs to the cluster.
const CHROOT: &str = "splitbrain";

impl LocalCluster {
    /// Starts ZooKeeper, the proxies and the nodes. Does not wait until the nodes answer.
    ///
    /// # Errors
    /// If a part of the cluster cannot be started.
    pub async fn start(
        backend: &LocalBackend,
        scenario: &Scenario,
        seed: u64,
        purpose: Purpose,
    ) -> Result<RealCluster<Self>, BackendError> {
        let sandbox = Sandbox::claim(&backend.sites, backend.name(), purpose, Subnet::is_free)?;
        let subnet = Subnet(sandbox.number());
        let jars = Jars::find(backend.zookeeper.as_deref())?;
        let address = format!("{}:{CLIENT_PORT}", subnet.zookeeper());
        let zookeeper = ZooKeeper::start(jars, &sandbox, &address).await?;
        let links = Links::new(seed);
        let clients = subnet.clients();
        let mut addresses = BTreeMap::new();
        let mut nodes = BTreeMap::new();
        let starter = NodeStarter { backend, scenario, sandbox: &sandbox, subnet, links: &links };
        for node in 1..=u64::from(scenario.cluster.nodes) {
            let (started, its_addresses) = starter.start(node, &address).await?;
            addresses.insert(node, its_addresses);
            nodes.insert(node, started);
        }
        let service = format!("{address}/{CHROOT}").parse();
        let service = service.expect("it is HOST:PORT and a name");
        let access = from_source(Credentials::default(), Some(clients.into()));
        let observer = Observer::new(scenario, seed, addresses, service, access);
        let cluster = Self {
            links,
            nodes: Mutex::new(nodes),
            zookeeper: Mutex::new(zookeeper),
            kv: backend.kv.clone(),
            sandbox,
        };
        Ok(RealCluster::new(scenario, observer, address, cluster))
    }

    /// Calls `act` with the process of a node, if it has one.
    async fn with_process<T>(&self, node: u64, act: impl FnOnce(&Process) -> T) -> Option<T> {
        let nodes = self.nodes.lock().await;
        nodes.get(&node)?.process.as_ref().map(act)
    }

    /// Pauses or resumes the process of a node.
    async fn pause(&self, node: u64, pause: bool) {
        let mut nodes = self.nodes.lock().await;
        if let Some(node) = nodes.get_mut(&node)
            && let Some(process) = &node.process
        {
            process.signal(if pause { Signal::STOP } else { Signal::CONT });
            node.is_paused = pause;
        }
    }

    /// Copies the data of a node as it is at one moment: its process is paused meanwhile.
    async fn copy_data(&self, id: u64, copy: &Path) -> Result<(), BackendError> {
        let nodes = self.nodes.lock().await;
        let Some(node) = nodes.get(&id) else {
            return Ok(());
        };
        let process = node.process.as_ref().filter(|_| !node.is_paused);
        if let Some(process) = process {
            process.signal(Signal::STOP);
            while !process.is_stopped() {
                sleep(POLL_INTERVAL).await;
            }
        }
        let copied = disk::copy(&node.data(), copy);
        if let Some(process) = process {
            process.signal(Signal::CONT);
        }
        copied
    }

    /// Kills a node, and replaces its data by that copy, or by an empty directory.
    async fn replace_data(&self, id: u64, copy: Option<&Path>) -> Result<(), BackendError> {
        let mut nodes = self.nodes.lock().await;
        let Some(node) = nodes.get_mut(&id) else {
            return Ok(());
        };
        node.process = None;
        disk::replace(&node.data(), copy)
    }

    /// Fills a disk, and waits until its node has found no space or has ended.
    async fn fill_disk(&self, node: u64) -> String {
        loop {
            let nodes = self.nodes.lock().await;
            let has_failed = nodes.get(&node).is_none_or(|it| match (&it.disk, &it.process) {
                (Some(disk), Some(process)) => {
                    disk.fill();
                    process.has_ended() || process.has_said("No space left")
                }
                _ => false, // It is down: nothing needs space.
            });
            drop(nodes);
            if has_failed {
                return format!("the disk of n{node} is full, and a write found no space");
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

#[async_trait]
impl ClusterControl for LocalCluster {
    async fn cut(&self, from: Endpoint, to: Endpoint, reason: Reason) -> Result<(), BackendError> {
        self.links.cut(from, to, reason);
        Ok(())
    }

    async fn reconnect(
        &self,
        from: Endpoint,
        to: Endpoint,
        reason: Reason,
    ) -> Result<(), BackendError> {
        self.links.reconnect(from, to, reason);
        Ok(())
    }

    async fn inject(&self, fault: &Fault<Endpoint>) -> Result<(), BackendError> {
        match *fault {
            Fault::Network { conditions, from: Some(from), to: Some(to) } => {
                self.links.set_conditions(from, to, conditions)
            }
            Fault::Kill(Endpoint::Coordination) => self.zookeeper.lock().await.kill(),
            Fault::Kill(Endpoint::Node(node)) => {
                if let Some(node) = self.nodes.lock().await.get_mut(&node) {
                    node.process = None; // Dropping the handle kills it.
                }
            }
            Fault::Stop(Endpoint::Node(node)) => {
                self.with_process(node, |process| process.signal(Signal::TERM)).await;
                let has_ended = || self.with_process(node, Process::has_ended);
                wait_for_stop(|| async { has_ended().await == Some(false) }).await;
            }
            Fault::Pause(Endpoint::Coordination) => {
                self.zookeeper.lock().await.signal(Signal::STOP);
            }
            Fault::Pause(Endpoint::Node(node)) => self.pause(node, true).await,
            _ => unreachable!("refused before the start: {fault:?}"),
        }
        Ok(())
    }

    async fn heal(&self, fault: &Fault<Endpoint>) -> Result<(), BackendError> {
        match *fault {
            Fault::Network { from: Some(from), to: Some(to), .. } => {
                let healthy = LinkConditions::default();
                self.links.set_conditions(from, to, healthy);
            }
            Fault::Kill(Endpoint::Coordination) => {
                self.zookeeper.lock().await.restart(&self.sandbox)?;
            }
            Fault::Kill(Endpoint::Node(id)) => {
                if let Some(node) = self.nodes.lock().await.get_mut(&id)
                    && node.process.is_none()
                {
                    node.process = Some(start_node(&self.kv, &self.sandbox, id, &node.dir)?);
                    node.is_paused = false;
                }
            }
            Fault::Pause(Endpoint::Coordination) => {
                self.zookeeper.lock().await.signal(Signal::CONT);
            }
            Fault::Pause(Endpoint::Node(node)) => self.pause(node, false).await,
            Fault::Disk { node: Endpoint::Node(node), fault: DiskFault::Full } => {
                let nodes = self.nodes.lock().await;
                if let Some(disk) = nodes.get(&node).and_then(|node| node.disk.as_ref()) {
                    disk.free_space()?;
                }
            }
            Fault::Disk { .. } => {} // The data is replaced already.
            _ => unreachable!("refused before the start: {fault:?}"),
        }
        Ok(())
    }

    async fn break_disk(&self, node: u64, fault: DiskFault) -> Result<String, BackendError> {
        match fault {
            DiskFault::Full => Ok(self.fill_disk(node).await),
            DiskFault::Replaced => {
                self.replace_data(node, None).await?;
                Ok(format!("the data of n{node} is replaced by an empty directory"))
            }
            DiskFault::OldCopy(age) => {
                let copy = self.sandbox.dir().join(format!("copy-of-n{node}"));
                self.copy_data(node, &copy).await?;
                sleep(age).await;
                self.replace_data(node, Some(&copy)).await?;
                let age = HumanDuration(age);
                Ok(format!("the data of n{node} is replaced by a copy that is {age} old"))
            }
            _ => unreachable!("refused before the start: {fault:?}"),
        }
    }

    async fn failures(&self) -> BTreeMap<u64, String> {
        let nodes = self.nodes.lock().await;
        let failed = nodes.iter().filter_map(|(id, node)| {
            let process = node.process.as_ref()?;
            process.has_ended().then(|| (*id, process.last_words()))
        });
        failed.collect()
    }

    async fn logs(&self) -> Vec<(String, Vec<u8>)> {
        let nodes = self.nodes.lock().await;
        let nodes = nodes.iter().map(|(id, node)| (format!("n{id}"), node.dir.join(LOG)));
        let zookeeper = self.sandbox.dir().join(zookeeper::LOG);
        let all = nodes.chain([("zookeeper".to_owned(), zookeeper)]);
        all.map(|(name, path)| (name, std::fs::read(path).unwrap_or_default())).collect()
    }

    fn dir(&self) -> &Path {
        self.sandbox.dir()
    }
}

/// Parts of a cluster that are needed to start its nodes.
struct NodeStarter<'a> {
    backend: &'a LocalBackend,
    scenario: &'a Scenario,
    sandbox: &'a Sandbox,
    subnet: Subnet,
    links: &'a Arc<Links>,
}

impl NodeStarter<'_> {
    /// Starts a node, and the proxies to it and from it to ZooKeeper. Returns the node and its
    /// addresses.
    async fn start(
        &self,
        node: u64,
        zookeeper: &str,
    ) -> Result<(LocalNode, NodeAddresses), BackendError> {
        let subnet = self.subnet;
        let own = subnet.node(node);
        let (direct_address, front) =
            (format!("{own}:{DIRECT_PORT}"), format!("{own}:{FRONT_PORT}"));
        let who = Box::new(move |source| subnet.caller(source));
        proxy::start(&front, &direct_address, who, Endpoint::Node(node), self.links).await?;
        let service = format!("{}:{CLIENT_PORT}", subnet.zookeeper_of(node));
        let who = Box::new(move |_| Endpoint::Node(node));
        proxy::start(&service, zookeeper, who, Endpoint::Coordination, self.links).await?;
        let dir = self.sandbox.dir().join(format!("n{node}"));
        let unusable = |path: &Path| {
            let path = path.to_owned();
            move |source| BackendError::Unusable { path, source }
        };
        std::fs::create_dir(&dir).map_err(unusable(&dir))?;
        let disk = if fills_disks(self.scenario) {
            Some(SmallDisk::mount(self.sandbox, &dir.join("disk"))?)
        } else {
            None
        };
        let http = format!("{own}:{HTTP_PORT}");
        let at = NodePaths {
            data: &data_dir(&dir, disk.as_ref()),
            listen: &direct_address,
            advertise: &front,
            source_address: Some(&own.to_string()),
            http: &http,
            zookeeper: &format!("{service}/{CHROOT}"),
        };
        let file = dir.join("kv.toml");
        let written = std::fs::write(&file, kv_toml(self.scenario, node, &at));
        written.map_err(unusable(&file))?;
        let process = start_node(&self.backend.kv, self.sandbox, node, &dir)?;
        let started =
            LocalNode { dir: dir.clone(), disk, process: Some(process), is_paused: false };
        let addresses = NodeAddresses { direct_address, front, http, dir };
        Ok((started, addresses))
    }
}

/// File name of a node's log.
const LOG: &str = "log";

fn start_node(
    kv: &Path,
    sandbox: &Sandbox,
    node: u64,
    dir: &Path,
) -> Result<Process, BackendError> {
    let mut command = Command::new(kv);
    command.arg("serve").arg("--config").arg(dir.join("kv.toml"));
    Process::start(&format!("n{node}"), command, &dir.join(LOG), sandbox)
}

fn fills_disks(scenario: &Scenario) -> bool {
    let fills = |scheduled: &ScheduledFault| match scheduled.fault {
        Fault::Disk { fault, .. } => fault == DiskFault::Full,
        _ => false,
    };
    scenario.faults.iter().any(fills)
}
