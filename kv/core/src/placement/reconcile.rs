//! The reconciler, which moves a cluster towards its desired state.
//!
//! The reconciler only asks: it writes the requested members and the migrations into the shard
//! records, and the writers carry them out (R24, R39). It removes what no request asks for any
//! more. Pending requests never name the same slot or the members of the same shard, so no step
//! undoes another one.

use std::collections::BTreeSet;

use super::{Change, Cluster, Command, PlacementMode, Request, RequestState, Setting};
use crate::migration::Migration;
use crate::{NodeId, ShardId, SlotRange};

/// Maximum number of migrations at a time.
const MIGRATIONS_MAX: usize = 2;

impl Cluster {
    /// Takes all steps that are currently possible. Idempotent.
    pub fn reconcile(&mut self) {
        self.inherit();
        self.abort_unwanted_migrations();
        let changes = self.desired.pending().flat_map(|request| request.changes.clone());
        let changes: Vec<Change> = changes.collect();
        for record in self.shards.values_mut() {
            for (_, node) in self.nodes.iter_mut().filter(|(id, _)| record.has_member(**id)) {
                node.home.get_or_insert(record.shard);
            }
            let present = record.membership();
            record.requested = changes.iter().find_map(|change| match change {
                Change::Members(shard, members) if *shard == record.shard => {
                    (*members != present).then(|| members.clone())
                }
                _ => None,
            });
        }
        for change in &changes {
            match change {
                Change::MoveSlots(to, slots) => while self.begin_migration(*to, slots).is_some() {},
                Change::RemoveShard(shard) if self.slots(*shard).is_empty() => {
                    self.shards.remove(shard);
                }
                _ => {}
            }
        }
        let is_done = |request: &&Request| request.changes.iter().all(|it| self.shows(it));
        let done: Vec<u64> = self.desired.pending().filter(is_done).map(|it| it.number).collect();
        for number in done {
            self.desired.end(number, RequestState::Done);
        }
        self.note_shards();
    }

    /// Submits the requests of automatic placement, if it is enabled, and reconciles. `lost` are
    /// the members that have been down for too long. `mode` is the default for a cluster that has
    /// no placement mode yet.
    pub fn automate(&mut self, mode: PlacementMode, lost: &BTreeSet<NodeId>) {
        self.desired.mode.get_or_insert(mode);
        self.reconcile();
        let running = self.nodes.iter().filter(|(_, node)| node.session.is_some());
        let running: BTreeSet<NodeId> = running.map(|(id, _)| *id).collect();
        self.desired.kept.retain(|node| !running.contains(node));
        if self.desired.mode != Some(PlacementMode::Automatic) {
            return;
        }
        let lost = &(lost - &running) - &self.desired.kept;
        let is_hopeless = |request: &&Request| match request.command {
            Command::Replace { with, .. } => request.is_automatic && lost.contains(&with),
            _ => false,
        };
        let hopeless = self.desired.pending().filter(is_hopeless).map(|it| it.number);
        for number in hopeless.collect::<Vec<_>>() {
            self.desired.end(number, RequestState::Withdrawn);
        }
        self.reconcile();
        // A request that is refused now is tried again at the next call.
        for node in lost {
            if let Some(with) = self.replacement_for(node) {
                let _ = self.request(&Command::Replace { shard: None, node, with }, None, true);
                self.reconcile();
            }
        }
        let _ = self.request(&Command::AddShards, None, true);
        self.reconcile();
    }

    /// Turns what an earlier version of the program has left unfinished into requests.
    fn inherit(&mut self) {
        if self.desired.next_shard != ShardId(0) || self.shards.is_empty() {
            return;
        }
        // The disks of its nodes may be all that is left of a shard.
        let homes = self.nodes.values().filter_map(|node| node.home);
        let last = homes.chain(self.shards.keys().copied()).max().unwrap_or_default();
        self.desired.next_shard = ShardId(last.0 + 1);
        self.note_shards();
        for record in self.shards.values() {
            if let Some(members) = &record.requested {
                let (shard, quorum) = (Some(record.shard), Some(members.write_quorum));
                let joining = members.voters.difference(&record.voters).next().copied();
                let leaving = record.voters.difference(&members.voters).next().copied();
                self.desired.requests.push(Request {
                    number: self.desired.requests.len() as u64 + 1,
                    token: None,
                    command: match (leaving, joining) {
                        (Some(node), Some(with)) => Command::Replace { shard, node, with },
                        (Some(node), None) => Command::RemoveReplica { shard, node, quorum },
                        (None, Some(node)) => Command::AddReplica { shard, node, quorum },
                        (None, None) => Command::SetQuorum { shard, quorum: members.write_quorum },
                    },
                    is_automatic: false,
                    changes: vec![Change::Members(record.shard, members.clone())],
                    state: RequestState::Pending,
                });
            }
        }
        let mut commands = std::mem::take(&mut self.desired.inherited);
        if commands.is_empty() && !self.migrations().is_empty() {
            commands.push(Command::Rebalance); // The automatic placement was spreading the slots.
        }
        let members = self.desired.drained.iter().filter(|it| self.shard_with(**it).is_some());
        commands.extend(members.copied().map(Command::Drain));
        for command in commands {
            let _ = self.request(&command, None, false); // That version allowed contradictions.
        }
    }

    /// The pending request that a migration serves.
    pub(super) fn request_with(&self, migration: &Migration) -> Option<&Request> {
        let asks_for_it = |change: &Change| match change {
            Change::MoveSlots(to, slots) if *to == migration.target => {
                SlotRange::without(&migration.slots, slots).is_empty()
            }
            _ => false,
        };
        self.desired.pending().find(|request| request.changes.iter().any(asks_for_it))
    }

    fn abort_unwanted_migrations(&mut self) {
        let mut wanted = self.migrations();
        wanted.retain(|_, migration| self.request_with(migration).is_some());
        let wanted: Vec<_> = wanted.into_keys().collect();
        for record in self.shards.values_mut() {
            record.migrations.retain(|migration| wanted.contains(&migration.id));
        }
    }

    /// R24: begins a migration of some of the slots, which one shard has owned since one epoch.
    /// `None` if none can begin now.
    fn begin_migration(&mut self, target: ShardId, slots: &[SlotRange]) -> Option<()> {
        let running = self.migrations();
        self.writer(target).filter(|_| running.len() < MIGRATIONS_MAX)?;
        let moving = running.values().flat_map(|migration| migration.slots.iter().copied());
        let settled: Vec<SlotRange> = moving.chain(self.slots(target)).collect();
        let waiting = SlotRange::without(slots, &settled);
        // A source without a writer could not freeze the slots, and would hold up other requests.
        let mut sources = self.shards.values().filter(|it| self.writer(it.shard).is_some());
        let (source, since) = sources.find_map(|record| {
            let first = SlotRange::common(&waiting, &record.ranges()).first()?.first();
            Some((record, record.since(first)?))
        })?;
        let owned = source.slots.iter().filter(|owned| owned.since == since);
        let owned: Vec<SlotRange> = owned.map(|owned| owned.range).collect();
        let (source, slots) = (source.shard, SlotRange::common(&waiting, &owned));
        self.desired.last_migration.0 += 1;
        let migration = Migration { id: self.desired.last_migration, source, target, slots, since };
        for shard in [source, target] {
            self.shards.get_mut(&shard)?.migrations.push(migration.clone());
        }
        Some(())
    }

    /// Notes the existing shards in the desired state.
    fn note_shards(&mut self) {
        let desired = &mut self.desired;
        desired.shards = self.shards.keys().copied().collect();
        let next = desired.shards.last().map(|last| ShardId(last.0 + 1));
        desired.next_shard = desired.next_shard.max(next.unwrap_or_default());
        let mode = desired.mode.map(Setting::Placement);
        self.allow(mode.into_iter().chain([Setting::Shards(self.shards.len())]));
    }

    /// Lets the configs of nodes state these settings. Those of a cluster whose first settings are
    /// unknown may state any.
    pub(super) fn allow(&mut self, settings: impl IntoIterator<Item = Setting>) {
        if !self.desired.settings.is_empty() {
            self.desired.settings.extend(settings);
        }
    }
}
