//! Hosts as containers of a compose file, in a network of their own. Faults are injected through
//! Docker, and cuts by packet filters (`docker/firewall.rs`).
//!
//! Clients and probes run on this machine, which is the gateway of that network. A node's events
//! have the times of the kernel's clock, which all containers of the machine share.

mod compose;
mod engine;
mod firewall;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::{Arc, Mutex};

pub use self::engine::Docker;
use self::engine::docker;
use self::firewall::Firewall;
pub(super) use self::firewall::cannot_cut;
use super::layout::Layout;
use super::lock;
use super::process::{Guard, Signal, last_lines};
use super::sandbox::unusable;
use crate::host::{Hosts, LinkChange, State};
use testbed::cluster::Endpoint;

/// The containers of a cluster.
pub(super) struct Containers {
    docker: Docker,
    project: String,
    firewall: Mutex<Firewall>,
    /// Hosts that were started and not killed.
    started: Mutex<BTreeSet<Endpoint>>,
    _guard: Guard,
    layout: Arc<Layout>,
}

impl Containers {
    /// Creates the containers, and starts those that are not hosts.
    pub(super) fn create(layout: Arc<Layout>) -> Result<Self, String> {
        let (engine, number) = (Docker::find()?, layout.sandbox().number());
        let (section, project) =
            (layout.system().docker.as_ref().expect("it was checked"), engine::project(number));
        let (ours, mut theirs) = (
            layout.sandbox().dir().join("compose.json"),
            layout.working_dir().join(&section.compose),
        );
        let dir = theirs.parent().unwrap_or(layout.working_dir()).to_owned();
        if let Some(text) = layout.scenario().system().shipped_file(&section.compose) {
            theirs = layout.sandbox().dir().join(&section.compose);
            fs::write(&theirs, text).map_err(unusable(&theirs))?;
        }
        let config = engine.compose(&dir, &theirs, &["config"])?;
        let config = serde_norway::from_str(&config)
            .map_err(|it| format!("cannot read {}: {it}", theirs.display()))?;
        let (file, others) = compose::file(config, (&layout, section), &project)?;
        fs::write(&ours, format!("{file:#}\n")).map_err(unusable(&ours))?;
        for host in layout.hosts() {
            layout.write_files(host)?;
            // The user of a container may be any. The sandbox keeps the users of this machine out.
            for dir in [layout.dir(host), layout.data(host)] {
                fs::set_permissions(&dir, fs::Permissions::from_mode(0o777))
                    .map_err(unusable(&dir))?;
            }
        }

        engine.clear(&project)?;
        let guard = Guard::new(&Docker::removal(&project))
            .map_err(|it| format!("cannot start sh: {it}"))?;
        let (firewall, started) = Default::default();
        let containers = Self { docker: engine, project, firewall, started, _guard: guard, layout };
        let created = engine.compose(&dir, &ours, &["-p", &containers.project, "up", "--no-start"]);
        created.map_err(|why| format!("{why}; build or pull the images of {}", section.compose))?;
        for name in others {
            docker(&["start", &format!("{}-{name}", containers.project)])?;
        }
        Ok(containers)
    }

    fn container(&self, host: Endpoint) -> String {
        format!("{}-{host}", self.project)
    }

    /// Sends a signal. It is not an error if the container has ended by itself.
    fn send(&self, host: Endpoint, signal: &str) -> Result<(), String> {
        let container = self.container(host);
        let sent = docker(&["kill", "--signal", signal, &container]);
        let is_up = || {
            docker(&["inspect", "--format", "{{.State.Running}}", &container])
                .is_ok_and(|it| it.trim() == "true")
        };
        sent.map(drop).or_else(|why| if is_up() { Err(why) } else { Ok(()) })
    }
}

impl Hosts for Containers {
    fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    fn start(&self, host: Endpoint) -> Result<(), String> {
        if lock(&self.started).contains(&host) {
            return Ok(());
        }
        docker(&["start", &self.container(host)])?;
        lock(&self.started).insert(host);
        let pid = docker(&["inspect", "--format", "{{.State.Pid}}", &self.container(host)])?;
        lock(&self.firewall).renew(self.layout.ip(host), pid.trim().to_owned())
    }

    fn kill(&self, host: Endpoint) -> Result<(), String> {
        lock(&self.firewall).forget(self.layout.ip(host));
        if lock(&self.started).remove(&host) { self.send(host, "KILL") } else { Ok(()) }
    }

    fn signal(&self, host: Endpoint, signal: Signal) -> Result<(), String> {
        match signal {
            Signal::SIGSTOP => self.docker.pause(&self.container(host)).map(drop),
            Signal::SIGCONT => docker(&["unpause", &self.container(host)]).map(drop),
            _ => self.send(host, signal.as_str()),
        }
    }

    fn states(&self) -> BTreeMap<Endpoint, State> {
        let started = lock(&self.started).clone();
        let filter = format!("label={}={}", engine::LABEL, self.project);
        let running = docker(&["ps", "--filter", &filter, "--format", "{{.Names}}"]);
        let state = |host| {
            let container = self.container(host);
            let is_alive =
                running.as_ref().map_or(true, |all| all.lines().any(|it| it == container));
            let log = || last_lines(&String::from_utf8_lossy(&self.docker.log(&container)));
            (
                host,
                State {
                    is_alive,
                    ended: (!is_alive).then(|| format!("its container exited{}", log())),
                },
            )
        };
        started.into_iter().map(state).collect()
    }

    fn change_link(&self, from: Endpoint, to: Endpoint, change: LinkChange) -> Result<(), String> {
        assert!(!matches!(change, LinkChange::Conditions(_)), "refused before the start");
        let is_cut = matches!(change, LinkChange::Cut);
        lock(&self.firewall).set(self.layout.ip(from), self.layout.ip(to), is_cut)
    }

    fn write_logs(&self) {
        for host in self.layout.hosts() {
            let _ = fs::write(self.layout.log(host, None), self.docker.log(&self.container(host)));
        }
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        // If this fails, the next cluster of the number removes them.
        let _ = self.docker.remove(self.layout.sandbox().number());
    }
}
