//! Conversion of requests for pages, and their replies.

use std::time::Duration;

use kv_core::{Epoch, Level, NodeId, Outcome, Refusal, ShardId, Slot};

use super::cluster::{range_to_proto, slot_range};
use super::request::{
    deadline_from_proto, deadline_to_proto, level_from_proto, refusal_from_proto, refusal_to_proto,
};
use super::{ReplyingNode, WireError, check_key, proto, version, version_to_proto};
use crate::request::{Reply, ReplyKind, Request};
use crate::scan::{Cursor, LIMIT_DEFAULT, Page, Row, Run, Scan};

type ScanResult = proto::scan_reply::Result;

/// Encodes a request for a page.
#[must_use]
pub fn scan_to_proto(scan: Scan, deadline: Duration) -> proto::ScanRequest {
    let level =
        if scan.level == Level::Quorum { proto::Level::Quorum } else { proto::Level::Lease };
    proto::ScanRequest {
        prefix: scan.prefix,
        cursor: cursor_to_proto(scan.cursor),
        values: scan.values,
        limit: scan.limit,
        level: level.into(),
        deadline_ms: deadline_to_proto(deadline),
        reads_ahead: scan.reads_ahead,
    }
}

/// Decodes a request for a page and its timeout, at a node of this cluster.
///
/// # Errors
/// Names the field that is invalid.
pub fn scan_from_proto(
    request: proto::ScanRequest,
    cluster: Option<u64>,
) -> Result<(Request, Option<Duration>), WireError> {
    let scan = Scan {
        cursor: cursor_from_proto(&request.cursor)?,
        prefix: request.prefix,
        values: request.values,
        limit: if request.limit == 0 { LIMIT_DEFAULT } else { request.limit },
        level: level_from_proto(request.level)?,
        reads_ahead: request.reads_ahead,
    };
    scan.check(cluster)?;
    Ok((Request::Scan(Box::new(scan)), deadline_from_proto(request.deadline_ms)))
}

/// Encodes the outcome that a request for a page has at a node.
#[must_use]
pub fn scan_reply_to_proto(
    node: ReplyingNode<'_>,
    slot: Slot,
    outcome: Outcome<Reply>,
) -> proto::ScanReply {
    let refused = |refusal| ScanResult::Refusal(refusal_to_proto(node, slot, refusal));
    let row = |Row { key, value, etag }| proto::Row { key, value, etag: etag.to_string() };
    let run = |Run { slots, rows }| proto::SlotRows {
        slots: Some(range_to_proto(slots, Epoch(0))),
        rows: rows.into_iter().map(row).collect(),
    };

    let result = match outcome {
        Outcome::Ok(Reply { kind: ReplyKind::Page(page), token, shard, .. }) => {
            ScanResult::Page(proto::Page {
                rows: page.rows.into_iter().map(row).collect(),
                cursor: cursor_to_proto(page.cursor),
                token: Some(version_to_proto(token)),
                shard: shard.0,
                ahead: page.ahead.into_iter().map(run).collect(),
            })
        }
        Outcome::Fail(refusal) => refused(refusal),
        Outcome::Ok(_) | Outcome::Info(()) => refused(Refusal::NotReady), // A read has no effect.
    };
    proto::ScanReply { node: node.id.0, result: Some(result) }
}

/// Decodes the reply to a request for a page.
///
/// # Errors
/// Names the field that is missing or exceeds the limits.
pub fn scan_reply_from_proto(reply: proto::ScanReply) -> Result<Outcome<Reply>, WireError> {
    let page = match reply.result.ok_or(WireError::Missing("result"))? {
        ScanResult::Page(page) => page,
        ScanResult::Refusal(refusal) => return refusal_from_proto(&refusal).map(Outcome::Fail),
    };

    let row = |proto::Row { key, value, etag }| {
        check_key(&key)?;
        Ok(Row { key, value, etag: etag.parse()? })
    };
    let rows = |rows: Vec<proto::Row>| rows.into_iter().map(row).collect::<Result<_, WireError>>();
    let run = |run: proto::SlotRows| {
        let slots = slot_range(&run.slots.ok_or(WireError::Missing("slots"))?)?;
        Ok(Run { slots, rows: rows(run.rows)? })
    };

    let kind = ReplyKind::Page(Box::new(Page {
        rows: rows(page.rows)?,
        cursor: cursor_from_proto(&page.cursor)?,
        ahead: page.ahead.into_iter().map(run).collect::<Result<_, WireError>>()?,
    }));
    let token = version("token", page.token)?;
    let head = Reply::written(token, ShardId(page.shard), Epoch(0), NodeId(reply.node));
    Ok(Outcome::Ok(Reply { kind, version: None, ..head }))
}

fn cursor_to_proto(cursor: Option<Cursor>) -> String {
    cursor.map_or_else(String::new, |cursor| cursor.to_string())
}

fn cursor_from_proto(text: &str) -> Result<Option<Cursor>, WireError> {
    Ok((!text.is_empty()).then(|| text.parse()).transpose()?)
}
