//! Servers for benchmarks: the cluster of a system file, without a scenario.
//!
//! The nodes have loopback addresses of their own, so several clusters can run side by side with
//! the usual ports. This needs no namespace, and has no faults of the network. The servers end when
//! their handle is dropped, or with the program that started them.
//!
//! ```no_run
//! use hosts::servers::Servers;
//!
//! let etcd = Servers::start("etcd", &[("nodes", "1")], None)?;
//! println!("etcd serves at {}:2379", etcd.ip(1));
//! # Ok::<(), hosts::error::Error>(())
//! ```

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::LocalBoxFuture;
use testbed::cluster::Endpoint::Node;
use testbed::plan::Plan;
use testbed::spec::scenario::SystemUnderTest;
use testbed::spec::system::System;

use crate::client::ProbeClients;
use crate::cluster::phases;
use crate::cluster::probe::{Prober, Setup};
use crate::error::Error;
use crate::host::layout::Layout;
use crate::host::sandbox::Sandbox;
use crate::host::{Hosts, data};
use crate::real::processes::Processes;

/// A running cluster. Its nodes are numbered from 1. All calls block.
pub struct Servers {
    processes: Arc<Processes>,
    layout: Arc<Layout>,
}

impl Servers {
    /// Starts a shipped system or a system file with these values of parameters or `nodes`, and
    /// waits until it is ready. Its files are in a new directory in `parent`, or in `TMPDIR`.
    ///
    /// # Errors
    /// If the system or a value is invalid, or the cluster does not become ready.
    pub fn start(
        system: &str,
        settings: &[(&str, &str)],
        parent: Option<&Path>,
    ) -> Result<Self, Error> {
        let mut system = System::find(system)?;
        for (name, value) in settings {
            system.set(name, value)?;
        }
        let scenario = SystemUnderTest::new(system).find("no-faults")?.scenario;

        let sandbox = Sandbox::claim(parent)?;
        let subnet = sandbox.loopback();
        let layout = Arc::new(Layout::create(Plan::new(scenario, 0), sandbox, subnet)?);
        let servers = Self { processes: Arc::new(Processes::on_loopback(layout.clone())?), layout };

        servers.block_on(|prober| Box::pin(prober.start_hosts(Setup::Due)))?;
        servers.wait()?;
        Ok(servers)
    }

    /// Waits until the cluster is ready again after a node was started.
    ///
    /// # Errors
    /// If a process exits, or the system's `start_timeout` expires.
    pub fn wait(&self) -> Result<(), Error> {
        self.block_on(|prober| Box::pin(phases::wait_until_ready(prober, Default::default())))
    }

    /// Runs some work on a thread of its own, since the caller may be inside a runtime.
    fn block_on(
        &self,
        work: impl for<'a> FnOnce(Prober<'a>) -> LocalBoxFuture<'a, Result<(), Error>> + Send,
    ) -> Result<(), Error> {
        let run = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let hosts: Arc<dyn Hosts> = self.processes.clone();
            let prober =
                Prober { layout: &self.layout, hosts: &hosts, clients: &ProbeClients::default() };
            runtime.map_err(Error::Runtime)?.block_on(work(prober))
        };
        std::thread::scope(|scope| scope.spawn(run).join().expect("a probe does not panic"))
    }

    /// Address of a node.
    #[must_use]
    pub fn ip(&self, node: u64) -> Ipv4Addr {
        self.layout.ip(Node(node))
    }

    /// Data directory of a node.
    #[must_use]
    pub fn data(&self, node: u64) -> PathBuf {
        self.layout.data(Node(node))
    }

    /// Id of the first process of a node, unless it was killed. That is a shell, unless the command
    /// begins with `exec`.
    #[must_use]
    pub fn process_id(&self, node: u64) -> Option<u32> {
        self.processes.id(Node(node))
    }

    /// Kills a node, and waits for it to exit.
    pub fn kill(&self, node: u64) {
        self.processes.kill(Node(node)).expect("a signal to a process has no error");
    }

    /// Starts a node that was killed. Does not wait for it.
    ///
    /// # Errors
    /// If no process can be started.
    pub fn restart(&self, node: u64) -> Result<(), Error> {
        self.processes.start(Node(node))
    }

    /// Kills a node, and replaces its data by a backup, or by nothing.
    ///
    /// # Errors
    /// If a file cannot be removed or copied.
    pub fn replace_data(&self, node: u64, backup: Option<&Path>) -> Result<(), Error> {
        self.kill(node);
        data::replace(self.layout.sandbox().open(), &self.data(node), backup)?;
        self.layout.write_files(Node(node))
    }
}
