//! The cluster client: routes each request to the right node, retries when that is safe, and
//! reports the outcome.
//!
//! An operation makes one or more attempts within one timeout. After each attempt,
//! [`Outcome::may_retry`] decides whether another is safe (R19). A write with the outcome
//! [`Outcome::Fail`] therefore never takes effect; one that may have taken effect has the outcome
//! [`Outcome::Info`].
//!
//! The client finds a key's writer in the cluster map, which any node provides, and corrects the
//! map on each `Moved` reply (`client/routes.rs`). All jitter comes from a seed that the caller
//! sets, so a client is deterministic in the simulator.
//!
//! A client outside the cluster's network may reach a node only under another address than the map
//! has, as on the host of containers. If the map's addresses fail, that node forwards the requests.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv_core::{
    Condition, Epoch, Level, NodeId, OwnedSlots, Refusal, ShardId, Slot, Version, slot_of,
};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::config::SESSION_TIMEOUT;
use crate::credentials::Credentials;
use crate::error::{ClientError, Indeterminate, OtherCluster, Outcome};
use crate::request::{Reply, Request};
use crate::scan::{Join, Page, Scan};
use crate::status::ClusterMap;
use crate::wire::check_request;

mod admin;
mod identity;
mod info;
mod many;
mod pool;
mod retry;
mod routes;
mod stream;

#[cfg(test)]
mod tests;

pub use admin::AdminError;
use identity::Route;
use pool::ConnectionPool;
use retry::RetryState;
use routes::Routes;

/// Configuration of a [`Client`].
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// Timeout of an operation, including all attempts and backoff. Default: 5 s. Keep it longer
    /// than the writer's commit timeout, so that a rolled-back write ends as `fail` rather than
    /// `info`.
    pub timeout: Duration,
    /// Timeout for connecting to a node, and for one whole attempt of a read, so that an
    /// unreachable node cannot use up the operation's timeout. Default: 1 s.
    pub attempt_timeout: Duration,
    /// Maximum number of `Moved` redirects that an operation follows. Default: 16.
    pub moved_max: u32,
    /// Backoff before the first retry. It doubles with each attempt. Default: 5 ms.
    pub backoff_first: Duration,
    /// Maximum backoff between retries. Default: 125 ms.
    pub backoff_max: Duration,
    /// The member that serves reads at level `replica`. Default: a random one.
    pub replica: ReplicaChoice,
    /// Whether reads at level `replica` send a session token, which guarantees read-your-writes and
    /// monotonic reads. Reads at level `local` then skip a writer that the session knows to be
    /// replaced. Default: `true`.
    pub sessions: bool,
    /// Whether to open a new connection for every attempt. Default: `false`. The simulator needs
    /// this: there, an idle connection only notices a dead peer when it sends, so a write that was
    /// never delivered would end as `info`.
    pub connect_each_time: bool,
    /// Whether to pipeline requests on one stream per node, shared between sessions, instead of
    /// making unary calls. Default: `false`.
    pub streams: bool,
    /// Seed for the jitter and the choice of replicas. Default: 0.
    pub seed: u64,
    /// Client credentials. Default: none, and no TLS.
    pub access: Credentials,
    /// Id of the cluster. Default: that of the nodes that answer first. The client never uses
    /// another cluster, even if one takes over an address.
    pub cluster: Option<u64>,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self::for_session_timeout(SESSION_TIMEOUT)
    }
}

impl ClientConfig {
    /// The defaults for a cluster with this session timeout. A failover takes about that long, and
    /// the backoff adds at most an eighth to it.
    #[must_use]
    pub fn for_session_timeout(session_timeout: Duration) -> Self {
        let backoff_max = (session_timeout / 8).min(Duration::from_millis(500));
        Self {
            timeout: Duration::from_secs(5),
            attempt_timeout: Duration::from_secs(1),
            moved_max: 16,
            backoff_first: backoff_max / 25,
            backoff_max,
            replica: ReplicaChoice::Random,
            sessions: true,
            connect_each_time: false,
            streams: false,
            seed: 0,
            access: Credentials::default(),
            cluster: None,
        }
    }
}

/// The member that serves reads at level `replica`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaChoice {
    /// A random member of the shard for each read. The writer answers only if no other member does.
    Random,
    /// Only this node.
    Node(NodeId),
}

/// A client session with a cluster. It runs one operation at a time; use [`Client::new_session`]
/// for concurrent operations. See the [crate documentation](crate) for an example.
///
/// If the future of a write is dropped, its outcome is unknown, as with `Outcome::Info`.
#[derive(Debug)]
pub struct Client {
    /// The addresses that the client was created with.
    seeds: Vec<String>,
    config: ClientConfig,
    routes: Routes,
    pool: ConnectionPool,
    /// The session token of each shard: the newest state that this session has seen.
    tokens: BTreeMap<ShardId, Version>,
    /// The latest owners of slots that have moved, by the epochs in which they got the slots (R30).
    owners: BTreeMap<Slot, Epoch>,
    /// The node that did not answer the last operation. It may be paused or disconnected, and no
    /// longer the writer.
    silent: Option<String>,
    /// An address that has answered, although the map does not have it.
    gateway: Option<String>,
    /// Whether requests go to that address, since none of the map can be reached.
    uses_gateway: bool,
    /// Position of the node that gets the commands of an operator, among all addresses.
    admin_node: usize,
    rng: StdRng,
}

impl Client {
    /// Creates a client from the addresses (`HOST:PORT`) of one or more nodes. It connects on first
    /// use.
    #[must_use]
    pub fn new(nodes: Vec<String>, config: ClientConfig) -> Self {
        Self {
            seeds: nodes,
            routes: Routes::default(),
            pool: ConnectionPool::new(&config),
            tokens: BTreeMap::new(),
            owners: BTreeMap::new(),
            silent: None,
            gateway: None,
            uses_gateway: false,
            admin_node: 0,
            rng: StdRng::seed_from_u64(config.seed),
            config,
        }
    }

    /// Creates a client and fetches the cluster map from one of the nodes.
    ///
    /// # Errors
    /// Same as [`Client::refresh`].
    pub async fn connect(nodes: Vec<String>, config: ClientConfig) -> Result<Self, ClientError> {
        let mut client = Self::new(nodes, config);
        client.refresh().await?;
        Ok(client)
    }

    /// Creates another client with its own session. It starts with this client's cluster map and
    /// shares its connections.
    #[must_use]
    pub fn new_session(&self, seed: u64) -> Self {
        Self {
            seeds: self.seeds.clone(),
            config: ClientConfig { seed, ..self.config.clone() },
            routes: self.routes.clone(),
            pool: self.pool.clone(),
            tokens: BTreeMap::new(),
            owners: BTreeMap::new(),
            silent: None,
            gateway: self.gateway.clone(),
            uses_gateway: self.uses_gateway,
            admin_node: 0,
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Sets [`ClientConfig::cluster`] for this client and all its sessions, for a caller that
    /// learns the id late.
    ///
    /// # Errors
    /// If the client already belongs to another cluster.
    pub fn join(&self, cluster: u64) -> Result<(), OtherCluster> {
        self.pool.caller.join(cluster)
    }

    /// Updates the routes with a cluster map that the caller already has.
    pub(crate) fn merge_map(&mut self, map: ClusterMap) {
        self.routes.merge(map);
    }

    /// Sets the timeout of later operations.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.config.timeout = timeout;
    }

    /// Continues the session of another client: from now on, this client sees no state of the shard
    /// older than `token`.
    pub fn resume(&mut self, shard: ShardId, token: Version) {
        self.remember(shard, token);
    }

    /// Returns the session token for the shard that owns a key, which reads at level `replica`
    /// send.
    #[must_use]
    pub fn token(&self, key: &[u8]) -> Option<Version> {
        let shard = self.routes.shard(slot_of(key))?;
        self.tokens.get(&shard).copied()
    }

    /// Reads a key at a consistency level. [`Reply::value`] is `None` if the key does not exist.
    ///
    /// The outcome is `Ok` or `Fail`, never `Info`, because a read has no effect.
    pub async fn get(&mut self, key: Bytes, level: Level) -> Outcome<Reply> {
        self.perform(Request::Get { key, level, token: None, since: Epoch(0) }).await
    }

    /// Sets a key (1 to 4096 bytes) to a value (up to 1 MiB).
    ///
    /// `Ok` means that a write quorum has committed the write, `Fail` that it never takes effect,
    /// and `Info` that it may have taken effect or may do so later. Exceeding a size limit fails
    /// with [`ClientError::Limits`].
    pub async fn set(&mut self, key: Bytes, value: Bytes) -> Outcome<Reply> {
        self.perform(Request::Set { key, value }).await
    }

    /// Deletes a key. Deleting an absent key succeeds. The outcomes are those of [`Client::set`].
    pub async fn delete(&mut self, key: Bytes) -> Outcome<Reply> {
        self.perform(Request::Delete { key }).await
    }

    /// Atomically sets a key to a value if a condition holds. Otherwise fails with
    /// [`ClientError::Mismatch`], which contains the current version.
    pub async fn set_if(
        &mut self,
        key: Bytes,
        value: Bytes,
        condition: Condition,
    ) -> Outcome<Reply> {
        self.perform(Request::WriteIf { key, value: Some(value), condition }).await
    }

    /// Atomically deletes a key if a condition holds. See [`Client::set_if`].
    pub async fn delete_if(&mut self, key: Bytes, condition: Condition) -> Outcome<Reply> {
        self.perform(Request::WriteIf { key, value: None, condition }).await
    }

    /// Reads one page of a scan. To get the next page, pass the same scan with the page's cursor.
    /// The last page has no cursor.
    ///
    /// A key that exists throughout the scan is returned exactly once, even across failovers and
    /// slot migrations. A key that is added or deleted during the scan may or may not be returned.
    ///
    /// # Errors
    /// Fails if the scan is invalid or no node serves it within the timeout. It is safe to request
    /// the same page again.
    pub async fn scan(&mut self, scan: &Scan) -> Result<Page, ClientError> {
        match self.perform(Request::Scan(Box::new(scan.clone()))).await {
            Outcome::Ok(reply) => Ok(reply.into_page().expect("a scan returns a page")),
            Outcome::Fail(error) => Err(error),
            Outcome::Info(_) => unreachable!("a read has no effect"),
        }
    }

    /// Like [`Client::scan`], but joins small pages, with one request for each shard. The result
    /// may have keys of several shards, which were read at different moments of the call.
    ///
    /// # Errors
    /// Same as [`Client::scan`].
    pub async fn scan_joined(&mut self, scan: &Scan) -> Result<Page, ClientError> {
        let mut join = Join::new(scan.clone());
        let mut is_first = true;
        while let Some(next) = join.request() {
            match self.scan(next).await {
                Ok(page) => join.add(page),
                Err(error) if is_first => return Err(error),
                Err(_) => break, // The cursor leads to the page that has failed.
            }
            is_first = false;
        }
        Ok(join.finish())
    }

    /// Returns the cached cluster map.
    #[must_use]
    pub fn cluster(&self) -> &ClusterMap {
        self.routes.map()
    }

    /// Fetches the cluster map from any reachable node.
    ///
    /// # Errors
    /// Returns [`ClientError::Unreachable`] if no node replies in time, or the reason why a node
    /// rejected the client, such as invalid credentials.
    pub async fn refresh(&mut self) -> Result<(), ClientError> {
        let mut retry = RetryState::new(&self.config);
        if self.fetch_map(&mut retry).await {
            return Ok(());
        }

        match retry.refused.take() {
            Some(refused) => Err(refused),
            None => Err(ClientError::Unreachable { tried: self.addresses() }),
        }
    }

    /// Stops the node at `address`. Fails unless the node was started with `allow_kill`.
    pub async fn kill(address: &str, timeout: Duration, access: &Credentials) -> Outcome<NodeId> {
        ConnectionPool::with_access(access).kill(address, timeout).await
    }

    /// Runs one operation, retrying until the outcome is decided or the timeout expires.
    pub async fn perform(&mut self, request: Request) -> Outcome<Reply> {
        if let Err(error) = check_request(&request) {
            return Outcome::Fail(error.into());
        }

        let mut retry = RetryState::new(&self.config);
        if let Some(address) = self.silent.take() {
            // That node may have been replaced as the writer, so the others are asked first.
            retry.failed_at(&address);
            self.routes.forget(&address);
            self.fetch_map(&mut retry).await;
        }

        loop {
            let outcome = self.attempt(&request, &mut retry).await;
            if is_write_under_overload(&request, &outcome)
                && retry.yield_to_others(&mut self.rng).await
            {
                // What the node has refused may be the request for the first map.
                if self.routes.map().nodes.is_empty() {
                    self.fetch_map(&mut retry).await;
                }
                continue;
            }
            let is_unreachable = matches!(
                outcome,
                Outcome::Fail(ClientError::Unreachable { .. } | ClientError::Unresolved { .. })
            );
            if is_unreachable
                && self.may_forward(&request)
                && self.needs_gateway(&retry).await
                && retry.has_time()
            {
                self.uses_gateway = true;
                continue;
            }
            if !outcome.may_retry() || !self.wait(&outcome, &mut retry).await {
                return outcome;
            }
        }
    }

    /// Sends a request to the node that should serve it. Updates the session and the routes.
    async fn attempt(&mut self, request: &Request, retry: &mut RetryState) -> Outcome<Reply> {
        let slot = request.slot();
        let gateway =
            self.gateway.clone().filter(|_| self.uses_gateway && self.may_forward(request));
        let route = if gateway.is_some() { Route::Forwarded } else { Route::Direct };
        let Some(address) = gateway.or_else(|| self.route(slot, request, retry)) else {
            return Outcome::Fail(self.no_route_error(slot, request, retry));
        };

        let request = self.in_session(slot, request);
        let outcome = self.pool.attempt(&address, route, &request, retry).await;

        match outcome {
            Outcome::Ok(ref reply) if self.is_from_replaced_writer(&request, reply) => {
                let refusal = ClientError::Refused(Refusal::NotWriter(None));
                return Outcome::Fail(self.on_failure(slot, address, refusal, retry));
            }
            Outcome::Ok(ref reply) => self.learn(slot, &address, reply),
            Outcome::Fail(ClientError::Mismatch(ref reply)) => self.learn(slot, &address, reply),
            // The node did reply, if only that the outcome is unknown.
            Outcome::Info(Indeterminate::Undecided) => {}
            Outcome::Info(_) => self.silent = Some(address),
            // The route is right.
            Outcome::Fail(_) if is_write_under_overload(&request, &outcome) => {}
            Outcome::Fail(error) => {
                return Outcome::Fail(self.on_failure(slot, address, error, retry));
            }
        }
        outcome
    }

    /// Whether another node may choose the node for a request.
    fn may_forward(&self, request: &Request) -> bool {
        !is_replica_read(request) || self.config.replica == ReplicaChoice::Random
    }

    /// Whether a read of level `local` was served by a writer whose successor this session has
    /// seen. At that level the node does not check whether it is still the writer.
    fn is_from_replaced_writer(&self, request: &Request, reply: &Reply) -> bool {
        if !self.config.sessions || !matches!(request, Request::Get { level: Level::Local, .. }) {
            return false;
        }

        let token = self.tokens.get(&reply.shard);
        let owner = self.owners.get(&request.slot());
        token.is_some_and(|seen| reply.token.epoch < seen.epoch)
            || owner.is_some_and(|seen| reply.since < *seen)
    }

    /// Updates the routes after an attempt that definitely failed. Returns the error to report if
    /// it was the last attempt.
    fn on_failure(
        &mut self,
        slot: Slot,
        address: String,
        error: ClientError,
        retry: &mut RetryState,
    ) -> ClientError {
        retry.failed_at(&address);
        self.routes.forget(&address);

        match error {
            ClientError::Refused(Refusal::NotWriter(writer)) => self.follow(slot, writer, retry),
            ClientError::Unreachable { .. } => {
                self.uses_gateway = false;

                // Without time for a new map, every later operation would wait there, too.
                if !retry.has_time() {
                    self.silent = Some(address);
                }
                retry.unreachable(Vec::new())
            }
            error => error,
        }
    }

    /// Updates the session and the routes with the reply of a node that serves a slot.
    fn learn(&mut self, slot: Slot, address: &str, reply: &Reply) {
        self.remember(reply.shard, reply.token);
        self.routes.served(slot, reply.shard, address);

        // Only slots that have moved need an entry (R30).
        if reply.since > OwnedSlots::FIRST {
            let known = self.owners.entry(slot).or_default();
            *known = reply.since.max(*known);
        }
    }

    /// Adds what this session has seen to a read of level `replica` (R30). The token is that of the
    /// shard to which this attempt goes: a position in the log of another one would mean nothing
    /// there.
    fn in_session(&self, slot: Slot, request: &Request) -> Request {
        let mut request = request.clone();
        if let Request::Get { key, level: Level::Replica, token, since } = &mut request
            && self.config.sessions
        {
            *token = self.token(key);
            *since = self.owners.get(&slot).copied().unwrap_or_default();
        }
        request
    }

    /// Returns the address for the next attempt.
    fn route(&mut self, slot: Slot, request: &Request, retry: &RetryState) -> Option<String> {
        if is_replica_read(request) {
            self.routes.replica(slot, self.config.replica, retry.failed(), &mut self.rng)
        } else {
            self.routes.writer(slot)
        }
    }

    /// Returns the error for an operation that has no node to go to.
    fn no_route_error(&self, slot: Slot, request: &Request, retry: &RetryState) -> ClientError {
        let map = self.routes.map();
        match (self.routes.shard(slot), self.config.replica) {
            (None, _) if map.nodes.is_empty() => match &retry.refused {
                Some(refused) => refused.clone(),
                None => retry.unreachable(self.addresses()),
            },
            (None, _) if map.lacks_nodes() => {
                ClientError::TooFewNodes { up: map.nodes.len(), needed: map.nodes_needed }
            }
            (Some(_), ReplicaChoice::Node(node)) if is_replica_read(request) => {
                ClientError::NoSuchNode(node)
            }
            _ => ClientError::NoWriter { slot },
        }
    }

    /// Prepares the next attempt after a redirect. Returns the error to report if none follows.
    fn follow(
        &mut self,
        slot: Slot,
        writer: Option<NodeId>,
        retry: &mut RetryState,
    ) -> ClientError {
        if !writer.is_some_and(|writer| self.routes.redirect(slot, writer)) {
            return ClientError::NoWriter { slot };
        }

        retry.moved_count += 1;
        ClientError::RedirectLoop { slot }
    }

    /// Stores a session token. The token of a shard never decreases.
    fn remember(&mut self, shard: ShardId, token: Version) {
        let known = self.tokens.entry(shard).or_default();
        *known = token.max(*known);
    }

    /// Waits after a failed attempt, and fetches the cluster map again. Returns whether to make
    /// another attempt.
    async fn wait(&mut self, failed: &Outcome<Reply>, retry: &mut RetryState) -> bool {
        match failed {
            // It would fail again. After a rollback, the shard has just used its whole timeout for
            // the write, so the caller decides.
            Outcome::Fail(
                ClientError::Mismatch(_)
                | ClientError::Rejected(_)
                | ClientError::SeveralClusters(..)
                | ClientError::PlainToken { .. }
                | ClientError::Refused(Refusal::DiskFull | Refusal::RolledBack),
            ) => return false,
            // The first redirects are followed at once, later ones after a wait, to slow down a
            // loop.
            Outcome::Fail(ClientError::RedirectLoop { .. }) if retry.moved_count <= 2 => {
                return retry.has_time();
            }
            Outcome::Fail(ClientError::RedirectLoop { .. })
                if retry.moved_count > self.config.moved_max =>
            {
                return false;
            }
            _ => {}
        }

        // Without a cluster map, the first fetch happens at once.
        if !self.routes.map().shards.is_empty() || retry.has_waited() {
            tokio::time::sleep(retry.next_wait(&mut self.rng)).await;
        }
        retry.mark_waited();

        if !retry.has_time() {
            return false;
        }
        self.fetch_map(retry).await;
        retry.has_time()
    }

    /// Whether only the gateway can be reached, and has not failed in this operation.
    async fn needs_gateway(&self, retry: &RetryState) -> bool {
        let nodes = &self.cluster().nodes;
        if nodes.is_empty()
            || self.gateway.as_ref().is_none_or(|gateway| retry.failed().contains(gateway))
        {
            return false;
        }

        let reach = |address: &'_ String| {
            let pool = self.pool.clone();
            let address = address.clone();
            let time = retry.attempt_time();
            Box::pin(async move { pool.info(&address, time).await })
        };
        futures::future::select_ok(nodes.values().map(reach)).await.is_err()
    }

    /// Requests the cluster map from one node after another, starting with a random one, until one
    /// answers. Failed nodes come last.
    async fn fetch_map(&mut self, retry: &mut RetryState) -> bool {
        let mut addresses = self.addresses();
        if addresses.is_empty() {
            return false;
        }
        if let Err(ambiguous) = self.check_seeds(retry).await {
            retry.refused = Some(ambiguous);
            return false;
        }

        let start = self.rng.random_range(0..addresses.len());
        addresses.rotate_left(start);
        addresses.sort_by_key(|address| retry.failed().contains(address));
        if self.uses_gateway {
            addresses.sort_by_key(|address| !self.seeds.contains(address));
        }

        for address in &addresses {
            if !retry.has_time() {
                return false;
            }
            match self.map_at(address, retry).await {
                Ok(map) => {
                    retry.answered = Some(address.clone());
                    if map.nodes.values().any(|listed| listed == address) {
                        self.uses_gateway = false;
                    } else if !map.nodes.is_empty() {
                        self.gateway = Some(address.clone());
                    }
                    self.routes.merge(map);
                    return true;
                }
                // A node answered with a refusal, or its TLS failed. Report that instead of an
                // unreachable node.
                Err(
                    refused @ (ClientError::Rejected(_)
                    | ClientError::OtherCluster { .. }
                    | ClientError::TlsFailed { .. }
                    | ClientError::PlainToken { .. }
                    | ClientError::Refused(_)),
                ) => {
                    retry.refused = Some(refused);
                }
                Err(_) => {}
            }
        }
        false
    }

    /// Requests the map of the node at an address. The first map decides the client's cluster.
    async fn map_at(&self, address: &str, retry: &RetryState) -> Result<ClusterMap, ClientError> {
        let map = self.pool.info(address, retry.attempt_time()).await?.cluster;
        if let Some(cluster) = map.id {
            self.join(cluster).map_err(|mismatch| ClientError::OtherCluster {
                address: address.to_owned(),
                mismatch,
            })?;
        }
        Ok(map)
    }

    /// Checks that the given nodes agree on the cluster, if the client has none yet. Otherwise
    /// chance would decide where its requests go.
    async fn check_seeds(&self, retry: &mut RetryState) -> Result<(), ClientError> {
        if self.pool.caller.cluster().is_some() || self.seeds.len() < 2 {
            return Ok(());
        }

        // A node that hangs must leave time for the operation.
        let wait = retry.attempt_time().min(retry.time() / 4);
        let requests = self.seeds.iter().map(|seed| self.pool.info(seed, wait));
        let replies = futures::future::join_all(requests).await;

        let mut clusters = BTreeMap::new();
        for (seed, reply) in self.seeds.iter().zip(replies) {
            match reply {
                Ok(info) => clusters.extend(info.cluster.id.map(|cluster| (cluster, seed))),
                Err(_) => retry.failed_at(seed),
            }
        }

        match Vec::from_iter(clusters.into_values())[..] {
            [one, other, ..] => Err(ClientError::SeveralClusters(one.clone(), other.clone())),
            _ => Ok(()),
        }
    }

    /// Returns all addresses that this client knows.
    fn addresses(&self) -> Vec<String> {
        let mut addresses: Vec<String> = self.routes.map().nodes.values().cloned().collect();
        for seed in &self.seeds {
            if !addresses.contains(seed) {
                addresses.push(seed.clone());
            }
        }
        addresses
    }
}

/// Whether any member of the shard may serve a request.
fn is_replica_read(request: &Request) -> bool {
    matches!(request, Request::Get { level: Level::Replica, .. })
}

/// Whether a node has refused a write because it has too many (R46).
fn is_write_under_overload(request: &Request, outcome: &Outcome<Reply>) -> bool {
    !request.is_read() && matches!(outcome, Outcome::Fail(ClientError::Refused(Refusal::Busy)))
}
