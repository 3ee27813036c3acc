//! Clients' requests: from the queue to the replica, and from its reply back to the client.

use std::time::Duration;

use bytes::Bytes;
use kv_core::migration::SlotState;
use kv_core::{
    Condition, Epoch, Input, Level, Operation, Outcome, Refusal, RequestId, Slot, SlotRange,
    Version,
};
use tokio::time::Instant;

use super::Driver;
use crate::admission::ClientAddress;
use crate::error::NodeError;
use crate::handle::{DriverRequest, ReplyTo};
use crate::request::{Reply, ReplyKind, Request};
use crate::scan::{Page, Row, Run, Scan};
use crate::status::{NodeStats, ReplicaProgress, Status};
use crate::store::{LiveRow, Store, StoredPage, StoredValue};

/// A request whose client waits for a reply.
#[derive(Debug)]
pub(super) struct PendingRequest {
    request: Request,
    slot: Slot,
    pub(super) deadline: Instant,
    reply: ReplyTo,
    /// Whether it waits for a read of the disk. The replica does not have it meanwhile.
    pub(super) is_at_disk: bool,
    /// The row of its key below the memtables, once that is known (`reads.rs`).
    pub(super) stored: Option<Option<StoredValue>>,
    /// Size of the rows that were fetched for it.
    pub(super) fetched_bytes: usize,
}

impl PendingRequest {
    pub(super) fn client(&self) -> ClientAddress {
        self.reply.client
    }

    /// Whether its result depends on the row of its key.
    pub(super) fn needs_row(&self) -> bool {
        matches!(self.request, Request::Get { .. } | Request::WriteIf { .. })
    }

    pub(super) fn key(&self) -> Bytes {
        self.request.key().clone()
    }

    /// The present row of its key, unless that must be fetched first.
    pub(super) fn row(&self, store: &Store) -> Option<Option<StoredValue>> {
        store.look_up(self.request.key()).or_else(|| self.stored.clone())
    }

    pub(super) fn arrived(&self) -> Instant {
        self.reply.arrived
    }

    pub(super) fn condition(&self) -> Option<&Condition> {
        match &self.request {
            Request::WriteIf { condition, .. } => Some(condition),
            _ => None,
        }
    }

    /// The latest owner of the key's slot that the session has seen (R30).
    fn since(&self) -> Epoch {
        match self.request {
            Request::Get { since, .. } => since,
            _ => Epoch(0),
        }
    }
}

impl Driver {
    /// Handles a batch of requests. Reads and status requests are handled one by one. Writes are
    /// held until the log is ready for them.
    pub(super) fn on_requests(&mut self, requests: Vec<DriverRequest>) -> Result<(), NodeError> {
        let is_write = |request: &DriverRequest| match request {
            DriverRequest::Request(request, ..) => !request.is_read(),
            _ => false,
        };

        if requests.iter().any(is_write) {
            self.check_space();
            if self.should_leave_for_space() {
                self.step(Input::StepDown)?;
            }
        }

        self.request_rate.add(requests.len());
        for request in requests {
            match request {
                DriverRequest::Snapshot(reply) => self.want_snapshot(reply),
                DriverRequest::StepDown(to) => {
                    self.step(to.map_or(Input::StepDown, Input::HandOver))?
                }
                DriverRequest::Leave(left) => self.leaving = Some(left),
                // The caller may have stopped waiting.
                DriverRequest::Status(reply) => drop(reply.send(self.status())),
                DriverRequest::View(at, reply) => {
                    self.wanted_view = Some((at, reply));
                    self.send_wanted_view()?;
                }
                DriverRequest::Request(request, timeout, reply) => {
                    if let Some(id) = self.register(request, timeout, reply) {
                        self.start_request(id)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Starts a read, or holds a write for the next batch. If it needs a row from the disk, it
    /// comes here again with that.
    pub(super) fn start_request(&mut self, id: RequestId) -> Result<(), NodeError> {
        let waiting = &self.waiting[&id];
        if self.will_read_at_once(waiting) && waiting.row(&self.store).is_none() {
            self.fetch_row(id);
            return Ok(());
        }

        // The condition of a write stays with the waiting client until the batch is proposed (R37).
        match waiting.request.clone() {
            Request::Get { level, token, .. } => {
                self.read(id, level, token.filter(|_| level == Level::Replica))?;
            }
            Request::Scan(scan) => self.read(id, scan.level, None)?,
            Request::Set { key, value } | Request::WriteIf { key, value: Some(value), .. } => {
                self.hold(id, Operation::Set { key, value });
            }
            Request::Delete { key } | Request::WriteIf { key, value: None, .. } => {
                self.hold(id, Operation::Delete { key });
            }
        }
        Ok(())
    }

    /// Whether a request needs its row now. One that is only redirected does not, and neither does
    /// one that first waits for the entry of its token.
    fn will_read_at_once(&self, waiting: &PendingRequest) -> bool {
        match waiting.request {
            Request::Get { level: Level::Replica, token, .. } => {
                token.is_none_or(|token| token <= self.store.applied().version)
            }
            _ => waiting.needs_row() && self.replica.role_of().is_some(),
        }
    }

    fn read(
        &mut self,
        request: RequestId,
        level: Level,
        token: Option<Version>,
    ) -> Result<(), NodeError> {
        // The replica has no clock, so it learns before each read whether the lease holds.
        let holds = self.lease_holds();
        self.step(Input::Lease(holds))?;
        self.step(Input::Read { request, level, token })
    }

    /// Registers a waiting client. If the shard does not have the key, refuses the request at once.
    /// Otherwise the request is admitted or refused later: a write when it is appended, and a read
    /// when the value is read (R23).
    fn register(
        &mut self,
        request: Request,
        timeout: Duration,
        reply: ReplyTo,
    ) -> Option<RequestId> {
        let slot = request.slot();
        if self.replica.slot_state(slot) == SlotState::Absent || self.is_shard_removed() {
            reply.send(Outcome::Fail(self.redirect(slot)));
            return None;
        }

        self.last_request = RequestId(self.last_request.0 + 1);
        let id = self.last_request;
        let deadline = reply.arrived + timeout;

        self.deadlines.insert((deadline, id));
        let waiting = PendingRequest {
            request,
            slot,
            deadline,
            reply,
            is_at_disk: false,
            stored: None,
            fetched_bytes: 0,
        };
        self.waiting.insert(id, Box::new(waiting));
        Some(id)
    }

    /// R31: the refusal of a request for a slot that this shard does not have. It names the writer
    /// of the shard that owns the slot, as far as this node knows.
    fn redirect(&self, slot: Slot) -> Refusal {
        let cluster = self.cluster.borrow();
        let writer = cluster
            .owner(slot)
            .filter(|owner| Some(*owner) != self.shard)
            .and_then(|owner| cluster.shards.get(&owner)?.writer);
        Refusal::NotWriter(writer)
    }

    /// R23, R30: the refusal of a read, by the state of the slot at the moment at which the value
    /// is read.
    fn read_refusal(&self, waiting: &PendingRequest, level: Level) -> Option<Refusal> {
        let slot = waiting.slot;
        let state = self.replica.slot_state(slot);
        match (level, state) {
            (_, SlotState::Absent) => Some(self.redirect(slot)),
            (Level::Replica, _) if !self.keeps_up_to_date(slot) => Some(Refusal::Behind),
            (Level::Replica, _) if state.admits_replica_read(waiting.since()) => None,
            (Level::Replica, _) => Some(Refusal::Behind),
            _ if state.admits_read() => None,
            _ => Some(state.refusal()),
        }
    }

    /// Whether the node's shard no longer exists. Its last record then never changes again.
    pub(super) fn is_shard_removed(&self) -> bool {
        self.shard.is_some_and(|shard| !self.cluster.borrow().shards.contains_key(&shard))
    }

    /// R43: whether this node is responsible for a slot and still gets its writes, as far as it
    /// knows.
    fn keeps_up_to_date(&self, slot: Slot) -> bool {
        let is_responsible = self.replica.observed().is_some_and(|seen| {
            seen.record.voters.contains(&self.config.id) && seen.record.since(slot).is_some()
        });
        is_responsible
            && !self.is_shard_removed()
            && !self.replica.is_repairing()
            && !self.falls_behind()
            && !self.lacks_data()
    }

    /// Removes a waiting client.
    fn take_waiting(&mut self, request: RequestId) -> Option<Box<PendingRequest>> {
        let waiting = self.waiting.remove(&request)?;
        self.deadlines.remove(&(waiting.deadline, request));
        self.reads.cancel(request);
        self.reads.kept_bytes -= waiting.fetched_bytes;
        Some(waiting)
    }

    /// Reads the store and replies. After a lease read, the clock is checked again (R16). If the
    /// lease has expired in the meantime, the result is discarded, and the read is repeated with
    /// level `quorum`.
    pub(super) fn perform_read(
        &mut self,
        request: RequestId,
        level: Level,
    ) -> Result<(), NodeError> {
        let Some(waiting) = self.waiting.get(&request) else {
            return Ok(());
        };
        if let Some(refusal) = self.read_refusal(waiting, level) {
            self.perform_reply(request, Outcome::Fail(refusal));
            return Ok(());
        }

        // A scan reads the content of this moment, too, since the driver applies nothing before it
        // has taken the view.
        let found = if waiting.needs_row() { waiting.row(&self.store) } else { Some(None) };
        let Some(found) = found else {
            self.fetch_row(request);
            return Ok(());
        };

        // A check before the read is not enough: the process could be paused between the two.
        if level == Level::Lease && !self.lease_holds() {
            self.follow_ups.push_back(Input::Lease(false));
            self.follow_ups.push_back(Input::Read { request, level: Level::Quorum, token: None });
            return Ok(());
        }

        if let Request::Scan(scan) = &waiting.request {
            return self.read_page(request, scan.clone());
        }
        let (Some(waiting), Some(shard)) = (self.take_waiting(request), self.shard) else {
            return Ok(());
        };

        let mut kind = ReplyKind::Key;
        let version = found.as_ref().map(|found| found.version);
        let version_shard = found.as_ref().and_then(|found| found.shard);
        let present = self.versioned(found);
        let (etag, mut value) = present.clone().unzip();

        // R37: a write whose condition failed ends as a read, and is compared once more.
        if let Some(condition) = waiting.condition() {
            let is_deleted = *condition == Condition::Unwritten && version.is_some();
            if condition.holds(present.as_ref()) && !is_deleted {
                // The key has changed since the comparison. The client tries again.
                waiting.reply.send(Outcome::Fail(Refusal::NotReady));
                return Ok(());
            }
            kind = ReplyKind::Mismatch;
            value = None;
        }

        let token = self.store.applied().version;
        waiting.reply.send(Outcome::Ok(Reply {
            kind,
            etag,
            value,
            version,
            token,
            shard,
            version_shard: version_shard.unwrap_or(shard),
            since: self.since(waiting.slot),
            node: self.config.id,
        }));
        Ok(())
    }

    /// Reads a page, and replies. It ends before the first slot that this shard does not serve now
    /// (R38).
    fn read_page(&mut self, request: RequestId, scan: Box<Scan>) -> Result<(), NodeError> {
        let Some(shard) = self.shard.filter(|_| self.reads.has_room_for_range()) else {
            self.perform_reply(request, Outcome::Fail(Refusal::Busy));
            return Ok(());
        };
        self.waiting.entry(request).and_modify(|waiting| waiting.is_at_disk = true);

        let served = SlotRange::with(|slot| self.replica.slot_state(slot).admits_read());
        let reply = Reply {
            version: None,
            ..Reply::written(
                self.store.applied().version,
                shard,
                self.since(scan.slot()),
                self.config.id,
            )
        };

        self.read_range(
            move |view| Ok((view.scan(&scan, &served)?, scan)),
            move |driver, found| {
                let Some(waiting) = driver.waiting.get_mut(&request) else { return Ok(()) };
                waiting.is_at_disk = false;
                let Some((page, scan)) = found else { return driver.start_request(request) };

                let kind = ReplyKind::Page(Box::new(driver.page(&scan, page)));
                let waiting = driver.take_waiting(request).expect("its client waits");
                waiting.reply.send(Outcome::Ok(Reply { kind, ..reply }));
                Ok(())
            },
        )
    }

    fn page(&self, scan: &Scan, page: StoredPage) -> Page {
        let row = |row: LiveRow| Row {
            key: row.key,
            value: scan.values.then_some(row.value),
            etag: self.etag(row.version),
        };
        let run = |(slots, rows): (SlotRange, Vec<LiveRow>)| Run {
            slots,
            rows: rows.into_iter().map(row).collect(),
        };

        Page {
            rows: page.rows.into_iter().map(row).collect(),
            cursor: page.next.map(|next| scan.cursor_at(self.cluster_id(), next.slot, next.after)),
            ahead: page.ahead.into_iter().map(run).collect(),
        }
    }

    /// The epoch in which the shard got a slot.
    fn since(&self, slot: Slot) -> Epoch {
        self.replica.slot_state(slot).since().unwrap_or_default()
    }

    /// Answers a request without a read, if its client is still waiting.
    pub(super) fn perform_reply(&mut self, request: RequestId, outcome: Outcome<Version>) {
        let (Some(waiting), Some(shard)) = (self.take_waiting(request), self.shard) else {
            return;
        };

        // The replica knows only its own shard. The cluster map may name the slot's new owner.
        let outcome = match outcome {
            Outcome::Fail(Refusal::NotWriter(None)) => Outcome::Fail(self.redirect(waiting.slot)),
            outcome => outcome,
        };
        if let Outcome::Ok(version) = outcome {
            self.phases.on_acknowledged(version.offset);
        }

        let node = self.config.id;
        let since = self.since(waiting.slot);
        let outcome = outcome.map(|version| Reply {
            etag: waiting.request.value().map(|_| self.etag(version)),
            ..Reply::written(version, shard, since, node)
        });
        waiting.reply.send(outcome);
    }

    /// Answers the request for a view, if the store has reached its offset.
    pub(super) fn send_wanted_view(&mut self) -> Result<(), NodeError> {
        let applied = self.store.applied().version.offset;
        if let Some((_, reply)) = self.wanted_view.take_if(|(at, _)| *at <= applied) {
            let _ = reply.send((self.status(), self.store.view()?)); // The caller may have left.
        }
        Ok(())
    }

    fn gauges(&self) -> NodeStats {
        NodeStats {
            applied: self.store.applied().version.offset,
            checkpoint: self.store.durable().names.end().offset,
            followers: self.followers(),
            log_bytes: self.log.bytes(),
            engine_bytes: self.engine_bytes,
            requests_queued: self.queued.requests + (self.backlog.len() + self.reads.len()) as u64,
            requests_in_flight: self.waiting.len() as u64,
            messages_queued: self.queued.messages,
        }
    }

    fn followers(&self) -> Vec<ReplicaProgress> {
        self.replica
            .followers_known()
            .map(|(node, matched, committed)| ReplicaProgress { node, matched, committed })
            .collect()
    }

    pub(super) fn status(&self) -> Status {
        Status {
            node: self.config.id,
            shard: self.shard,
            writer_of: self.replica.writer_of().filter(|_| !self.is_shard_removed()),
            promised: self.replica.promised(),
            end: self.replica.log().end(),
            committed: self.replica.committed(),
            runs: self.replica.log().runs(),
            digest: None,
            gauges: self.gauges(),
            is_repairing: self.replica.is_repairing(),
            own_problem: self.own_problem(),
            imports: self.import_progress(),
            unserved: self.replica.observed().map_or_else(Vec::new, |seen| {
                let is_served = |slot| self.replica.slot_state(slot).admits_read();
                SlotRange::with(|slot| seen.record.since(slot).is_some() && !is_served(slot))
            }),
        }
    }
}
