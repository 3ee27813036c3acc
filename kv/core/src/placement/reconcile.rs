//! The reconciler, which moves a cluster towards its desired state.
//!
//! The reconciler only asks: it writes the requested members and the migrations into the shard
//! records, and the writers carry them out (R24, R39). It removes what no request asks for any
//! more. Pending requests never name the same slot or the members of the same shard, so no step
//! undoes another one.

use std::collections::BTreeSet;

use super::{Change, Cluster, Command, PlacementMode, Request, RequestState, Setting};
use crate::migration::{Migration, MigrationId};
use crate::{Membership, NodeId, ShardId, ShardRecord, SlotRange};

/// Maximum number of migrations at a time.
const MIGRATIONS_MAX: usize = 2;

impl Cluster {
    /// Takes all steps that are currently possible. Idempotent.
    pub fn reconcile(&mut self) {
        self.inherit();
        self.abort_unwanted_migrations();
        self.assign_homes();

        let changes: Vec<Change> =
            self.desired.pending().flat_map(|request| request.changes.clone()).collect();
        self.request_members(&changes);
        for change in &changes {
            match change {
                Change::MoveSlots(target, slots) => self.begin_migrations(*target, slots),
                Change::RemoveShard(shard) if self.slots(*shard).is_empty() => {
                    self.shards.remove(shard);
                }
                _ => {}
            }
        }

        self.end_done_requests();
        self.note_shards();
    }

    /// Submits the requests of automatic placement, if it is enabled, and reconciles. `lost` are
    /// the members that have been down for too long. `mode` is the default for a cluster that has
    /// no placement mode yet.
    pub fn automate(&mut self, mode: PlacementMode, lost: &BTreeSet<NodeId>) {
        self.desired.mode.get_or_insert(mode);
        self.reconcile();

        let running: BTreeSet<NodeId> =
            self.nodes.keys().copied().filter(|node| self.is_running(*node)).collect();
        self.desired.kept.retain(|node| !running.contains(node));
        if self.desired.mode != Some(PlacementMode::Automatic) {
            return;
        }

        let still_lost = lost - &running;
        let to_replace = &still_lost - &self.desired.kept;
        self.withdraw_replacements_by(&to_replace);
        self.reconcile();

        // A request that is refused now is tried again at the next call.
        for node in to_replace {
            if let Some(with) = self.replacement_for(node) {
                let _ = self.request(&Command::Replace { shard: None, node, with }, None, true);
                self.reconcile();
            }
        }

        // Replacements come first, so new shards get only the idle nodes that are left.
        let _ = self.request(&Command::AddShards, None, true);
        self.reconcile();
    }

    /// Withdraws the automatic replacements whose joining node is lost, as they cannot finish.
    fn withdraw_replacements_by(&mut self, lost: &BTreeSet<NodeId>) {
        let is_stuck = |request: &&Request| match request.command {
            Command::Replace { with, .. } => request.is_automatic && lost.contains(&with),
            _ => false,
        };
        let stuck: Vec<u64> =
            self.desired.pending().filter(is_stuck).map(|request| request.number).collect();

        for number in stuck {
            self.desired.end(number, RequestState::Withdrawn);
        }
    }

    /// Turns what an earlier version of the program has left unfinished into requests.
    fn inherit(&mut self) {
        let is_inherited = self.desired.next_shard == ShardId(0) && !self.shards.is_empty();
        if !is_inherited {
            return;
        }

        // The disks of its nodes may be all that is left of a shard.
        let homes = self.nodes.values().filter_map(|node| node.home);
        let last = homes.chain(self.shards.keys().copied()).max().unwrap_or_default();
        self.desired.next_shard = ShardId(last.0 + 1);
        self.note_shards();

        // A change of members that is already in a record needs a request, or it would be removed.
        for record in self.shards.values() {
            if let Some(members) = &record.requested {
                self.desired.requests.push(Request {
                    number: self.desired.requests.len() as u64 + 1,
                    token: None,
                    command: command_for(record, members),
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
        let drained = self.desired.drained.iter().copied();
        let drained_members = drained.filter(|node| self.shard_with(*node).is_some());
        commands.extend(drained_members.map(Command::Drain));

        // That version allowed contradictions, so some of its commands may be refused.
        for command in commands {
            let _ = self.request(&command, None, false);
        }
    }

    /// Binds each member that has no home yet to its shard.
    fn assign_homes(&mut self) {
        for record in self.shards.values() {
            for (_, node) in self.nodes.iter_mut().filter(|(id, _)| record.has_member(**id)) {
                node.home.get_or_insert(record.shard);
            }
        }
    }

    /// Sets the requested members of each record, or clears them if no change asks for others.
    fn request_members(&mut self, changes: &[Change]) {
        for record in self.shards.values_mut() {
            let present = record.membership();
            record.requested = changes.iter().find_map(|change| match change {
                Change::Members(shard, members) if *shard == record.shard => {
                    (*members != present).then(|| members.clone())
                }
                _ => None,
            });
        }
    }

    /// Ends the pending requests whose changes are all in effect.
    fn end_done_requests(&mut self) {
        let is_done =
            |request: &&Request| request.changes.iter().all(|change| self.is_in_effect(change));
        let done: Vec<u64> =
            self.desired.pending().filter(is_done).map(|request| request.number).collect();

        for number in done {
            self.desired.end(number, RequestState::Done);
        }
    }

    /// The pending request that a migration serves.
    pub(super) fn request_with(&self, migration: &Migration) -> Option<&Request> {
        let covers_migration = |change: &Change| match change {
            Change::MoveSlots(to, slots) if *to == migration.target => {
                SlotRange::without(&migration.slots, slots).is_empty()
            }
            _ => false,
        };
        self.desired.pending().find(|request| request.changes.iter().any(covers_migration))
    }

    /// Removes the migrations that serve no pending request from the records.
    fn abort_unwanted_migrations(&mut self) {
        let mut wanted = self.migrations();
        wanted.retain(|_, migration| self.request_with(migration).is_some());
        let wanted: Vec<MigrationId> = wanted.into_keys().collect();

        for record in self.shards.values_mut() {
            record.migrations.retain(|migration| wanted.contains(&migration.id));
        }
    }

    /// R24: begins as many migrations of `slots` to `target` as are possible now.
    fn begin_migrations(&mut self, target: ShardId, slots: &[SlotRange]) {
        while let Some(migration) = self.next_migration(target, slots) {
            self.desired.last_migration = migration.id;
            for shard in [migration.source, migration.target] {
                let record = self.shards.get_mut(&shard).expect("a shard with a writer exists");
                record.migrations.push(migration.clone());
            }
        }
    }

    /// A migration of some of the slots, which one shard has owned since one epoch. `None` if none
    /// can begin now.
    fn next_migration(&self, target: ShardId, slots: &[SlotRange]) -> Option<Migration> {
        let running = self.migrations();
        if self.writer(target).is_none() || running.len() >= MIGRATIONS_MAX {
            return None;
        }

        let moving = running.values().flat_map(|migration| migration.slots.iter().copied());
        let moving_or_arrived: Vec<SlotRange> = moving.chain(self.slots(target)).collect();
        let waiting = SlotRange::without(slots, &moving_or_arrived);

        // A source without a writer could not freeze the slots, and would hold up other requests.
        let mut sources = self.shards.values().filter(|record| self.writer(record.shard).is_some());
        let (source, since) = sources.find_map(|record| {
            let first_slot = SlotRange::common(&waiting, &record.ranges()).first()?.first();
            Some((record, record.since(first_slot)?))
        })?;

        let same_epoch = source.slots.iter().filter(|owned| owned.since == since);
        let same_epoch: Vec<SlotRange> = same_epoch.map(|owned| owned.range).collect();
        Some(Migration {
            id: MigrationId(self.desired.last_migration.0 + 1),
            source: source.shard,
            target,
            slots: SlotRange::common(&waiting, &same_epoch),
            since,
        })
    }

    /// Notes the existing shards in the desired state.
    fn note_shards(&mut self) {
        let desired = &mut self.desired;
        desired.shards = self.shards.keys().copied().collect();

        // The number never decreases, so that of a removed shard is not used again.
        let next = desired.shards.last().map(|last| ShardId(last.0 + 1));
        desired.next_shard = desired.next_shard.max(next.unwrap_or_default());

        let mode = desired.mode.map(Setting::Placement);
        self.allow(mode.into_iter().chain([Setting::Shards(self.shards.len())]));
    }

    /// Allows the configs of nodes to state these settings. If the first settings of the cluster
    /// are unknown, the set stays empty, and a config may state any value.
    pub(super) fn allow(&mut self, settings: impl IntoIterator<Item = Setting>) {
        if !self.desired.settings.is_empty() {
            self.desired.settings.extend(settings);
        }
    }
}

/// The command that would change the members of a shard to the requested ones.
fn command_for(record: &ShardRecord, requested: &Membership) -> Command {
    let shard = Some(record.shard);
    let quorum = requested.write_quorum;
    let joining = requested.voters.difference(&record.voters).next().copied();
    let leaving = record.voters.difference(&requested.voters).next().copied();

    match (leaving, joining) {
        (Some(node), Some(with)) => Command::Replace { shard, node, with },
        (Some(node), None) => Command::RemoveReplica { shard, node, quorum: Some(quorum) },
        (None, Some(node)) => Command::AddReplica { shard, node, quorum: Some(quorum) },
        (None, None) => Command::SetQuorum { shard, quorum },
    }
}
