//! Checks a cluster at rest: each report of a command was true, and the cluster has exactly the
//! state that was requested.
//!
//! The expected state follows from the commands alone, as the documentation describes them. It
//! shares no code with the reconciler. Where a command leaves a choice, such as the node that
//! replaces a drained one, every choice is allowed.

use std::collections::{BTreeMap, BTreeSet};

use kv::client::AdminError;
use kv_core::placement::{Command, Overview, Request, RequestState, ShardOverview, names};
use kv_core::{Membership, NodeId, SLOT_COUNT, ShardId, SlotRange};

use super::Report;

/// Returns the first difference. `first` is the cluster of `nodes` nodes before any command.
pub(super) fn check(
    nodes: u64,
    first: &Overview,
    reports: &[Report],
    cluster: &Overview,
) -> Result<(), String> {
    let requests = &cluster.requests;
    if (1..).zip(requests).any(|(number, request)| request.number != number) {
        return Ok(()); // There were so many that the cluster has forgotten the first ones.
    }
    for report in reports {
        let command = &report.command;
        check_report(report, requests).map_err(|what| format!("`kv admin {command}` {what}"))?;
    }
    let is_withdrawal =
        |it: &Report| matches!(it.command, Command::Withdraw(_) | Command::Abort(_));
    let mut expected = Expected::new(nodes, first);
    for request in requests {
        let Request { number, command, token, .. } = request;
        if !request.is_automatic && !reports.iter().any(|report| Some(report.token) == *token) {
            return Err(format!("no operator has made request {number} ({command})"));
        }
        let is_done = request.state == RequestState::Done;
        if !is_done && !request.is_automatic && !reports.iter().any(is_withdrawal) {
            return Err(format!("no operator has withdrawn request {number} ({command})"));
        }
        expected.apply(command, is_done, remains(*number, reports));
    }
    expected.compare(cluster)
}

fn check_report(report: &Report, requests: &[Request]) -> Result<(), String> {
    let number = match &report.accepted {
        Ok(accepted) => accepted.request,
        Err(AdminError::Unknown(_)) => return Ok(()),
        Err(_) if requests.iter().any(|it| it.token == Some(report.token)) => {
            return Err("has reported that nothing changed, but its request exists".to_owned());
        }
        Err(_) => return Ok(()),
    };
    let state = |number| requests.iter().find(|it| it.number == number).map(|it| it.state);
    if !requests.iter().any(|it| it.number == number && it.command == report.command) {
        return Err(format!("was accepted as request {number}, which the cluster does not have"));
    }
    let (number, reported) = match (&report.outcome, &report.command) {
        (Some(Ok(())), Command::Withdraw(withdrawn)) => (*withdrawn, RequestState::Withdrawn),
        (Some(Ok(())), _) => (number, RequestState::Done),
        (Some(Err(AdminError::Withdrawn(_))), _) => (number, RequestState::Withdrawn),
        _ => return Ok(()),
    };
    if state(number) == Some(reported) {
        return Ok(());
    }
    Err(format!("has reported request {number} as {reported:?}, which it is not"))
}

/// What the withdrawal of a request has reported to stay, if that is known.
fn remains(number: u64, reports: &[Report]) -> Option<&[String]> {
    let first = format!("withdraw request {number} ");
    let plans = reports.iter().filter_map(|it| it.accepted.as_ref().ok()?.plan.split_first());
    // Only the first withdrawal reports that.
    let mut plans = plans.filter(|(head, rest)| head.starts_with(&first) && !rest.is_empty());
    plans.next().map(|(_, rest)| rest)
}

fn members(shard: &ShardOverview) -> Membership {
    Membership { voters: shard.voters.clone(), write_quorum: shard.write_quorum }
}

/// The states that the requests so far allow.
struct Expected {
    nodes: BTreeSet<NodeId>,
    /// The possible members of each first shard that still exists.
    members: BTreeMap<ShardId, Vec<Membership>>,
    /// The possible owners of each slot. Empty if any shard may own it.
    owners: Vec<BTreeSet<ShardId>>,
    removed: BTreeSet<ShardId>,
    drained: BTreeSet<NodeId>,
    may_have_new_shards: bool,
    /// Whether the last request about slots has spread them evenly.
    is_even: bool,
}

impl Expected {
    fn new(nodes: u64, first: &Overview) -> Self {
        let mut expected = Self {
            nodes: (1..=nodes).map(NodeId).collect(),
            members: BTreeMap::new(),
            owners: vec![BTreeSet::new(); SLOT_COUNT.into()],
            removed: BTreeSet::new(),
            drained: BTreeSet::new(),
            may_have_new_shards: false,
            is_even: false,
        };
        for shard in &first.shards {
            expected.members.insert(shard.shard, vec![members(shard)]);
            expected.owners_of(&shard.slots).for_each(|owners| *owners = [shard.shard].into());
        }
        expected
    }

    fn owners_of<'a>(
        &'a mut self,
        slots: &'a [SlotRange],
    ) -> impl Iterator<Item = &'a mut BTreeSet<ShardId>> {
        let is_named = |slot: &u16| slots.iter().any(|it| (it.start()..it.end()).contains(slot));
        (0..).zip(&mut self.owners).filter(move |(slot, _)| is_named(slot)).map(|(_, it)| it)
    }

    /// Applies a request that is done, or that was withdrawn at any point.
    fn apply(&mut self, command: &Command, is_done: bool, remains: Option<&[String]>) {
        let (shard, leaving, joining, quorum) = match *command {
            Command::AddReplica { shard, node, quorum } => (shard, None, vec![node], quorum),
            Command::RemoveReplica { shard, node, quorum } => (shard, Some(node), vec![], quorum),
            Command::Replace { shard, node, with } => (shard, Some(node), vec![with], None),
            Command::SetQuorum { shard, quorum } => (shard, None, vec![], Some(quorum)),
            Command::Drain(node) => {
                if is_done {
                    self.drained.insert(node);
                }
                (None, Some(node), Vec::from_iter(&self.nodes - &self.drained), None)
            }
            Command::Undrain(node) => return self.drained.retain(|drained| *drained != node),
            _ => return self.apply_to_slots(command, is_done),
        };
        let named = self.members.iter_mut().filter(|(id, _)| shard.is_none_or(|it| it == **id));
        for (shard, possible) in named {
            let after = |before: &Membership| {
                if leaving.is_some_and(|node| !before.voters.contains(&node)) {
                    return vec![before.clone()];
                }
                let write_quorum = quorum.unwrap_or(before.write_quorum);
                let with =
                    |node: Option<&NodeId>| before.voters.iter().chain(node).copied().collect();
                let mut grown: Vec<BTreeSet<NodeId>> = joining.iter().map(Some).map(with).collect();
                grown.retain(|voters| leaving.is_none() || *voters != before.voters);
                grown.extend(joining.is_empty().then(|| with(None)));
                let gone: BTreeSet<NodeId> = leaving.into_iter().collect();
                let mut voters: Vec<_> = grown.iter().map(|it| it - &gone).collect();
                voters.extend(grown.into_iter().filter(|_| !is_done));
                let after = voters.into_iter().map(|voters| Membership { voters, write_quorum });
                after.chain((!is_done).then(|| before.clone())).collect()
            };
            *possible = possible.iter().flat_map(after).collect();
            let head = format!("shard {shard} stays with ");
            if let Some(text) = remains.into_iter().flatten().find_map(|it| it.strip_prefix(&head))
            {
                possible.retain(|members| members.to_string() == text);
            }
        }
    }

    fn apply_to_slots(&mut self, command: &Command, is_done: bool) {
        match command {
            Command::Move { slots, to } => {
                for owners in self.owners_of(slots).filter(|it| is_done || !it.is_empty()) {
                    owners.retain(|_| !is_done);
                    owners.insert(*to);
                }
            }
            Command::RemoveShard(shard) => {
                self.owners.iter_mut().filter(|it| it.contains(shard)).for_each(BTreeSet::clear);
                if is_done {
                    self.members.remove(shard);
                    self.removed.insert(*shard);
                }
            }
            Command::Rebalance | Command::AddShards => {
                self.owners.iter_mut().for_each(BTreeSet::clear);
                self.may_have_new_shards = true;
            }
            _ => return,
        }
        self.is_even = is_done && *command == Command::Rebalance;
    }

    fn compare(&self, cluster: &Overview) -> Result<(), String> {
        let mut sizes = BTreeSet::new();
        for actual in &cluster.shards {
            let shard = actual.shard;
            let members = members(actual);
            let is_requested = match self.members.get(&shard) {
                Some(possible) => possible.contains(&members),
                None => self.may_have_new_shards && !self.removed.contains(&shard),
            };
            if !is_requested || !members.voters.is_disjoint(&self.drained) {
                return Err(format!("shard {shard} has {members}, which was not requested"));
            }
            for slot in actual.slots.iter().flat_map(|range| range.start()..range.end()) {
                let owners = &self.owners[usize::from(slot)];
                if !owners.is_empty() && !owners.contains(&shard) {
                    return Err(format!("shard {shard} owns slot {slot}, which was not requested"));
                }
            }
            sizes.insert(SlotRange::count(&actual.slots));
        }
        let exists = |shard: &&ShardId| cluster.shards.iter().any(|it| it.shard == **shard);
        let owned: Vec<SlotRange> = cluster.shards.iter().flat_map(|it| it.slots.clone()).collect();
        let counts = [SlotRange::count(&owned), SlotRange::count(&SlotRange::joined(owned))];
        if let Some(shard) = self.members.keys().find(|shard| !exists(shard)) {
            Err(format!("shard {shard} is gone, which was not requested"))
        } else if counts != [SLOT_COUNT; 2] {
            Err("not every slot has exactly one owner".to_owned())
        } else if self.is_even && sizes.first().map(|least| least + 1) < sizes.last().copied() {
            Err(format!("the shards have {sizes:?} slots after a rebalance"))
        } else if cluster.drained != self.drained {
            let (actual, requested) = (names(&cluster.drained), names(&self.drained));
            Err(format!("the drained nodes are {actual}, and not {requested} as requested"))
        } else if let Some(migration) = cluster.migrations.first() {
            Err(format!("migration {} runs without a request", migration.id))
        } else {
            Ok(())
        }
    }
}
