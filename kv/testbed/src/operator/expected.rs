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

    let mut expected = Expected::new(nodes, first);
    for request in requests {
        check_origin(request, reports)?;
        let is_done = request.state == RequestState::Done;
        expected.apply(&request.command, is_done, remains(request.number, reports));
    }
    expected.compare(cluster)
}

/// Checks that the cluster's requests confirm what a command has reported.
fn check_report(report: &Report, requests: &[Request]) -> Result<(), String> {
    let number = match &report.accepted {
        Ok(accepted) => accepted.request,
        Err(AdminError::Unknown(_)) => return Ok(()),
        Err(_) if requests.iter().any(|request| request.token == Some(report.token)) => {
            return Err("has reported that nothing changed, but its request exists".to_owned());
        }
        Err(_) => return Ok(()),
    };

    let is_own = |request: &Request| request.number == number && request.command == report.command;
    if !requests.iter().any(is_own) {
        return Err(format!("was accepted as request {number}, which the cluster does not have"));
    }

    // A successful withdrawal reports on the request that it has withdrawn.
    let (number, reported) = match (&report.outcome, &report.command) {
        (Some(Ok(())), Command::Withdraw(withdrawn)) => (*withdrawn, RequestState::Withdrawn),
        (Some(Ok(())), _) => (number, RequestState::Done),
        (Some(Err(AdminError::Withdrawn(_))), _) => (number, RequestState::Withdrawn),
        _ => return Ok(()),
    };

    let request = requests.iter().find(|request| request.number == number);
    if request.is_none_or(|request| request.state != reported) {
        return Err(format!("has reported request {number} as {reported:?}, which it is not"));
    }
    Ok(())
}

/// Checks that an operator has made a request, and has sent a withdrawal if it is not done.
/// Automatic placement makes and withdraws its requests without an operator.
fn check_origin(request: &Request, reports: &[Report]) -> Result<(), String> {
    if request.is_automatic {
        return Ok(());
    }

    let Request { number, command, token, .. } = request;
    if !reports.iter().any(|report| Some(report.token) == *token) {
        return Err(format!("no operator has made request {number} ({command})"));
    }

    let is_withdrawal =
        |report: &Report| matches!(report.command, Command::Withdraw(_) | Command::Abort(_));
    if request.state != RequestState::Done && !reports.iter().any(is_withdrawal) {
        return Err(format!("no operator has withdrawn request {number} ({command})"));
    }
    Ok(())
}

/// The lines in which the withdrawal of a request has reported what stays in effect. Empty if that
/// is unknown.
fn remains(number: u64, reports: &[Report]) -> &[String] {
    let heading = format!("withdraw request {number} ");
    for accepted in reports.iter().filter_map(|report| report.accepted.as_ref().ok()) {
        // Only the first withdrawal has such lines.
        if let Some((first, rest)) = accepted.plan.split_first()
            && first.starts_with(&heading)
            && !rest.is_empty()
        {
            return rest;
        }
    }
    &[]
}

fn members(shard: &ShardOverview) -> Membership {
    Membership { voters: shard.voters.clone(), write_quorum: shard.write_quorum }
}

/// A command that changes the members of a shard.
struct MemberChange {
    /// The shard, if the command names it.
    shard: Option<ShardId>,
    leaving: Option<NodeId>,
    /// The candidates, of which one joins. Empty if no node joins.
    joining: Vec<NodeId>,
    quorum: Option<usize>,
}

impl MemberChange {
    /// The members that a shard may have after the request is done or withdrawn.
    fn results(&self, before: &Membership, is_done: bool) -> Vec<Membership> {
        if self.leaving.is_some_and(|node| !before.voters.contains(&node)) {
            return vec![before.clone()]; // The command concerns another shard.
        }

        // The possible voters after a node has joined. A replacement must be a new member.
        let mut grown = Vec::new();
        for &node in &self.joining {
            let mut voters = before.voters.clone();
            let is_new = voters.insert(node);
            if is_new || self.leaving.is_none() {
                grown.push(voters);
            }
        }
        if self.joining.is_empty() {
            grown.push(before.voters.clone());
        }

        let write_quorum = self.quorum.unwrap_or(before.write_quorum);
        let leaving: BTreeSet<NodeId> = self.leaving.into_iter().collect();
        let mut results: Vec<Membership> = grown
            .iter()
            .map(|voters| Membership { voters: voters - &leaving, write_quorum })
            .collect();

        // A withdrawn request may have stopped before the member left, or before it began.
        if !is_done {
            results.extend(grown.into_iter().map(|voters| Membership { voters, write_quorum }));
            results.push(before.clone());
        }
        results
    }
}

/// The states that the requests so far allow.
struct Expected {
    nodes: BTreeSet<NodeId>,
    /// The possible members of each initial shard that still exists.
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
            for slot in slot_numbers(&shard.slots) {
                expected.owners[slot] = [shard.shard].into();
            }
        }
        expected
    }

    /// Applies a request that is done, or that was withdrawn at any point.
    fn apply(&mut self, command: &Command, is_done: bool, remains: &[String]) {
        let change = match *command {
            Command::AddReplica { shard, node, quorum } => {
                MemberChange { shard, leaving: None, joining: vec![node], quorum }
            }
            Command::RemoveReplica { shard, node, quorum } => {
                MemberChange { shard, leaving: Some(node), joining: vec![], quorum }
            }
            Command::Replace { shard, node, with } => {
                MemberChange { shard, leaving: Some(node), joining: vec![with], quorum: None }
            }
            Command::SetQuorum { shard, quorum } => {
                MemberChange { shard, leaving: None, joining: vec![], quorum: Some(quorum) }
            }
            Command::Drain(node) => {
                if is_done {
                    self.drained.insert(node);
                }
                let joining = self.nodes.difference(&self.drained).copied().collect();
                MemberChange { shard: None, leaving: Some(node), joining, quorum: None }
            }
            Command::Undrain(node) => {
                self.drained.remove(&node);
                return;
            }
            _ => return self.apply_to_slots(command, is_done),
        };
        self.apply_to_members(&change, is_done, remains);
    }

    fn apply_to_members(&mut self, change: &MemberChange, is_done: bool, remains: &[String]) {
        for (shard, possible) in &mut self.members {
            if change.shard.is_some_and(|named| named != *shard) {
                continue;
            }
            *possible =
                possible.iter().flat_map(|before| change.results(before, is_done)).collect();

            // If a withdrawal has reported which members stay, no others are allowed.
            let prefix = format!("shard {shard} stays with ");
            if let Some(reported) = remains.iter().find_map(|line| line.strip_prefix(&prefix)) {
                possible.retain(|members| members.to_string() == reported);
            }
        }
    }

    fn apply_to_slots(&mut self, command: &Command, is_done: bool) {
        match command {
            Command::Move { slots, to } => {
                for slot in slot_numbers(slots) {
                    // After a withdrawal, a slot may have moved or not.
                    let owners = &mut self.owners[slot];
                    if is_done {
                        *owners = [*to].into();
                    } else if !owners.is_empty() {
                        owners.insert(*to);
                    }
                }
            }
            Command::RemoveShard(shard) => {
                // The slots of the shard may go to any other.
                for owners in self.owners.iter_mut().filter(|owners| owners.contains(shard)) {
                    owners.clear();
                }
                if is_done {
                    self.members.remove(shard);
                    self.removed.insert(*shard);
                }
            }
            Command::Rebalance | Command::AddShards => {
                self.owners.fill(BTreeSet::new());
                self.may_have_new_shards = true;
            }
            _ => return,
        }

        self.is_even = is_done && *command == Command::Rebalance;
    }

    /// Returns the first difference between the cluster and the allowed states.
    fn compare(&self, cluster: &Overview) -> Result<(), String> {
        for actual in &cluster.shards {
            self.compare_shard(actual)?;
        }

        for shard in self.members.keys() {
            if !cluster.shards.iter().any(|actual| actual.shard == *shard) {
                return Err(format!("shard {shard} is gone, which was not requested"));
            }
        }

        self.compare_slot_counts(&cluster.shards)?;

        if cluster.drained != self.drained {
            let actual = names(&cluster.drained);
            let requested = names(&self.drained);
            return Err(format!(
                "the drained nodes are {actual}, and not {requested} as requested"
            ));
        }
        if let Some(migration) = cluster.migrations.first() {
            return Err(format!("migration {} runs without a request", migration.id));
        }
        Ok(())
    }

    /// Checks that the members and the slots of a shard were requested.
    fn compare_shard(&self, actual: &ShardOverview) -> Result<(), String> {
        let shard = actual.shard;
        let members = members(actual);
        let is_requested = match self.members.get(&shard) {
            Some(possible) => possible.contains(&members),
            None => self.may_have_new_shards && !self.removed.contains(&shard),
        };
        if !is_requested || !members.voters.is_disjoint(&self.drained) {
            return Err(format!("shard {shard} has {members}, which was not requested"));
        }

        for slot in slot_numbers(&actual.slots) {
            let owners = &self.owners[slot];
            if !owners.is_empty() && !owners.contains(&shard) {
                return Err(format!("shard {shard} owns slot {slot}, which was not requested"));
            }
        }
        Ok(())
    }

    /// Checks that each slot has one owner, and that a rebalance has spread the slots evenly.
    fn compare_slot_counts(&self, shards: &[ShardOverview]) -> Result<(), String> {
        let owned: Vec<SlotRange> = shards.iter().flat_map(|shard| shard.slots.clone()).collect();
        let total = SlotRange::count(&owned);
        let distinct = SlotRange::count(&SlotRange::joined(owned));
        if total != SLOT_COUNT || distinct != SLOT_COUNT {
            return Err("not every slot has exactly one owner".to_owned());
        }

        let sizes: BTreeSet<u16> =
            shards.iter().map(|shard| SlotRange::count(&shard.slots)).collect();
        if self.is_even
            && let (Some(fewest), Some(most)) = (sizes.first(), sizes.last())
            && most - fewest > 1
        {
            return Err(format!("the shards have {sizes:?} slots after a rebalance"));
        }
        Ok(())
    }
}

/// The number of each slot in some ranges.
fn slot_numbers(ranges: &[SlotRange]) -> impl Iterator<Item = usize> {
    ranges.iter().flat_map(|range| range.start()..range.end()).map(usize::from)
}
