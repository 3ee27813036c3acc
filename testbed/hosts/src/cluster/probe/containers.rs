//! The start of hosts with images. As under Compose, each waits only for what it names.
//!
//! In virtual time a program starts at once, and would find a database closed that in reality opens
//! while it loads. So the containers of each round get some time to open their ports.

use std::time::Duration;

use testbed::cluster::Endpoint;
use testbed::spec::scenario::Part;
use tokio::time::{Instant, sleep};

use super::{Prober, RETRY_AFTER};
use crate::error::{Error, NotYet};
use crate::host::launch::Purpose;
use crate::host::listener::Listener;

/// Time after which a container that listens on no port counts as a worker, which never will. One
/// that is probably a server gets longer, and one that says so gets the time for a first start.
const WORKER_AFTER: Duration = Duration::from_secs(3);
const SERVER_LISTENS_WITHIN: Duration = Duration::from_secs(30);
const EXPOSED_LISTENS_WITHIN: Duration = Duration::from_secs(120);

impl Prober<'_> {
    /// Waits until the parts are ready on which a part depends, as far as they start without that.
    pub(super) async fn wait_for_dependencies(self, part: &Part<'_>) -> Result<(), Error> {
        let system = part.scope.variant;
        let is_node = part.hosts[0].service() == part.scope.service;

        for other in part.scope.parts().iter().filter(|other| other.starts_in_background()) {
            let is_awaited = match &part.section.depends_on {
                None if is_node => system.services.get(other.own_name).is_some(),
                _ => system.dependencies(part.own_name).contains(&other.own_name),
            };
            let is_only_earlier =
                part.section.after.iter().any(|name| name.get_ref() == other.own_name);
            if is_awaited && !is_only_earlier {
                for &host in other.hosts.iter().filter(|_| is_awaited_by_health(other)) {
                    self.wait(None, || self.is_healthy_in_time(host)).await?;
                }
                self.wait_for_container(other).await?;
            }
        }
        Ok(())
    }

    /// Waits for those of some parts that have an image.
    pub(crate) async fn wait_for_containers(self, parts: &[Part<'_>]) -> Result<(), Error> {
        for part in parts.iter().filter(|part| part.section.image.is_some()) {
            self.wait_for_container(part).await?;
        }
        Ok(())
    }

    /// Waits until a job has ended, or another part is healthy.
    pub(super) async fn wait_for_container(self, part: &Part<'_>) -> Result<(), Error> {
        if part.section.job {
            return self.retry(RETRY_AFTER, || async { self.are_done(&part.hosts) }).await;
        }

        self.wait_for_probe(part).await?;
        for &host in part.hosts.iter().filter(|_| part.section.ready.is_none()) {
            self.wait(None, || self.is_healthy(host)).await?;
        }

        // Tests would be the first to notice a published port that is still closed.
        if !part.section.container().ports.is_empty() {
            self.retry(RETRY_AFTER, || async { self.has_open_port(part) }).await?;
        }
        Ok(())
    }

    fn are_done(self, hosts: &[Endpoint]) -> Result<(), NotYet> {
        self.hosts.states(); // This notes the exits.
        match hosts.iter().find(|host| !self.layout.is_done(**host)) {
            Some(&host) => Err(NotYet::Job { host }),
            None => Ok(()),
        }
    }

    fn has_open_port(self, part: &Part<'_>) -> Result<(), NotYet> {
        let is_closed = |host: &&Endpoint| {
            let mut listeners = self.hosts.listeners(**host).into_iter().flatten();
            !listeners.any(Listener::is_reachable)
        };
        match part.hosts.iter().find(is_closed) {
            Some(&host) => Err(NotYet::Closed { host, part: part.own_name.to_owned() }),
            None => Ok(()),
        }
    }

    /// Runs the health check of a host once, if it has one.
    pub(crate) async fn is_healthy(self, host: Endpoint) -> Result<(), NotYet> {
        let container = self.layout.container(host).filter(|_| !self.layout.is_done(host));
        let Some(check) = container.as_ref().and_then(|own| own.health_check.as_ref()) else {
            return Ok(());
        };

        let purpose = |stdout| Purpose::Probe { stdout };
        let output = self.run_as(check.words.clone().into(), purpose, host, check.timeout).await;
        if output.is_ok() {
            return Ok(());
        }
        Err(NotYet::Unhealthy { host, how: output.how_with_stdout() })
    }

    /// The same, but a failure is final if Docker would have called the host unhealthy by then.
    async fn is_healthy_in_time(self, host: Endpoint) -> Result<(), NotYet> {
        let began = Instant::now();
        let health = self.is_healthy(host).await;

        let why = match (health, self.last_chance(host, began.elapsed())) {
            (_, None) => "it has no health check; add one".to_owned(),
            _ if self.layout.is_done(host) => "it has exited".to_owned(),
            (Err(reason), Some(last)) if began >= last => format!(
                "its check has failed for longer than `start_period` and `retries` allow; {reason}"
            ),
            (health, _) => return health,
        };
        let why = format!("{host} is unhealthy, so its dependents do not start: {why}");
        Err(NotYet::Broken { why })
    }

    /// When the last check that Docker allows begins, if each takes some time to fail. `None` if
    /// the host has no check.
    fn last_chance(self, host: Endpoint, takes: Duration) -> Option<Instant> {
        let since_start = self.layout.container(host)?.health_check.as_ref()?.last_chance(takes);
        let started = self.layout.started.lock().get(&host).copied();
        Some(started.unwrap_or_else(Instant::now) + since_start)
    }

    /// Gives the containers of parts that have just started the time to open their ports.
    pub(super) async fn let_open_ports(self, parts: &[Part<'_>]) {
        let began = Instant::now();
        for part in parts.iter().filter(|part| part.section.image.is_some() && !part.section.job) {
            let mut deadline = began + self.time_to_listen(part);
            if is_awaited_by_health(part)
                && let Some(last) = self.last_chance(part.hosts[0], Duration::ZERO)
            {
                deadline = deadline.min(last);
            }
            let is_starting = || {
                let states = self.hosts.states();
                let runs = |host: &Endpoint| {
                    states.get(host).is_some_and(|state| state.is_alive || state.restarts)
                };
                part.hosts.iter().any(runs) && self.has_open_port(part).is_err()
            };

            while Instant::now() < deadline && is_starting() {
                sleep(RETRY_AFTER).await;
            }
        }
    }

    fn time_to_listen(self, part: &Part<'_>) -> Duration {
        let system = part.scope.variant;
        let section = part.section.container();
        let is_needed =
            |other: &Part<'_>| system.dependencies(other.own_name).contains(&part.own_name);

        // A worker often has the image of a web server, and another command.
        let mut arguments = section.command.iter().flatten();
        let has_usual_command = section.entrypoint.is_none()
            && arguments.next().is_none_or(|first| first.text().starts_with('-'));
        let container = self.layout.container(part.hosts[0]);
        let exposes = container.is_some_and(|container| {
            container.image.config.exposed_ports().as_ref().is_some_and(|ports| !ports.is_empty())
        });

        if section.expose || (exposes && has_usual_command) {
            EXPOSED_LISTENS_WITHIN
        } else if !section.ports.is_empty() || part.scope.parts().iter().any(is_needed) {
            SERVER_LISTENS_WITHIN
        } else {
            WORKER_AFTER
        }
    }
}

/// Whether the dependents of a part wait for its health check as under Compose.
fn is_awaited_by_health(part: &Part<'_>) -> bool {
    part.section.container().healthcheck_required && part.section.ready.is_none()
}
