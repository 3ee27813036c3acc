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
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::Arc;

use parking_lot::Mutex;
use testbed::cluster::Endpoint;

pub use self::engine::Docker;
use self::engine::docker;
pub(super) use self::firewall::can_cut;
use self::firewall::{Firewall, Link};
use crate::error::{DockerError, Error, cannot_start, unusable};
use crate::host::excerpt::last_lines;
use crate::host::layout::Layout;
use crate::host::process::{Guard, Signal, ending, is_crash};
use crate::host::{Hosts, LinkChange, State};

/// The containers of a cluster.
pub(super) struct Containers {
    docker: Docker,
    project: String,
    firewall: Mutex<Firewall>,
    /// Hosts that were started and not killed.
    started: Mutex<BTreeSet<Endpoint>>,
    /// Removes the containers if this program is killed.
    _guard: Guard,
    layout: Arc<Layout>,
}

impl Containers {
    /// Creates the containers, and starts those that are not hosts.
    pub(super) fn create(layout: Arc<Layout>) -> Result<Self, Error> {
        let engine = Docker::find()?;
        let section = layout.system().docker.as_ref().expect("it was checked");
        let project = engine::project(layout.sandbox().number());

        // Paths in the compose file stay relative to the directory of the original.
        let stated = layout.working_dir().join(&section.compose);
        let dir = stated.parent().unwrap_or(layout.working_dir()).to_owned();
        let original = unpack_shipped(&layout, &section.compose)?.unwrap_or(stated);
        let converted =
            compose::convert(engine.read_config(&dir, &original)?, &layout, section, &project)?;

        let file = layout.sandbox().dir().join("compose.json");
        fs::write(&file, format!("{:#}\n", converted.file)).map_err(unusable(&file))?;
        prepare_dirs(&layout)?;

        // `containers` comes before their creation, so that its drop cleans up after an error.
        engine.clear(&project)?;
        let guard = Guard::new(&Docker::removal(&project)).map_err(cannot_start("sh"))?;
        let containers = Self {
            docker: engine,
            project,
            firewall: Mutex::default(),
            started: Mutex::default(),
            _guard: guard,
            layout: layout.clone(),
        };

        if let Err(error) =
            engine.compose(&dir, &file, &["-p", &containers.project, "up", "--no-start"])
        {
            let file = section.compose.clone();
            return Err(DockerError::Create { file, error: Box::new(error) }.into());
        }
        for name in converted.other_services {
            docker(&["start", &format!("{}-{name}", containers.project)])?;
        }
        Ok(containers)
    }

    /// The name of a host's container.
    fn container(&self, host: Endpoint) -> String {
        format!("{}-{host}", self.project)
    }

    /// Sends a signal. It is not an error if the container has ended by itself.
    fn send(&self, host: Endpoint, signal: &str) -> Result<(), DockerError> {
        let container = self.container(host);
        match docker(&["kill", "--signal", signal, &container]) {
            Err(error) if is_running(&container) => Err(error),
            _ => Ok(()),
        }
    }
}

/// How the first process of a container that no longer runs has ended.
fn exit_status(container: &str) -> Option<ExitStatus> {
    let code = docker(&["inspect", "--format", "{{.State.ExitCode}}", container]).ok()?;

    // In a status of `wait`, the code is the second byte.
    Some(ExitStatus::from_raw(code.trim().parse::<i32>().ok()? << 8))
}

fn is_running(container: &str) -> bool {
    docker(&["inspect", "--format", "{{.State.Running}}", container])
        .is_ok_and(|running| running.trim() == "true")
}

/// Writes a file of a shipped system into the sandbox, and returns its path. `None` if no such file
/// is shipped.
fn unpack_shipped(layout: &Layout, name: &str) -> Result<Option<PathBuf>, Error> {
    let Some(text) = layout.scenario().system().shipped_file(name) else { return Ok(None) };
    let path = layout.sandbox().dir().join(name);
    fs::write(&path, text).map_err(unusable(&path))?;
    Ok(Some(path))
}

/// Writes the files of all hosts, and opens their directories to the containers.
fn prepare_dirs(layout: &Layout) -> Result<(), Error> {
    for host in layout.hosts() {
        layout.write_files(host)?;

        // The user of a container may be any. The sandbox keeps the users of this machine out.
        for dir in [layout.dir(host), layout.data(host)] {
            fs::set_permissions(&dir, fs::Permissions::from_mode(0o777)).map_err(unusable(&dir))?;
        }
    }
    Ok(())
}

impl Hosts for Containers {
    fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    fn start(&self, host: Endpoint) -> Result<(), Error> {
        if self.started.lock().contains(&host) {
            return Ok(());
        }

        docker(&["start", &self.container(host)])?;
        self.started.lock().insert(host);

        // The container has a new network namespace, without the rules of the active cuts.
        let pid = docker(&["inspect", "--format", "{{.State.Pid}}", &self.container(host)])?;
        Ok(self.firewall.lock().renew(self.layout.ip(host), pid.trim().to_owned())?)
    }

    fn kill(&self, host: Endpoint) -> Result<(), Error> {
        self.firewall.lock().forget(self.layout.ip(host));
        if self.started.lock().remove(&host) {
            self.send(host, "KILL")?;
        }
        Ok(())
    }

    fn signal(&self, host: Endpoint, signal: Signal) -> Result<(), Error> {
        match signal {
            Signal::SIGSTOP => self.docker.pause(&self.container(host))?,
            Signal::SIGCONT => self.docker.resume(&self.container(host))?,
            _ => self.send(host, signal.as_str())?,
        }
        Ok(())
    }

    fn states(&self) -> BTreeMap<Endpoint, State> {
        let started = self.started.lock().clone();
        let filter = format!("label={}={}", engine::LABEL, self.project);
        let running = docker(&["ps", "--filter", &filter, "--format", "{{.Names}}"]);

        let mut states = BTreeMap::new();
        for host in started {
            // If `docker ps` fails, no container is known to have exited.
            let container = self.container(host);
            let has_exited =
                running.as_ref().is_ok_and(|names| names.lines().all(|name| name != container));
            let ended = has_exited.then(|| {
                let log = self.docker.log(&container);
                format!("its container exited{}", last_lines(&String::from_utf8_lossy(&log)))
            });
            let crashed = ended.as_ref().and_then(|ended| {
                let status = exit_status(&container).filter(|status| is_crash(*status))?;
                Some(format!("{}: {ended}", ending(status)))
            });
            states
                .insert(host, State { is_alive: !has_exited, ended, crashed, ..State::default() });
        }
        states
    }

    fn change_link(&self, from: Endpoint, to: Endpoint, change: LinkChange) -> Result<(), Error> {
        let link = Link { from: self.layout.ip(from), to: self.layout.ip(to) };
        match change {
            LinkChange::Cut => self.firewall.lock().cut(link)?,
            LinkChange::Heal => self.firewall.lock().heal(link)?,
            LinkChange::Conditions(_) => return Err(Error::FixedLink { from, to }),
        }
        Ok(())
    }

    fn write_logs(&self) {
        for host in self.layout.hosts() {
            let text = self.docker.log(&self.container(host));
            if let Ok(mut log) = self.layout.sandbox().append(&self.layout.log(host, None)) {
                let _ = log.set_len(0).and_then(|()| log.write_all(text.as_ref()));
            }
        }
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        // If this fails, the next cluster of the number removes them.
        let _ = self.docker.remove(self.layout.sandbox().number());
    }
}
