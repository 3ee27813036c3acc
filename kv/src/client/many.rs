//! Many conditional writes in one call, which costs far less than a request for each.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::join_all;
use kv_core::{Condition, slot_of};

use super::pool::Rpc;
use super::{Client, ClientConfig};
use crate::wire::{proto, write_if_to_proto};

/// Keys and their values.
type Rows = Vec<(Bytes, Bytes)>;

impl Client {
    /// Tries once to set up to [`MANY_MAX`](crate::request::MANY_MAX) keys, each if the condition
    /// holds for it. Returns the rows that are not known to be written, which the caller repeats
    /// with [`set_if`](Self::set_if). Later reads of level `replica` may miss these writes.
    pub async fn try_set_many(&mut self, rows: Rows, condition: &Condition) -> Rows {
        if self.uses_gateway {
            return rows;
        }

        let mut by_writer: BTreeMap<Option<String>, Rows> = BTreeMap::new();
        for row in rows {
            by_writer.entry(self.routes.writer(slot_of(&row.0))).or_default().push(row);
        }

        let send = async |(writer, rows): (Option<String>, Rows)| {
            let mut is_done = self.write_many(writer, &rows, condition).await.into_iter().flatten();
            Vec::from_iter(rows.into_iter().filter(|_| is_done.next() != Some(true)))
        };
        join_all(by_writer.into_iter().map(send)).await.concat()
    }

    /// Whether each row was written. `None` if the writer is unknown, or has not replied.
    async fn write_many(
        &self,
        writer: Option<String>,
        rows: &Rows,
        condition: &Condition,
    ) -> Option<Vec<bool>> {
        let ClientConfig { attempt_timeout, timeout, .. } = self.config;
        let write = |(key, value)| write_if_to_proto(key, Some(value), condition.clone(), timeout);
        let message = proto::WriteManyRequest { writes: rows.iter().cloned().map(write).collect() };
        let call = async |mut rpc: Rpc, request| rpc.write_many(request).await;

        let reply = self.pool.operate(&writer?, attempt_timeout, timeout, message, call).await;
        Some(reply.ok()?.ok()?.is_done)
    }
}
