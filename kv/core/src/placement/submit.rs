//! Turns a command into a request. All choices, such as which idle node replaces a drained one, are
//! made here, so a dry run shows exactly what will happen.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::command::refuse;
use super::spread::{self, Owners};
use super::{
    Change, Cluster, Command, LossRecord, Refused, Request, RequestState, Setting, names,
    quorum_warning,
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

impl Cluster {
    /// Adds a request for the command and takes its first steps. If the same command is already
    /// pending, or its token is known, returns the number of the existing request instead.
    ///
    /// # Errors
    /// Returns [`Refused`] if the command is not possible or conflicts with a pending request. The
    /// cluster is left unchanged.
    pub fn submit(&mut self, command: &Command, token: Option<u64>) -> Result<Accepted, Refused> {
        let mut next = self.clone();
        next.reconcile();
        let accepted = next.request(command, token, false)?;
        next.reconcile();
        *self = next;
        Ok(accepted)
    }

    pub(super) fn request(
        &mut self,
        command: &Command,
        token: Option<u64>,
        is_automatic: bool,
    ) -> Result<Accepted, Refused> {
        let is_repeated = |known: &&Request| {
            (token.is_some() && known.token == token)
                || (known.state == RequestState::Pending && known.command == *command)
        };
        if let Some(known) = self.desired.requests.iter().find(is_repeated) {
            if known.command != *command {
                refuse!(
                    "request {} ({}) already has this token; use another one",
                    known.number,
                    known.command
                );
            }
            return Ok(accepted(self, known.number, &known.changes));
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
        self.refuse_if_pending(|pending| changes.iter().any(|it| it.contradicts(pending)))?;
        let number = self.desired.requests.last().map_or(0, |last| last.number) + 1;
        let mut accepted = accepted(self, number, &changes);
        accepted.plan.extend(self.decide(command)?);
        for change in &changes {
            accepted.warnings.extend(self.side_effects(change));
            self.reserve(change);
        }
        let (command, state) = (command.clone(), RequestState::Pending);
        let request = Request { number, token, command, is_automatic, changes, state };
        self.desired.requests.push(request);
        Ok(accepted)
    }

    fn pending_with(&self, matches: impl Fn(&Change) -> bool) -> Option<&Request> {
        self.desired.pending().find(|request| request.changes.iter().any(&matches))
    }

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
            Command::Rebalance => return self.grow(true),
            Command::AddShards => return self.grow(false),
            Command::RemoveShard(shard) => return self.shrink(shard),
            Command::Move { ref slots, .. } if slots.is_empty() => {
                refuse!("no slots given; specify at least one range")
            }
            Command::Move { ref slots, to } => {
                Change::MoveSlots(self.record(Some(to))?.shard, SlotRange::joined(slots.clone()))
            }
            Command::Drain(node) => {
                let Some(shard) = self.shard_with(node) else { return Ok(Vec::new()) };
                self.refuse_if_changing(shard)?;
                let Some(with) = self.replacement_for(node) else {
                    refuse!("no idle node can replace {node}; start one first");
                };
                self.members(Some(shard), Some(node), Some(with), None)?
            }
            Command::AddReplica { shard, node, quorum } => {
                // With several shards, the operator hardly means the one that has the node already.
                let has_it = |record: &&ShardRecord| record.voters.contains(&node);
                if let Some(record) = self.shards.values().find(has_it)
                    && shard.is_none()
                    && self.shards.len() > 1
                {
                    return Err(self.already_placed(node, record.shard));
                }

                let home = self.nodes.get(&node).and_then(|node| node.home);
                let home = home.filter(|home| self.shards.contains_key(home));
                self.members(shard.or(home), None, Some(node), quorum)?
            }
            Command::RemoveReplica { shard, node, quorum } => {
                self.members(Some(self.shard_of(shard, node)?), Some(node), None, quorum)?
            }
            Command::Replace { shard, node, with } => {
                self.members(Some(self.shard_of(shard, node)?), Some(node), Some(with), None)?
            }
            Command::SetQuorum { shard, quorum } => {
                self.members(shard, None, None, Some(quorum))?
            }
            Command::Undrain(_)
            | Command::SetPlacement(_)
            | Command::Withdraw(_)
            | Command::Abort(_)
            | Command::AcceptLoss { .. } => return Ok(Vec::new()),
        };
        Ok(vec![change])
    }

    /// Makes the changes of a command that take effect at once. Returns their text. Nothing changes
    /// if the command is refused.
    fn decide(&mut self, command: &Command) -> Result<Vec<String>, Refused> {
        let text = match *command {
            Command::Drain(node) | Command::Undrain(node) if !self.nodes.contains_key(&node) => {
                refuse!("there is no node {node}")
            }
            Command::Drain(node) => {
                self.desired.drained.insert(node);
                format!("give {node} no role until `kv admin undrain {}`", node.0)
            }
            Command::Undrain(node) => {
                let drain = self.desired.pending().find(|it| it.command == Command::Drain(node));
                self.refuse_if_pending(|it| drain.is_some_and(|drain| drain.changes.contains(it)))?;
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
                let Some(request) = migration.and_then(|it| self.request_with(it)) else {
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
        match (shard, self.shards.values().next()) {
            (Some(shard), _) if self.desired.is_removed(shard) => {
                refuse!("shard {shard} was removed")
            }
            (Some(shard), _) => match self.shards.get(&shard) {
                Some(record) => Ok(record),
                None => refuse!("there is no shard {shard}"),
            },
            (None, Some(only)) if self.shards.len() == 1 => Ok(only),
            (None, _) => refuse!("there are {} shards; choose one with --shard", self.shards.len()),
        }
    }

    /// The named shard, or that of a member.
    fn shard_of(&self, named: Option<ShardId>, member: NodeId) -> Result<ShardId, Refused> {
        match named.or_else(|| self.shard_with(member)) {
            Some(shard) => Ok(shard),
            None => refuse!("{member} is not a replica of any shard"),
        }
    }

    fn refuse_if_changing(&self, shard: ShardId) -> Result<(), Refused> {
        self.refuse_if_pending(|it| matches!(it, Change::Members(..)) && it.shard() == shard)
    }

    /// The members of a shard after one has left, one has joined, and Q has changed.
    fn members(
        &self,
        shard: Option<ShardId>,
        leaving: Option<NodeId>,
        joining: Option<NodeId>,
        quorum: Option<usize>,
    ) -> Result<Change, Refused> {
        let record = self.record(shard)?;
        let (shard, mut voters) = (record.shard, record.voters.clone());
        self.refuse_if_changing(shard)?;
        if let Some(node) = leaving.filter(|node| !voters.contains(node)) {
            refuse!("{node} is not a replica of shard {shard}, which has {}", names(&voters));
        }
        match joining {
            Some(node) if !voters.contains(&node) => self.check_joining(shard, node)?,
            Some(node) if leaving.is_some() => refuse!("{node} is already a replica of {shard}"),
            _ => {}
        }
        voters.extend(joining);
        // A writer that leaves stays a voter until the new member counts.
        if voters.len() > REPLICATION_FACTOR_MAX {
            refuse!("a shard has at most {REPLICATION_FACTOR_MAX} replicas; remove one first");
        }
        voters.retain(|node| Some(*node) != leaving);
        let (count, write_quorum) = (voters.len(), quorum.unwrap_or(record.write_quorum));
        if let Some(node) = leaving.filter(|_| count == 0) {
            refuse!("{node} is the only replica of shard {shard}; add another one first");
        }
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
                 `kv admin set-placement on-request` and `kv admin remove-shard {}`, and start them \
                 with new directories",
                shard.0
            );
        }
        Refused(why)
    }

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

    /// New shards of the idle nodes, shaped like the first one, and the slots that they get.
    fn grow(&self, evens_out_all: bool) -> Result<Vec<Change>, Refused> {
        self.refuse_if_pending(|it| !matches!(it, Change::Members(..)))?;
        let like = self.record(self.shards.keys().next().copied())?;
        let idle = self.idle();
        let count_max = usize::from(SLOT_COUNT).saturating_sub(self.shards.len());
        let count = count_max.min(idle.len() / like.voters.len());
        let sets = self.domains.member_sets(&idle, count, like.voters.len());

        let mut changes = Vec::new();
        for (number, voters) in (self.desired.next_shard.0..).zip(sets) {
            let members = Membership { voters, ..like.membership() };
            changes.push(Change::AddShard(ShardId(number), members));
        }
        if changes.is_empty() && !evens_out_all {
            let (needed, idle) = (like.voters.len(), idle.len());
            refuse!("a shard needs {needed} idle nodes, but there are {idle}; start more first");
        }
        let mut owners = self.owners();
        let mut takers: Vec<ShardId> = changes.iter().map(Change::shard).collect();
        owners.extend(takers.iter().map(|shard| (*shard, Vec::new())));
        if evens_out_all {
            takers.extend(self.shards.keys());
        }
        changes.extend(spread::even_out(&owners, &takers));
        Ok(changes)
    }

    /// The moves of all slots of a shard, and its removal.
    fn shrink(&self, shard: ShardId) -> Result<Vec<Change>, Refused> {
        self.record(Some(shard))?;
        let owners = self.owners();
        if owners.len() == 1 {
            refuse!("shard {shard} is the only one and cannot be removed");
        }
        // Its slots could go to the other shard that is being removed.
        self.refuse_if_pending(|it| matches!(it, Change::RemoveShard(_)))?;
        // Slots would wait for a shard without a writer, so it gets none if there is another one.
        let mut serving = owners.clone();
        serving.retain(|it, _| *it == shard || self.writer(*it).is_some());
        let mut changes = spread::empty(if serving.len() > 1 { &serving } else { &owners }, shard);
        changes.push(Change::RemoveShard(shard));
        Ok(changes)
    }

    fn owners(&self) -> Owners {
        self.shards.iter().map(|(shard, record)| (*shard, record.ranges())).collect()
    }

    /// What a change of members does that its command does not say.
    fn side_effects(&self, change: &Change) -> Vec<String> {
        let (Change::Members(shard, new), Some(record)) =
            (change, self.shards.get(&change.shard()))
        else {
            return Vec::new();
        };
        let mut warnings = Vec::new();
        let mut down = new.voters.clone();
        down.retain(|node| !self.is_running(*node));
        if new.voters.len() - down.len() < new.write_quorum {
            warnings.push(format!(
                "shard {shard} will accept no writes while these nodes are down: {}",
                names(&down)
            ));
        }
        if record.is_election_quorum_raised() {
            let least = new.least_election_quorum();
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
        let (shard, losses) = (*shard, self.loss_count(*shard));
        for id in &members.voters {
            let is_member = self.shard_with(*id).is_some();
            if let Some(node) = self.nodes.get_mut(id).filter(|_| !is_member) {
                (node.home, node.losses) = (Some(shard), losses);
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

    fn withdraw(&mut self, number: u64) -> Result<Vec<String>, Refused> {
        let request = match self.desired.requests.iter().find(|it| it.number == number) {
            Some(request) if request.state == RequestState::Done => {
                refuse!("request {number} ({}) is already done", request.command)
            }
            Some(request) => request.clone(),
            None => {
                refuse!("there is no request {number}; `kv admin status` shows the pending ones")
            }
        };
        let mut text = vec![format!("withdraw request {number} ({})", request.command)];
        text.extend(request.changes.iter().filter_map(|change| self.remains_of(change)));
        match request.command {
            _ if request.state == RequestState::Withdrawn => return Ok(text),
            Command::Drain(node) => drop(self.desired.drained.remove(&node)),
            Command::Replace { node, .. } if request.is_automatic => {
                self.desired.kept.insert(node);
            }
            _ => {}
        }
        self.desired.end(number, RequestState::Withdrawn);
        Ok(text)
    }

    /// What stays of a change that is withdrawn now.
    fn remains_of(&self, change: &Change) -> Option<String> {
        let record = self.shards.get(&change.shard())?;
        let shard = record.shard;
        match change {
            Change::Members(..) | Change::AddShard(..) => {
                Some(format!("shard {shard} stays with {}", record.membership()))
            }
            Change::MoveSlots(_, slots) => {
                let moved = SlotRange::common(slots, &record.ranges());
                let text = format!("slots {} stay in shard {shard}", super::slot_list(&moved));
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
        let of_lost = lost.first().and_then(|node| self.shard_with(*node));
        let mut record = self.record(shard.or(of_lost))?.clone();
        let (shard, needed, slots) = (record.shard, record.election_quorum, record.ranges());
        if let Some(writer) = self.writer(shard) {
            refuse!("shard {shard} has a writer ({writer}), so no data has to be given up");
        }
        let mut kept = record.voters.clone();
        kept.retain(|node| self.is_running(*node));
        let mut intact = kept.clone();
        intact.retain(|node| !self.nodes[node].is_repairing);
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
                names(&kept)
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
        let removal = [Change::RemoveShard(shard), Change::MoveSlots(shard, slots.clone())];
        let contradicts = |pending: &Change| removal.iter().any(|it| it.contradicts(pending));
        if let Some(Request { number, command, .. }) = self.pending_with(contradicts) {
            refuse!(
                "request {number} ({command}) is pending and cannot finish without a writer; \
                 first run `kv admin withdraw {number}`"
            );
        }
        let since = record.epoch.next();
        record.slots = slots.into_iter().map(|range| OwnedSlots { range, since }).collect();
        // Without a last writer: its disk may have been replaced, and counts as intact from now on.
        (record.writer, record.last_writer) = (None, None);
        (record.epoch, record.loss_epoch) = (since, since);
        // The kept logs share no quorum, so an election must compare all of them.
        record.election_quorum = kept.len();
        self.shards.insert(shard, record);
        let loss = LossRecord { at, lost: given_up, kept: kept.clone() };
        self.losses.entry(shard).or_default().push(loss);
        let losses = self.loss_count(shard);
        for (_, node) in self.nodes.iter_mut().filter(|(id, _)| kept.contains(id)) {
            (node.is_repairing, node.losses) = (false, losses);
        }
        let (lost, kept) = (names(lost), names(&kept));
        Ok(format!(
            "stop waiting for the missing data of {lost}; shard {shard} continues with the longest \
             log in the present directories of {kept}, and loses the writes that it lacks"
        ))
    }
}

fn accepted(cluster: &Cluster, request: u64, changes: &[Change]) -> Accepted {
    let warning = |change: &Change| match change {
        Change::Members(shard, members) | Change::AddShard(shard, members) => {
            quorum_warning(*shard, members.voters.len(), members.write_quorum)
        }
        Change::MoveSlots(..) | Change::RemoveShard(_) => None,
    };
    let of_domains = changes.iter().filter_map(|change| cluster.domain_warning_after(change));

    Accepted {
        request,
        plan: changes.iter().map(Change::to_string).collect(),
        warnings: changes.iter().filter_map(warning).chain(of_domains).collect(),
    }
}
