//! Reads of the engine's disk. They run on other threads, so that the driver never waits for them.
//!
//! ```text
//!   get, or write with a condition ──▶ row in memory? ── yes ───────────────────▶ replica
//!                                           │ no                                    ▲
//!                                           ▼                                       │
//!                                         queue ──▶ up to 32 readers ──▶ the request keeps the row
//!                                           └──▶ Busy
//! ```
//!
//! **A row is fetched before the replica sees its request.** The request keeps it as one more layer
//! below the memtables. A checkpoint that moves a newer row to the engine updates that copy. So
//! when the protocol allows the read, the driver has the present value at once, and the disk has no
//! part in the rules of consistency.
//!
//! **A range is read from a view**, which is taken when the protocol allows the read. Those are the
//! pages of scans, and the parts of moves. If a checkpoint begins meanwhile, the read is repeated.
//!
//! The queue admits reads by their waiting time, as the backlog admits writes (R46).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_core::{Outcome, Refusal, RequestId};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Driver;
use super::backlog::wait_max;
use super::fair_queue::FairQueue;
use super::jobs::on_disk;
use crate::engine::Engine;
use crate::error::NodeError;
use crate::store::{self, StoreError, StoredValue, View};

/// Maximum number of threads that wait for rows, and of those that read ranges.
const READERS_MAX: usize = 32;
const RANGES_MAX: usize = 16;

/// A reader takes as many rows as it reads in about this time. From a cache that is many, which
/// saves switches between threads. From a disk it is one.
const BATCH_TIME: Duration = Duration::from_micros(500);
const BATCH_ROWS_MAX: usize = 256;

/// A reader returns its batch early once it has this many bytes.
const BATCH_BYTES: usize = 1024 * 1024;

/// No row is fetched while the waiting requests keep this many bytes of rows.
const KEPT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The rest of a read, for the driver.
pub(crate) type ReadResult = Box<dyn FnOnce(&mut Driver) -> Result<(), NodeError> + Send>;

/// The reads that wait for the disk, or for their turn.
pub(super) struct Reads {
    /// The keys whose rows are wanted.
    queue: FairQueue<Bytes>,
    readers: usize,
    ranges: usize,
    /// Start of the last reader.
    last_start: Instant,
    /// Moving average of the time to read one row.
    row_time: Duration,
    /// Size of the fetched rows that waiting requests keep.
    pub(super) kept_bytes: usize,
    /// Whether a checkpoint has outdated the last view.
    was_outdated: bool,
    done: mpsc::UnboundedSender<ReadResult>,
}

/// What a reader brings back.
struct Fetched {
    /// The generation of the engine.
    generation: u64,
    /// Its requests. It has read the rows of the first ones.
    requests: Vec<RequestId>,
    rows: Vec<Option<StoredValue>>,
    took: Duration,
}

impl Reads {
    pub(super) fn new(done: mpsc::UnboundedSender<ReadResult>) -> Self {
        Self {
            queue: FairQueue::default(),
            readers: 0,
            ranges: 0,
            last_start: Instant::now(),
            row_time: BATCH_TIME,
            kept_bytes: 0,
            was_outdated: false,
            done,
        }
    }

    /// Number of the requests that wait for a reader.
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Forgets a request that has its reply.
    pub(super) fn cancel(&mut self, request: RequestId) {
        self.queue.remove(request);
    }

    /// Whether the next checkpoint should wait, so that a repeated read of a range can end.
    pub(super) fn needs_calm(&self) -> bool {
        self.was_outdated && self.ranges > 0
    }

    pub(super) fn has_room_for_range(&self) -> bool {
        self.ranges < RANGES_MAX
    }

    /// The time at which the next reader starts, if one can. It waits a moment for a full batch,
    /// unless no other is at work.
    pub(super) fn next_start(&self) -> Option<Instant> {
        let can_start = self.readers < READERS_MAX && self.kept_bytes < KEPT_BYTES_MAX;
        let is_due = self.readers == 0 || self.queue.len() >= self.batch_rows();
        let wait = if is_due { Duration::ZERO } else { BATCH_TIME };
        (can_start && !self.queue.is_empty()).then(|| self.last_start + wait)
    }

    fn batch_rows(&self) -> usize {
        let rows = BATCH_TIME.as_nanos() / self.row_time.as_nanos().max(1);
        (rows as usize).clamp(1, BATCH_ROWS_MAX)
    }
}

impl Driver {
    /// Fetches the row of a request's key, and then starts the request. Refuses it if it would wait
    /// for too long.
    pub(super) fn fetch_row(&mut self, request: RequestId) {
        let waiting = self.waiting.get_mut(&request).expect("its client waits");
        waiting.is_at_disk = true;

        // A few slow reads must not make an idle node refuse all further ones.
        let reads = &mut self.reads;
        let is_too_long = reads.readers == READERS_MAX && {
            let rounds = reads.queue.cost_ahead(waiting.client(), 1) / READERS_MAX;
            reads.row_time * rounds as u32 > wait_max(waiting.arrived(), waiting.deadline)
        };

        if is_too_long {
            self.perform_reply(request, Outcome::Fail(Refusal::Busy));
        } else {
            reads.queue.push(request, waiting.client(), 1, waiting.key());
        }
    }

    /// Starts as many readers as are due.
    pub(super) fn start_readers(&mut self) {
        while self.reads.next_start().is_some_and(|at| at <= Instant::now()) {
            let (requests, keys) = self.take_fetches();
            if requests.is_empty() {
                continue;
            }

            let engine = Arc::clone(self.store.engine());
            let generation = self.store.generation().number;
            self.reads.readers += 1;
            self.reads.last_start = Instant::now();
            self.spawn_read(
                move || read_rows(engine.as_ref(), &keys),
                move |driver, rows, took| {
                    driver.on_fetched(Fetched { generation, requests, rows, took })
                },
            );
        }
    }

    /// Removes the next batch from the queue, and refuses the reads that have waited for too long.
    fn take_fetches(&mut self) -> (Vec<RequestId>, Vec<Bytes>) {
        let now = Instant::now();
        let mut batch = (Vec::new(), Vec::new());
        while batch.0.len() < self.reads.batch_rows()
            && let Some((request, key)) = self.reads.queue.pop()
        {
            let waiting = &self.waiting[&request];
            if now > waiting.arrived() + wait_max(waiting.arrived(), waiting.deadline) {
                self.perform_reply(request, Outcome::Fail(Refusal::Busy));
            } else {
                batch.extend([(request, key)]);
            }
        }
        batch
    }

    fn on_fetched(&mut self, fetched: Fetched) -> Result<(), NodeError> {
        let Fetched { generation, requests, rows, took } = fetched;
        self.reads.readers -= 1;
        self.reads.row_time = (7 * self.reads.row_time + took / rows.len() as u32) / 8;

        // The rows of an engine that was replaced meanwhile are fetched again.
        let is_current = generation == self.store.generation().number;
        let mut rows = rows.into_iter().filter(|_| is_current);

        for request in requests {
            let row = rows.next();
            let Some(waiting) = self.waiting.get_mut(&request) else { continue };
            waiting.is_at_disk = false;

            // If a checkpoint has ended meanwhile, it may have left a newer row here.
            if let (None, Some(row)) = (&waiting.stored, row) {
                let bytes = row.as_ref().and_then(|row| row.value.as_ref()).map_or(0, Bytes::len);
                waiting.stored = Some(row);
                waiting.fetched_bytes += bytes;
                self.reads.kept_bytes += bytes;
            }
            self.start_request(request)?;
        }
        Ok(())
    }

    /// Gives the waiting requests the rows that are about to leave the memtables.
    pub(super) fn keep_recent_rows(&mut self) {
        for waiting in self.waiting.values_mut().filter(|waiting| waiting.needs_row()) {
            waiting.stored = waiting.row(&self.store);
        }
    }

    /// Forgets the rows of the waiting requests, after the store has got other content.
    pub(super) fn forget_rows(&mut self) {
        self.waiting.values_mut().for_each(|waiting| waiting.stored = None);
    }

    /// Reads from the present content of the store. `then` gets the result, or `None` if a
    /// checkpoint has changed the engine meanwhile.
    pub(super) fn read_range<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(&View) -> Result<T, StoreError> + Send + 'static,
        then: impl FnOnce(&mut Self, Option<T>) -> Result<(), NodeError> + Send + 'static,
    ) -> Result<(), NodeError> {
        let view = self.store.view()?;
        self.reads.ranges += 1;
        self.spawn_read(
            move || read(&view).map(|found| view.is_current().then_some(found)),
            |driver, found, _| {
                driver.reads.ranges -= 1;
                driver.reads.was_outdated = found.is_none();
                then(driver, found)
            },
        );
        Ok(())
    }

    /// Runs `read` on another thread. The driver then calls `then` with its result and its time.
    fn spawn_read<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
        then: impl FnOnce(&mut Self, T, Duration) -> Result<(), NodeError> + Send + 'static,
    ) {
        let done = self.reads.done.clone();
        let file_system = Arc::clone(&self.jobs.file_system);
        let dir_lock = Arc::clone(&self.jobs.dir_lock);
        tokio::spawn(async move {
            let (found, took) = on_disk(&file_system, dir_lock, read).await;

            // The driver may have ended.
            let _ = done.send(Box::new(move |driver| then(driver, found?, took)));
        });
    }
}

/// Reads the rows of the first keys, at least one.
fn read_rows(engine: &dyn Engine, keys: &[Bytes]) -> Result<Vec<Option<StoredValue>>, StoreError> {
    let mut rows = Vec::with_capacity(keys.len());
    let mut bytes = 0;
    for key in keys {
        let row = store::read_row(engine, key)?;
        bytes += row.as_ref().and_then(|row| row.value.as_ref()).map_or(0, Bytes::len);
        rows.push(row);
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    Ok(rows)
}
