//! Snapshots between members. The writer offers one to a follower that lacks entries which the log
//! no longer has. The follower fetches it in chunks.
//!
//! ```text
//!   writer                                             follower
//!     │ SendEntries: the log begins above what it lacks   │
//!     │ (a job writes the file)                           │
//!     ├──── SnapshotOffer { at, bytes } ─────────────────►│  a file `snapshot-…​.part`, whose length is the progress
//!     │◄─── SnapshotRequest { at, position } ─────────────┤
//!     ├──── SnapshotChunk { at, position, bytes, crc } ──►│  ... until all is there
//!     │                                                   │  (a job loads it into an engine of its own)
//!     ├──── SnapshotOffer, Prepare ... ──────────────────►│  installs it, and continues with the log
//! ```
//!
//! `transfer.rs` decides when the follower asks, and for how much. A fetch continues where it
//! stopped, also after a restart of either side, as long as the same member offers the same
//! snapshot. The snapshots of two members may have different bytes, even if they cover the same
//! entries.

use std::collections::BTreeSet;
use std::sync::Arc;

use kv_core::{Body, Epoch, Event, Input, Message, NodeId, Version};
use rand::RngExt as _;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Driver;
use super::jobs::{JobResult, LoadedSnapshot};
use super::space::Purpose;
use super::transfer::Transfer;
use crate::error::NodeError;
use crate::fs::{File, FileSystem, FsError};
use crate::handle::OfferedSnapshot;
use crate::message::{PeerMessage, SnapshotChunk};
use crate::store::{Position, StoreError, snapshot};

const PREFIX: &str = "snapshot-";
const UNFINISHED: &str = ".part";

/// Longest pause for clients, as a multiple of a chunk's time. It is shorter than that of a move,
/// since the shard lacks a copy meanwhile.
const PAUSE_FACTOR_MAX: u32 = 2;

/// The snapshots that this node offers and fetches.
#[derive(Default)]
pub(super) struct Snapshots {
    pub(super) offered: Option<Offer>,
    /// Whether a snapshot is needed that covers more than the offered one.
    is_wanted: bool,
    /// Callers outside of the shard that wait for a snapshot.
    asked: Vec<oneshot::Sender<OfferedSnapshot>>,
    fetching: Option<Fetch>,
    /// Whether a job is loading the fetched snapshot. The job owns its file until it ends.
    is_loading: bool,
    /// Time at which a snapshot did not fit on the disk. Present until the next attempt is allowed.
    pub(super) lacked_space_at: Option<Instant>,
    /// The free space at that time, in bytes.
    lacking_room: u64,
}

/// A snapshot that this node offers to followers.
pub(super) struct Offer {
    pub(super) snapshot: snapshot::Snapshot,
    file: Arc<dyn File>,
    pub(super) last_asked: Instant,
    /// The followers to which its last chunk was sent.
    sent_to: BTreeSet<NodeId>,
    /// Whether its file may be damaged. No receiver says so, but one that has found damage asks for
    /// the snapshot again.
    is_in_doubt: bool,
}

/// A snapshot that this node is fetching.
struct Fetch {
    from: NodeId,
    epoch: Epoch,
    snapshot: snapshot::Snapshot,
    file: Arc<dyn File>,
    received: u64,
    transfer: Transfer,
    /// Time of the last offer. `None` while the fetch waits for the next one.
    offered_at: Option<Instant>,
}

/// Removes the snapshots that an earlier incarnation offered. A partly fetched one stays, so that
/// the fetch can continue.
///
/// # Errors
/// If the file system fails.
pub(crate) fn clean_up(file_system: &dyn FileSystem) -> std::io::Result<()> {
    for name in file_system.list("")? {
        if name.starts_with(PREFIX) && !name.ends_with(UNFINISHED) {
            file_system.remove(&name)?;
        }
    }
    Ok(())
}

fn name_of(at: Version) -> String {
    format!("{PREFIX}{}-{}", at.epoch.0, at.offset.0)
}

/// Name of a snapshot that is being fetched from a member.
fn name_of_part(from: NodeId, at: Version, bytes: u64) -> String {
    format!("{}-n{}-{bytes}{UNFINISHED}", name_of(at), from.0)
}

/// The offset of the snapshot in a file with this name.
fn offset_in_name(name: &str) -> Option<u64> {
    name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').nth(1)?.parse().ok())
}

/// Converts an I/O error, and names the operation that failed.
fn io(doing: &'static str) -> impl FnOnce(std::io::Error) -> StoreError {
    move |source| FsError { doing, source }.into()
}

impl Snapshots {
    /// Time of the next request for a chunk, or of the next ping.
    pub(super) fn next_at(&self) -> Option<Instant> {
        let fetching = self.fetching.as_ref()?;
        let wants_more =
            fetching.offered_at.is_some() && fetching.received < fetching.snapshot.bytes;
        wants_more.then_some(fetching.transfer.next_at)
    }

    pub(super) fn transfer(&mut self) -> Option<&mut Transfer> {
        self.fetching.as_mut().map(|fetching| &mut fetching.transfer)
    }

    /// Sends a snapshot to all callers that requested one.
    fn hand_out(&mut self, at: Version, file: &Arc<dyn File>) {
        for asked in self.asked.drain(..) {
            let file = Arc::clone(file);
            // The caller may have stopped waiting.
            let _ = asked.send(OfferedSnapshot { at, file });
        }
    }
}

impl Driver {
    /// Removes the offered snapshot once no member asks for it any more. Also removes partly
    /// fetched ones, if the store has passed them or this node is no longer a member of any shard.
    pub(super) fn remove_unused_snapshots(&mut self) -> Result<(), StoreError> {
        if self.jobs.is_busy {
            return Ok(()); // The job may use the files.
        }

        let timeout = self.config.timing.transfer_timeout;
        self.snapshots.lacked_space_at.take_if(|at| at.elapsed() >= timeout);
        let unused = self.snapshots.offered.take_if(|offer| offer.last_asked.elapsed() >= timeout);

        let applied = self.store.applied().version.offset;
        let has_left = self.has_left_all_shards();
        self.snapshots.fetching.take_if(|fetch| has_left || fetch.snapshot.at.offset <= applied);
        let is_obsolete = |name: &String| {
            let offset = offset_in_name(name);
            name.ends_with(UNFINISHED) && offset.is_some_and(|at| has_left || at <= applied.0)
        };

        let file_system = &self.jobs.file_system;
        let failed = || io("remove an old snapshot");
        let parts = file_system.list("").map_err(failed())?.into_iter().filter(is_obsolete);
        for name in parts.chain(unused.map(|offered| offered.snapshot.name)) {
            file_system.remove(&name).map_err(failed())?;
        }
        Ok(())
    }

    /// Whether the cluster map is known, and no shard in it has this node as a member.
    fn has_left_all_shards(&self) -> bool {
        let node = &self.config.id;
        let shards = &self.cluster.borrow().shards;
        let is_member = shards
            .values()
            .any(|shard| shard.voters.contains(node) || shard.joining.contains(node));
        !shards.is_empty() && !is_member
    }

    /// Delays the next snapshot, after one did not fit on the disk.
    pub(super) fn postpone_snapshots(&mut self) {
        self.snapshots.is_loading = false;
        self.snapshots.asked.clear();
        self.snapshots.lacked_space_at = Some(Instant::now());
        self.snapshots.lacking_room = self.check_space().room(Purpose::Value);
    }

    /// Whether the last snapshot did not fit. An attempt fills the disk for a moment, so the next
    /// one waits for much more space, or for the transfer timeout.
    fn are_snapshots_postponed(&mut self) -> bool {
        if self.check_space().room(Purpose::Value) / 2 > self.snapshots.lacking_room {
            self.snapshots.lacked_space_at = None;
        }
        self.snapshots.lacked_space_at.is_some()
    }

    // Writer's side.

    /// Offers a snapshot to a follower that lacks entries which the log no longer has.
    pub(super) fn offer_snapshot(&mut self, to: NodeId, epoch: Epoch) {
        // The log after a snapshot is kept while the snapshot is in use. A follower that cannot
        // take it would make the log grow without end.
        let can_take_it = !self.is_low_on_space(to);
        match &mut self.snapshots.offered {
            Some(offered) if offered.snapshot.at.offset.next() >= self.log.first() => {
                if can_take_it {
                    offered.last_asked = Instant::now();
                }

                let snapshot = &offered.snapshot;
                let body = Body::SnapshotOffer { at: snapshot.at, bytes: snapshot.bytes };
                self.transport.send(to, Message { epoch, body }.into());
            }
            _ => self.snapshots.is_wanted = true, // It is offered at one of the next heartbeats.
        }
    }

    /// Requests a snapshot of the engine's present content, for a caller outside of the shard.
    pub(super) fn want_snapshot(&mut self, reply: oneshot::Sender<OfferedSnapshot>) {
        self.snapshots.asked.push(reply);
        self.snapshots.is_wanted = true;
    }

    /// Starts to write a snapshot if one is needed, or to verify the offered one. Returns whether
    /// it did.
    pub(super) fn write_wanted_snapshot(&mut self) -> bool {
        let mut is_wanted = std::mem::take(&mut self.snapshots.is_wanted);
        let mut in_doubt = None;
        if let Some(offered) = &mut self.snapshots.offered {
            // Unless the engine has changed since, a new snapshot would be the same.
            is_wanted &= offered.snapshot.at != self.store.durable().names.end();

            let is_asked = !self.snapshots.asked.is_empty();
            if !is_wanted && (std::mem::take(&mut offered.is_in_doubt) || is_asked) {
                in_doubt = Some((offered.snapshot.clone(), Arc::clone(&offered.file)));
            }
        }
        if !is_wanted && in_doubt.is_none() {
            return false;
        }

        if self.are_snapshots_postponed() && self.snapshots.asked.is_empty() {
            return false;
        }

        let reserve = self.space.kept_by(Purpose::Value);
        let engine = Arc::clone(self.store.engine());
        let file_system = Arc::clone(&self.jobs.file_system);
        self.jobs.start(move || {
            if let Some((snapshot, file)) = in_doubt
                && snapshot::is_intact(file)
            {
                return Ok(JobResult::Written(snapshot));
            }

            match snapshot::write(engine.as_ref(), file_system.as_ref(), name_of, reserve) {
                Err(StoreError::NoSpace { .. }) => Ok(JobResult::NoSpace),
                written => written.map(JobResult::Written),
            }
        });
        true
    }

    /// Replaces the offered snapshot by one that a job has written.
    pub(super) fn offer_written(&mut self, snapshot: snapshot::Snapshot) -> Result<(), NodeError> {
        let file_system = &self.jobs.file_system;
        if let Some(old) = self.snapshots.offered.take()
            && old.snapshot.name != snapshot.name
        {
            file_system.remove(&old.snapshot.name).map_err(io("remove an old snapshot"))?;
        }

        let file = file_system.open(&snapshot.name).map_err(io("open a snapshot"))?;
        self.snapshots.hand_out(snapshot.at, &file);
        self.snapshots.offered = Some(Offer {
            file,
            snapshot,
            last_asked: Instant::now(),
            sent_to: BTreeSet::new(),
            is_in_doubt: false,
        });
        Ok(())
    }

    /// Replies to a request for a part of the offered snapshot.
    pub(super) fn send_chunk(
        &mut self,
        to: NodeId,
        epoch: Epoch,
        at: Version,
        position: u64,
        bytes_max: usize,
    ) -> Result<(), NodeError> {
        let Some(offered) = &mut self.snapshots.offered else {
            return Ok(());
        };
        if offered.snapshot.at != at || position >= offered.snapshot.bytes {
            return Ok(()); // The next offer names the present snapshot.
        }
        offered.last_asked = Instant::now();

        let part_bytes = self.config.store.part_bytes.min(bytes_max);
        let bytes = snapshot::chunk(offered.file.as_ref(), position, part_bytes)
            .map_err(io("read a snapshot"))?;

        let begins_again = position == 0 && offered.sent_to.remove(&to);
        let is_last = position + bytes.len() as u64 >= offered.snapshot.bytes;
        let is_cut_off = !is_last && bytes.len() < part_bytes;
        offered.is_in_doubt |= begins_again || is_cut_off;
        if is_last {
            offered.sent_to.insert(to);
        }

        let chunk = SnapshotChunk::new(at, position, bytes);
        let reply = PeerMessage::SnapshotChunk { epoch, chunk, client_rate: self.client_rate() };
        self.transport.send(to, reply);
        Ok(())
    }

    // Follower's side.

    /// Starts or continues to fetch an offered snapshot. While one is being loaded, offers are
    /// ignored: the writer repeats them, and the same snapshot would be fetched into the file that
    /// the job reads and removes.
    pub(super) fn perform_fetch(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        at: Version,
        bytes: u64,
    ) -> Result<(), NodeError> {
        if self.snapshots.is_loading {
            // A request beyond the end fetches nothing. It shows the writer that the log after the
            // snapshot is still needed.
            let request = PeerMessage::SnapshotRequest { epoch, at, position: bytes, bytes_max: 1 };
            self.transport.send(from, request);
            return Ok(());
        }

        let name = name_of_part(from, at, bytes);
        let known = self.snapshots.fetching.take();
        let mut fetching = match known.filter(|known| known.snapshot.name == name) {
            Some(known) => Fetch { epoch, ..known },
            None => {
                let snapshot = snapshot::Snapshot { at, name, bytes };
                self.begin_fetching(from, epoch, snapshot)?
            }
        };

        fetching.offered_at = self.has_space_for_rest(&fetching).then(Instant::now);
        self.snapshots.fetching = Some(fetching);
        Ok(())
    }

    /// Opens the file for a snapshot, and removes those of other unfinished fetches.
    fn begin_fetching(
        &self,
        from: NodeId,
        epoch: Epoch,
        snapshot: snapshot::Snapshot,
    ) -> Result<Fetch, StoreError> {
        let file_system = &self.jobs.file_system;
        let failed = || io("fetch a snapshot");

        for other in file_system.list("").map_err(failed())? {
            let is_other =
                other.starts_with(PREFIX) && other.ends_with(UNFINISHED) && other != snapshot.name;
            if is_other {
                file_system.remove(&other).map_err(failed())?;
            }
        }

        // An earlier incarnation may have fetched a part already.
        let file = file_system.open(&snapshot.name).map_err(failed())?;
        let mut received = file.len().map_err(failed())?;
        if received > snapshot.bytes {
            file.set_len(0).map_err(failed())?;
            received = 0;
        }

        Ok(Fetch {
            from,
            epoch,
            snapshot,
            file,
            received,
            transfer: Transfer::new(),
            offered_at: None,
        })
    }

    /// Whether the rest of a snapshot fits on the disk, and an engine of the same size beside it.
    /// If not, tells the writer.
    fn has_space_for_rest(&mut self, fetching: &Fetch) -> bool {
        let needed = fetching.snapshot.bytes.saturating_mul(2) - fetching.received;
        let fits =
            !self.are_snapshots_postponed() && self.space.room(Purpose::ReplicatedValue) > needed;

        self.shortages.falls_behind = !fits;
        if !fits {
            self.send_low_space(fetching.from, fetching.epoch);
        }
        fits
    }

    /// Requests the next chunk of the snapshot that is being fetched, if that is due.
    pub(super) fn request_chunk(&mut self) {
        let is_due = self.snapshots.next_at().is_some_and(|at| at <= Instant::now());
        let Some(fetching) = self.snapshots.fetching.as_mut().filter(|_| is_due) else { return };
        let Fetch { from, epoch, received: position, .. } = *fetching;

        if let Some((to, ping)) = fetching.transfer.ping(epoch) {
            return self.transport.send(to, ping);
        }

        // A member that has stopped offering the snapshot has failed, or lost its role.
        fetching.offered_at.take_if(|at| at.elapsed() > self.config.timing.quorum_timeout);
        if fetching.offered_at.is_some() {
            let at = fetching.snapshot.at;
            let bytes_max = fetching.transfer.request(from, self.rng.random());
            self.transport
                .send(from, PeerMessage::SnapshotRequest { epoch, at, position, bytes_max });
        }
    }

    /// Stores a chunk of the snapshot that is being fetched, and schedules the next request.
    pub(super) fn store_chunk(
        &mut self,
        chunk: &SnapshotChunk,
        client_rate: u32,
    ) -> Result<(), NodeError> {
        let Some(mut fetching) = self.snapshots.fetching.take() else {
            return Ok(());
        };

        let SnapshotChunk { at, position, bytes, crc } = chunk;
        let end = position.saturating_add(bytes.len() as u64);
        let is_next = fetching.snapshot.at == *at && fetching.received == *position;
        let fits = !bytes.is_empty() && end <= fetching.snapshot.bytes;

        // Any other chunk is dropped. The transfer then requests the missing one again.
        if is_next && fits && crc32fast::hash(bytes) == *crc && self.has_space_for_rest(&fetching) {
            fetching.file.write_at(*position, bytes).map_err(io("fetch a snapshot"))?;
            fetching.received = end;

            let took = fetching.transfer.on_part(bytes.len());
            fetching.transfer.yield_to_clients(took, client_rate, PAUSE_FACTOR_MAX);
        }

        self.snapshots.fetching = Some(fetching);
        Ok(())
    }

    /// Starts to load the fetched snapshot, if it is complete. Returns whether it did.
    pub(super) fn load_fetched(&mut self) -> bool {
        let is_complete = |fetch: &mut Fetch| fetch.received == fetch.snapshot.bytes;
        let Some(fetching) = self.snapshots.fetching.take_if(is_complete) else {
            return false;
        };
        self.snapshots.is_loading = true;

        let reserve = self.check_space().kept_by(Purpose::ReplicatedValue);
        let snapshot = fetching.snapshot;
        let current = self.store.generation();
        let generation = current.next(current.kind);
        let file_system = Arc::clone(&self.jobs.file_system);
        let config = self.config.store.engine;

        self.jobs.start(move || {
            match snapshot::load(&file_system, &snapshot, generation, config, reserve) {
                Ok(engine) => Ok(JobResult::Loaded(LoadedSnapshot { snapshot, engine })),
                Err(error @ StoreError::Snapshot { .. }) => {
                    file_system.remove(&snapshot.name).map_err(io("remove a snapshot"))?;
                    Ok(JobResult::Refused(error))
                }
                Err(StoreError::NoSpace { .. }) => {
                    file_system.remove(&snapshot.name).map_err(io("remove a snapshot"))?;
                    Ok(JobResult::NoSpace)
                }
                Err(error) => Err(error),
            }
        });
        true
    }

    /// Records that the fetched file was not a valid snapshot. The next offer starts a new fetch.
    pub(super) fn forget_fetched(&mut self, error: &StoreError) -> Result<(), NodeError> {
        self.snapshots.is_loading = false;
        self.record(Event::SnapshotRefused { why: error.to_string() });
        Ok(())
    }

    /// Switches to a loaded snapshot, unless the log has passed it in the meantime.
    pub(super) async fn install(&mut self, loaded: LoadedSnapshot) -> Result<(), NodeError> {
        self.snapshots.is_loading = false;
        let file_system = Arc::clone(&self.jobs.file_system);
        file_system.remove(&loaded.snapshot.name).map_err(io("remove a snapshot"))?;

        let Position { names: versions, slots, chain, .. } = loaded.engine.position.clone();
        let end = versions.end();
        let is_follower = self.replica.role_of().is_none();
        if !is_follower || end.offset <= self.store.applied().version.offset {
            return Ok(loaded.engine.discard(&file_system)?);
        }

        // The store switches first. If the node crashes before the log is reset, recovery restarts
        // the log at the snapshot.
        self.store.switch(&file_system, loaded.engine).await?;
        self.forget_rows();
        self.events.stored(self.store.applied(), &self.store.view()?);
        self.engine_bytes = self.store.engine().bytes_on_disk().unwrap_or_default();

        self.step(Input::Installed(versions, slots))?;
        assert!(self.replica.log().holds(end), "a member holds what is committed");

        self.record(Event::Synced(end));
        self.record(Event::Installed { version: end, chain });
        self.record(Event::Committed { version: end, chain });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kv_core::Offset;

    use super::*;

    /// Regression test (`snapshots-over-a-bad-network`, seed 80000023): a member continued the
    /// fetch with the next writer, whose snapshot of the same entries was shorter. It asked for
    /// bytes beyond the end, and never caught up.
    #[test]
    fn a_fetch_continues_only_with_the_same_snapshot() {
        let at = Version::new(Epoch(3), Offset(393));
        let part = name_of_part(NodeId(1), at, 900);

        assert_ne!(part, name_of_part(NodeId(2), at, 900));
        assert_ne!(part, name_of_part(NodeId(1), at, 800));
    }
}
