//! Hosts as processes of this machine: each in namespaces of its own, or all on loopback.

mod relay;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddrV4;
use std::sync::{Arc, Weak};

use nix::sys::signal::kill;
use nix::unistd::Pid;
use parking_lot::Mutex;
use testbed::cluster::Endpoint;
use tokio::net::TcpSocket;

#[cfg(target_os = "linux")]
use super::{isolation::Isolation, router::Router};
use crate::error::Error;
use crate::host::clock::RunClock;
use crate::host::launch::{Launch, NativeProcess, Process};
use crate::host::layout::Layout;
use crate::host::listener::Listener;
use crate::host::pipes::NodePipes;
use crate::host::process::{Signal, wait_while};
use crate::host::relay::Relay;
#[cfg(target_os = "linux")]
use crate::host::small_disk;
use crate::host::{Connecting, Hosts, LinkChange, State, connect_natively, strays};

/// The processes of a cluster. The fields are dropped in this order.
pub(crate) struct Processes {
    running: Mutex<BTreeMap<Endpoint, Vec<NativeProcess>>>,
    #[cfg(target_os = "linux")]
    router: Option<Router>,
    #[cfg(target_os = "linux")]
    isolation: BTreeMap<Endpoint, Isolation>,
    #[cfg(target_os = "linux")]
    disks: Vec<small_disk::SmallDisk>,
    layout: Arc<Layout>,
}

impl Processes {
    /// Prepares hosts that share the network of this machine.
    pub(crate) fn on_loopback(layout: Arc<Layout>) -> Result<Self, Error> {
        layout.write_all_files()?;
        Ok(Self {
            running: Mutex::default(),
            #[cfg(target_os = "linux")]
            router: None,
            #[cfg(target_os = "linux")]
            isolation: BTreeMap::new(),
            #[cfg(target_os = "linux")]
            disks: Vec::new(),
            layout,
        })
    }

    /// Prepares hosts with a network of their own, which the calling thread enters as the machine
    /// of the clients.
    #[cfg(target_os = "linux")]
    pub(super) fn in_namespaces(layout: Arc<Layout>, seed: u64) -> Result<Self, Error> {
        let scenario = layout.scenario();
        let mut disks = Vec::new();
        for host in layout.hosts().filter(|host| small_disk::is_filled(scenario, (*host).into())) {
            disks.push(small_disk::SmallDisk::mount(&layout, host, small_disk::size(scenario))?);
        }

        let hosts: Vec<_> = layout.hosts().map(|host| layout.ip(host)).collect();
        let router =
            Router::start(layout.ip(Endpoint::Clients), &hosts, seed).map_err(Error::Network)?;

        // This writes the files of the hosts. A disk that is mounted later would hide some.
        let mut processes = Self::on_loopback(layout)?;
        processes.disks = disks;

        for host in processes.layout.hosts().chain([Endpoint::Clients]) {
            let isolation = Isolation::create(&processes.layout, host).map_err(Error::Isolation)?;
            processes.isolation.insert(host, isolation);

            // Programs have no privileges, but may want port 80. A container forbids the setting.
            let allow = || std::fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0");
            let _ = router.at(processes.layout.ip(host), allow);
        }
        processes.router = Some(router);
        Ok(processes)
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn in_namespaces(_layout: Arc<Layout>, _seed: u64) -> Result<Self, Error> {
        Err(Error::NeedsLinux)
    }

    /// Starts a command in the namespaces of a host.
    fn launch(&self, host: Endpoint, launch: Launch) -> io::Result<NativeProcess> {
        let layout = &*self.layout;
        #[cfg(target_os = "linux")]
        if let Some(router) = &self.router {
            let confine = |command: &mut _| self.isolation[&host].confine(layout, command);
            return router
                .at(layout.ip(host), || NativeProcess::start(layout, host, launch, confine))?;
        }
        NativeProcess::start(layout, host, launch, |_| Ok(()))
    }

    /// Id of the first process of a host.
    pub(crate) fn id(&self, host: Endpoint) -> Option<u32> {
        Some(self.running.lock().get(&host)?.first()?.process.id())
    }

    /// The processes of a host that have left the groups of its servers.
    fn find_strays(&self, host: Endpoint, servers: &[NativeProcess]) -> Vec<Pid> {
        let groups: Vec<_> = servers.iter().map(|server| server.process.group()).collect();
        strays::find(&self.layout.dir(host), &groups)
    }

    /// Sends a signal to all processes of a host. Returns those outside of its groups.
    fn signal_all(&self, host: Endpoint, servers: &[NativeProcess], signal: Signal) -> Vec<Pid> {
        // The search comes first, while the strays still have their ancestors.
        let strays = self.find_strays(host, servers);
        for server in servers {
            server.process.signal(signal);
        }
        strays.into_iter().filter(|stray| kill(*stray, signal).is_ok()).collect()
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

    fn start(&self, host: Endpoint) -> Result<(), Error> {
        if self.running.lock().contains_key(&host) {
            return Ok(());
        }

        // What `setup` has written is no data.
        #[cfg(target_os = "linux")]
        if let Some(isolation) = self.isolation.get(&host) {
            isolation.given_files();
        }

        let started =
            Launch::start_servers(&self.layout, host, |launch| self.launch(host, launch))?;
        self.running.lock().insert(host, started);
        Ok(())
    }

    fn kill(&self, host: Endpoint) -> Result<(), Error> {
        let processes = self.running.lock().remove(&host);
        let strays =
            self.signal_all(host, processes.as_deref().unwrap_or_default(), Signal::SIGKILL);

        // Dropping the servers waits for their groups, but not for these.
        wait_while(|| strays.iter().any(|stray| strays::runs(*stray)));
        Ok(())
    }

    #[cfg(target_os = "linux")]
    fn reboot(&self, host: Endpoint) -> Result<(), Error> {
        self.isolation.get(&host).map_or(Ok(()), Isolation::reboot).map_err(Error::Isolation)
    }

    #[cfg(target_os = "linux")]
    fn root_of(&self, host: Endpoint) -> Option<std::path::PathBuf> {
        self.isolation.get(&host).map(Isolation::root)
    }

    #[cfg(target_os = "linux")]
    fn changed_outside(&self, host: Endpoint) -> Vec<std::path::PathBuf> {
        self.isolation.get(&host).map(Isolation::changed_files).unwrap_or_default()
    }

    #[cfg(target_os = "linux")]
    fn interference(&self) -> Option<String> {
        self.isolation.values().find_map(Isolation::interference)
    }

    #[cfg(target_os = "linux")]
    fn packets_of_clients(&self) -> Option<u64> {
        self.router.as_ref().map(Router::own_packets)
    }

    fn signal(&self, host: Endpoint, signal: Signal) -> Result<(), Error> {
        self.signal_together(vec![(host, signal)]);
        Ok(())
    }

    fn signal_together(&self, signals: Vec<(Endpoint, Signal)>) -> Vec<(Endpoint, Signal)> {
        #[cfg(target_os = "linux")]
        for (host, _) in signals.iter().filter(|(_, signal)| *signal == Signal::SIGTERM) {
            let mut running = self.running.lock();
            running.get_mut(host).into_iter().flatten().for_each(NativeProcess::watch_shutdown);
        }

        let running = self.running.lock();
        let servers = |host| running.get(&host).map_or(&[][..], Vec::as_slice);

        // The search for strays takes long, so all of it comes before the first signal.
        let mut recipients = Vec::new();
        for &(host, signal) in &signals {
            let groups = Vec::from_iter(servers(host).iter().map(|server| server.process.group()));
            recipients.push((signal, groups, self.find_strays(host, servers(host))));
        }

        for &(host, signal) in &signals {
            for server in servers(host) {
                server.process.signal(signal);
            }
        }
        for (signal, _, strays) in &mut recipients {
            strays.retain(|stray| kill(*stray, *signal).is_ok());
        }
        drop(running);

        for (signal, groups, strays) in recipients {
            match signal {
                Signal::SIGKILL => wait_while(|| strays.iter().any(|stray| strays::runs(*stray))),
                // One thread takes this signal, and the others run on until it gets a processor.
                Signal::SIGSTOP => wait_while(|| strays::has_active_thread(&groups, &strays)),
                _ => {}
            }
        }
        signals
    }

    fn states(&self) -> BTreeMap<Endpoint, State> {
        self.running
            .lock()
            .iter_mut()
            .map(|(host, servers)| (*host, State::of(&self.layout, *host, servers)))
            .collect()
    }

    #[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
    fn change_link(&self, from: Endpoint, to: Endpoint, change: LinkChange) -> Result<(), Error> {
        #[cfg(target_os = "linux")]
        if let Some(router) = &self.router {
            router.change(self.layout.ip(from), self.layout.ip(to), change);
            return Ok(());
        }
        Err(Error::FixedLink { from, to })
    }

    #[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
    fn connect(&self, from: Endpoint, to: SocketAddrV4) -> Connecting {
        #[cfg(target_os = "linux")]
        if let Some(router) = &self.router {
            let socket = router.at(self.layout.ip(from), TcpSocket::new_v4);
            return connect_natively(socket.flatten(), to);
        }
        connect_natively(TcpSocket::new_v4(), to)
    }

    fn relay_to(self: Arc<Self>, relay: Weak<dyn Relay>, clock: Arc<dyn RunClock>) {
        let Some(relay) = relay.upgrade() else { return };
        tokio::spawn(async move { self.serve_relay(&*relay, &*clock).await });
    }

    #[cfg(target_os = "linux")]
    fn listeners(&self, host: Endpoint) -> Option<BTreeSet<Listener>> {
        self.router.as_ref()?.at(self.layout.ip(host), Listener::in_namespace).ok()?
    }

    fn unread_input(&self, node: Endpoint) -> u64 {
        let running = self.running.lock();
        let processes = running.get(&node).into_iter().flatten();
        processes.filter_map(|process| process.node_pipes.as_ref()).map(NodePipes::unread).sum()
    }

    fn spawn(&self, host: Endpoint, launch: Launch) -> io::Result<Box<dyn Process>> {
        self.launch(host, launch)?.attach()
    }
}
