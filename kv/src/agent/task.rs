//! The agent's task: it opens a session, serves it until it expires, and opens the next one.

use std::collections::BTreeMap;
use std::sync::Arc;

use kv_core::{NodeId, SessionId, SetResult};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::cache::Cache;
use super::channels::{AgentChannels, CloseReply};
use super::disk::{self, Disk, Finding, RegisteredDisk};
use super::failures::Failures;
use super::identity::{self, Joined};
use super::renewal::OwnRecords;
use super::session::{SessionEnd, SessionLoop};
use super::{AgentEvent, AgentState, Command, Request, TERM_MAX, lease_term, mismatch};
use crate::config::NodeConfig;
use crate::coordination::lease::{self, LeaseRecord};
use crate::coordination::registry::{self, Found, Registered};
use crate::coordination::{CoordinationError, Session, SessionEvent};
use crate::data_dir::{self, DataDirError, DiskIdentity};
use crate::environment::Environment;
use crate::error::Mismatch;

/// Number of timeouts within which an earlier session of the node must end. After that, another
/// process uses the id.
const EARLIER_SESSION_TIMEOUTS_MAX: u32 = 3;

/// Number of lease writes that show that the process of a session runs. A single one may have been
/// in flight when its machine failed.
const LEASE_WRITES_OF_LIVE_PROCESS: u64 = 2;

/// Separates the random numbers for disk ids from the other ones of the same seed.
const DISK_IDS: u64 = 0x6469_736b_5f69_6473;

/// Runs the agent until its handle is dropped or closes it.
pub(super) async fn run(
    config: NodeConfig,
    environment: Environment,
    mut disk: Disk,
    mut requests: mpsc::UnboundedReceiver<Request>,
    channels: AgentChannels,
) {
    let mut rng = StdRng::seed_from_u64(environment.seed);
    let nodes_needed = usize::from(config.cluster.shards) * config.cluster.replication_factor;
    let mut cache = Cache::new(config.id, channels.stored.known().home, nodes_needed);

    let mut last_session = None;

    let closed = loop {
        channels.set_state(AgentState::Connecting);
        let opening = Opening {
            config: &config,
            environment: &environment,
            disk: &mut disk,
            channels: &channels,
            last_session,
        };
        let opening = opening.run(&mut rng);
        let opened = without_session(&mut requests, &channels, opening).await;
        let (session, registered): (Arc<dyn Session>, _) = match opened {
            Ok((session, registered)) => (Arc::from(session), registered),
            Err(closed) => break closed,
        };

        channels.set_state(AgentState::Registered(session.id()));
        channels.notify(AgentEvent::Session(Some(session.id())));

        last_session = Some(session.id());
        cache.forget();
        let serving = SessionLoop::new(
            &config,
            &environment,
            &channels,
            session.clone(),
            registered,
            &mut cache,
        );
        channels.session.send_replace(Some(session.clone()));
        let ended = serving.run(&mut requests).await;
        channels.session.send_replace(None);

        match ended {
            SessionEnd::Mismatch(mismatch) => {
                if mismatch == Mismatch::WentBack {
                    // If this fails, the next start of the node repeats it.
                    let _ = registry::mark_outdated(session.as_ref(), config.id).await;
                }
                channels.set_state(AgentState::Mismatch(mismatch));
                break None;
            }
            SessionEnd::Expired => channels.notify(AgentEvent::Session(None)),
            SessionEnd::RecordLost(path) => {
                tracing::warn!(
                    node = config.id.0,
                    "the record {path} is gone or was changed; the node registers again"
                );
                channels.set_state(AgentState::Connecting);
                channels.notify(AgentEvent::Session(None));

                let ending = end(session.as_ref(), config.id, &cache);
                if let Err(closed) = without_session(&mut requests, &channels, ending).await {
                    break closed;
                }
            }
            SessionEnd::DiskFailed => {
                channels.set_state(AgentState::NoDir);
                break None;
            }
            SessionEnd::Closed(closed) => {
                channels.set_state(AgentState::Connecting);
                end(session.as_ref(), config.id, &cache).await;
                break closed;
            }
        }
    };

    if let Some(closed) = closed {
        // The caller may have stopped waiting.
        let _ = closed.send(());
    }
}

/// Ends a session at once, best effort. A writer gives its lease up first, so that the election
/// does not wait for it.
async fn end(session: &dyn Session, node: NodeId, cache: &Cache) {
    let writer = cache.own().and_then(|own| own.record.writer);
    if writer.is_some_and(|writer| writer.session == session.id()) {
        // If this fails, the lease ends after its term.
        let _ = tokio::time::timeout(session.timeout() / 4, lease::give_up(session, node)).await;
    }
    session.close().await;
}

/// Waits for a future that runs without a session. Meanwhile, answers the commands that need a
/// session.
async fn without_session<T>(
    requests: &mut mpsc::UnboundedReceiver<Request>,
    channels: &AgentChannels,
    future: impl Future<Output = T>,
) -> Result<T, CloseReply> {
    let mut future = std::pin::pin!(future);
    loop {
        let request = tokio::select! {
            biased;
            request = requests.recv() => request,
            done = &mut future => return Ok(done),
        };

        let answer = match request {
            None => return Err(None),
            Some(Request::Close(closed)) => return Err(Some(closed)),
            Some(Request::Command(Command::Lock)) => AgentEvent::Lock(false),
            Some(Request::Command(Command::Set { .. })) => AgentEvent::Set(SetResult::Conflict),
            // A session begins with a read, which answers this one.
            Some(Request::Command(Command::Read | Command::Unlock)) => continue,
        };
        channels.notify(answer);
    }
}

/// State that the attempts to register under one session share.
#[derive(Default)]
struct Attempts {
    /// Whether the log is marked as one that may lack data.
    is_marked: bool,
    /// Number of lease writes that each other session of the node had made when it was first seen.
    lease_writes: BTreeMap<SessionId, u64>,
    /// The time at which each version of the record of the node's lease was first seen.
    lease_seen_at: BTreeMap<Option<u64>, Instant>,
}

impl Attempts {
    /// Waits for the end of a lease that an unknown process holds as this node, as after a reboot.
    /// The registration replaces its record, so the other members could no longer tell its term.
    /// Returns its session if the lease ends with the next write of the record.
    async fn outwait_lease(
        &mut self,
        session: &dyn Session,
        node: NodeId,
        lease: Found<LeaseRecord>,
        holder: SessionId,
    ) -> Result<Option<SessionId>, CoordinationError> {
        let Some(record) = lease.value.filter(|record| record.is_held_by(holder)) else {
            return Ok(None);
        };
        let seen_at = *self.lease_seen_at.entry(lease.version).or_insert_with(Instant::now);
        let ends_at = seen_at + record.term().min(TERM_MAX);

        // While the id is taken, the attempt fails anyway.
        if registry::registration(session, node).await?.is_none() {
            tokio::time::sleep_until(ends_at).await;
        }
        Ok((Instant::now() >= ends_at).then_some(holder))
    }

    /// Whether another process keeps renewing the lease of the node.
    async fn sees_live_process(
        &mut self,
        session: &dyn Session,
        node: NodeId,
    ) -> Result<bool, CoordinationError> {
        let Some((owner, writes)) = registry::lease_writes(session, node).await? else {
            return Ok(false);
        };

        let first = *self.lease_writes.entry(owner).or_insert(writes);
        Ok(writes >= first + LEASE_WRITES_OF_LIVE_PROCESS)
    }
}

/// Opens a session and registers the node under it.
struct Opening<'a> {
    config: &'a NodeConfig,
    environment: &'a Environment,
    disk: &'a mut Disk,
    channels: &'a AgentChannels,
    /// The session under which this process was registered last.
    last_session: Option<SessionId>,
}

impl Opening<'_> {
    /// Opens a session and registers the node under it. Retries without limit.
    async fn run(mut self, rng: &mut StdRng) -> (Box<dyn Session>, OwnRecords) {
        loop {
            let connect = self.environment.coordination.connect();
            let timeout = self.config.timing.session_timeout;
            match tokio::time::timeout(timeout, connect).await {
                Ok(Ok(session)) => {
                    if let Some(registered) = self.enter_cluster(session.as_ref(), rng).await {
                        return (session, registered);
                    }
                    session.close().await;
                }
                Ok(Err(error)) => self.refuse(error),
                Err(_timed_out) => {}
            }

            let jitter = rng.random_range(0.5..1.5);
            tokio::time::sleep(self.config.timing.election_backoff.mul_f64(jitter)).await;
        }
    }

    /// Checks the node against its cluster, and registers it. Returns `None` if either fails.
    async fn enter_cluster(
        &mut self,
        session: &dyn Session,
        rng: &mut StdRng,
    ) -> Option<OwnRecords> {
        if !self.join(session, rng).await || !self.matches(session).await {
            return None;
        }

        self.channels.set_state(AgentState::Registering);
        match self.register(session).await {
            Ok(registered) => Some(registered),
            Err(error) => {
                self.channels.set_state(AgentState::Connecting);
                self.refuse(error);
                None
            }
        }
    }

    /// Returns whether the data directory belongs to this cluster. A directory without a cluster
    /// joins this one. No node registers with data of another cluster: its entries would have
    /// versions that other entries have here.
    async fn join(&self, session: &dyn Session, rng: &mut StdRng) -> bool {
        let Ok(joined) = self.joined().await else {
            self.dir_failed();
            return false;
        };
        let service = match identity::find(session, joined, rng.random()).await {
            Ok(Some(service)) => service,
            Ok(None) => {
                self.channels.set_state(AgentState::Mismatch(Mismatch::NoClusterId));
                return false;
            }
            Err(error) => {
                self.refuse(error);
                return false;
            }
        };

        match data_dir::join(self.environment.file_system.as_ref(), service).await {
            Ok(dir) if dir == service => {
                self.environment.transport.set_cluster_id(service);
                self.channels.joined.send_replace(Some(service));
                true
            }
            Ok(dir) => {
                self.channels.set_state(AgentState::OtherCluster { dir, service });
                false
            }
            Err(_) => {
                self.channels.set_state(AgentState::NoDir);
                false
            }
        }
    }

    /// What the data directory knows of its cluster, if it has joined one.
    async fn joined(&self) -> Result<Option<Joined>, DataDirError> {
        let file_system = self.environment.file_system.as_ref();
        let Some(cluster) = data_dir::cluster(file_system)? else { return Ok(None) };
        let disk = data_dir::disk(file_system, self.disk_id(0)).await?.id;
        Ok(Some(Joined { node: self.config.id, cluster, disk }))
    }

    /// Returns whether the node agrees with the records of its cluster.
    async fn matches(&self, session: &dyn Session) -> bool {
        let stored = &self.channels.stored;
        match mismatch::check(session, self.config, self.disk, stored).await {
            // The comparison with a restore is valid only until the log grows, so the restored
            // records are stored before the node takes part.
            Ok(Ok(records)) if stored.known().is_before_restore(&records) => {
                stored.note(&records);
                return stored.store().await.map_err(|_| self.dir_failed()).is_ok();
            }
            Ok(Ok(_)) => return true,
            Ok(Err(mismatch)) => self.channels.set_state(AgentState::Mismatch(mismatch)),
            Err(error) => self.refuse(error),
        }
        false
    }

    /// Reports that the data directory cannot be read or written, so the node stops.
    fn dir_failed(&self) -> CoordinationError {
        self.channels.set_state(AgentState::NoDir);
        CoordinationError::Unreachable
    }

    /// Reports an error that retries do not fix.
    fn refuse(&self, error: CoordinationError) {
        use CoordinationError::{Forbidden, Newer, Open, Unreadable};
        if let Forbidden | Newer(_) | Open | Unreadable = error {
            self.channels.set_state(AgentState::Refused(error));
        }
    }

    /// Registers the node after its earlier session has ended. The agent ends that session itself
    /// only if its process used the same directory. Any other session may be alive and hold a
    /// lease.
    async fn register(&mut self, session: &dyn Session) -> Result<OwnRecords, CoordinationError> {
        let pause = session.timeout() / 4;
        let mut earlier = data_dir::earlier_sessions(self.environment.file_system.as_ref());
        earlier.extend(self.last_session);
        let mut failures = Failures::new(session.timeout());
        let mut taken_since: Option<(SessionId, Instant)> = None;
        let mut attempts = Attempts::default();

        loop {
            let retry_at = Instant::now() + pause; // A call that has timed out is repeated at once.
            let answer = self.try_to_register(session, &earlier, &mut attempts).await;
            failures.note("register", answer.as_ref().err());
            match answer {
                Ok((Registered::Yes, registered)) => return Ok(registered),
                Ok((Registered::TakenBy(owner), _)) => {
                    let now = Instant::now();
                    let since = match taken_since {
                        Some((earlier, since)) if earlier == owner => since,
                        _ => now,
                    };
                    taken_since = Some((owner, since));
                    if now - since > session.timeout() * EARLIER_SESSION_TIMEOUTS_MAX {
                        self.channels.set_state(AgentState::IdTaken(owner));
                    }
                }
                Err(
                    error @ (CoordinationError::Expired
                    | CoordinationError::Forbidden
                    | CoordinationError::Unreadable),
                ) => return Err(error),
                // An unreachable service ends no session. When it is back, it may restart the full
                // timeout of each.
                Err(_) => taken_since = None,
            }

            wait_for_change(session, retry_at).await?;
        }
    }

    /// Compares the disk with its record, marks the log if data may be lost, and registers the node
    /// with its disk.
    async fn try_to_register(
        &mut self,
        session: &dyn Session,
        earlier: &[SessionId],
        attempts: &mut Attempts,
    ) -> Result<(Registered, OwnRecords), CoordinationError> {
        let file_system = self.environment.file_system.as_ref();
        let mut identity =
            data_dir::disk(file_system, self.disk_id(0)).await.map_err(|_| self.dir_failed())?;

        let node = self.config.id;
        let home = self.channels.stored.known().home;
        let own_domain = self.config.domain();
        let (domain, lease) = futures::try_join!(
            registry::set_domain(session, node, &own_domain),
            lease::read(session, node)
        )?;
        let compared = disk::compare(session, node, identity, self.disk, home).await?;
        match compared.finding {
            Finding::Intact => {}
            Finding::DataLost if attempts.is_marked => {}
            Finding::DataLost => identity = self.mark_data_lost(session, attempts).await?,
            Finding::LossAccepted => {
                self.channels.notify(AgentEvent::LossAccepted);
            }
            Finding::Abandoned => {
                data_dir::abandon(file_system, compared.losses)
                    .await
                    .map_err(|_| self.dir_failed())?;
                self.channels.set_state(AgentState::Abandoned);
                std::future::pending::<()>().await; // The program that runs the node restarts it.
            }
        }

        let registered = RegisteredDisk {
            node,
            id: identity.id,
            losses: compared.losses,
            log: self.disk.log.clone(),
            shard: compared.home,
            recorded: None,
            is_loss_accepted: false,
        };
        let record = registered.record();
        let mut changes = vec![registry::set_disk(node, compared.version, &record)];
        if let (Finding::DataLost, Some(shard)) = (compared.finding, compared.shard) {
            changes.extend(registry::replace_disk(session, shard, node, identity.id).await?);
        }
        changes.extend(domain);

        let mut ended = earlier.to_vec();
        let is_unknown = |writer: &SessionId| *writer != session.id() && !earlier.contains(writer);
        if let Some(writer) = compared.writer.filter(is_unknown) {
            ended.extend(attempts.outwait_lease(session, node, lease, writer).await?);
        }

        let term = lease_term(session.timeout());
        let own_lease = LeaseRecord::new(session.id(), term, lease.value, &ended, compared.writer);
        changes.push(lease::write(node, lease.version, &own_lease));

        let address = &self.config.advertise;
        // The session is noted first, so that the next process can end it after a crash.
        data_dir::add_session(file_system, session.id()).map_err(|_| self.dir_failed())?;
        let answer = registry::register(session, node, address, earlier, changes).await;
        if answer.is_err() {
            self.disk.sent_ends.insert(record.end);
        }

        let answer = answer?;
        if answer == Registered::Yes {
            self.disk.found_end = None;
            self.disk.sent_ends.clear();
            data_dir::registered(file_system, compared.losses)
                .await
                .map_err(|_| self.dir_failed())?;
            data_dir::remember_session(file_system, session.id())
                .await
                .map_err(|_| self.dir_failed())?;
        } else if !attempts.is_marked && attempts.sees_live_process(session, node).await? {
            // This disk is a copy. The other process may sync writes that it never records (R40).
            self.mark_data_lost(session, attempts).await?;
        }

        Ok((answer, OwnRecords::new(registered, own_domain, term)))
    }

    /// Marks the log as one that may lack data, and gives the disk a new id.
    async fn mark_data_lost(
        &self,
        session: &dyn Session,
        attempts: &mut Attempts,
    ) -> Result<DiskIdentity, CoordinationError> {
        let (sender, marked) = oneshot::channel();
        self.channels.notify(AgentEvent::DataLost(sender));
        // Without a reply, the node is stopping.
        marked.await.map_err(|_| CoordinationError::Unreachable)?;
        attempts.is_marked = true;

        let file_system = self.environment.file_system.as_ref();
        data_dir::renew_disk(file_system, self.disk_id(session.id().0))
            .await
            .map_err(|_| self.dir_failed())
    }

    /// Draws an id for the disk. Each `stream` gives another one.
    fn disk_id(&self, stream: u64) -> u64 {
        StdRng::seed_from_u64(self.environment.seed ^ DISK_IDS ^ stream).random()
    }
}

/// Waits until a watch fires or the connection is restored, at most until `deadline`.
async fn wait_for_change(
    session: &dyn Session,
    deadline: Instant,
) -> Result<(), CoordinationError> {
    let changed = async {
        loop {
            match session.event().await {
                SessionEvent::Changed { .. } | SessionEvent::Connected => return Ok(()),
                SessionEvent::Expired => return Err(CoordinationError::Expired),
                SessionEvent::Disconnected => {}
            }
        }
    };

    let pause = deadline.saturating_duration_since(Instant::now());
    tokio::time::timeout(pause, changed).await.unwrap_or(Ok(()))
}
