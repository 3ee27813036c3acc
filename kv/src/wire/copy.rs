//! Conversion of the data that migrations copy between shards.

use bytes::Bytes;
use kv_core::migration::{MigrationId, SlotEntry};

use super::cluster::{migration_from_proto, migration_to_proto};
use super::{WireError, offset, proto};
use crate::message::{Copied, CopyPosition, CopyReply, CopyRequest};
use crate::store::{decode_copied, slot_of_row};
use crate::wal::record::{decode_change, encode_change};

type ProtoPosition = proto::copy_position::After;

pub(super) fn change_to_proto(entry: &SlotEntry) -> proto::SlotsOperation {
    proto::SlotsOperation { change: encode_change(entry).into(), rows: entry.rows.clone() }
}

pub(super) fn change_from_proto(change: proto::SlotsOperation) -> Result<SlotEntry, WireError> {
    let rows = Bytes::copy_from_slice(&change.rows);
    let decoded = decode_copied(rows.clone()).map_err(|_| WireError::Missing("rows"))?;
    let entry = decode_change(&change.change, rows).ok_or(WireError::Missing("change"))?;

    let is_of_slots =
        |slot: u16| entry.slots.iter().any(|range| (range.start()..range.end()).contains(&slot));
    // The ranges must be in order and must not overlap, or a count of their slots could overflow.
    let are_ordered = entry.slots.is_sorted_by(|one, next| one.end() <= next.start());
    if !are_ordered || !decoded.iter().all(|(row, _)| is_of_slots(slot_of_row(row))) {
        return Err(WireError::Missing("slots"));
    }
    Ok(entry)
}

pub(super) fn request_to_proto(request: &CopyRequest) -> proto::CopyRequest {
    proto::CopyRequest {
        migration: Some(migration_to_proto(&request.migration)),
        from: Some(position_to_proto(&request.from)),
        caught_up: request.is_caught_up,
        bytes_max: request.bytes_max as u64,
    }
}

pub(super) fn request_from_proto(request: proto::CopyRequest) -> Result<CopyRequest, WireError> {
    let migration = request.migration.ok_or(WireError::Missing("migration"))?;
    Ok(CopyRequest {
        migration: migration_from_proto(migration)?,
        from: position_from_proto(request.from)?,
        is_caught_up: request.caught_up,
        bytes_max: bytes_max(request.bytes_max),
    })
}

/// Decodes the requested size of a part. Zero stands for no limit.
pub(super) fn bytes_max(bytes: u64) -> usize {
    usize::try_from(bytes).ok().filter(|bytes| *bytes > 0).unwrap_or(usize::MAX)
}

pub(super) fn reply_to_proto(reply: &CopyReply) -> proto::CopyReply {
    let copied = reply.copied.as_ref().map(|copied| proto::Copied {
        change: Some(change_to_proto(&copied.entry)),
        last: copied.last.clone(),
        caught_up: copied.is_caught_up,
    });

    proto::CopyReply {
        migration: reply.migration.0,
        from: Some(position_to_proto(&reply.from)),
        copied,
        outpaced: reply.is_outpaced,
        client_rate: reply.client_rate,
    }
}

pub(super) fn reply_from_proto(reply: proto::CopyReply) -> Result<CopyReply, WireError> {
    let copied = |copied: proto::Copied| -> Result<Copied, WireError> {
        let change = copied.change.ok_or(WireError::Missing("change"))?;
        Ok(Copied {
            entry: change_from_proto(change)?,
            last: Bytes::copy_from_slice(&copied.last),
            is_caught_up: copied.caught_up,
        })
    };

    Ok(CopyReply {
        migration: MigrationId(reply.migration),
        from: position_from_proto(reply.from)?,
        copied: reply.copied.map(copied).transpose()?,
        is_outpaced: reply.outpaced,
        client_rate: reply.client_rate,
    })
}

fn position_to_proto(position: &CopyPosition) -> proto::CopyPosition {
    let after = match position {
        CopyPosition::Rows { after } => ProtoPosition::Row(after.clone()),
        CopyPosition::Entries { after } => ProtoPosition::Entry(after.0),
    };
    proto::CopyPosition { after: Some(after) }
}

fn position_from_proto(position: Option<proto::CopyPosition>) -> Result<CopyPosition, WireError> {
    let after = position.and_then(|position| position.after);
    Ok(match after.ok_or(WireError::Missing("from"))? {
        ProtoPosition::Row(after) => CopyPosition::Rows { after: Bytes::copy_from_slice(&after) },
        ProtoPosition::Entry(after) => CopyPosition::Entries { after: offset("from", after)? },
    })
}
