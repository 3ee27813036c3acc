//! The system calls of hosts in virtual time: their record, the points that faults wait for, and
//! threads that are held back. It is the same for servers and for nodes on pipes.
//!
//! The nemesis acts at whole milliseconds, and a call comes between two. So when a host reaches a
//! point, all hosts are halted until the nemesis has had its turn.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::StdRng;
use testbed::cluster::calls::{Calls, SeenCall};
use testbed::cluster::{Connection, Endpoint, Reached, ResolvedPoint, Upstream, Writes};
use testbed::spec::scenario::{Call, Holds, Side};
use tokio::sync::oneshot;
use tokio::time::sleep;
use world::network::journal::Path;
use world::network::{self, Exchange};

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod hook;

/// Time for which the hosts stay halted after the nemesis has heard of a point.
const INJECTION_TIME: Duration = Duration::from_millis(1);

/// Follows the calls of all hosts of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Points {
    /// Number of points that have been reached, and whose faults are not injected yet.
    halts: AtomicUsize,
    machines: BTreeMap<Ipv4Addr, Endpoint>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    seed: u64,
    /// The time at which the workload began.
    origin: Duration,
    /// The hosts that have started and wait for the workload. Their calls do not count.
    waiting: BTreeSet<Endpoint>,
    calls: Calls,
    watches: Vec<Watch>,
    slow_threads: BTreeMap<Endpoint, SlowThreads>,
}

/// A point that a fault waits for.
#[derive(Debug)]
struct Watch {
    point: ResolvedPoint,
    /// Number of the calls that have counted so far.
    count: u32,
    /// Gets the host that reaches it.
    caller: oneshot::Sender<Reached>,
    /// Ends the halt.
    release: oneshot::Sender<()>,
}

/// The fault `slow_threads` of one host.
#[derive(Debug)]
struct SlowThreads {
    /// `None` between two faults.
    holds: Option<Holds>,
    rng: StdRng,
}

impl Points {
    pub(crate) fn new(seed: u64, machines: BTreeMap<Ipv4Addr, Endpoint>) -> Arc<Self> {
        let state = Mutex::new(State { seed, ..State::default() });
        Arc::new(Self { machines, state, ..Self::default() })
    }

    /// Names the machines at the ends of a connection.
    pub(crate) fn connection(&self, path: Path) -> Option<Connection> {
        Some(Connection {
            host: *self.machines.get(&path.from)?,
            peer: *self.machines.get(&path.to)?,
            local: path.source,
            remote: path.destination,
        })
    }

    /// An upstream with the names of its machines, if both belong to the run.
    pub(crate) fn upstream(&self, used: network::Upstream) -> Option<Upstream> {
        Some(Upstream {
            client: *self.machines.get(&used.client)?,
            server: *self.machines.get(&used.server)?,
            port: used.port,
        })
    }

    /// Mixes random bits into all further draws.
    pub(crate) fn reseed(&self, salt: u64) {
        let state = &mut *self.state.lock();
        state.seed ^= salt;
        for (host, slow) in &mut state.slow_threads {
            slow.rng = host.stream(state.seed, "holds", 0);
        }
    }

    /// Notes that a host has started. Its calls count again when the workload begins.
    pub(crate) fn end_start_up(&self, host: Endpoint) {
        self.state.lock().waiting.insert(host);
    }

    /// Notes that the workload begins.
    pub(crate) fn begin(&self, now: Duration) {
        let mut state = self.state.lock();
        state.origin = now;
        state.waiting.clear();
        state.calls.begin_workload();
    }

    /// Implements [`Cluster::reach`](testbed::cluster::Cluster::reach). `wake` must bring the hosts
    /// to the present time, and then plan a turn for each.
    pub(crate) fn reach(
        self: &Arc<Self>,
        point: ResolvedPoint,
        wake: impl FnOnce() + Send + 'static,
    ) -> oneshot::Receiver<Reached> {
        let (caller, reached) = oneshot::channel();
        let (release, halted) = oneshot::channel();
        let watch = Watch { point, count: 0, caller, release };
        self.state.lock().watches.push(watch);

        // This is a task of its own, since the fault may give up at the very moment of its point.
        let points = self.clone();
        tokio::spawn(async move {
            if halted.await.is_ok() {
                sleep(INJECTION_TIME).await;
                wake();
                points.halts.fetch_sub(1, Ordering::Relaxed);
            }
        });
        reached
    }

    /// Whether the hosts are halted at a point, so that its fault can be injected.
    pub(crate) fn is_at_point(&self) -> bool {
        self.halts.load(Ordering::Relaxed) > 0
    }

    /// Begins or ends the fault `slow_threads`.
    pub(crate) fn set_holds(&self, host: Endpoint, holds: Option<Holds>) {
        let state = &mut *self.state.lock();
        let new = || SlowThreads { holds: None, rng: host.stream(state.seed, "holds", 0) };
        state.slow_threads.entry(host).or_insert_with(new).holds = holds;
    }

    pub(crate) fn has_slow_threads(&self, host: Endpoint) -> bool {
        self.state.lock().slow_threads.get(&host).is_some_and(|slow| slow.holds.is_some())
    }

    /// Implements [`Cluster::writes`](testbed::cluster::Cluster::writes).
    pub(crate) fn writes(&self, period: &Range<Duration>) -> Writes {
        self.state.lock().calls.writes(period)
    }

    /// Takes the record of all calls.
    pub(crate) fn take_calls(&self) -> Calls {
        std::mem::take(&mut self.state.lock().calls)
    }

    /// Counts one side of a call, and halts the hosts if a fault has waited for it.
    fn pass(
        &self,
        host: Endpoint,
        side: Side,
        seen: SeenCall<'_>,
        exchange: Option<&Exchange>,
        now: Duration,
    ) {
        let state = &mut *self.state.lock();
        if state.waiting.contains(&host) {
            return;
        }
        if side == Side::After {
            state.calls.push(now.saturating_sub(state.origin), host, seen);
        }

        // A fault that has given up must not halt the hosts.
        state.watches.retain(|watch| !watch.caller.is_closed());

        let connection = exchange.and_then(|exchange| self.connection(exchange.path));
        let request = exchange.map(|exchange| &exchange.request).filter(|bytes| !bytes.is_empty());
        let reached = state.watches.extract_if(.., |Watch { point, count, .. }| {
            let ResolvedPoint { point, callers, receivers } = point;
            let counts = point.side == side
                && (point.call == seen.call || (point.call == Call::Resize && seen.is_resize))
                && callers.contains(&host)
                && receivers.as_ref().is_none_or(|receivers| {
                    connection.is_some_and(|connection| receivers.contains(&connection.peer))
                })
                && point.reply_to.as_ref().is_none_or(|pattern| {
                    request.is_some_and(|bytes| pattern.matches(&String::from_utf8_lossy(bytes)))
                })
                && point.matching.as_ref().is_none_or(|pattern| pattern.matches(seen.subject));
            *count += u32::from(counts);
            *count == point.nth
        });

        for watch in reached {
            let connection = connection.filter(|_| watch.point.receivers.is_some());
            let reached = Reached { caller: host, connection };
            if watch.caller.send(reached).is_ok() && watch.release.send(()).is_ok() {
                self.halts.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Draws whether a thread of a host is held back now, and for how long.
    fn draw_hold(&self, host: Endpoint) -> Option<Duration> {
        let mut state = self.state.lock();
        let SlowThreads { holds, rng } = state.slow_threads.get_mut(&host)?;
        let Holds { one_in, delay } = (*holds)?;
        rng.random_ratio(1, one_in).then(|| delay.mul_f64(rng.random()))
    }
}
