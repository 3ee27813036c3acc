//! Hosts as processes of this machine: each in a network namespace of its own, or all on loopback.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use nix::sys::signal::kill;
use nix::unistd::Pid;

use super::layout::Layout;

use super::process::{Signal, wait_for_killed};
#[cfg(target_os = "linux")]
use super::{disk, router::Router};
use super::{lock, strays};
use crate::host::program::{Launch, Native, Program};
use crate::host::{Hosts, LinkChange, State};
use testbed::cluster::Endpoint;

/// The processes of a cluster. The fields are dropped in this order.
pub(crate) struct Processes {
    running: Mutex<BTreeMap<Endpoint, Vec<Native>>>,
    #[cfg(target_os = "linux")]
    router: Option<Router>,
    #[cfg(target_os = "linux")]
    disks: Vec<disk::SmallDisk>,
    layout: Arc<Layout>,
}

impl Processes {
    /// Prepares hosts that share the network of this machine.
    pub(crate) fn on_loopback(layout: Arc<Layout>) -> Result<Self, String> {
        layout.hosts().try_for_each(|host| layout.write_files(host))?;
        Ok(Self {
            running: Mutex::default(),
            #[cfg(target_os = "linux")]
            router: None,
            #[cfg(target_os = "linux")]
            disks: Vec::new(),
            layout,
        })
    }

    /// Prepares hosts with a network of their own, which the calling thread enters as the machine
    /// of the clients.
    #[cfg(target_os = "linux")]
    pub(super) fn in_namespaces(layout: Arc<Layout>, seed: u64) -> Result<Self, String> {
        let scenario = layout.scenario();
        let nodes = layout.nodes().filter(|_| disk::is_filled(scenario));
        let disks =
            nodes.map(|node| disk::SmallDisk::mount(layout.data(node), disk::size(scenario)));
        let disks = disks.collect::<Result<_, _>>()?;
        let hosts: Vec<_> = layout.hosts().map(|host| layout.ip(host)).collect();
        let router = Router::start(layout.ip(Endpoint::Clients), &hosts, seed);
        let router = router.map_err(|error| format!("cannot create the network: {error}"))?;
        let mut processes = Self::on_loopback(layout)?;
        (processes.router, processes.disks) = (Some(router), disks);
        Ok(processes)
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn in_namespaces(_layout: Arc<Layout>, _seed: u64) -> Result<Self, String> {
        Err("the backend local needs Linux; use a virtual machine with Linux".to_owned())
    }

    /// Starts a command in the network of a host.
    fn launch(&self, host: Endpoint, launch: Launch) -> io::Result<Native> {
        let start = || Native::start(&self.layout, host, launch);
        #[cfg(target_os = "linux")]
        if let Some(router) = &self.router {
            return router.at(self.layout.ip(host), start)?;
        }
        start()
    }

    /// Id of the first process of a host.
    pub(crate) fn id(&self, host: Endpoint) -> Option<u32> {
        Some(lock(&self.running).get(&host)?.first()?.process.id())
    }

    /// Sends a signal to all processes of a host. Returns those outside of its groups.
    fn signal_all(&self, host: Endpoint, processes: &[Native], signal: Signal) -> Vec<Pid> {
        let groups: Vec<_> =
            processes.iter().map(|server| server.process.id().cast_signed()).collect();
        let strays = strays::find(&self.layout.dir(host), &groups);
        processes.iter().for_each(|server| server.process.signal(signal));
        strays.into_iter().filter(|it| kill(*it, signal).is_ok()).collect()
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        let _ = self.layout.hosts().try_for_each(|host| self.kill(host));
    }
}

impl Hosts for Processes {
    fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    fn start(&self, host: Endpoint) -> Result<(), String> {
        if lock(&self.running).contains_key(&host) {
            return Ok(());
        }
        let started = Launch::servers(&self.layout, host).and_then(|launches| {
            launches.into_iter().map(|launch| self.launch(host, launch)).collect()
        });
        let started = started.map_err(|error| format!("cannot start {host}: {error}"))?;
        lock(&self.running).insert(host, started);
        Ok(())
    }

    fn kill(&self, host: Endpoint) -> Result<(), String> {
        let processes = lock(&self.running).remove(&host);
        let strays =
            self.signal_all(host, processes.as_deref().unwrap_or_default(), Signal::SIGKILL);
        wait_for_killed(|| strays.iter().any(|it| strays::runs(*it)));
        Ok(())
    }

    fn signal(&self, host: Endpoint, signal: Signal) -> Result<(), String> {
        self.signal_all(host, lock(&self.running).get(&host).map_or(&[], Vec::as_slice), signal);
        Ok(())
    }

    fn signal_together(&self, signals: Vec<(Endpoint, Signal)>) -> Vec<(Endpoint, Signal)> {
        let running = lock(&self.running);
        let processes =
            |host| running.get(&host).into_iter().flatten().map(|server| &server.process);

        // The search for strays takes long, so all of it comes before the first signal.
        let mut all_strays = Vec::new();
        for &(host, signal) in &signals {
            let groups: Vec<_> =
                processes(host).map(|process| process.id().cast_signed()).collect();
            let found = strays::find(&self.layout.dir(host), &groups);
            all_strays.extend(found.into_iter().map(|stray| (stray, signal)));
        }

        for &(host, signal) in &signals {
            processes(host).for_each(|process| process.signal(signal));
        }
        all_strays
            .retain(|&(stray, signal)| kill(stray, signal).is_ok() && signal == Signal::SIGKILL);
        drop(running);

        wait_for_killed(|| all_strays.iter().any(|(stray, _)| strays::runs(*stray)));
        signals
    }

    fn states(&self) -> BTreeMap<Endpoint, State> {
        lock(&self.running)
            .iter_mut()
            .map(|(host, servers)| (*host, State::of(&self.layout, *host, servers)))
            .collect()
    }

    fn change_link(&self, from: Endpoint, to: Endpoint, change: LinkChange) -> Result<(), String> {
        #[cfg(target_os = "linux")]
        if let Some(router) = &self.router {
            router.change(self.layout.ip(from), self.layout.ip(to), change);
            return Ok(());
        }
        unreachable!("refused before the start: {change:?} from {from} to {to}")
    }

    fn spawn(&self, host: Endpoint, launch: Launch) -> io::Result<Box<dyn Program>> {
        self.launch(host, launch)?.attach()
    }
}
