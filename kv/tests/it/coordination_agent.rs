//! The agent over the embedded service: a node registers, assigns its shards, watches them, and
//! executes commands.

use std::sync::Arc;
use std::time::Duration;

use kv::agent::{AgentEvent, AgentState, Command, Disk};
use kv::config::{NodeConfig, Timing};
use kv::coordination::embedded::Embedded;
use kv::coordination::registry::{self, DiskRecord};
use kv::coordination::{Change, Coordination, CoordinationError, CreateMode};
use kv::data_dir::lock_dir;
use kv::environment::Clock;
use kv::error::Mismatch;
use kv::fs::FileSystem;
use kv::fs::memory::MemoryFileSystem;
use kv::wal::LogPosition;
use kv_conformance::agent::{self, Agent};
use kv_core::{Epoch, NodeId, SetResult, ShardId};
use tokio::time::Instant;

const SESSION_TIMEOUT: Duration = Duration::from_millis(400);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(4);
const TIMEOUT: Duration = Duration::from_secs(10);

fn config(id: u64, shards: u16, replication_factor: usize) -> NodeConfig {
    let timing = Timing {
        session_timeout: SESSION_TIMEOUT,
        election_timeout: ELECTION_TIMEOUT,
        election_backoff: SESSION_TIMEOUT / 8,
        ..Timing::default()
    };
    agent::config(id, shards, replication_factor, timing)
}

fn start_agent(service: &Embedded, id: u64, shards: u16, replication_factor: usize) -> Agent {
    start_over(Arc::new(service.clone()), &config(id, shards, replication_factor))
}

fn start_over(service: Arc<dyn Coordination>, config: &NodeConfig) -> Agent {
    Agent::start(config, service, MemoryFileSystem::default(), Disk::default(), 0)
}

#[tokio::test]
async fn a_node_alone_becomes_the_writer_of_its_shard() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let mut agent = start_agent(&service, 7, 1, 1);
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
    let mut agents: Vec<Agent> = (1..=7).map(|id| start_agent(&service, id, 2, 3)).collect();
    for agent in &mut agents[..6] {
        let observed = agent.shard().await;
        let writer = observed.record.writer.unwrap();
        assert_eq!(observed.writer_session, Some(writer.session));
        assert_eq!((observed.revision, observed.record.epoch), (0, Epoch(1)));
    }
    let mut map = agents[6].handle.cluster();
    map.wait_for(|map| map.shards.len() == 2 && map.nodes.len() == 7).await.unwrap();
    for notice in agents[6].heard() {
        assert!(!matches!(notice, AgentEvent::Shard(_)), "an idle node has no shard");
    }
}

#[tokio::test]
async fn leases_are_renewed_and_end_before_the_session_would() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let mut agent = start_agent(&service, 1, 1, 1);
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

/// What an operator may do to a znode.
fn tamperings(path: &str) -> [Vec<Change>; 3] {
    let path = || path.to_owned();
    let delete = || Change::Delete { path: path(), version: None };
    let by_hand =
        Change::Create { path: path(), data: b"{}".to_vec(), mode: CreateMode::Persistent };
    [
        vec![delete()],
        vec![Change::Set { path: path(), data: b"1f".to_vec(), version: None }],
        vec![delete(), by_hand],
    ]
}

#[tokio::test]
async fn a_node_that_misses_one_of_its_records_registers_again_on_its_intact_disk() {
    for path in ["nodes/1", "leases/1", "renewals/1", "disks/1", "domains/1", "cluster"] {
        for (index, changes) in tamperings(path).into_iter().enumerate() {
            if (path, index) == ("leases/1", 1) {
                continue; // The next report replaces whatever is there.
            }
            let service = Embedded::in_memory(SESSION_TIMEOUT);
            let dir = MemoryFileSystem::default();
            drop(lock_dir(&dir, NodeId(1)).await.unwrap());
            let mut agent =
                Agent::start(&config(1, 1, 1), Arc::new(service.clone()), dir, Disk::default(), 0);
            let first = agent.session().await.unwrap();
            agent.shard().await;
            agent.next(|event| matches!(event, AgentEvent::Lease { .. }).then_some(())).await;

            let operator = service.connect().await.unwrap();
            let before = operator.read(path).await.unwrap().unwrap();
            for change in changes {
                operator.multi(vec![change]).await.unwrap();
            }

            assert_eq!(agent.session().await, None, "{path}, {index}");
            assert!(!agent.handle.holds(first));
            let second = agent.next(|event| match event {
                AgentEvent::DataLost(_) => panic!("{path}, {index}: the disk is intact"),
                AgentEvent::Session(session) => session,
                _ => None,
            });
            let second = second.await;

            let after = operator.read(path).await.unwrap().unwrap();
            assert_eq!(after.owner, before.owner.map(|_| second), "{path}, {index}");
            assert!(path == "renewals/1" || after.data == before.data, "{path}, {index}");
        }
    }
}

#[tokio::test]
async fn a_shard_record_that_is_deleted_or_set_back_stops_the_node() {
    for is_deleted in [true, false] {
        let service = Embedded::in_memory(SESSION_TIMEOUT);
        let mut agent = start_agent(&service, 1, 1, 1);
        let observed = agent.shard().await;

        // As if the election of this writer had not ended yet.
        let earlier = kv_core::ShardRecord { writer: None, ..observed.record };
        let change = match is_deleted {
            true => registry::remove_shard(earlier.shard, observed.revision),
            false => registry::change_shard(observed.revision, &earlier),
        };
        let operator = service.connect().await.unwrap();
        operator.multi(vec![change]).await.unwrap();

        let mut state = agent.handle.state();
        let stopped = state.wait_for(|state| *state == AgentState::Mismatch(Mismatch::WentBack));
        tokio::time::timeout(TIMEOUT, stopped).await.unwrap().unwrap();
        assert_eq!(registry::is_outdated(&*operator).await, Ok(true));
    }
}

/// Regression: commands failed, and the node stopped when it registered next.
#[tokio::test]
async fn junk_in_records_that_the_cluster_can_do_without_is_ignored() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let mut agent = start_agent(&service, 1, 1, 1);
    agent.shard().await;

    let operator = service.connect().await.unwrap();
    for path in ["losses/0", "nodes/9", "disks/9", "domains/9"].map(str::to_owned) {
        let junk = Change::Create { path, data: b"junk".to_vec(), mode: CreateMode::Persistent };
        operator.multi(vec![junk]).await.unwrap();
    }
    let snapshot = kv::coordination::snapshot::Snapshot::read(&*operator).await.unwrap();
    assert_eq!(Vec::from_iter(snapshot.cluster.nodes.into_keys()), [NodeId(1)]);
}

#[tokio::test]
async fn records_of_a_later_format_are_refused() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let mut agent = start_agent(&service, 1, 1, 1);
    agent.shard().await;

    let operator = service.connect().await.unwrap();
    assert_eq!(operator.read("format").await.unwrap().unwrap().data, b"1");
    let raise = Change::Set { path: "format".to_owned(), data: b"2".to_vec(), version: None };
    operator.multi(vec![raise]).await.unwrap();

    let mut state = agent.handle.state();
    let refused =
        state.wait_for(|state| *state == AgentState::Refused(CoordinationError::Newer(2)));
    tokio::time::timeout(TIMEOUT, refused).await.unwrap().unwrap();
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
    let agent = start_agent(&service, 1, 1, 1);
    let mut state = agent.handle.state();
    let refused = AgentState::Refused(CoordinationError::Unreadable);
    let said = state.wait_for(|state| *state == refused);
    tokio::time::timeout(TIMEOUT, said).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_set_of_an_old_revision_is_a_conflict() {
    let service = Embedded::in_memory(SESSION_TIMEOUT);
    let mut agent = start_agent(&service, 1, 1, 1);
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
    let mut agents: Vec<Agent> = (1..=2).map(|id| start_agent(&service, id, 1, 2)).collect();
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
    let mut agents: Vec<Agent> = (1..=2).map(|id| start_agent(&service, id, 1, 2)).collect();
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
    let mut agent = start_agent(&service, 1, 1, 1);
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
    let mut agent = start_agent(&service, 1, 1, 1);
    agent.shard().await;
    drop(agent);
    let restarted_at = Instant::now();
    let mut agent = start_agent(&service, 1, 1, 1);
    assert!(agent.session().await.is_some());
    assert!(restarted_at.elapsed() >= SESSION_TIMEOUT / 2);

    agent.handle.close().await;
    let session = service.connect().await.unwrap();
    assert_eq!(session.read("nodes/1").await.unwrap(), None, "closing does not wait");
}

#[tokio::test]
async fn a_second_process_with_the_same_id_learns_that_it_is_taken() {
    let service = Embedded::in_memory(SESSION_TIMEOUT / 4);
    let mut first = start_agent(&service, 1, 1, 1);
    let session = first.session().await.unwrap();
    let mut second = start_agent(&service, 1, 1, 1);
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
        Agent::start(&config(1, 1, 1), Arc::new(service.clone()), dir.clone(), disk, 0)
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
