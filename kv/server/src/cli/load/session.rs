//! One client of a run: performs operations, counts their outcomes, and records them if there is a
//! history.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kv::client::Client;
use kv::error::{Outcome, reason};
use kv::request::Reply;
use kv_core::{Condition, Etag};

use super::pace::Schedule;
use super::plan::{Generator, Kind, Operation, Plan};
use super::record::{ClientId, HistoryWriter};
use super::tally::{LoadStats, Progress};
use crate::cli::arguments::Level;

/// A client with its generator and its counters.
pub(super) struct Session {
    pub(super) client: Client,
    pub(super) generator: Generator,
    pub(super) level: Level,
    pub(super) progress: Arc<Progress>,
    pub(super) recording: Option<Recording>,
}

/// History, and the identity of the session in it.
pub(super) struct Recording {
    pub(super) record: Arc<HistoryWriter>,
    pub(super) client_id: ClientId,
}

/// An operation of [`Session::visit`] whose outcome was not `ok`.
pub(super) struct VisitFailure {
    pub(super) key: Bytes,
    pub(super) reason: &'static str,
}

impl Session {
    /// Performs operations until the run is over.
    pub(super) async fn run(
        mut self,
        schedule: Arc<Schedule>,
        mut stats: LoadStats,
    ) -> (Self, LoadStats) {
        while let Some(mut begun) = schedule.next().await {
            let mut operation = self.generator.next();
            let mut seen = None;

            // A `cas` first reads the key. The read counts as an operation of its own.
            if operation.kind == Kind::Cas {
                let read = Operation { kind: Kind::Get, ..operation.clone() };
                let outcome = self.perform(&read, self.level, None).await;
                let read_end = Instant::now();
                stats.note(Kind::Get, begun, read_end, &outcome);
                self.progress.note(&outcome);

                let Some(found) = outcome.ok() else { continue };
                operation.expected = found.value;
                seen = found.etag;
                begun = read_end;
            }

            let outcome = self.perform(&operation, self.level, seen).await;
            stats.note(operation.kind, begun, Instant::now(), &outcome);
            self.progress.note(&outcome);
        }
        (self, stats)
    }

    /// Performs one kind of operation on each of these keys. Stops at the first one without the
    /// outcome `ok`, and returns its key and the reason.
    pub(super) async fn visit(
        mut self,
        kind: Kind,
        keys: impl Iterator<Item = u64>,
    ) -> (Self, Result<(), VisitFailure>) {
        for number in keys {
            let operation = Operation { kind, key: Plan::key(number), number: 0, expected: None };
            let outcome = self.perform(&operation, Level::Quorum, None).await;
            if let Some(reason) = reason(&outcome) {
                return (self, Err(VisitFailure { key: operation.key, reason }));
            }
        }
        (self, Ok(()))
    }

    /// Performs an operation. `seen` is the version that a `cas` expects.
    async fn perform(
        &mut self,
        operation: &Operation,
        level: Level,
        seen: Option<Etag>,
    ) -> Outcome<Reply> {
        let key = operation.key.clone();
        if let Some(Recording { record, client_id }) = &self.recording {
            let is_session_read = operation.kind == Kind::Get && level == Level::Replica;
            let token = is_session_read.then(|| self.client.token(&key)).flatten();
            record.invoke(*client_id, operation, level, token);
        }

        let outcome = match operation.kind {
            Kind::Get => self.client.get(key, level.into()).await,
            Kind::Set => {
                let value = self.generator.value(operation.number);
                self.client.set(key, value).await
            }
            Kind::Delete => self.client.delete(key).await,
            Kind::Cas => {
                let value = self.generator.value(operation.number);
                let condition = seen.map_or(Condition::Absent, Condition::Version);
                self.client.set_if(key, value, condition).await
            }
        };

        if let Some(Recording { record, client_id }) = &mut self.recording {
            *client_id = record.complete(*client_id, operation, level, &outcome);
        }
        outcome
    }
}
