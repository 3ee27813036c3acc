//! What a node tells operators with each renewal of its lease.

use super::Driver;
use super::space::Purpose;
use crate::status::Report;

impl Driver {
    /// The report by the last check of the free space.
    pub(super) fn report(&self) -> Report {
        let node = self.config.id;
        let is_writer = self.replica.role_of().is_some();
        let falls_behind = self.falls_behind();
        let lacks_snapshot = self.snapshots.lacked_space_at.is_some() && is_writer;

        let shortage = if falls_behind {
            Some("the data of its writer, and falls behind")
        } else if !self.space.allows(Purpose::Value) {
            Some("more values")
        } else {
            lacks_snapshot.then_some("a snapshot that another member needs")
        };
        let shortage = shortage.map(|what| {
            format!("{node} has no disk space for {what}; free some space, or enlarge the disk")
        });
        let refusals = self
            .transport
            .refusals()
            .into_iter()
            .map(|(peer, why)| format!("{peer} keeps refusing messages of {node}: {why}"));

        Report {
            data_bytes: self.engine_bytes + self.store.unwritten_bytes(),
            room_bytes: if self.space.allows_moves() {
                self.space.room(Purpose::Background)
            } else {
                0
            },
            blocks_catch_up: falls_behind || lacks_snapshot,
            problems: shortage.into_iter().chain(refusals).collect(),
        }
    }
}
