//! Properties of commands and of the reconciler, with writers that carry out what the records ask.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::migration::{EndedMigration, MigrationId};
use crate::{Membership, OwnedSlots, SLOT_COUNT, SessionId, ShardRecord, Slot, WriterRecord};

/// Shards of three members, and running nodes up to this id.
fn cluster(shards: u16, nodes: u64) -> Cluster {
    let node = |id| (NodeId(id), Node { session: Some(SessionId(id)), ..Node::default() });
    let mut cluster = Cluster { nodes: (1..=nodes).map(node).collect(), ..Cluster::default() };

    let all = cluster.nodes.keys().copied().collect();
    for first in first_assignment(&all, &Domains::default(), shards, 3).unwrap() {
        for voter in &first.voters {
            cluster.nodes.get_mut(voter).unwrap().home = Some(first.shard);
        }

        let writer = WriterRecord { node: first.writer, session: SessionId(first.writer.0) };
        let members = Membership { voters: first.voters, write_quorum: 2 };
        let mut record = ShardRecord::new(first.shard, members, Some(writer));
        record.slots = OwnedSlots::first(&first.slots);
        cluster.shards.insert(first.shard, record);
    }

    cluster.reconcile();
    cluster
}

/// The writers do what their records ask for, and the reconciler reacts.
fn step(cluster: &mut Cluster) {
    for migration in cluster.migrations().into_values().cloned().collect::<Vec<_>>() {
        let since = cluster.shards.values().map(|record| record.epoch.next()).max();
        let end = EndedMigration { migration, since };
        for record in cluster.shards.values_mut() {
            *record = record.after_end(&end).unwrap_or(record.clone());
        }
    }

    for record in cluster.shards.values_mut() {
        if let Some(members) = record.requested.take() {
            record.voters = members.voters;
            record.write_quorum = members.write_quorum;
        }
    }

    cluster.reconcile();
}

/// Takes enough steps for all requests to end.
fn settle(cluster: &mut Cluster) {
    for _ in 0..100 {
        step(cluster);
    }
    assert_eq!(cluster.desired.pending().next(), None);
}

/// Submits a command and carries it out.
fn run(cluster: &mut Cluster, command: Command) -> Accepted {
    let accepted = cluster.submit(&command, None).unwrap();
    settle(cluster);
    accepted
}

fn refusal(cluster: &mut Cluster, command: Command) -> String {
    cluster.submit(&command, None).unwrap_err().0
}

fn move_slots(start: u16, end: u16, to: u64) -> Command {
    Command::Move { slots: vec![SlotRange::new(start, end).unwrap()], to: ShardId(to) }
}

fn add_replica(node: u64) -> Command {
    Command::AddReplica { shard: None, node: NodeId(node), quorum: None }
}

/// The number of slots of each shard.
fn sizes(cluster: &Cluster) -> Vec<u16> {
    cluster.shards.values().map(|record| SlotRange::count(&record.ranges())).collect()
}

#[test]
fn a_command_that_contradicts_a_pending_request_is_refused_until_that_is_withdrawn() {
    let mut cluster = cluster(2, 6);
    let number = cluster.submit(&move_slots(0, 100, 1), None).unwrap().request;

    let remove = Command::RemoveShard(ShardId(1));
    let why = refusal(&mut cluster, remove.clone());
    assert!(why.contains(&format!("kv admin withdraw {number}")), "{why}");
    assert_eq!(cluster.submit(&move_slots(0, 100, 1), None).unwrap().request, number);

    cluster.submit(&Command::Withdraw(number), None).unwrap();
    assert!(cluster.migrations().is_empty());
    run(&mut cluster, remove);
    assert_eq!(sizes(&cluster), [SLOT_COUNT]);
}

#[test]
fn the_number_of_a_removed_shard_is_not_used_again() {
    let mut cluster = cluster(2, 9);
    run(&mut cluster, Command::RemoveShard(ShardId(1)));
    cluster.automate(PlacementMode::Automatic, &BTreeSet::new());
    settle(&mut cluster);
    assert_eq!(cluster.desired.shards, [ShardId(0), ShardId(2)].into());

    let replace = Command::Replace { shard: None, node: NodeId(7), with: NodeId(4) };
    assert!(refusal(&mut cluster, replace).contains("belongs to shard s1"));
}

#[test]
fn the_automatic_placement_undoes_no_command() {
    let mut cluster = cluster(2, 8);
    run(&mut cluster, move_slots(0, 300, 1));
    run(&mut cluster, Command::RemoveReplica { shard: None, node: NodeId(5), quorum: None });
    let before = cluster.shards.clone();
    cluster.automate(PlacementMode::Automatic, &BTreeSet::new());
    assert_eq!(cluster.shards, before);

    cluster.nodes.get_mut(&NodeId(2)).unwrap().session = None;
    let lost = [NodeId(2)].into();
    cluster.automate(PlacementMode::Automatic, &lost);
    let number = cluster.desired.pending().next().unwrap().number;
    cluster.submit(&Command::Withdraw(number), None).unwrap();
    cluster.automate(PlacementMode::Automatic, &lost);
    assert_eq!(cluster.shards, before);
}

#[test]
fn removing_a_shard_moves_only_its_slots() {
    let mut cluster = cluster(3, 9);
    run(&mut cluster, move_slots(0, 1000, 0));
    let kept = cluster.slots(ShardId(0));
    run(&mut cluster, Command::RemoveShard(ShardId(2)));
    assert_eq!(cluster.slots(ShardId(0)), kept);

    run(&mut cluster, Command::Rebalance);
    assert_eq!(sizes(&cluster), [512, 512]);
}

#[test]
fn shard_is_inferred_only_if_unambiguous() {
    assert!(refusal(&mut cluster(2, 7), add_replica(7)).contains("--shard"));
    run(&mut cluster(1, 4), add_replica(4));
}

#[test]
fn a_quorum_that_survives_no_failure_gets_a_warning() {
    let mut cluster = cluster(1, 3);
    let accepted = run(&mut cluster, Command::SetQuorum { shard: None, quorum: 1 });
    assert!(accepted.warnings[0].contains("set-quorum 2"), "{accepted:?}");
    assert_eq!(cluster.overview().warnings, accepted.warnings);
}

#[test]
fn a_command_that_is_sent_again_takes_effect_once() {
    let mut cluster = cluster(2, 6);
    let number = cluster.submit(&move_slots(0, 9, 1), Some(7)).unwrap().request;
    settle(&mut cluster);
    run(&mut cluster, move_slots(0, 9, 0));

    assert_eq!(cluster.submit(&move_slots(0, 9, 1), Some(7)).unwrap().request, number);
    assert!(cluster.migrations().is_empty());
}

#[test]
fn a_former_member_does_not_return_with_writes_that_were_given_up() {
    let mut cluster = cluster(1, 4);
    run(&mut cluster, Command::Replace { shard: None, node: NodeId(3), with: NodeId(4) });

    let lost: BTreeSet<NodeId> = [1, 2].map(NodeId).into();
    for id in &lost {
        let node = cluster.nodes.get_mut(id).unwrap();
        node.session = Some(SessionId(100 + id.0));
        node.is_repairing = true;
    }

    run(&mut cluster, Command::AcceptLoss { shard: None, lost, at: 0 });
    assert!(refusal(&mut cluster, add_replica(3)).contains("given up"));
}

#[test]
fn inherited_commands_are_completed() {
    let mut cluster = cluster(2, 7);
    let members = Membership { voters: [1, 2, 7].map(NodeId).into(), write_quorum: 2 };
    cluster.shards.get_mut(&ShardId(0)).unwrap().requested = Some(members.clone());
    cluster.nodes.insert(NodeId(20), Node { home: Some(ShardId(5)), ..Node::default() });
    cluster.desired = Desired { inherited: vec![move_slots(0, 12, 1)], ..Desired::default() };

    cluster.reconcile();
    settle(&mut cluster);
    assert_eq!(cluster.shards[&ShardId(0)].membership(), members);
    assert_eq!(sizes(&cluster), [500, 524]);
    assert_eq!(cluster.desired.next_shard, ShardId(6));
}

fn any_command() -> impl Strategy<Value = Command> {
    let node = (1..14_u64).prop_map(NodeId);
    let shard = (0..4_u64).prop_map(ShardId);
    let optional_shard = proptest::option::of(shard.clone());
    let any_move = (0..1000_u16, 1..600_u16, 0..4_u64)
        .prop_map(|(start, count, to)| move_slots(start, SLOT_COUNT.min(start + count), to));

    prop_oneof![
        Just(Command::Rebalance),
        Just(Command::AddShards),
        any_move,
        shard.prop_map(Command::RemoveShard),
        node.clone().prop_map(Command::Drain),
        node.clone().prop_map(Command::Undrain),
        (optional_shard.clone(), node.clone()).prop_map(|(shard, node)| Command::AddReplica {
            shard,
            node,
            quorum: None
        }),
        node.clone().prop_map(|node| Command::RemoveReplica { shard: None, node, quorum: None }),
        (node.clone(), node).prop_map(|(node, with)| Command::Replace { shard: None, node, with }),
        (optional_shard, 0..5_usize)
            .prop_map(|(shard, quorum)| Command::SetQuorum { shard, quorum }),
        (1..8_u64).prop_map(Command::Withdraw),
        (1..8_u64).prop_map(|id| Command::Abort(MigrationId(id))),
    ]
}

proptest! {
    #[test]
    fn any_commands_lead_to_a_fixed_point(commands in vec((any_command(), any::<bool>()), 1..30)) {
        let mut cluster = cluster(2, 12);
        for (command, writers_act) in commands {
            let before = cluster.clone();
            if cluster.submit(&command, None).is_err() {
                prop_assert_eq!(&cluster, &before, "a refusal changes nothing");
            }

            let mut again = cluster.clone();
            again.reconcile();
            prop_assert_eq!(&again, &cluster, "one call takes all steps");

            if writers_act {
                step(&mut cluster);
            }

            // Each slot has exactly one owner.
            let owned: Vec<_> = cluster.shards.values().flat_map(ShardRecord::ranges).collect();
            prop_assert_eq!(SlotRange::count(&owned), SLOT_COUNT);
            prop_assert_eq!(SlotRange::count(&SlotRange::joined(owned)), SLOT_COUNT);

            // Each member is in one shard, to which its disk belongs.
            let mut shard_of = BTreeMap::new();
            for record in cluster.shards.values() {
                for node in record.members() {
                    prop_assert_eq!(shard_of.insert(node, record.shard), None);
                    prop_assert_eq!(cluster.nodes[&node].home, Some(record.shard));
                }
            }
        }

        settle(&mut cluster);
        for node in &cluster.desired.drained {
            prop_assert_eq!(cluster.shard_with(*node), None);
        }

        run(&mut cluster, Command::Rebalance);
        let sizes = sizes(&cluster);
        prop_assert!(sizes.iter().max().unwrap() - sizes.iter().min().unwrap() <= 1);
    }
}

fn nodes(ids: impl IntoIterator<Item = u64>) -> BTreeSet<NodeId> {
    ids.into_iter().map(NodeId).collect()
}

#[test]
fn six_nodes_make_two_shards_of_three() {
    let plan = first_assignment(&nodes(1..=6), &Domains::default(), 2, 3).unwrap();
    assert_eq!(plan.len(), 2);
    assert_eq!(plan[0].shard, ShardId(0));
    assert_eq!(plan[0].writer, NodeId(1));
    assert_eq!(plan[0].voters, nodes(1..=3));
    assert_eq!(plan[0].slots, [SlotRange::new(0, 512).unwrap()]);
    assert_eq!(plan[1].shard, ShardId(1));
    assert_eq!(plan[1].writer, NodeId(4));
    assert_eq!(plan[1].voters, nodes(4..=6));
    assert_eq!(plan[1].slots, [SlotRange::new(512, 1024).unwrap()]);
}

#[test]
fn the_nodes_that_are_left_over_stay_idle() {
    let plan = first_assignment(&nodes([2, 3, 5, 7, 11]), &Domains::default(), 1, 3).unwrap();
    assert_eq!(plan.len(), 1);
    assert_eq!(plan[0].voters, nodes([2, 3, 5]));
}

#[test]
fn a_replication_factor_of_one_makes_shards_of_a_writer_alone() {
    let plan = first_assignment(&nodes([9, 4]), &Domains::default(), 2, 1).unwrap();
    assert_eq!(plan[0].writer, NodeId(4));
    assert_eq!(plan[0].voters, nodes([4]));
    assert_eq!(plan[1].writer, NodeId(9));
    assert_eq!(plan[1].voters, nodes([9]));
}

#[test]
fn too_few_nodes_are_counted_and_nothing_is_assigned() {
    let refused = first_assignment(&nodes(1..=5), &Domains::default(), 2, 3).unwrap_err();
    assert_eq!(refused, NotEnough { have: 5, need: 6 });
    assert_eq!(refused.to_string(), "5 nodes are registered; the shards need 6");
}

#[test]
fn every_slot_has_one_shard_and_every_node_at_most_one() {
    for (count, shards, replication_factor) in [(1, 1, 1), (7, 7, 1), (10, 3, 3), (15, 3, 5)] {
        let plan =
            first_assignment(&nodes(1..=count), &Domains::default(), shards, replication_factor)
                .unwrap();
        assert_eq!(plan.len(), usize::from(shards));

        for number in 0..crate::SLOT_COUNT {
            let slot = Slot::new(number).unwrap();
            let owners =
                plan.iter().filter(|shard| shard.slots.iter().any(|range| range.contains(slot)));
            assert_eq!(owners.count(), 1);
        }

        let members: Vec<NodeId> = plan.iter().flat_map(|shard| shard.voters.clone()).collect();
        let distinct: BTreeSet<NodeId> = members.iter().copied().collect();
        assert_eq!(members.len(), distinct.len());
        assert!(plan.iter().all(|shard| shard.voters.len() == replication_factor));
        assert!(plan.iter().all(|shard| shard.voters.contains(&shard.writer)));
    }
}

/// One letter for the domain of each node, from node 1 on.
fn domains(letters: &str) -> Domains {
    Domains((1..).map(NodeId).zip(letters.chars().map(String::from)).collect())
}

/// One shard of the nodes 1 to 3, and idle nodes.
fn cluster_in(letters: &str) -> Cluster {
    Cluster { domains: domains(letters), ..cluster(1, letters.len() as u64) }
}

#[test]
fn first_assignment_spreads_over_domains() {
    for (letters, expected) in [
        ("aabbcc", [[1, 3, 5], [2, 4, 6]]),
        ("aaaabbcc", [[1, 5, 7], [2, 6, 8]]),
        ("abcabc", [[1, 2, 3], [4, 5, 6]]),
        ("aaaaaaa", [[1, 2, 3], [4, 5, 6]]),
        ("gfedcba", [[1, 2, 3], [4, 5, 6]]),
    ] {
        let all = nodes(1..=letters.len() as u64);
        let plan = first_assignment(&all, &domains(letters), 2, 3).unwrap();
        let voters: Vec<_> = plan.into_iter().map(|shard| shard.voters).collect();
        assert_eq!(voters, expected.map(nodes), "{letters}");
    }
}

#[test]
fn new_shards_spread_over_domains() {
    let mut cluster = cluster_in("abcaabbcc");
    let accepted = cluster.submit(&Command::AddShards, None).unwrap();
    assert!(accepted.warnings.is_empty(), "{accepted:?}");
    assert_eq!(cluster.shards[&ShardId(1)].voters, nodes([4, 6, 8]));
}

#[test]
fn replacements_avoid_the_domains_of_the_other_members() {
    let mut drained = cluster_in("abcabc");
    drained.submit(&Command::Drain(NodeId(3)), None).unwrap();

    let mut automatic = cluster_in("abcabc");
    automatic.nodes.get_mut(&NodeId(3)).unwrap().session = None;
    automatic.automate(PlacementMode::Automatic, &nodes([3]));

    for mut cluster in [drained, automatic] {
        step(&mut cluster);
        assert_eq!(cluster.shards[&ShardId(0)].voters, nodes([1, 2, 6]));
    }
}

#[test]
fn majority_in_one_domain_gets_a_warning_unless_there_is_no_other() {
    for (letters, count) in [("abc", 0), ("aaa", 0), ("aab", 1), ("aaab", 1)] {
        assert_eq!(cluster_in(letters).overview().warnings.len(), count, "{letters}");
    }

    let replace = Command::Replace { shard: None, node: NodeId(3), with: NodeId(4) };
    let accepted = cluster_in("abca").submit(&replace, None).unwrap();
    assert!(accepted.warnings[0].contains("failure domain a"), "{accepted:?}");
}

proptest! {
    #[test]
    fn no_domain_gets_a_majority_if_that_can_be_avoided(
        letters in "[a-e]{15,20}",
        shards in 1..=3_u16,
        minority in 1..=2_usize,
    ) {
        let size = 2 * minority + 1;
        let domains = domains(&letters);
        let all = nodes(1..=letters.len() as u64);
        let plan = first_assignment(&all, &domains, shards, size).unwrap();

        let usable = |letter| letters.matches(letter).count().min(plan.len() * minority);
        let is_avoidable = ('a'..='e').map(usable).sum::<usize>() >= plan.len() * size;
        for Assignment { voters, .. } in plan {
            prop_assert_eq!(voters.len(), size);
            for node in &voters {
                let shared = voters.iter().filter(|other| domains.0[other] == domains.0[node]);
                prop_assert!(shared.count() <= minority || !is_avoidable);
            }
        }
    }
}
