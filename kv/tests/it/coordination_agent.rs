//! The agent over the embedded service: a node registers, assigns its shards, watches them, and
//! executes commands.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kv::agent::{AgentEvent, AgentHandle, AgentState, Command, Disk, lease_duration};
use kv::config::{ClusterConfig, MIGRATION_BYTES_PER_SECOND, NodeConfig, Timing};
use kv::coordination::embedded::Embedded;
use kv::coordination::registry::{self, DiskRecord};
use kv::coordination::{Change, Coordination, CoordinationError, CreateMode, LeaseProof, Session};
use kv::data_dir::lock_dir;
use kv::environment::{Clock, Environment, Transport};
use kv::events::NoEvents;
use kv::fs::FileSystem;
use kv::fs::memory::MemoryFileSystem;
use kv::message::PeerMessage;
use kv::stored_records::StoredRecords;
use kv::wal::LogPosition;
use kv_core::{Epoch, Fencing, NodeId, ObservedRecord, SessionId, SetResult, ShardId};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;

const SESSION_TIMEOUT: Duration = Duration::from_millis(400);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(4);
const TIMEOUT: Duration = Duration::from_secs(10);

struct Nothing;

impl Transport for Nothing {
    fn set_addresses(&self, _addresses: &BTreeMap<NodeId, String>) {}
    fn send(&self, _to: NodeId, _message: PeerMessage) {}
}

struct Since(Instant);

impl Clock for Since {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Agent of a node, and its events.
struct Agent {
    handle: AgentHandle,
    notices: UnboundedReceiver<AgentEvent>,
    clock: Arc<dyn Clock>,
}

impl Agent {
    fn start(service: &Embedded, id: u64, shards: u16, replication_factor: usize) -> Self {
        Self::start_over(Arc::new(service.clone()), id, shards, replication_factor)
    }

    fn start_over(
        coordination: Arc<dyn Coordination>,
        id: u64,
        shards: u16,
        replication_factor: usize,
    ) -> Self {
        let (dir, disk) = (MemoryFileSystem::default(), Disk::default());
        Self::start_on(dir, disk, coordination, id, shards, replication_factor)
    }

    fn start_on(
        dir: MemoryFileSystem,
        disk: Disk,
        coordination: Arc<dyn Coordination>,
        id: u64,
        shards: u16,
        replication_factor: usize,
    ) -> Self {
        let quorum = ClusterConfig::majority(replication_factor);
        let cluster =
            ClusterConfig::new(shards, replication_factor, quorum, None, Fencing::Epoch).unwrap();
        let config = NodeConfig {
            id: NodeId(id),
            listen: String::new(),
            advertise: format!("node-{id}:1"),
            failure_domain: None,
            cluster,
            timing: Timing {
                session_timeout: SESSION_TIMEOUT,
                election_timeout: ELECTION_TIMEOUT,
                election_backoff: SESSION_TIMEOUT / 8,
                ..Timing::default()
            },
            wal: kv::wal::WalConfig::default(),
            log_retain_bytes: kv::config::LOG_RETAIN_BYTES,
            engine: kv::engine::EngineKind::Memory,
            store: kv::store::StoreConfig::default(),
            allow_kill: false,
            migration_bytes_per_second: MIGRATION_BYTES_PER_SECOND,
        };
        let clock: Arc<dyn Clock> = Arc::new(Since(Instant::now()));
        let environment = Environment {
            file_system: Arc::new(dir),
            coordination,
            transport: Arc::new(Nothing),
            clock: clock.clone(),
            events: Arc::new(NoEvents),
            seed: id,
        };
        let stored = StoredRecords::open(environment.file_system.clone()).unwrap();
        let (handle, notices) = AgentHandle::start(&config, &environment, disk, stored);
        Self { handle, notices, clock }
    }

    /// Waits for the next event that `choose` accepts.
    async fn next<T>(&mut self, choose: impl Fn(AgentEvent) -> Option<T>) -> T {
        let choosing = async {
            loop {
                let notice = self.notices.recv().await.expect("the agent lives");
                if let Some(chosen) = choose(notice) {
                    return chosen;
                }
            }
        };
        let chosen = tokio::time::timeout(TIMEOUT, choosing).await;
        chosen.expect("the notice comes within the bound")
    }

    async fn session(&mut self) -> Option<SessionId> {
        self.next(|notice| match notice {
            AgentEvent::Session(session) => Some(session),
            _ => None,
        })
        .await
    }

    /// Waits until the agent reports lost data, and confirms that the log is marked.
    async fn data_loss(&mut self) {
        // Several messages are possible before it, but no session.
        let marked = self.next(|notice| match notice {
            AgentEvent::DataLost(marked) => Some(marked),
            AgentEvent::Session(Some(_)) => panic!("the disk counts as intact"),
            _ => None,
        });
        marked.await.send(()).expect("the agent waits");
    }

    async fn shard(&mut self) -> ObservedRecord {
        self.next(|notice| match notice {
            AgentEvent::Shard(observed) => Some(observed),
            _ => None,
        })
        .await
    }

    async fn lock(&mut self) -> bool {
        self.next(|notice| match notice {
            AgentEvent::Lock(granted) => Some(granted),
            _ => None,
        })
        .await
    }

    async fn set(&mut self) -> SetResult {
        self.next(|notice| match notice {
            AgentEvent::Set(result) => Some(result),
            _ => None,
        })
        .await
    }
}

#[tokio::test]
async fn a_node_alone_becomes_the_writer_of_its_shard() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let mut agent = Agent::start(&service, 7, 1, 1);
    let session = agent.session().await.unwrap();
    let observed = agent.shard().await;
    let writer = observed.record.writer.unwrap();
    assert_eq!((writer.node, writer.session), (NodeId(7), session));
    assert_eq!(observed.writer_session, Some(session));
    assert_eq!(observed.record.epoch, Epoch(1));
    let cluster = agent.handle.cluster().borrow().clone();
    assert_eq!(cluster.nodes[&NodeId(7)], "node-7:1");
    assert_eq!(cluster.shards[&ShardId(0)].writer, Some(NodeId(7)));
}

#[tokio::test]
async fn six_nodes_are_placed_once_and_the_seventh_stays_idle() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let mut agents: Vec<Agent> = (1..=7).map(|id| Agent::start(&service, id, 2, 3)).collect();
    for agent in &mut agents[..6] {
        let observed = agent.shard().await;
        let writer = observed.record.writer.unwrap();
        assert_eq!(observed.writer_session, Some(writer.session));
        assert_eq!((observed.revision, observed.record.epoch), (0, Epoch(1)));
    }
    let mut map = agents[6].handle.cluster();
    map.wait_for(|map| map.shards.len() == 2 && map.nodes.len() == 7).await.unwrap();
    while let Ok(notice) = agents[6].notices.try_recv() {
        assert!(!matches!(notice, AgentEvent::Shard(_)), "an idle node has no shard");
    }
}

#[tokio::test]
async fn leases_are_renewed_and_end_before_the_session_would() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let mut agent = Agent::start(&service, 1, 1, 1);
    let session = agent.session().await;
    let mut last = Duration::ZERO;
    for _ in 0..3 {
        let lease = |notice| match notice {
            AgentEvent::Lease { session, until } => Some((session, until)),
            _ => None,
        };
        let (of, until) = agent.next(lease).await;
        assert_eq!(Some(of), session);
        assert!(until > last && until < agent.clock.now() + SESSION_TIMEOUT);
        last = until;
    }
}

/// Service whose reply to a write proves only that the previous write extended the session.
struct Relayed(Embedded);

#[async_trait]
impl Coordination for Relayed {
    async fn connect(&self) -> Result<Box<dyn Session>, CoordinationError> {
        self.0.connect().await
    }

    fn lease_proof(&self) -> LeaseProof {
        LeaseProof::NextWrite
    }
}

#[tokio::test]
async fn lease_counts_from_the_previous_write_if_only_that_is_proven() {
    let service = Arc::new(Relayed(Embedded::in_memory(SESSION_TIMEOUT)));
    let mut agent = Agent::start_over(service, 1, 1, 1);
    let duration = lease_duration(SESSION_TIMEOUT, Timing::default().clock_drift_ppm_max);
    let apart = SESSION_TIMEOUT / 5;
    let mut last = Duration::ZERO;
    for _ in 0..3 {
        let until = agent
            .next(|notice| match notice {
                AgentEvent::Lease { until, .. } => Some(until),
                _ => None,
            })
            .await;
        assert!(until > last, "it is renewed");
        assert!(until < agent.clock.now() + duration - apart);
        last = until;
    }
}

#[tokio::test]
async fn a_node_that_cannot_read_the_cluster_says_so() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let session = service.connect().await.unwrap();
    let create = Change::Create {
        path: "shards/0".to_owned(),
        data: b"{\"format\":2}".to_vec(),
        mode: CreateMode::Persistent,
    };
    session.multi(vec![create]).await.unwrap();
    let agent = Agent::start(&service, 1, 1, 1);
    let mut state = agent.handle.state();
    let refused = AgentState::Refused(CoordinationError::Unreadable);
    let said = state.wait_for(|state| *state == refused);
    tokio::time::timeout(TIMEOUT, said).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_set_of_an_old_revision_is_a_conflict() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let mut agent = Agent::start(&service, 1, 1, 1);
    let observed = agent.shard().await;
    let mut record = observed.record.clone();
    record.epoch = record.epoch.next();
    let set = Command::Set { revision: observed.revision, record: Box::new(record), ends: None };
    agent.handle.command(set.clone());
    assert_eq!(agent.set().await, SetResult::Done(observed.revision + 1));
    agent.handle.command(set);
    assert_eq!(agent.set().await, SetResult::Conflict);
    agent.handle.command(Command::Read);
    assert_eq!(agent.shard().await.record.epoch, Epoch(2));
}

/// Two members of a shard. The first one holds the lock, and the second one has requested it.
async fn two_want_the_lock() -> Vec<Agent> {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let mut agents: Vec<Agent> = (1..=2).map(|id| Agent::start(&service, id, 1, 2)).collect();
    for agent in &mut agents {
        agent.shard().await;
    }
    agents[0].handle.command(Command::Lock);
    assert!(agents[0].lock().await);
    agents[1].handle.command(Command::Lock);
    agents
}

#[tokio::test]
async fn the_lock_passes_on_when_its_holder_dies() {
    let mut agents = two_want_the_lock().await;
    let released_at = Instant::now();
    agents[0].handle.command(Command::Unlock);
    assert!(agents[1].lock().await);
    agents[0].handle.command(Command::Lock);
    drop(agents.remove(1));
    assert!(agents[0].lock().await);
    assert!(released_at.elapsed() < ELECTION_TIMEOUT, "the queue of a dead session goes with it");
}

#[tokio::test]
async fn a_lock_that_is_not_released_delays_the_next_one_for_an_election() {
    let mut agents = two_want_the_lock().await;
    let asked_at = Instant::now();
    assert!(agents[1].lock().await);
    assert!(asked_at.elapsed() >= ELECTION_TIMEOUT * 9 / 10);
}

#[tokio::test]
async fn the_death_of_the_writer_is_noticed_by_the_others() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let mut agents: Vec<Agent> = (1..=2).map(|id| Agent::start(&service, id, 1, 2)).collect();
    let alive = agents[1].shard().await;
    assert!(alive.writer_session.is_some());
    drop(agents.remove(0));
    let observed = agents[0].shard().await;
    assert_eq!(observed.writer_session, None);
    assert_eq!(observed.record, alive.record);
    let cluster = agents[0].handle.cluster().borrow().clone();
    assert_eq!(cluster.nodes.len(), 2, "a member's address stays known");
}

#[tokio::test]
async fn an_expired_session_is_followed_by_a_new_one() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let mut agent = Agent::start(&service, 1, 1, 1);
    let first = agent.session().await.unwrap();
    let observed = agent.shard().await;
    service.expire(first).await;
    assert_eq!(agent.session().await, None);
    let second = agent.session().await.unwrap();
    assert!(second > first);
    let again = agent.shard().await;
    assert_eq!(again.record, observed.record, "the record names the session that is over");
    assert_eq!(again.writer_session, Some(second));
}

#[tokio::test]
async fn a_restarted_node_waits_for_its_earlier_session() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let mut agent = Agent::start(&service, 1, 1, 1);
    agent.shard().await;
    drop(agent);
    let restarted_at = Instant::now();
    let mut agent = Agent::start(&service, 1, 1, 1);
    assert!(agent.session().await.is_some());
    assert!(restarted_at.elapsed() >= SESSION_TIMEOUT / 2);

    agent.handle.close().await;
    let session = service.connect().await.unwrap();
    assert_eq!(session.read("nodes/1").await.unwrap(), None, "closing does not wait");
}

#[tokio::test]
async fn a_second_process_with_the_same_id_learns_that_it_is_taken() {
    let service = Embedded::in_memory(SESSION_TIMEOUT / 4);
    let mut first = Agent::start(&service, 1, 1, 1);
    let session = first.session().await.unwrap();
    let mut second = Agent::start(&service, 1, 1, 1);
    second.data_loss().await; // The first one renews its lease, so this disk is a copy.
    let mut state = second.handle.state();
    let taken = state.wait_for(|state| *state == AgentState::IdTaken(session));
    tokio::time::timeout(TIMEOUT, taken).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_disk_whose_copy_has_served_does_not_count_as_intact() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let start = |dir: &MemoryFileSystem, byte| {
        let disk = Disk { found_end: Some(LogPosition { file: 1, byte }), ..Disk::default() };
        Agent::start_on(dir.clone(), disk, Arc::new(service.clone()), 1, 1, 1)
    };
    let (original, copy) = (MemoryFileSystem::default(), MemoryFileSystem::default());
    drop(lock_dir(&original, NodeId(1)).await.unwrap());
    let mut agent = start(&original, 0);
    agent.session().await.unwrap();
    agent.handle.close().await;

    let identity = original.open("identity").unwrap();
    let mut bytes = vec![0; usize::try_from(identity.len().unwrap()).unwrap()];
    identity.read_at(0, &mut bytes).unwrap();
    copy.open("identity").unwrap().write_at(0, &bytes).unwrap();
    let session = service.connect().await.unwrap();
    let (version, record) = registry::disk(&*session, NodeId(1)).await.unwrap().unwrap();
    let end = LogPosition { file: 1, byte: 20 };
    let record = DiskRecord { end, ..record };
    let grown = registry::set_disk(NodeId(1), Some(version), &record);
    session.multi(vec![grown]).await.unwrap();

    // The copy is older. It is repaired, and its log has another content from then on.
    let mut agent = start(&copy, 10);
    agent.data_loss().await;
    agent.session().await.unwrap();
    agent.handle.close().await;
    // The log of the original is longer, and lacks what the copy has acknowledged.
    start(&original, 30).data_loss().await;
}
