//! Turns a command into a request. All choices, such as which idle node replaces a drained one, are
//! made here, so a dry run shows exactly what will happen.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::command::refuse;
use super::spread::{self, Owners};
use super::{
    Change, Cluster, Command, LossRecord, Refused, Request, RequestState, Setting, names,
    quorum_warning, slot_list,
};
use crate::limits::REPLICATION_FACTOR_MAX;
use crate::{
    Fencing, Membership, NodeId, OwnedSlots, SLOT_COUNT, ShardId, ShardRecord, SlotRange,
    WriterRecord,
};

/// Reply to an accepted command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted {
    /// The number of its request.
    pub request: u64,
    /// Description of each planned step.
    pub plan: Vec<String>,
    /// Warnings about the result.
    pub warnings: Vec<String>,
}

/// The shards that may get slots when the cluster grows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Takers {
    NewShards,
    AllShards,
}

impl Cluster {
    /// Adds a request for the command and takes its first steps. If the same command is already
    /// pending, or its token is known, returns the number of the existing request instead.
    ///
    /// # Errors
    /// Returns [`Refused`] if the command is not possible or conflicts with a pending request. The
    /// cluster is left unchanged.
    pub fn submit(&mut self, command: &Command, token: Option<u64>) -> Result<Accepted, Refused> {
        // Works on a copy, because a refusal must not keep even the steps of the reconciler.
        let mut next = self.clone();
        next.reconcile();
        let accepted = next.request(command, token, false)?;
        next.reconcile();

        *self = next;
        Ok(accepted)
    }

    /// Adds a request like [`Self::submit`], but does not reconcile.
    pub(super) fn request(
        &mut self,
        command: &Command,
        token: Option<u64>,
        is_automatic: bool,
    ) -> Result<Accepted, Refused> {
        if let Some(known) = self.known_request(command, token)? {
            return Ok(self.describe(known.number, &known.changes));
        }

        if self.shards.is_empty() {
            refuse!("there are no shards yet; they are created once enough nodes are running");
        }
        if self.shards.values().any(|record| record.fencing != Fencing::Epoch) {
            refuse!(
                "the cluster has fencing = none, which does not support changing members or slots"
            );
        }

        let changes = self.changes_of(command)?;
        self.refuse_if_pending(|pending| changes.iter().any(|change| change.contradicts(pending)))?;

        let number = self.desired.requests.last().map_or(0, |last| last.number) + 1;
        let mut accepted = self.describe(number, &changes);
        accepted.plan.extend(self.apply_at_once(command)?);

        // Nothing refuses the command from here on.
        for change in &changes {
            accepted.warnings.extend(self.side_effects(change));
            self.reserve(change);
        }
        self.desired.requests.push(Request {
            number,
            token,
            command: command.clone(),
            is_automatic,
            changes,
            state: RequestState::Pending,
        });
        Ok(accepted)
    }

    /// The request that has this token, or that is pending for the same command. Refuses a token
    /// that belongs to another command.
    fn known_request(
        &self,
        command: &Command,
        token: Option<u64>,
    ) -> Result<Option<&Request>, Refused> {
        let known = self.desired.requests.iter().find(|request| {
            let has_token = token.is_some() && request.token == token;
            has_token || (request.state == RequestState::Pending && request.command == *command)
        });

        if let Some(Request { number, command: other, .. }) = known
            && other != command
        {
            refuse!("request {number} ({other}) already has this token; use another one");
        }
        Ok(known)
    }

    /// The reply for a request with these changes.
    fn describe(&self, request: u64, changes: &[Change]) -> Accepted {
        let quorum_warnings = changes.iter().filter_map(|change| match change {
            Change::Members(shard, members) | Change::AddShard(shard, members) => {
                quorum_warning(*shard, members.voters.len(), members.write_quorum)
            }
            Change::MoveSlots(..) | Change::RemoveShard(_) => None,
        });
        let domain_warnings = changes.iter().filter_map(|change| self.domain_warning_after(change));

        Accepted {
            request,
            plan: changes.iter().map(Change::to_string).collect(),
            warnings: quorum_warnings.chain(domain_warnings).collect(),
        }
    }

    /// The first pending request that has a matching change.
    fn pending_with(&self, matches: impl Fn(&Change) -> bool) -> Option<&Request> {
        self.desired.pending().find(|request| request.changes.iter().any(&matches))
    }

    /// Refuses a command if a pending change contradicts it.
    fn refuse_if_pending(&self, contradicts: impl Fn(&Change) -> bool) -> Result<(), Refused> {
        match self.pending_with(contradicts) {
            Some(Request { number, command, .. }) => refuse!(
                "this contradicts request {number} ({command}), which is pending; wait for it, \
                 or run `kv admin withdraw {number}`"
            ),
            None => Ok(()),
        }
    }

    /// The changes that the nodes have to carry out for a command.
    fn changes_of(&self, command: &Command) -> Result<Vec<Change>, Refused> {
        let change = match *command {
            Command::Rebalance => return self.grow(Takers::AllShards),
            Command::AddShards => return self.grow(Takers::NewShards),
            Command::RemoveShard(shard) => return self.shrink(shard),
            Command::Move { ref slots, .. } if slots.is_empty() => {
                refuse!("no slots given; specify at least one range")
            }
            Command::Move { ref slots, to } => {
                let target = self.record(Some(to))?;
                Change::MoveSlots(target.shard, SlotRange::joined(slots.clone()))
            }
            Command::Drain(node) => {
                let Some(shard) = self.shard_with(node) else { return Ok(Vec::new()) };
                self.refuse_if_changing(shard)?;
                let Some(with) = self.replacement_for(node) else {
                    refuse!("no idle node can replace {node}; start one first");
                };
                self.change_members(Some(shard), Some(node), Some(with), None)?
            }
            Command::AddReplica { shard, node, quorum } => {
                let shard = self.shard_to_join(shard, node)?;
                self.change_members(shard, None, Some(node), quorum)?
            }
            Command::RemoveReplica { shard, node, quorum } => {
                let shard = self.shard_of(shard, node)?;
                self.change_members(Some(shard), Some(node), None, quorum)?
            }
            Command::Replace { shard, node, with } => {
                let shard = self.shard_of(shard, node)?;
                self.change_members(Some(shard), Some(node), Some(with), None)?
            }
            Command::SetQuorum { shard, quorum } => {
                self.change_members(shard, None, None, Some(quorum))?
            }
            Command::Undrain(_)
            | Command::SetPlacement(_)
            | Command::Withdraw(_)
            | Command::Abort(_)
            | Command::AcceptLoss { .. } => return Ok(Vec::new()),
        };
        Ok(vec![change])
    }

    /// Applies the part of a command that takes effect at once, and returns its lines of the plan.
    /// Nothing changes if the command is refused.
    fn apply_at_once(&mut self, command: &Command) -> Result<Vec<String>, Refused> {
        let text = match *command {
            Command::Drain(node) | Command::Undrain(node) if !self.nodes.contains_key(&node) => {
                refuse!("there is no node {node}")
            }
            Command::Drain(node) => {
                self.desired.drained.insert(node);
                format!("give {node} no role until `kv admin undrain {}`", node.0)
            }
            Command::Undrain(node) => {
                let drain =
                    self.desired.pending().find(|request| request.command == Command::Drain(node));
                if let Some(drain) = drain {
                    self.refuse_if_pending(|pending| drain.changes.contains(pending))?;
                }

                self.desired.drained.remove(&node);
                format!("let {node} have roles")
            }
            Command::SetPlacement(mode) => {
                self.desired.mode = Some(mode);
                format!("set the placement to {mode}")
            }
            Command::Withdraw(number) => return self.withdraw(number),
            Command::Abort(id) => {
                let migration = self.migrations().get(&id).copied();
                let request = migration.and_then(|migration| self.request_with(migration));
                let Some(request) = request else {
                    refuse!("there is no migration {id}; it may have finished");
                };
                return self.withdraw(request.number);
            }
            Command::AcceptLoss { shard, ref lost, at } => self.accept_loss(shard, lost, at)?,
            _ => return Ok(Vec::new()),
        };
        Ok(vec![text])
    }

    /// The record of the named shard, or of the only one.
    fn record(&self, shard: Option<ShardId>) -> Result<&ShardRecord, Refused> {
        let Some(shard) = shard else {
            return match self.shards.values().next() {
                Some(only) if self.shards.len() == 1 => Ok(only),
                _ => refuse!("there are {} shards; choose one with --shard", self.shards.len()),
            };
        };

        if self.desired.is_removed(shard) {
            refuse!("shard {shard} was removed");
        }
        match self.shards.get(&shard) {
            Some(record) => Ok(record),
            None => refuse!("there is no shard {shard}"),
        }
    }

    /// The named shard, or that of a member.
    fn shard_of(&self, named: Option<ShardId>, member: NodeId) -> Result<ShardId, Refused> {
        match named.or_else(|| self.shard_with(member)) {
            Some(shard) => Ok(shard),
            None => refuse!("{member} is not a replica of any shard"),
        }
    }

    /// The named shard, or that to which the disk of a joining node belongs, if there is one.
    fn shard_to_join(
        &self,
        named: Option<ShardId>,
        node: NodeId,
    ) -> Result<Option<ShardId>, Refused> {
        if named.is_some() {
            return Ok(named);
        }

        // With several shards, the operator hardly means the one that has the node already.
        if self.shards.len() > 1
            && let Some(record) = self.shards.values().find(|record| record.voters.contains(&node))
        {
            return Err(self.already_placed(node, record.shard));
        }

        let home = self.nodes.get(&node).and_then(|node| node.home);
        Ok(home.filter(|home| self.shards.contains_key(home)))
    }

    /// Refuses a command while a change of the shard's members is pending.
    fn refuse_if_changing(&self, shard: ShardId) -> Result<(), Refused> {
        self.refuse_if_pending(|pending| {
            matches!(pending, Change::Members(..)) && pending.shard() == shard
        })
    }

    /// The change in which a member leaves a shard, a node joins it, and Q changes. Each part is
    /// optional.
    fn change_members(
        &self,
        shard: Option<ShardId>,
        leaving: Option<NodeId>,
        joining: Option<NodeId>,
        quorum: Option<usize>,
    ) -> Result<Change, Refused> {
        let record = self.record(shard)?;
        let shard = record.shard;
        self.refuse_if_changing(shard)?;

        let mut voters = record.voters.clone();
        if let Some(node) = leaving
            && !voters.contains(&node)
        {
            refuse!("{node} is not a replica of shard {shard}, which has {}", names(&voters));
        }
        match joining {
            Some(node) if !voters.contains(&node) => self.check_joining(shard, node)?,
            Some(node) if leaving.is_some() => refuse!("{node} is already a replica of {shard}"),
            _ => {}
        }

        // A writer that leaves stays a voter until the new member counts, so the limit includes it.
        voters.extend(joining);
        if voters.len() > REPLICATION_FACTOR_MAX {
            refuse!("a shard has at most {REPLICATION_FACTOR_MAX} replicas; remove one first");
        }

        if let Some(node) = leaving {
            voters.remove(&node);
            if voters.is_empty() {
                refuse!("{node} is the only replica of shard {shard}; add another one first");
            }
        }

        let count = voters.len();
        let write_quorum = quorum.unwrap_or(record.write_quorum);
        if !(1..=count).contains(&write_quorum) {
            let hint = if quorum.is_none() { "; set another one with --write-quorum" } else { "" };
            refuse!(
                "a write quorum of {write_quorum} is not possible with {count} replicas; allowed: \
                 1 to {count}{hint}"
            );
        }

        Ok(Change::Members(shard, Membership { voters, write_quorum }))
    }

    /// The refusal to add a node that a shard has already.
    fn already_placed(&self, node: NodeId, shard: ShardId) -> Refused {
        let mut why = format!("{node} is a replica of shard {shard}; remove it there first");

        let has_added_shards =
            |request: &Request| request.is_automatic && request.command == Command::AddShards;
        if self.desired.requests.iter().any(has_added_shards) {
            why += &format!(
                ". If automatic placement has formed that shard of your new nodes, run \
                 `kv admin set-placement on-request` and `kv admin remove-shard {}`, and start \
                 them with new directories",
                shard.0
            );
        }
        Refused(why)
    }

    /// Refuses a node that cannot join a shard.
    fn check_joining(&self, shard: ShardId, id: NodeId) -> Result<(), Refused> {
        if let Some(other) = self.shard_with(id) {
            return Err(self.already_placed(id, other));
        }
        if self.desired.drained.contains(&id) {
            refuse!("{id} is drained; run `kv admin undrain {}` first", id.0);
        }
        let Some(node) = self.nodes.get(&id).filter(|node| node.session.is_some()) else {
            refuse!("{id} is not running; start it first");
        };

        let remedy = "start it with a new directory first";
        match node.home {
            Some(home) if home != shard => {
                refuse!("the directory of {id} belongs to shard {home}; {remedy}")
            }
            Some(_) if node.losses < self.loss_count(shard) => {
                refuse!("{id} may have writes that shard {shard} has given up since; {remedy}")
            }
            _ => Ok(()),
        }
    }

    /// The changes that form new shards of the idle nodes, with N and Q of the first shard, and
    /// that give the `takers` their share of the slots.
    fn grow(&self, takers: Takers) -> Result<Vec<Change>, Refused> {
        // The shares are computed from the present shards and their slots, which must not change.
        self.refuse_if_pending(|pending| !matches!(pending, Change::Members(..)))?;

        let template = self.record(self.shards.keys().next().copied())?.membership();
        let size = template.voters.len();
        let idle = self.idle();
        let count_max = usize::from(SLOT_COUNT).saturating_sub(self.shards.len());
        let count = count_max.min(idle.len() / size);
        if count == 0 && takers == Takers::NewShards {
            let idle = idle.len();
            refuse!("a shard needs {size} idle nodes, but there are {idle}; start more first");
        }

        let member_sets = self.domains.member_sets(&idle, count, size);
        let mut changes = Vec::new();
        for (number, voters) in (self.desired.next_shard.0..).zip(member_sets) {
            let members = Membership { voters, write_quorum: template.write_quorum };
            changes.push(Change::AddShard(ShardId(number), members));
        }

        let mut owners = self.owners();
        let mut targets: Vec<ShardId> = changes.iter().map(Change::shard).collect();
        owners.extend(targets.iter().map(|shard| (*shard, Vec::new())));
        if takers == Takers::AllShards {
            targets.extend(self.shards.keys());
        }
        changes.extend(spread::even_out(&owners, &targets));
        Ok(changes)
    }

    /// The changes that move all slots of a shard to the others, and remove the shard.
    fn shrink(&self, shard: ShardId) -> Result<Vec<Change>, Refused> {
        self.record(Some(shard))?;
        let owners = self.owners();
        if owners.len() == 1 {
            refuse!("shard {shard} is the only one and cannot be removed");
        }

        // Its slots could go to the other shard that is being removed.
        self.refuse_if_pending(|pending| matches!(pending, Change::RemoveShard(_)))?;

        // Slots would wait for a shard without a writer, so it gets none if there is another one.
        let mut serving = owners.clone();
        serving.retain(|other, _| *other == shard || self.writer(*other).is_some());
        let involved = if serving.len() > 1 { serving } else { owners };

        let mut changes = spread::empty(&involved, shard);
        changes.push(Change::RemoveShard(shard));
        Ok(changes)
    }

    fn owners(&self) -> Owners {
        self.shards.iter().map(|(shard, record)| (*shard, record.ranges())).collect()
    }

    /// Warnings about the effects of a change of members that its command does not state.
    fn side_effects(&self, change: &Change) -> Vec<String> {
        let Change::Members(shard, members) = change else { return Vec::new() };
        let Some(record) = self.shards.get(shard) else { return Vec::new() };
        let mut warnings = Vec::new();

        let down = self.down_among(&members.voters);
        if members.voters.len() - down.len() < members.write_quorum {
            warnings.push(format!(
                "shard {shard} will accept no writes while these nodes are down: {}",
                names(&down)
            ));
        }

        if record.is_election_quorum_raised() {
            let least = members.least_election_quorum();
            warnings.push(format!(
                "the election quorum of shard {shard} becomes {least}, the smallest safe value"
            ));
        }
        warnings
    }

    /// Binds the nodes of a change to their shard, and creates the shard if it is new.
    fn reserve(&mut self, change: &Change) {
        let (Change::Members(shard, members) | Change::AddShard(shard, members)) = change else {
            return;
        };
        let shard = *shard;

        // A joining node gets its data from the shard, so no earlier loss affects its disk.
        let losses = self.loss_count(shard);
        for id in &members.voters {
            if self.shard_with(*id).is_none()
                && let Some(node) = self.nodes.get_mut(id)
            {
                node.home = Some(shard);
                node.losses = losses;
            }
        }

        self.allow([
            Setting::ReplicationFactor(members.voters.len()),
            Setting::WriteQuorum(members.write_quorum),
            Setting::ElectionQuorum(members.least_election_quorum()),
        ]);

        if let Change::AddShard(..) = change {
            let writer = members.voters.first().and_then(|&node| {
                Some(WriterRecord { node, session: self.nodes.get(&node)?.session? })
            });
            self.shards.insert(shard, ShardRecord::new(shard, members.clone(), writer));
        }
    }

    /// Withdraws a request, and returns the lines of the plan. A repeated withdrawal has no effect.
    fn withdraw(&mut self, number: u64) -> Result<Vec<String>, Refused> {
        let request = self.desired.requests.iter().find(|request| request.number == number);
        let Some(request) = request.cloned() else {
            refuse!("there is no request {number}; `kv admin status` shows the pending ones");
        };
        if request.state == RequestState::Done {
            refuse!("request {number} ({}) is already done", request.command);
        }

        let mut plan = vec![format!("withdraw request {number} ({})", request.command)];
        plan.extend(request.changes.iter().filter_map(|change| self.remains_of(change)));
        if request.state == RequestState::Withdrawn {
            return Ok(plan);
        }

        match request.command {
            Command::Drain(node) => {
                self.desired.drained.remove(&node);
            }
            // Automatic placement would otherwise request the same replacement again.
            Command::Replace { node, .. } if request.is_automatic => {
                self.desired.kept.insert(node);
            }
            _ => {}
        }
        self.desired.end(number, RequestState::Withdrawn);
        Ok(plan)
    }

    /// Describes what stays in effect if a change is withdrawn now.
    fn remains_of(&self, change: &Change) -> Option<String> {
        let record = self.shards.get(&change.shard())?;
        let shard = record.shard;

        match change {
            Change::Members(..) | Change::AddShard(..) => {
                Some(format!("shard {shard} stays with {}", record.membership()))
            }
            Change::MoveSlots(_, slots) => {
                let moved = SlotRange::common(slots, &record.ranges());
                let text = format!("slots {} stay in shard {shard}", slot_list(&moved));
                (!moved.is_empty()).then_some(text)
            }
            Change::RemoveShard(_) => None,
        }
    }

    /// R42: gives up the data of the members that do not run or whose disks were replaced, so that
    /// the running ones can elect a writer. Only an operator can know that it will never return.
    fn accept_loss(
        &mut self,
        shard: Option<ShardId>,
        lost: &BTreeSet<NodeId>,
        at: u64,
    ) -> Result<String, Refused> {
        let shard_of_lost = lost.first().and_then(|node| self.shard_with(*node));
        let mut record = self.record(shard.or(shard_of_lost))?.clone();
        let shard = record.shard;
        let kept = &record.voters - &self.down_among(&record.voters);
        self.check_loss(&record, lost, &kept)?;

        // The shard owns its slots anew, from the epoch of the loss.
        let since = record.epoch.next();
        let ranges = record.ranges();
        record.slots = ranges.into_iter().map(|range| OwnedSlots { range, since }).collect();
        record.epoch = since;
        record.loss_epoch = since;

        // Without a last writer: its disk may have been replaced, and counts as intact from now on.
        record.writer = None;
        record.last_writer = None;

        // The kept logs share no quorum, so an election must compare all of them.
        record.election_quorum = kept.len();
        self.shards.insert(shard, record);

        // The disks of the kept members are the valid ones from now on, whatever they hold.
        let loss = LossRecord { at, lost: lost.clone(), kept: kept.clone() };
        self.losses.entry(shard).or_default().push(loss);
        let losses = self.loss_count(shard);
        for (_, node) in self.nodes.iter_mut().filter(|(id, _)| kept.contains(id)) {
            node.is_repairing = false;
            node.losses = losses;
        }

        Ok(format!(
            "stop waiting for the missing data of {}; shard {shard} continues with the longest \
             log in the present directories of {}, and loses the writes that it lacks",
            names(lost),
            names(&kept)
        ))
    }

    /// Refuses a loss unless it is necessary, lets the shard elect a writer, and is exactly the one
    /// that the operator has named. `kept` are the running voters.
    fn check_loss(
        &self,
        record: &ShardRecord,
        lost: &BTreeSet<NodeId>,
        kept: &BTreeSet<NodeId>,
    ) -> Result<(), Refused> {
        let shard = record.shard;
        if let Some(writer) = self.writer(shard) {
            refuse!("shard {shard} has a writer ({writer}), so no data has to be given up");
        }

        let mut intact = kept.clone();
        intact.retain(|node| !self.nodes[node].is_repairing);
        let needed = record.election_quorum;
        if intact.len() >= needed {
            refuse!(
                "shard {shard} can elect a writer without a loss: {needed} members with intact \
                 disks are enough, and it has {}; wait for the election",
                names(&intact)
            );
        }

        let needed = record.membership().least_election_quorum();
        if kept.len() < needed {
            refuse!(
                "an election in shard {shard} needs {needed} running members, and it has {}; start \
                 another one first, with a new directory if its data is lost",
                names(kept)
            );
        }

        let given_up = &record.voters - &intact;
        if given_up != *lost {
            refuse!(
                "this would give up the data of {}, but --lost names {}; list exactly the nodes \
                 whose data is permanently lost",
                names(&given_up),
                names(lost)
            );
        }

        // A joining node or another shard may have copied data that is given up now.
        let removal = [Change::RemoveShard(shard), Change::MoveSlots(shard, record.ranges())];
        let contradicts =
            |pending: &Change| removal.iter().any(|change| change.contradicts(pending));
        if let Some(Request { number, command, .. }) = self.pending_with(contradicts) {
            refuse!(
                "request {number} ({command}) is pending and cannot finish without a writer; \
                 first run `kv admin withdraw {number}`"
            );
        }
        Ok(())
    }
}
