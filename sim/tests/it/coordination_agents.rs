//! Goal: agents assign the shards once, pass on a lock, and never hold a lease longer than their
//! session.
//! Method: real agents run on simulated nodes with drifting clocks, over the simulated service,
//! while links are cut and messages lost.

use std::assert_matches;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv::agent::{AgentEvent, AgentState, Command, Disk};
use kv::config::Timing;
use kv::coordination::Coordination;
use kv::fs::memory::MemoryFileSystem;
use kv_conformance::agent::{self, Agent};
use kv_core::{Epoch, NodeId};
use madsim::net::NetSim;
use madsim::runtime::{Handle, NodeHandle, Runtime};
use sim::checks::Checks;
use sim::coordination::{CoordinationService, SimCoordination};
use sim::recorder::Recorder;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(4);
const SEEDS: std::ops::Range<u64> = 0..20;
/// Maximum drift of the simulated nodes' clocks, in parts per million. The config allows as much.
const DRIFT_PPM: i64 = 10_000;

fn simulate<T: Send + 'static, F: Future<Output = T> + 'static>(
    seed: u64,
    run: impl Fn() -> F + Send + 'static,
) -> T {
    let simulate = move || {
        let mut runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
        runtime.set_time_limit(Duration::from_secs(600));
        runtime.block_on(run())
    };
    match std::thread::spawn(simulate).join() {
        Ok(result) => result,
        Err(_) => panic!("failed with seed {seed}"),
    }
}

fn for_each_seed<F: Future<Output = ()> + 'static>(run: impl Fn() -> F + Send + Copy + 'static) {
    for seed in SEEDS {
        simulate(seed, run);
    }
}

fn service_address() -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], 2181))
}

struct Fixture {
    service: CoordinationService,
    server: NodeHandle,
    agents: Vec<Agent>,
    /// The machine of each agent.
    machines: Vec<NodeHandle>,
}

impl Fixture {
    /// Starts the service and the agents of a cluster.
    async fn new(node_count: u64, shards: u16, replication_factor: usize) -> Self {
        let coordination = SimCoordination::client(service_address());
        Self::over(coordination, node_count, shards, replication_factor).await
    }

    /// Like [`new`](Self::new), with another client of the service.
    async fn over(
        coordination: Arc<dyn Coordination>,
        node_count: u64,
        shards: u16,
        replication_factor: usize,
    ) -> Self {
        let address = service_address();
        let service = CoordinationService::new(TIMEOUT, Checks::new(Recorder::new()));
        let server = Handle::current()
            .create_node()
            .ip(address.ip())
            .init({
                let service = service.clone();
                move || {
                    let service = service.clone();
                    async move { drop(service.serve(address).await) }
                }
            })
            .build();

        let mut agents = Vec::new();
        let mut machines = Vec::new();
        for id in 1..=node_count {
            let machine = Handle::current().create_node().ip([10, 0, 1, id as u8].into()).build();
            let coordination = coordination.clone();
            let starting = async move { start_agent(id, coordination, shards, replication_factor) };
            agents.push(machine.spawn(starting).await.unwrap());
            machines.push(machine);
        }
        Self { service, server, agents, machines }
    }

    fn cut_off(&self, index: usize) {
        let machine = self.machines[index].id();
        NetSim::current().clog_link(machine, self.server.id());
        NetSim::current().clog_link(self.server.id(), machine);
    }

    /// Injects one random fault into a random node, or into the service.
    fn break_something(&self) {
        let index = usize::from(madsim::rand::random::<u8>()) % self.agents.len();
        let agent = &self.agents[index];
        let session = self.service.session_of(NodeId(agent.id));
        match (madsim::rand::random::<u8>() % 16, session) {
            (0, _) => self.cut_off(index),
            (1, _) => NetSim::current().clog_link(self.machines[index].id(), self.server.id()),
            (2, _) => NetSim::current().clog_link(self.server.id(), self.machines[index].id()),
            (3, Some(session)) => self.service.expire_session(session),
            (4, Some(session)) => self.service.ignore_session(session),
            (5, _) => {
                Handle::current().kill(self.server.id());
                Handle::current().restart(self.server.id());
            }
            (6..9, _) => agent.handle.command(Command::Lock),
            (9, _) => agent.handle.command(Command::Unlock),
            (10, _) => agent.handle.command(Command::Read),
            _ => self.heal(index),
        }
    }

    fn heal(&self, index: usize) {
        let machine = self.machines[index].id();
        NetSim::current().unclog_link(machine, self.server.id());
        NetSim::current().unclog_link(self.server.id(), machine);
    }
}

fn start_agent(
    id: u64,
    coordination: Arc<dyn Coordination>,
    shards: u16,
    replication_factor: usize,
) -> Agent {
    let timing = Timing {
        clock_drift_ppm_max: DRIFT_PPM as u32,
        // No agent goes on without the lock here.
        election_timeout: TIMEOUT * 100,
        ..Timing::for_session_timeout(TIMEOUT)
    };
    let config = agent::config(id, shards, replication_factor, timing);
    let drift_ppm = if id.is_multiple_of(2) { DRIFT_PPM } else { -DRIFT_PPM };
    Agent::start(&config, coordination, MemoryFileSystem::default(), Disk::default(), drift_ppm)
}

/// Requests the lock until an agent holds it.
async fn acquire_lock(agent: &mut Agent) {
    loop {
        agent.handle.command(Command::Lock);
        if agent.lock().await {
            return;
        }
        // Without a session, the request is refused at once.
        tokio::time::sleep(TIMEOUT / 16).await;
    }
}

#[test]
fn six_nodes_are_placed_once_though_messages_are_lost() {
    for_each_seed(|| async {
        NetSim::current().update_config(|config| config.packet_loss_rate = 0.05);
        let mut fixture = Fixture::new(6, 2, 3).await;
        let mut records = BTreeSet::new();
        for agent in &mut fixture.agents {
            let observed = agent.shard().await;
            assert_eq!((observed.revision, observed.record.epoch), (0, Epoch(1)));
            assert!(observed.record.voters.contains(&NodeId(agent.id)));
            let writer = observed.record.writer.expect("a writer stands in it");
            records.insert((observed.record.shard, writer));
        }
        assert_eq!(records.len(), 2, "all members of a shard read the same");

        for agent in &fixture.agents {
            let mut map = agent.handle.cluster();
            map.wait_for(|map| map.nodes.len() == 6 && map.shards.len() == 2).await.unwrap();
        }
    });
}

/// Regression: the node paused after the timeout, and was still behind at the end of a run
/// (`step-down-under-load`, seed 234000047).
#[test]
fn a_registration_that_timed_out_is_repeated_at_once() {
    for_each_seed(|| async {
        let mut fixture = Fixture::new(1, 1, 1).await;
        let mut state = fixture.agents[0].handle.state();
        let registers = state.wait_for(|state| *state == AgentState::Registering);
        registers.await.unwrap();

        let began = Instant::now();
        fixture.cut_off(0);
        tokio::time::sleep(TIMEOUT / 8).await;
        fixture.heal(0);
        fixture.agents[0].session().await.unwrap();

        let (time, call_timeout) = (began.elapsed(), TIMEOUT / 4);
        assert!((call_timeout..2 * call_timeout).contains(&time), "{time:?}");
    });
}

#[test]
fn idle_cluster_sends_few_messages() {
    for_each_seed(|| async {
        let mut fixture = Fixture::new(6, 2, 3).await;
        for agent in &mut fixture.agents {
            agent.shard().await;
        }
        tokio::time::sleep(TIMEOUT).await;

        let before = fixture.service.message_count();
        let seconds = 60;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let requests = fixture.service.message_count() - before;
        let rate = requests as f64 / (6 * seconds) as f64;
        assert!(rate > 1.0 && rate < 4.0, "{rate} requests a node and second");
    });
}

#[test]
fn a_lease_ends_before_anyone_sees_its_session_gone() {
    for_each_seed(|| async {
        let mut fixture = Fixture::new(3, 1, 3).await;
        let mut first = None;
        for agent in &mut fixture.agents {
            first = Some(agent.shard().await);
        }
        let first = first.unwrap();

        tokio::time::sleep(TIMEOUT * 2 + TIMEOUT / 7).await;
        let cut_at = Instant::now();
        fixture.cut_off(0);
        let mut seen = fixture.agents[1].shard().await;
        while seen.writer_session.is_some() {
            seen = fixture.agents[1].shard().await;
        }
        let gone_at = Instant::now();

        assert_eq!(seen.record, first.record, "the record is unchanged");
        assert!(gone_at < cut_at + TIMEOUT * 3 / 2);

        let writer = &mut fixture.agents[0];
        let leases = writer.heard().into_iter().filter_map(|event| match event {
            AgentEvent::Lease { until, .. } => Some(writer.clock.moment(until)),
            event => {
                let is_told = matches!(event, AgentEvent::Session(None));
                assert!(!is_told, "no message can have told it");
                None
            }
        });
        let lease_end = leases.max().expect("there was a lease");
        assert!(lease_end > cut_at, "vacuous: the lease had ended before the cut");
        assert!(lease_end < gone_at, "the lease outlived the session");

        fixture.heal(0);
        assert_eq!(fixture.agents[0].session().await, None);
        let next = fixture.agents[0].session().await;
        assert!(next > first.writer_session);
        let seen = fixture.agents[0].shard().await;
        assert_eq!(seen.record, first.record);
        assert_eq!(seen.writer_session, next, "another session of the same node (R11)");
    });
}

/// The writer is cut off as soon as its lease is renewed, and an operator deletes its records or
/// ends its session.
#[test]
fn no_member_sees_the_writer_gone_before_its_lease_has_ended() {
    const RECORDS: [&str; 3] = ["nodes/1", "leases/1", "renewals/1"];
    for deleted in 0..=RECORDS.len() {
        for_each_seed(move || async move {
            let mut fixture = Fixture::new(3, 1, 3).await;
            for agent in &mut fixture.agents {
                agent.shard().await;
            }
            tokio::time::sleep(TIMEOUT * 2).await;

            let writer = &mut fixture.agents[0];
            writer.heard();
            let until = writer.next(|event| match event {
                AgentEvent::Lease { until, .. } => Some(until),
                _ => None,
            });
            let until = until.await;
            let lease_end = writer.clock.moment(until);

            fixture.cut_off(0);
            if deleted == 0 {
                fixture.service.expire_session(fixture.service.session_of(NodeId(1)).unwrap());
            }
            for path in &RECORDS[..deleted] {
                assert!(fixture.service.tamper(path, None));
            }
            assert!(lease_end > Instant::now() + TIMEOUT / 2, "vacuous: there was no lease");

            while fixture.agents[1].shard().await.writer_session.is_some() {}
            assert!((lease_end..lease_end + TIMEOUT / 4).contains(&Instant::now()));
        });
    }
}

#[test]
fn a_lock_has_one_holder_and_passes_on_when_that_is_cut_off() {
    for_each_seed(|| async {
        let mut fixture = Fixture::new(3, 1, 3).await;
        for agent in &mut fixture.agents {
            agent.shard().await;
        }

        for agent in &fixture.agents {
            agent.handle.command(Command::Lock);
        }
        tokio::time::sleep(TIMEOUT * 3 / 2).await;

        let mut holders = Vec::new();
        for (index, agent) in fixture.agents.iter_mut().enumerate() {
            let heard = agent.heard();
            let mut answers = heard.iter().filter(|event| matches!(event, AgentEvent::Lock(_)));
            match answers.next() {
                Some(answer) => {
                    assert_matches!(answer, AgentEvent::Lock(true));
                    holders.push(index);
                }
                None => agent.handle.command(Command::Unlock),
            }
            assert_eq!(answers.count(), 0, "each command has one answer");
        }
        assert_eq!(holders.len(), 1, "exactly one holds it");

        let holder = holders[0];
        let other = (holder + 1) % 3;
        let cut_at = Instant::now();
        fixture.cut_off(holder);
        acquire_lock(&mut fixture.agents[other]).await;
        assert!(cut_at.elapsed() > TIMEOUT / 2, "a holder that may live keeps it");
        fixture.heal(holder);
        assert_eq!(
            fixture.agents[holder].session().await,
            None,
            "with the session, the lock is lost"
        );

        fixture.agents[other].handle.command(Command::Unlock);
        let given_back_at = Instant::now();
        acquire_lock(&mut fixture.agents[holder]).await;
        assert!(given_back_at.elapsed() < TIMEOUT * 2);
    });
}

/// A `Set` without a reply returns `Unknown`, and does not delay a later command. A request for the
/// lock is answered when the node is connected again.
#[test]
fn every_command_completes_while_the_service_is_unreachable() {
    for_each_seed(|| async {
        let mut fixture = Fixture::new(1, 1, 1).await;
        let observed = fixture.agents[0].shard().await;
        fixture.cut_off(0);

        let mut record = observed.record.clone();
        record.epoch = record.epoch.next();
        let set =
            Command::Set { revision: observed.revision, record: Box::new(record), ends: None };
        for _ in 0..3 {
            fixture.agents[0].handle.command(set.clone());
            fixture.agents[0].handle.command(Command::Lock);
        }

        let asked_at = Instant::now();
        for _ in 0..3 {
            let answer = fixture.agents[0].next(|event| match event {
                AgentEvent::Set(result) => Some(result),
                _ => None,
            });
            assert_eq!(answer.await, kv_core::SetResult::Unknown);
        }
        assert!(asked_at.elapsed() <= TIMEOUT * 5 / 4);

        fixture.heal(0);
        let answer = fixture.agents[0].next(|event| match event {
            AgentEvent::Lock(_) => Some(()),
            _ => None,
        });
        answer.await;
    });
}

/// Random faults and commands are injected, then all faults are healed. After that, each node in
/// turn can acquire the lock, so no entry was left in its queue. The number of requests stays
/// small, so no agent retried without a pause.
#[test]
fn cluster_converges_after_random_faults() {
    for_each_seed(|| async {
        let mut fixture = Fixture::new(6, 2, 3).await;
        for agent in &mut fixture.agents {
            agent.shard().await;
        }

        let started_at = Instant::now();
        for _ in 0..60 {
            fixture.break_something();
            tokio::time::sleep(TIMEOUT.mul_f64(madsim::rand::random::<f64>() / 2.0)).await;
        }

        for index in 0..6 {
            fixture.heal(index);
            fixture.agents[index].handle.command(Command::Unlock);
        }
        for agent in &fixture.agents {
            let mut state = agent.handle.state();
            let registered = state.wait_for(|state| matches!(state, AgentState::Registered(_)));
            registered.await.unwrap();
        }
        tokio::time::sleep(TIMEOUT * 3).await;

        for agent in &mut fixture.agents {
            let mut map = agent.handle.cluster();
            map.wait_for(|map| map.nodes.len() == 6).await.unwrap();
            agent.heard();
            let asked_at = Instant::now();
            acquire_lock(agent).await;
            assert!(asked_at.elapsed() < TIMEOUT, "the queue is empty");
            agent.handle.command(Command::Unlock);
        }

        let rate =
            fixture.service.message_count() as f64 / started_at.elapsed().as_secs_f64() / 6.0;
        assert!(rate < 10.0, "{rate} requests a node and second");
    });
}

#[test]
fn same_seed_gives_the_same_events() {
    let run = || async {
        NetSim::current().update_config(|config| config.packet_loss_rate = 0.1);
        let mut fixture = Fixture::new(6, 2, 3).await;
        let mut events = Vec::new();
        for round in 0..12 {
            tokio::time::sleep(TIMEOUT / 3).await;
            match round {
                4 => fixture.cut_off(0),
                8 => fixture.heal(0),
                _ => fixture.agents[round % 6].handle.command(Command::Lock),
            }
            for agent in &mut fixture.agents {
                let heard = agent.heard();
                events.push(format!("{} {heard:?}", agent.id));
            }
        }
        events.push(fixture.service.message_count().to_string());
        events
    };

    for seed in SEEDS {
        assert_eq!(simulate(seed, run), simulate(seed, run), "seed {seed}");
    }
    assert_ne!(simulate(1, run), simulate(2, run), "vacuous: the seed changes nothing");
}
