//! Records the processes that end by themselves while the run goes on, and what only the cluster
//! knows about their reasons. Whether they count is decided after the run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use testbed::cluster::{Cluster as _, Endpoint};
use testbed::run::result::{Excuse, Exit, Failure, RunResult, Sequel, Span, Status, Symptom};
use testbed::units::nanoseconds;

use super::{ServerCluster, diagnosis};
use crate::host::{Hardware, Hosts, State};

/// Time that a process may take to exit once it has found its cause.
const LAG: Duration = Duration::from_secs(1);

/// What is known so far. Its times count from the start of the cluster.
#[derive(Default)]
pub(super) struct ExitLog {
    exits: Vec<Exit>,
    /// The start of the workload.
    origin: Option<Duration>,
    /// The last start of each host that has had several.
    started: BTreeMap<Endpoint, Duration>,
    /// The hosts whose exit since their last start is recorded.
    recorded: BTreeSet<Endpoint>,
    /// In real time: how many crashes of its workers since then are recorded, for each host.
    crashes_of_workers: BTreeMap<Endpoint, usize>,
    disk_errors: Vec<DiskErrors>,
    /// The hosts that have not listened on any port. `None` before the first look.
    deaf: Option<BTreeSet<Endpoint>>,
    /// The time at which one of them has last begun to listen.
    started_up: Option<Duration>,
}

/// A time in which the disk of a host has errors, or damaged data.
struct DiskErrors {
    host: Endpoint,
    from: Duration,
    to: Option<Duration>,
}

impl ExitLog {
    pub(super) fn note_start(&mut self, host: Endpoint, now: Duration) {
        self.started.insert(host, now);
        self.recorded.remove(&host);
        self.crashes_of_workers.remove(&host);
    }

    /// Whether the exit of a host since its last start is recorded.
    pub(super) fn has(&self, host: Endpoint) -> bool {
        self.recorded.contains(&host)
    }

    /// Notes that a host has not run well since its last exit.
    pub(super) fn note_stays_down(&mut self, host: Endpoint) {
        if let Some(last) = self.exits.iter_mut().rfind(|exit| exit.host == host) {
            last.stays_down = true;
        }
    }

    pub(super) fn begin_disk_errors(&mut self, host: Endpoint, from: Duration) {
        self.disk_errors.push(DiskErrors { host, from, to: None });
    }

    pub(super) fn end_disk_errors(&mut self, host: Endpoint, now: Duration) {
        for errors in self.disk_errors.iter_mut().filter(|errors| errors.host == host) {
            errors.to.get_or_insert(now + LAG);
        }
    }
}

impl ServerCluster {
    /// Notes that the workload has begun this long ago.
    pub(crate) fn note_workload(&self, elapsed: Duration) {
        let origin = self.now().saturating_sub(elapsed);
        self.state().exits.origin = Some(origin);
    }

    /// Records the exit of a host, unless that is done already or the host runs.
    pub(super) fn note_exit(&self, host: Endpoint, state: &State) {
        let Some(how) = state.ended.as_ref().filter(|_| !self.state().exits.has(host)) else {
            return;
        };
        let detail = how.clone() + &diagnosis::of_exited(&*self.hosts, host);
        let status = match (&state.crashed, self.layout.has_failed_last(host)) {
            (Some(_), _) => Status::Crash,
            (None, true) => Status::Error,
            (None, false) => Status::Success,
        };
        let sequel = if state.restarts { Sequel::Restarted } else { Sequel::Nothing };
        let time = nanoseconds(self.now());

        let log = &mut self.state().exits;
        let started = nanoseconds(log.started.get(&host).copied().unwrap_or_default());
        log.recorded.insert(host);
        log.exits.push(Exit { host, started, time, status, sequel, stays_down: false, detail });
    }

    /// Records the new crashes of the workers of a host in real time.
    pub(super) fn note_crashes_of_workers(&self, host: Endpoint, state: &State) {
        if state.crashes_of_workers.is_empty() {
            return;
        }

        let time = nanoseconds(self.now());
        let log = &mut self.state().exits;
        let known = log.crashes_of_workers.insert(host, state.crashes_of_workers.len());
        for how in state.crashes_of_workers.iter().skip(known.unwrap_or(0)) {
            log.exits.push(Exit::of_worker(host, time..=time, Status::Crash, how));
        }
    }

    /// Looks at some hosts before a fault takes them down, which would hide a recent exit.
    pub(super) async fn note_last_exits(&self, hosts: impl IntoIterator<Item = Endpoint>) {
        let mut hosts = BTreeSet::from_iter(hosts);
        hosts.retain(|host| !self.state().faulty.contains(host));
        if hosts.is_empty() || !self.state().has_started {
            return;
        }

        for (host, state) in self.call(|hosts| hosts.states()).await {
            if hosts.contains(&host) {
                self.note_exit(host, &state);
            }
        }
    }

    /// Whether a service has ended in a way that is listed as known. The run then starts it again
    /// and goes on, so that the rest of the system is still judged.
    pub(super) fn is_known_exit_of_service(&self, host: Endpoint, how: &str) -> bool {
        let scenario = self.layout.scenario();
        host.service().is_some()
            && self.state().has_started
            && Symptom::Failed(Failure::stopped(host, how)).is_known(scenario)
    }

    /// Looks for hosts that begin to listen only after the start of the workload. Nothing has
    /// waited for them, and until then others may exit for want of them.
    pub(super) async fn watch_start_up(&self) {
        let all = || self.layout.hosts().collect();
        let before = self.state().exits.deaf.clone();
        if self.layout.has_had_fault() || before.as_ref().is_some_and(BTreeSet::is_empty) {
            return;
        }

        let mut deaf: BTreeSet<Endpoint> = before.clone().unwrap_or_else(all);
        let look = move |hosts: &dyn Hosts| {
            deaf.retain(|host| hosts.listeners(*host).is_some_and(|ports| ports.is_empty()));
            deaf
        };
        let deaf = self.call(look).await;

        let now = self.now();
        let log = &mut self.state().exits;
        if before.is_some_and(|before| before != deaf) {
            log.started_up = Some(now + LAG);
        }
        log.deaf = Some(deaf);
    }

    /// Adds the exits to the result of the run, with the excuses that follow from the disks.
    pub(super) fn complete_exits(&self, result: &mut RunResult) {
        let of_workers = self.hosts.hardware().map(Hardware::take_worker_exits);
        let now = self.now();
        let mut log = std::mem::take(&mut self.state().exits);
        let origin = nanoseconds(log.origin.unwrap_or(now));
        let aligned = |time: Duration| nanoseconds(time).saturating_sub(origin);

        for mut exit in log.exits.drain(..).chain(of_workers.into_iter().flatten()) {
            exit.started = exit.started.saturating_sub(origin);
            exit.time = exit.time.saturating_sub(origin);
            result.exits.push(exit);
        }
        result.exits.sort_by_key(|exit| exit.time);
        result.started_up = log.started_up.map_or(0, aligned);

        for DiskErrors { host, from, to } in log.disk_errors {
            let span = Span { from: aligned(from), to: to.map(aligned) };
            result.excuses.extend(Excuse::of_any_end(host, span, "a fault has broken its disk"));
        }
    }
}
