//! Handle to a running node, for its servers and for its own process.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_core::{NodeId, Offset, Outcome, Refusal, Version};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::admission::{ClientAddress, ReplyPermit, RequestLimiter, RequestPermit};
use crate::blocking::blocking;
use crate::fs::File;
use crate::metrics::{self, Metrics};
use crate::operator::{CommandError, Commands};
use crate::request::{Reply, Request};
use crate::status::{ClusterMap, Problem, ProblemKind, Status};
use crate::store::View;

/// Maximum number of attempts to compute a digest. A checkpoint ends an attempt.
const DIGEST_ATTEMPTS_MAX: u32 = 3;

/// Longest wait for the offset at which a digest is wanted.
const DIGEST_OFFSET_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of pages of scans that are read at a time. Others wait before the queue.
const PAGES_MAX: usize = 2;

/// Timeout of a status report. A node that exceeds it is not healthy.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Extra time after a request's deadline to wait for the driver's own reply.
const REPLY_GRACE: Duration = Duration::from_millis(250);

/// A request to the driver, with the sender for the reply.
#[derive(Debug)]
pub enum DriverRequest {
    /// A client's request, with its deadline from now.
    Request(Request, Duration, ReplyTo),
    /// Requests a status report.
    Status(oneshot::Sender<Status>),
    /// Requests a status report, and the content of the store at that moment. That is when
    /// the node has applied its log up to the offset, or at once if it already has.
    View(Offset, oneshot::Sender<(Status, View)>),
    /// Requests a snapshot of all stored data.
    Snapshot(oneshot::Sender<OfferedSnapshot>),
    /// Steps down, if the node is the writer. It may name the member that should follow it.
    StepDown(Option<NodeId>),
    /// Ends the session with the coordination service, and stops the node.
    Leave(oneshot::Sender<()>),
}

/// Sender for the outcome of a request. The request counts as in flight until this has been used or
/// dropped. So a client that disconnects does not make room for another one before the driver has
/// finished its request.
#[derive(Debug)]
pub struct ReplyTo {
    /// Start of the request's timeout. It includes the wait for the driver.
    pub(crate) arrived: Instant,
    pub(crate) client: ClientAddress,
    sender: oneshot::Sender<(Outcome<Reply>, Option<ReplyPermit>)>,
    limiter: RequestLimiter,
    _permit: RequestPermit,
    _page: Option<OwnedSemaphorePermit>,
}

impl ReplyTo {
    /// Sends the outcome. If the limit on bytes is reached, sends `Busy` instead.
    pub fn send(self, outcome: Outcome<Reply>) {
        // The caller may have stopped waiting.
        let _ = self.sender.send(self.limiter.with_permit(outcome));
    }
}

/// A snapshot in a file, which stays readable as long as this exists.
#[derive(Clone)]
pub struct OfferedSnapshot {
    /// Last entry that the snapshot covers.
    pub at: Version,
    /// File with the snapshot.
    pub file: Arc<dyn File>,
}

impl std::fmt::Debug for OfferedSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a snapshot at {}", self.at)
    }
}

/// Handle to a running node, for use within the process.
#[derive(Clone, Debug)]
pub struct NodeHandle {
    /// The node.
    pub node: NodeId,
    pub(crate) requests: mpsc::Sender<DriverRequest>,
    pub(crate) cluster: watch::Receiver<ClusterMap>,
    pub(crate) metrics: Arc<Metrics>,
    /// Whether the node is shutting down.
    is_leaving: Arc<AtomicBool>,
    /// Id of the node's cluster, once it is known.
    cluster_id: watch::Receiver<Option<u64>>,
    /// Allows one task at a time to wait for that id. A `watch` wakes several in a random order,
    /// which would not follow from the seed of a simulated run.
    joining: Arc<Semaphore>,
    pub(crate) limiter: RequestLimiter,
    /// Allows one digest computation at a time.
    digest: Arc<Semaphore>,
    /// Allows [`PAGES_MAX`] pages at a time.
    pages: Arc<Semaphore>,
    /// Carries out the commands of operators.
    commands: Option<Commands>,
}

impl NodeHandle {
    /// Creates a handle to the node whose driver receives `requests`, and which keeps `cluster` up
    /// to date.
    #[must_use]
    pub fn new(
        node: NodeId,
        requests: mpsc::Sender<DriverRequest>,
        cluster: watch::Receiver<ClusterMap>,
    ) -> Self {
        Self {
            node,
            requests,
            cluster,
            metrics: Arc::default(),
            is_leaving: Arc::default(),
            cluster_id: watch::channel(None).1,
            joining: Arc::new(Semaphore::new(1)),
            limiter: RequestLimiter::default(),
            digest: Arc::new(Semaphore::new(1)),
            pages: Arc::new(Semaphore::new(PAGES_MAX)),
            commands: None,
        }
    }

    /// Sets the handle for operator commands.
    #[must_use]
    pub fn with_commands(self, commands: Commands) -> Self {
        Self { commands: Some(commands), ..self }
    }

    /// Returns the handle for operator commands.
    ///
    /// # Errors
    /// Returns `Unavailable` if none was set.
    pub fn commands(&self) -> Result<&Commands, CommandError> {
        self.commands.as_ref().ok_or(CommandError::Unavailable)
    }

    /// Sets the source of the cluster id, which the node learns later.
    #[must_use]
    pub fn with_cluster_id(self, cluster_id: watch::Receiver<Option<u64>>) -> Self {
        Self { cluster_id, ..self }
    }

    /// Returns the id of the node's cluster, once it has joined one.
    #[must_use]
    pub fn cluster_id(&self) -> Option<u64> {
        *self.cluster_id.borrow()
    }

    /// Waits until the node has joined a cluster, and returns its id. `None` if the node stops
    /// first.
    pub async fn joined(&self) -> Option<u64> {
        let _turn = self.joining.acquire().await.ok()?;
        *self.cluster_id.clone().wait_for(Option::is_some).await.ok()?
    }

    /// Sets the limits on requests.
    #[must_use]
    pub fn with_limiter(self, limiter: RequestLimiter) -> Self {
        Self { limiter, ..self }
    }

    /// Sends a request and waits for its outcome, at most a little longer than the deadline. A
    /// large reply has a permit, which must be held until the reply has been sent.
    ///
    /// There is no queue for requests beyond the limit: they are refused with `Busy`. A request
    /// that the driver never received is refused. A write that the driver received but did not
    /// answer ends as `Info`.
    pub async fn request(
        &self,
        request: Request,
        deadline: Duration,
    ) -> (Outcome<Reply>, Option<ReplyPermit>) {
        self.request_of(ClientAddress::default(), request, deadline).await
    }

    /// Like [`request`](Self::request), for the request of a connection.
    pub async fn request_of(
        &self,
        client: ClientAddress,
        request: Request,
        deadline: Duration,
    ) -> (Outcome<Reply>, Option<ReplyPermit>) {
        let operation = metrics::operation(&request);
        let started = Instant::now();
        let (outcome, permit) = self.request_unmeasured(client, request, deadline).await;

        self.metrics.answered(operation, &outcome, started.elapsed());
        (outcome, permit)
    }

    async fn request_unmeasured(
        &self,
        client: ClientAddress,
        request: Request,
        mut deadline: Duration,
    ) -> (Outcome<Reply>, Option<ReplyPermit>) {
        // A read without a reply has had no effect. A write may still take effect.
        let unanswered =
            if request.is_read() { Outcome::Fail(Refusal::NotReady) } else { Outcome::Info(()) };

        let Some(permit) = self.limiter.request(client, &request) else {
            return (Outcome::Fail(Refusal::Busy), None);
        };

        // The wait for a turn to read a page counts toward the deadline.
        let mut page = None;
        if let Request::Scan(_) = request {
            let started = Instant::now();
            match tokio::time::timeout(deadline, self.pages.clone().acquire_owned()).await {
                Ok(Ok(permit)) => page = Some(permit),
                Ok(Err(_)) | Err(_) => return (Outcome::Fail(Refusal::Busy), None),
            }
            deadline = deadline.saturating_sub(started.elapsed());
        }

        let (sender, replied) = oneshot::channel();
        let reply = ReplyTo {
            arrived: Instant::now(),
            client,
            sender,
            limiter: self.limiter.clone(),
            _permit: permit,
            _page: page,
        };

        match self.requests.try_send(DriverRequest::Request(request, deadline, reply)) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => return (Outcome::Fail(Refusal::Busy), None),
            // The node is stopping, and the request never reached the log.
            Err(TrySendError::Closed(_)) => return (Outcome::Fail(Refusal::NotReady), None),
        }

        match tokio::time::timeout(deadline + REPLY_GRACE, replied).await {
            Ok(Ok(replied)) => replied,
            Ok(Err(_)) | Err(_) => (unanswered, None),
        }
    }

    /// Takes the permit for a reply of another node that this one forwards, if it needs one. If the
    /// limit is reached, the outcome is `Busy`.
    pub fn forward<F: From<Refusal>, I>(
        &self,
        outcome: Outcome<Reply, F, I>,
    ) -> (Outcome<Reply, F, I>, Option<ReplyPermit>) {
        self.limiter.with_permit(outcome)
    }

    /// Returns the node's status report, without a digest. `None` if the node has stopped.
    pub async fn status(&self) -> Option<Status> {
        let (reply, status) = oneshot::channel();
        self.requests.send(DriverRequest::Status(reply)).await.ok()?;
        let mut status = status.await.ok()?;

        if self.is_leaving() {
            let why = "the node is about to stop".to_owned();
            status.own_problem = Some(Problem { kind: ProblemKind::Stopping, why });
        }
        Some(status)
    }

    /// Returns the status report with a digest of all data. The digest is omitted if concurrent
    /// writes keep invalidating it. Reads all data, outside the driver.
    ///
    /// If the node reaches the offset `at` soon, the report and the digest are those of that
    /// moment.
    pub async fn status_with_digest(&self, at: Option<Offset>) -> Option<Status> {
        let mut permit = self.digest.clone().acquire_owned().await.ok()?;
        for _ in 0..DIGEST_ATTEMPTS_MAX {
            let wanted = self.view(at.unwrap_or(Offset::ZERO));
            let (status, view) = match tokio::time::timeout(DIGEST_OFFSET_TIMEOUT, wanted).await {
                Ok(seen) => seen?,
                Err(_) => self.view(Offset::ZERO).await?,
            };

            let digest;
            // The work holds the permit, since it continues if the caller stops waiting.
            (digest, permit) = blocking(move || (view.digest(), permit)).await;
            let digest = digest.inspect_err(|error| tracing::warn!(%error, "digest failed"));
            if let Some(digest) = digest.ok()? {
                return Some(Status { digest: Some(digest), ..status });
            }
        }

        drop(permit);
        self.status().await
    }

    async fn view(&self, at: Offset) -> Option<(Status, View)> {
        let (reply, seen) = oneshot::channel();
        self.requests.send(DriverRequest::View(at, reply)).await.ok()?;
        seen.await.ok()
    }

    /// Returns the node's metrics in the text format of Prometheus.
    pub async fn metrics(&self) -> String {
        let status = self.status_soon().await;
        let problem = self.problem(status.as_ref()).map(|problem| problem.kind);
        self.metrics.render(status.as_ref(), problem)
    }

    /// Returns a snapshot of the engine's data. `None` if the node has stopped or has no space.
    pub async fn snapshot(&self) -> Option<OfferedSnapshot> {
        let (reply, snapshot) = oneshot::channel();
        self.requests.send(DriverRequest::Snapshot(reply)).await.ok()?;
        snapshot.await.ok()
    }

    pub(crate) async fn send(&self, request: DriverRequest) {
        // A node that has stopped ignores the request.
        let _ = self.requests.send(request).await;
    }

    /// Returns the node's status report. `None` if the node has stopped or exceeds the timeout.
    pub async fn status_soon(&self) -> Option<Status> {
        tokio::time::timeout(STATUS_TIMEOUT, self.status()).await.ok()?
    }

    /// Checks whether clients should use this node: it responds, is not shutting down, and serves
    /// the slots of its shard.
    ///
    /// # Errors
    /// Returns the reason why the node is not ready.
    pub async fn readiness(&self) -> Result<&'static str, String> {
        let status = self.status_soon().await;
        if let Some(problem) = self.problem(status.as_ref()) {
            return Err(problem.why);
        }

        let is_member = status.is_some_and(|status| status.view(&self.cluster()).is_some());
        Ok(if is_member { "ok" } else { "idle: the node is a member of no shard" })
    }

    /// The reason that the node cannot do its job, by its status report or the lack of one.
    fn problem(&self, status: Option<&Status>) -> Option<Problem> {
        let Some(status) = status else {
            let why = "the node does not answer, or has stopped".to_owned();
            return Some(Problem { kind: ProblemKind::Unresponsive, why });
        };
        status.problem(&self.cluster())
    }

    /// Whether the node is shutting down. It still answers requests, but should get no new clients.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    pub(crate) fn begin_to_leave(&self) {
        self.is_leaving.store(true, Ordering::Relaxed);
    }

    /// Ends the node's session, stops the node, and waits until it has stopped.
    pub(crate) async fn leave(&self) {
        let (left, leaving) = oneshot::channel();
        self.send(DriverRequest::Leave(left)).await;
        let _ = leaving.await; // An error means that it has already stopped.
    }

    /// Returns the node's current cluster map.
    #[must_use]
    pub fn cluster(&self) -> ClusterMap {
        self.cluster.borrow().clone()
    }
}
