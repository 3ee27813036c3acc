//! Joins small pages of a scan into one, with a request for each shard.
//!
//! A page ends where its shard's slots do. If the shard has further slots with few keys, the reply
//! has those, too, so they need no request of their own when the scan reaches them. They were read
//! during the same call, so the joined page is as fresh as separate ones.

use bytes::Bytes;
use kv_core::Slot;

use super::{Page, Run, Scan};

/// Pages are joined until there are this many replies or bytes.
const REPLIES_MAX: usize = 128;
pub(crate) const JOINED_BYTES: usize = 128 * 1024;

/// The pages so far.
#[derive(Debug)]
pub(crate) struct Join {
    /// The request for the next page.
    next: Scan,
    joined: Page,
    bytes: usize,
    replies: usize,
    /// Slots that were read before their turn.
    ahead: Vec<Run>,
}

impl Join {
    pub(crate) fn new(scan: Scan) -> Self {
        let next = Scan { reads_ahead: true, ..scan };
        Self { next, joined: Page::default(), bytes: 0, replies: 0, ahead: Vec::new() }
    }

    /// The request for the next page, unless the joined one is complete.
    pub(crate) fn request(&self) -> Option<&Scan> {
        let has_room =
            self.next.limit > 0 && self.bytes < JOINED_BYTES && self.replies < REPLIES_MAX;
        (self.replies == 0 || (has_room && self.next.cursor.is_some())).then_some(&self.next)
    }

    pub(crate) fn add(&mut self, mut page: Page) {
        self.replies += 1;
        self.ahead.append(&mut page.ahead);
        self.append(page);

        while let Some(page) = self.take_run() {
            self.append(page);
        }
    }

    fn append(&mut self, mut page: Page) {
        self.bytes += page.bytes();
        self.next.limit = self.next.limit.saturating_sub(page.rows.len() as u32);
        self.next.cursor = page.cursor;
        self.joined.rows.append(&mut page.rows);
    }

    /// The next page, if it was read ahead.
    fn take_run(&mut self) -> Option<Page> {
        let cursor = self.request()?.cursor.as_ref().filter(|cursor| cursor.after.is_empty())?;
        let cluster = cursor.cluster;
        let index = self.ahead.iter().position(|run| run.slots.first() == cursor.slot)?;
        let Run { slots, mut rows } = self.ahead.swap_remove(index);

        let limit = self.next.limit as usize;
        let place = if rows.len() > limit {
            rows.truncate(limit);
            rows.last().map(|last| (kv_core::slot_of(&last.key), last.key.clone()))
        } else {
            Slot::new(slots.end()).map(|slot| (slot, Bytes::new()))
        };
        let cursor = place.map(|(slot, after)| self.next.cursor_at(cluster, slot, after));
        Some(Page { rows, cursor, ahead: Vec::new() })
    }

    pub(crate) fn finish(self) -> Page {
        Page { cursor: self.next.cursor, ..self.joined }
    }
}
