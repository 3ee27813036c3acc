//! Starts the hosts again that have exited by themselves, as `restart` says, and finds the
//! hosts that never work again.
//!
//! The delays are those of Docker: 100 ms, doubled after each brief run, up to a minute.

use std::collections::BTreeMap;
use std::time::Duration;

use checker::NodeEventKind;
use testbed::cluster::patience::{Wait, backoff};
use testbed::cluster::record::RunRecorder;
use testbed::cluster::{Cluster as _, Endpoint};
use testbed::run::result::{Failure, Kind};
use testbed::spec::system::Restart;
use tokio::time::{Instant, sleep, sleep_until};

use super::{POLL_INTERVAL, ServerCluster};
use crate::host::State;

const DELAY_MIN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(60);

/// Time after which a host counts as running well.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// Shortest pause between two health checks. Each is a new process.
const CHECK_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// What the supervisor knows of a host that has exited.
pub(super) struct Supervised {
    /// How it has last ended, with the end of its log.
    last_exit: String,
    delay: Duration,
    phase: Phase,
}

#[derive(Clone, Copy)]
enum Phase {
    WaitsUntil(Instant),
    RunsSince(Instant),
}

impl ServerCluster {
    /// Does some work, and supervises the hosts meanwhile.
    pub(super) async fn supervised<T>(&self, work: impl Future<Output = T>) -> T {
        if !self.has_supervisor() {
            return work.await;
        }
        tokio::select! {
            biased;
            never = self.supervise() => match never {},
            done = work => done,
        }
    }

    fn has_supervisor(&self) -> bool {
        let scenario = self.layout.scenario();
        let scopes = scenario.topology().scopes();
        let has_known_failures = !scenario.known_failures.is_empty()
            || scopes.iter().any(|scope| !scope.variant.known_failures.is_empty());

        self.layout.hosts().any(|host| {
            self.layout.restart(host) != Restart::No
                || (has_known_failures && host.service().is_some())
        })
    }

    /// Whether a host has exited, and is to be started again.
    pub(super) fn will_restart(&self, host: Endpoint, state: &State) -> bool {
        let is_known = |how: &String| self.is_known_exit_of_service(host, how);
        state.restarts || state.ended.as_ref().is_some_and(is_known)
    }

    async fn supervise(&self) -> ! {
        let mut calm_from = Instant::now() + self.layout.scenario().workload.duration;
        loop {
            // A fault may begin or end while the states are read, so both moments count.
            let faulty_before = self.state().faulty.clone();
            for (host, state) in self.call(|hosts| hosts.states()).await {
                let is_own_exit = !faulty_before.contains(&host) && !self.is_excused(host);
                if is_own_exit && self.will_restart(host, &state) {
                    self.note_exit(host, &state);
                    self.restart_when_due(host, state).await;
                    calm_from = calm_from.max(Instant::now() + STABLE_AFTER);
                }
            }

            // These looks would be most of the cost of a long wait for an idle system.
            sleep(backoff(POLL_INTERVAL, calm_from.elapsed() / 4)).await;
        }
    }

    /// Whether a fault has ended a host, or has given it a reason to exit. The end of that fault
    /// then starts it.
    fn is_excused(&self, host: Endpoint) -> bool {
        self.state().faulty.contains(&host) || self.has_disk_errors(host)
    }

    async fn restart_when_due(&self, host: Endpoint, state: State) {
        if Instant::now() < self.due_time(host, state.ended.unwrap_or_default()) {
            return;
        }

        self.layout.note_restart(host);
        if let Some(known) = self.state().supervised.get_mut(&host) {
            known.phase = Phase::RunsSince(Instant::now());
        }

        let began = self.now();
        let done = self.call(move |hosts| hosts.kill(host).and_then(|()| hosts.start(host))).await;
        self.state().exits.note_start(host, began);
        self.fault_log.note(format!("restart: {host}"), began, self.now(), done.as_ref().err());
        self.note_event(NodeEventKind::other("supervised", [("host", host.to_string().into())]));
    }

    /// The time at which a host that has exited is to start again.
    fn due_time(&self, host: Endpoint, how: String) -> Instant {
        let now = Instant::now();
        let mut state = self.state();
        let known = state.supervised.entry(host).or_insert(Supervised {
            last_exit: String::new(),
            delay: DELAY_MIN,
            phase: Phase::WaitsUntil(now + DELAY_MIN),
        });
        known.last_exit = how;

        match known.phase {
            Phase::WaitsUntil(due) => return due,
            Phase::RunsSince(start) if now - start >= STABLE_AFTER => known.delay = DELAY_MIN,
            Phase::RunsSince(_) => known.delay = DELAY_MAX.min(2 * known.delay),
        }
        known.phase = Phase::WaitsUntil(now + known.delay);
        now + known.delay
    }

    /// Notes that the end of a fault has started a host, as an operator would.
    pub(super) fn reset_supervision(&self, host: Endpoint) {
        self.layout.note_new_start(host);
        let now = self.now();
        self.state().exits.note_start(host, now);
        if let Some(known) = self.state().supervised.get_mut(&host) {
            known.delay = DELAY_MIN;
            known.phase = Phase::RunsSince(Instant::now());
        }
    }

    /// Waits until no host keeps failing. A restart must not hide one that never comes back.
    pub(super) async fn wait_until_stable(&self, wait: &Wait<'_>) -> Result<(), Failure> {
        let is_unknown =
            |(host, how): &(Endpoint, String)| !self.is_known_exit_of_service(*host, how);
        let watched_until = Instant::now() + STABLE_AFTER;
        while let Some((node, why)) = self.unstable().await.into_iter().find(is_unknown) {
            if wait.is_over() {
                let why = why + "\nit fails after each restart";
                return Err(Failure::stopped(node, why));
            }

            // To watch one restart takes this long anyway, so it does not make the system late.
            if Instant::now() < watched_until {
                sleep(POLL_INTERVAL).await;
            } else {
                wait.pause(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Waits until each host that a fault has restarted has run for long enough to count as well.
    /// Otherwise a worker that gives up some seconds after its start would outlast the run. The
    /// nodes that have answered the final reads need no such proof.
    pub(super) async fn watch_restarted(&self, record: &RunRecorder) -> Result<(), Failure> {
        let scenario = self.layout.scenario();
        let mut restarted = self.state().restarted.clone();
        if scenario.command().is_none() {
            let serving = scenario.topology().scope().serving();
            restarted.retain(|host, _| !serving.contains(host));
        }

        let Some(last_start) = restarted.into_values().max() else { return Ok(()) };
        sleep_until(last_start + STABLE_AFTER).await;
        self.wait_until_stable(&record.patience.wait()).await
    }

    /// Waits until the health checks of all containers pass.
    pub(super) async fn wait_until_healthy(&self, wait: &Wait<'_>) -> Result<(), Failure> {
        let running = self.call(|hosts| hosts.states()).await.into_keys();
        for host in running.filter(|host| self.layout.has_image(*host) && !self.is_excused(*host)) {
            while let Err(why) = self.prober().is_healthy(host).await {
                if wait.is_over() {
                    let what = format!("until recovery_timeout after the last fault, {why}");
                    return Err(Failure::new(Kind::Unfinished, what));
                }
                wait.pause(CHECK_AGAIN_AFTER).await;
            }
        }
        Ok(())
    }

    /// The hosts that have recently failed, each with how it has.
    pub(super) async fn unstable(&self) -> BTreeMap<Endpoint, String> {
        let mut unstable = BTreeMap::new();
        if !self.has_supervisor() {
            return unstable;
        }

        for (host, state) in self.call(|hosts| hosts.states()).await {
            if self.is_excused(host) || !self.layout.has_failed_last(host) {
                continue;
            }

            let recent = self.state().supervised.get(&host).and_then(|known| match known.phase {
                Phase::RunsSince(start) if start.elapsed() >= STABLE_AFTER => None,
                _ => Some(known.last_exit.clone()),
            });
            let will_restart = self.will_restart(host, &state);
            let present = state.ended.filter(|_| will_restart);
            unstable.extend(present.or(recent).map(|how| (host, how)));
        }
        unstable
    }
}
