//! Quorum guarantees: the events of the nodes, compared with the results that clients got.
//!
//! - [`durability`]: a quorum had synced and committed each write before its `ok`;
//! - [`connectivity`]: no write is acknowledged while no quorum is connected;
//! - [`lost_write`]: after healing, every acknowledged write is still there;
//! - [`one_log`]: all members commit the same entries, and an epoch has one writer;
//! - [`convergence`]: after a period without writes, all live members hold the same data;
//! - [`availability`]: while enough members are healthy, clients do not wait too long for a write;
//! - [`recovery`]: after the last fault, each shard accepts writes again in time.
//!
//! All use the nodes' own [`records`]. [`durability`] and [`lost_write`] look entries up there by
//! shard and version. So one version must belong to one write: two `ok` writes of a shard with one
//! version violate whichever of the two guarantees is checked, since one entry cannot hold both.

pub mod availability;
pub mod connectivity;
pub mod convergence;
pub mod durability;
pub mod lost_write;
pub mod one_log;
pub mod records;
pub mod recovery;

use self::records::NodeEventIndex;
use crate::{
    history::{History, Operation, Version},
    verdict::Verdict,
};

/// An acknowledged write, with the version of the entry that it became according to the reply.
struct Claim<'a, 'e> {
    history: &'a History,
    records: &'a NodeEventIndex<'e>,
    write: &'a Operation,
    shard: u32,
    version: Version,
}

impl<'a, 'e> Claim<'a, 'e> {
    /// Fails with a verdict if the history does not show the shard or the version.
    fn new(
        history: &'a History,
        records: &'a NodeEventIndex<'e>,
        write: &'a Operation,
    ) -> Result<Self, Verdict> {
        let unknown = |what: &str| {
            let key = history.key_name(write.key);
            let line = write.invoked + 1;
            Verdict::unknown(format!("event {line} writes {key}, but {what} is unknown"))
        };

        Ok(Self {
            history,
            records,
            write,
            shard: write.shard().or(records.only_shard).ok_or_else(|| unknown("its shard"))?,
            version: write.version().ok_or_else(|| unknown("its version"))?,
        })
    }

    /// The beginning of an explanation.
    fn text(&self) -> String {
        let write = self.history.write_text(self.write);
        format!("{write} was acknowledged as entry {}, but", self.version)
    }
}
