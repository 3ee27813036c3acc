//! Hosts as processes of this machine: each in a network namespace of its own, or all on loopback.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use nix::sys::signal::kill;
use nix::unistd::Pid;

use super::layout::Layout;

use super::process::{Process, Signal, open_log, wait_for_killed};
#[cfg(target_os = "linux")]
use super::{disk, router::Router};
use super::{lock, strays};
use crate::host::{Hosts, LinkChange, State};
use testbed::cluster::Endpoint;
use testbed::spec::system::Template;

/// The processes of a cluster. The fields are dropped in this order.
pub(crate) struct Processes {
    running: Mutex<BTreeMap<Endpoint, Vec<Process>>>,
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

    /// The commands of a host, each with its name if there are several.
    fn commands(&self, host: Endpoint) -> Vec<(Option<String>, &'static Template)> {
        let system = self.layout.system();
        if let Endpoint::Service(name) = host {
            return system
                .services
                .get(name)
                .iter()
                .flat_map(|it| &it.run)
                .map(|it| (None, it))
                .collect();
        }
        let named = (1..).zip(&system.process).map(|(number, process): (u32, _)| {
            let name = process.name.clone().unwrap_or_else(|| number.to_string());
            ((system.process.len() > 1).then_some(name), &process.run)
        });
        named.collect()
    }

    /// Id of the first process of a host.
    pub(crate) fn id(&self, host: Endpoint) -> Option<u32> {
        Some(lock(&self.running).get(&host)?.first()?.id())
    }

    /// Sends a signal to all processes of a host. Returns those outside of its groups.
    fn signal_all(&self, host: Endpoint, processes: &[Process], signal: Signal) -> Vec<Pid> {
        let groups: Vec<_> = processes.iter().map(|it| it.id().cast_signed()).collect();
        let strays = strays::find(&self.layout.dir(host), &groups);
        processes.iter().for_each(|it| it.signal(signal));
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
        let start = |(name, run): (Option<String>, _)| {
            let log = open_log(&self.layout.log(host, name.as_deref()))?;
            let mut command = self.layout.server_command(run, host)?;
            command.env(strays::MARK, self.layout.dir(host));
            self.spawn(host, command.stdin(Stdio::null()).stdout(log.try_clone()?), log)
        };
        let started = self.commands(host).into_iter().map(start).collect::<io::Result<_>>();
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
        let processes = |host| running.get(&host).into_iter().flatten();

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
        let state = |host, processes: &mut Vec<Process>| {
            let mut named = self.commands(host).into_iter().zip(processes.iter_mut());
            let ended = named.find_map(|((name, _), process)| {
                let name = name.map_or(String::new(), |name| format!("{name}: "));
                let hint = if process.ended()?.success() {
                    "it must stay in the foreground; "
                } else {
                    ""
                };
                Some(format!("{name}{hint}{}", process.exit_summary()?))
            });
            State { ended, is_alive: processes.iter_mut().any(Process::is_alive) }
        };
        lock(&self.running).iter_mut().map(|(host, it)| (*host, state(*host, it))).collect()
    }

    fn change_link(&self, from: Endpoint, to: Endpoint, change: LinkChange) -> Result<(), String> {
        #[cfg(target_os = "linux")]
        if let Some(router) = &self.router {
            router.change(self.layout.ip(from), self.layout.ip(to), change);
            return Ok(());
        }
        unreachable!("refused before the start: {change:?} from {from} to {to}")
    }

    fn spawn(&self, host: Endpoint, command: &mut Command, log: File) -> io::Result<Process> {
        #[cfg(target_os = "linux")]
        if let Some(router) = &self.router {
            return router.at(self.layout.ip(host), || Process::with_log(command, log))?;
        }
        let _ = host;
        Process::with_log(command, log)
    }
}
