//! Clients' requests: from the queue to the replica, and from its reply back to the client.

use bytes::Bytes;
use kv_core::migration::SlotState;
use kv_core::{
    Epoch, Input, Level, Operation, Outcome, Refusal, RequestId, Slot, SlotRange, Version, slot_of,
};
use tokio::time::Instant;

use super::Driver;
use super::space::Space;
use crate::error::NodeError;
use crate::handle::{DriverRequest, ReplyTo};
use crate::request::{Reply, Request};
use crate::status::{NodeStats, ReplicaProgress, Status};

/// A client that waits for a reply.
#[derive(Debug)]
pub(super) struct Waiting {
    key: Bytes,
    /// The latest owner of the key's slot that the session has seen (R30).
    since: Epoch,
    deadline: Instant,
    reply: ReplyTo,
}

impl Driver {
    /// Handles a batch of requests. Reads and status requests are handled one by one. Writes are
    /// held until the log is ready for them.
    pub(super) fn on_requests(&mut self, requests: Vec<DriverRequest>) -> Result<(), NodeError> {
        let is_write = |request: &DriverRequest| matches!(request, DriverRequest::Request(request, ..) if !request.is_read());
        let has_space = !requests.iter().any(is_write) || self.check_space() >= Space::Low;
        for request in requests {
            match request {
                DriverRequest::Snapshot(reply) => self.want_snapshot(reply),
                DriverRequest::StepDown => self.step(Input::StepDown)?,
                DriverRequest::Leave(left) => self.leaving = Some(left),
                // The caller may have stopped waiting.
                DriverRequest::Status(reply) => drop(reply.send(self.status())),
                DriverRequest::View(reply) => drop(reply.send((self.status(), self.store.view()?))),
                DriverRequest::Request(
                    Request::Get { key, level, token, since },
                    deadline,
                    reply,
                ) => {
                    if let Some(request) = self.wait(key, since, deadline, reply) {
                        let holds = self.lease_holds();
                        self.step(Input::Lease(holds))?;
                        self.step(Input::Read { request, level, token })?;
                    }
                }
                DriverRequest::Request(Request::Set { .. }, _, reply) if !has_space => {
                    reply.send(Outcome::Fail(Refusal::DiskFull));
                }
                DriverRequest::Request(Request::Set { key, value }, deadline, reply) => {
                    let request = self.wait(key.clone(), Epoch(0), deadline, reply);
                    self.held.extend(request.map(|each| (each, Operation::Set { key, value })));
                }
                DriverRequest::Request(Request::Delete { key }, deadline, reply) => {
                    let request = self.wait(key.clone(), Epoch(0), deadline, reply);
                    self.held.extend(request.map(|each| (each, Operation::Delete { key })));
                }
            }
        }
        Ok(())
    }

    /// Proposes the held writes as one batch, unless a writer's log is being synced. A node that is
    /// not the writer refuses them at once.
    pub(super) fn put_held(&mut self) -> Result<(), NodeError> {
        let is_busy = self.replica.role_of().is_some() && !self.unsynced.is_empty();
        if self.held.is_empty() || is_busy {
            return Ok(());
        }
        let writes = std::mem::take(&mut self.held);
        self.step(Input::Write(writes))
    }

    /// Refuses a held write whose deadline has passed. It was never proposed, so it has not
    /// happened and will not.
    pub(super) fn refuse_held(&mut self, index: usize) {
        let (request, _) = self.held.remove(index);
        if let Some(waiting) = self.answered(request) {
            waiting.reply.send(Outcome::Fail(Refusal::NotReady));
        }
    }

    /// Registers a waiting client. If the shard does not have the key, refuses the request at once.
    /// Otherwise the request is admitted or refused later: a write when it is appended, and a read
    /// when the value is read (R23).
    fn wait(
        &mut self,
        key: Bytes,
        since: Epoch,
        deadline: std::time::Duration,
        reply: ReplyTo,
    ) -> Option<RequestId> {
        let slot = slot_of(&key);
        if self.replica.slot_state(slot) == SlotState::Absent {
            reply.send(Outcome::Fail(self.redirect(slot)));
            return None;
        }
        self.last_request = RequestId(self.last_request.0 + 1);
        let request = self.last_request;
        let deadline = Instant::now() + deadline;
        self.deadlines.insert((deadline, request));
        self.waiting.insert(request, Waiting { key, since, deadline, reply });
        Some(request)
    }

    /// R31: the refusal of a request for a slot that this shard does not have. It names the writer
    /// of the shard that owns the slot, as far as this node knows.
    fn redirect(&self, slot: Slot) -> Refusal {
        let cluster = self.cluster.borrow();
        let owner = cluster.owner(slot).filter(|owner| Some(*owner) != self.shard);
        let owner = owner.and_then(|owner| cluster.shards.get(&owner));
        Refusal::NotWriter(owner.and_then(|owner| owner.writer))
    }

    /// R23, R30: the refusal of a read, by the state of the slot at the moment at which the value
    /// is read.
    fn read_refusal(&self, waiting: &Waiting, level: Level) -> Option<Refusal> {
        let slot = slot_of(&waiting.key);
        let state = self.replica.slot_state(slot);
        match (level, state) {
            (_, SlotState::Absent) => Some(self.redirect(slot)),
            (Level::Replica, _) if state.admits_replica_read(waiting.since) => None,
            (Level::Replica, _) => Some(Refusal::Behind),
            _ if state.admits_read() => None,
            _ => Some(state.refusal()),
        }
    }

    /// Removes a waiting client.
    fn answered(&mut self, request: RequestId) -> Option<Waiting> {
        let waiting = self.waiting.remove(&request)?;
        self.deadlines.remove(&(waiting.deadline, request));
        Some(waiting)
    }

    /// Reads the engine and replies. After a lease read, the clock is checked again (R16). If the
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
        let found = self.store.get(&waiting.key)?;
        if level == Level::Lease && !self.lease_holds() {
            self.follow_ups.push_back(Input::Lease(false));
            self.follow_ups.push_back(Input::Read { request, level: Level::Quorum, token: None });
            return Ok(());
        }
        let (Some(waiting), Some(shard)) = (self.answered(request), self.shard) else {
            return Ok(());
        };
        let version = found.as_ref().map(|found| found.version);
        let version_shard = found.as_ref().and_then(|found| found.shard);
        let value = found.and_then(|found| found.value);
        let token = self.store.applied().version;
        waiting.reply.send(Outcome::Ok(Reply {
            value,
            version,
            token,
            shard,
            version_shard: version_shard.unwrap_or(shard),
            since: self.since(&waiting.key),
            node: self.config.id,
        }));
        Ok(())
    }

    /// The epoch in which the shard got the slot of a key.
    fn since(&self, key: &Bytes) -> Epoch {
        let state = self.replica.slot_state(slot_of(key));
        state.since().unwrap_or_default()
    }

    pub(super) fn perform_reply(&mut self, request: RequestId, outcome: Outcome<Version>) {
        let (Some(waiting), Some(shard)) = (self.answered(request), self.shard) else {
            return;
        };
        let outcome = match outcome {
            Outcome::Fail(Refusal::NotWriter(None)) => {
                Outcome::Fail(self.redirect(slot_of(&waiting.key)))
            }
            outcome => outcome,
        };
        if let Outcome::Ok(version) = outcome {
            self.phases.on_acknowledged(version.offset);
        }
        let node = self.config.id;
        let since = self.since(&waiting.key);
        let outcome = outcome.map(|version| Reply::written(version, shard, since, node));
        waiting.reply.send(outcome);
    }

    fn gauges(&self) -> NodeStats {
        NodeStats {
            applied: self.store.applied().version.offset,
            checkpoint: self.store.durable().names.end().offset,
            followers: self.followers(),
            log_bytes: self.log.bytes(),
            engine_bytes: self.engine_bytes,
            requests_queued: self.queued.requests,
            requests_in_flight: self.waiting.len() as u64,
            messages_queued: self.queued.messages,
        }
    }

    fn followers(&self) -> Vec<ReplicaProgress> {
        let known = self.replica.followers_known();
        known
            .map(|(node, matched, committed)| ReplicaProgress { node, matched, committed })
            .collect()
    }

    fn status(&self) -> Status {
        Status {
            node: self.config.id,
            shard: self.shard,
            writer_of: self.replica.writer_of(),
            promised: self.replica.promised(),
            end: self.replica.log().end(),
            committed: self.replica.committed(),
            runs: self.replica.log().runs(),
            digest: None,
            gauges: self.gauges(),
            is_repairing: self.replica.is_repairing(),
            imports: self.import_progress(),
            unserved: self.replica.observed().map_or_else(Vec::new, |seen| {
                let is_served = |slot| self.replica.slot_state(slot).admits_read();
                SlotRange::with(|slot| seen.record.since(slot).is_some() && !is_served(slot))
            }),
        }
    }
}
