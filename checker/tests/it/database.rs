//! Large histories of `rw-register` from a simulated database with several versions of each key.
//! The benchmark uses them, too.
//!
//! Twenty sessions run transactions of 4 to 12 steps. Most writes are blind, so the reads leave
//! most of the order of writes open. A few transactions fail or are indeterminate.

use std::collections::BTreeMap;

use rand::{RngExt as _, SeedableRng, rngs::StdRng};
use splitbrain_checker::{Event, EventKind, Value};

const SESSIONS: usize = 20;

/// The greatest number of commits that a stale snapshot misses.
const LAG_MAX: usize = 60;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) seed: u64,
    /// The number of transactions that commit, at least.
    pub(crate) transactions: usize,
    pub(crate) store: Store,
    pub(crate) keys: Keys,
    pub(crate) order: Order,
    /// A violation in the middle of the history.
    pub(crate) planted: Option<Planted>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Store {
    Serializable,
    SnapshotIsolation,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Keys {
    /// 1,000 keys that are equally frequent.
    Uniform,
    /// 10,000 keys, of which the first occurs in every tenth step.
    Zipf,
}

/// What the order of the lines says about the order of the transactions.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Order {
    /// The store respects real time.
    RealTime,
    /// The history has only completions, one session after the other.
    Grouped,
    /// Snapshots are stale, but include all that their session has done and seen.
    StaleAcrossSessions,
    /// Snapshots may also miss commits of their own session.
    Stale,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Planted {
    /// Snapshot isolation allows it.
    WriteSkew,
    /// Causal consistency allows it.
    LongFork,
    /// A transaction sees one write of another, and a value that the other has blindly replaced.
    Causality,
}

impl Workload {
    pub(crate) fn events(self) -> Vec<Event> {
        let mut database = Database::new(self);
        let mut sessions: Vec<Session> = (0..SESSIONS as u64).map(Session::new).collect();

        while database.commits < self.transactions || sessions.iter().any(Session::is_busy) {
            let session = &mut sessions[database.rng.random_range(0..SESSIONS)];
            database.advance(session);
        }

        let mut events = database.events;
        if let Some(planted) = self.planted {
            let middle = events.len() / 2;
            events.splice(middle..middle, planted.events());
        }

        if self.order == Order::Grouped {
            events.retain(|event| event.kind != EventKind::Invoke);
            events.sort_by_key(|event| event.process);
        } else {
            for (line, event) in events.iter_mut().enumerate() {
                event.time = 1_000 * line as u64;
            }
        }
        events
    }
}

#[derive(Clone, Copy)]
enum Step {
    Read { key: i64, result: Option<i64> },
    Write { key: i64, value: i64 },
}

fn event(process: u64, kind: EventKind, steps: &[Step]) -> Event {
    let steps = steps.iter().map(|step| match *step {
        Step::Read { key, result } => {
            [Value::from("r"), key.into(), result.filter(|_| kind == EventKind::Ok).into()]
        }
        Step::Write { key, value } => ["w".into(), key.into(), value.into()],
    });
    Event::new(process, kind, "txn", "", steps.collect())
}

impl Planted {
    /// One transaction that sets up the keys, and then some concurrent ones. They have keys and
    /// processes of their own.
    fn events(self) -> Vec<Event> {
        const FIRST_PROCESS: u64 = 1_000_000;
        const X: i64 = -1;
        const Y: i64 = -2;
        const Z: i64 = -3;
        let read = |key, value| Step::Read { key, result: Some(value) };
        let write = |key, value| Step::Write { key, value };

        let concurrent = match self {
            Self::WriteSkew => vec![
                vec![read(X, 1), read(Y, 1), write(X, 2)],
                vec![read(X, 1), read(Y, 1), write(Y, 2)],
            ],
            Self::LongFork => vec![
                vec![write(X, 2)],
                vec![write(Y, 2)],
                vec![read(X, 2), read(Y, 1)],
                vec![read(X, 1), read(Y, 2)],
            ],
            Self::Causality => {
                vec![vec![read(Y, 1), write(X, 2), write(Z, 2)], vec![read(Z, 2), read(X, 1)]]
            }
        };

        let mut events = Vec::new();
        for round in [vec![vec![write(X, 1), write(Y, 1)]], concurrent] {
            for kind in [EventKind::Invoke, EventKind::Ok] {
                let transactions = (FIRST_PROCESS..).zip(&round);
                events.extend(transactions.map(|(process, steps)| event(process, kind, steps)));
            }
        }
        events
    }
}

struct Session {
    process: u64,
    /// The number of commits that it has seen.
    seen: usize,
    state: State,
}

enum State {
    Idle,
    /// The snapshot is the number of commits that the transaction sees.
    Invoked {
        steps: Vec<Step>,
        snapshot: usize,
    },
    Executed {
        steps: Vec<Step>,
        outcome: EventKind,
    },
}

impl Session {
    fn new(process: u64) -> Self {
        Self { process, seen: 0, state: State::Idle }
    }

    fn is_busy(&self) -> bool {
        !matches!(self.state, State::Idle)
    }
}

struct Version {
    /// The number of the commit, from 1.
    commit: usize,
    value: i64,
}

struct Database {
    workload: Workload,
    rng: StdRng,
    /// For each key, the sum of the frequencies up to it.
    frequencies: Vec<f64>,
    versions: BTreeMap<i64, Vec<Version>>,
    commits: usize,
    last_value: i64,
    events: Vec<Event>,
}

impl Database {
    fn new(workload: Workload) -> Self {
        let mut frequencies = match workload.keys {
            Keys::Uniform => vec![1.0; 1_000],
            Keys::Zipf => (1..=10_000).map(|rank| 1.0 / f64::from(rank)).collect(),
        };
        for key in 1..frequencies.len() {
            frequencies[key] += frequencies[key - 1];
        }

        Self {
            workload,
            rng: StdRng::seed_from_u64(workload.seed),
            frequencies,
            versions: BTreeMap::new(),
            commits: 0,
            last_value: 0,
            events: Vec::new(),
        }
    }

    /// Invokes, executes or completes a transaction of the session.
    fn advance(&mut self, session: &mut Session) {
        match std::mem::replace(&mut session.state, State::Idle) {
            State::Idle if self.commits >= self.workload.transactions => {}
            State::Idle => {
                let steps = self.draw_steps();
                self.events.push(event(session.process, EventKind::Invoke, &steps));
                session.state = State::Invoked { steps, snapshot: self.draw_snapshot(session) };
            }
            State::Invoked { mut steps, snapshot } => {
                let outcome = self.execute(&mut steps, snapshot, session);
                session.state = State::Executed { steps, outcome };
            }
            State::Executed { steps, .. } if self.rng.random_bool(0.002) => {
                self.events.push(event(session.process, EventKind::Info, &steps));
                session.process += SESSIONS as u64;
            }
            State::Executed { steps, outcome } => {
                self.events.push(event(session.process, outcome, &steps));
            }
        }
    }

    fn draw_steps(&mut self) -> Vec<Step> {
        let share_of_reads = match self.rng.random_range(0..100) {
            0..20 => 1.0,
            20..35 => 0.0,
            _ => 0.5,
        };

        let mut steps = Vec::new();
        for _ in 0..self.rng.random_range(4..=12) {
            let point = self.rng.random_range(0.0..self.frequencies[self.frequencies.len() - 1]);
            let key = self.frequencies.partition_point(|&sum| sum < point) as i64;
            if self.rng.random_bool(share_of_reads) {
                steps.push(Step::Read { key, result: None });
            } else {
                self.last_value += 1;
                steps.push(Step::Write { key, value: self.last_value });
            }
        }
        steps
    }

    fn draw_snapshot(&mut self, session: &Session) -> usize {
        let stale = self.commits.saturating_sub(self.rng.random_range(0..=LAG_MAX));
        match self.workload.order {
            Order::RealTime | Order::Grouped => self.commits,
            Order::StaleAcrossSessions => stale.max(session.seen),
            Order::Stale => stale,
        }
    }

    /// Fills in the results of the reads, and commits the writes unless the transaction fails.
    fn execute(&mut self, steps: &mut [Step], snapshot: usize, session: &mut Session) -> EventKind {
        // A transaction that cannot commit with its snapshot runs again, on the newest state.
        // Otherwise nearly all of them would fail on frequent keys.
        let must_retry = steps.iter().any(|step| match step {
            Step::Read { .. } => false,
            Step::Write { key, .. } => {
                let newest = self.versions.get(key).and_then(|versions| versions.last());
                self.workload.store == Store::Serializable
                    || newest.is_some_and(|version| version.commit > snapshot)
            }
        });
        let snapshot = if must_retry { self.commits } else { snapshot };
        if self.rng.random_bool(0.03) {
            return EventKind::Fail;
        }

        let mut written = BTreeMap::new();
        for step in steps {
            match step {
                Step::Read { key, result } => {
                    *result = written.get(key).copied().or_else(|| self.read(*key, snapshot));
                }
                Step::Write { key, value } => drop(written.insert(*key, *value)),
            }
        }

        self.commits += 1;
        session.seen = if written.is_empty() { snapshot } else { self.commits };
        for (key, value) in written {
            self.versions.entry(key).or_default().push(Version { commit: self.commits, value });
        }
        EventKind::Ok
    }

    fn read(&self, key: i64, snapshot: usize) -> Option<i64> {
        let versions = self.versions.get(&key)?;
        versions.iter().rfind(|version| version.commit <= snapshot).map(|version| version.value)
    }
}
