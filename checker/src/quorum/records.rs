//! Index of the recorded events by shard, member and version.
//!
//! Three kinds of events describe a member's log: the last durable entry (`synced`), the committed
//! entries (`committed`), and the truncations (`truncated`, `data_lost`). Epochs never fall along a
//! log. So a log that is durable up to (e2, o2) holds the entry (e, o) durably if o ≤ o2 and e ≤
//! e2, as long as it is not truncated below o: the member's own `committed` shows that the entry at
//! o is of epoch e and not of another.
//!
//! Two processes of a member that use their logs at the same time have a disk each: one machine is
//! a copy. The events of one say nothing about the log of the other.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    history::Version,
    node_events::{NodeEvent, NodeEventKind as Kind, ShardEvent, Slots, Transition},
};

/// All node events of a run, by shard and member.
#[derive(Default)]
pub(crate) struct NodeEventIndex<'e> {
    /// The shard of the events, if they are all about the same one.
    pub(crate) only_shard: Option<u32>,
    /// The nodes that recorded any event themselves.
    present: BTreeSet<u64>,
    members: BTreeMap<(u32, u64), MemberLog<'e>>,
    configurations: BTreeMap<u32, Vec<Configuration<'e>>>,
    acknowledged: BTreeMap<(u32, Version), Vec<Acknowledgement<'e>>>,
    pub(crate) final_logs: BTreeMap<u32, FinalLog<'e>>,
    /// The `links` events, in order.
    pub(crate) links: Vec<Links<'e>>,
    /// The nodes that became writers, in order.
    pub(crate) promoted: Vec<Promotion<'e>>,
    /// Final states by shard and node.
    final_states: BTreeMap<(u32, u64), FinalState<'e>>,
    /// The event at which the last fault had healed.
    pub(crate) healed: Option<&'e NodeEvent>,
    pub(crate) availability: Option<Availability<'e>>,
    /// The events that change whether a member is healthy, in order.
    pub(crate) conditions: Vec<&'e NodeEvent>,
    pub(crate) probes: BTreeMap<u32, Probe<'e>>,
}

/// A record of a shard, as a node has observed it.
#[derive(Clone)]
pub(crate) struct Configuration<'e> {
    pub(crate) epoch: u64,
    /// The revision of the shard record; `None` if it is unknown.
    revision: Option<u64>,
    /// In ascending order.
    pub(crate) voters: Vec<u64>,
    pub(crate) write_quorum: usize,
    pub(crate) election_quorum: usize,
    pub(crate) writer: Option<u64>,
    /// The slots of the shard; `None` if they are unknown.
    pub(crate) slots: Option<&'e [Slots]>,
    pub(crate) event: &'e NodeEvent,
}

impl Configuration<'_> {
    /// Sorts the records of a shard as they were published. Without revisions, those of one epoch
    /// are sorted as they were recorded.
    fn order(&self) -> (u64, Option<u64>, u64) {
        (self.epoch, self.revision, self.event.index)
    }

    /// Whether nothing can be written to the shard: it is new, or has given all slots away.
    pub(crate) fn has_no_slots(&self) -> bool {
        self.slots.is_some_and(<[Slots]>::is_empty)
    }

    /// Whether the same sets of nodes can acknowledge a write under both configurations.
    pub(crate) fn has_same_write_quorums(&self, other: &Self) -> bool {
        self.voters == other.voters && self.write_quorum == other.write_quorum
    }

    pub(crate) fn owns(&self, slot: u32) -> bool {
        self.slots.into_iter().flatten().any(|&(first, end)| (first..end).contains(&slot))
    }
}

/// An acknowledgement of a writer, with the members that it counted.
pub(crate) struct Acknowledgement<'e> {
    pub(crate) members: Vec<u64>,
    pub(crate) event: &'e NodeEvent,
}

/// Content of a shard's log at the end of the run.
pub(crate) struct FinalLog<'e> {
    /// The epoch, the first offset and the last offset of each run of entries.
    pub(crate) runs: &'e [(u64, u64, u64)],
    pub(crate) committed: u64,
    pub(crate) event: &'e NodeEvent,
}

/// The links between nodes from a moment on.
#[derive(Clone, Copy)]
pub(crate) struct Links<'e> {
    pub(crate) down: &'e [u64],
    pub(crate) cut: &'e [(u64, u64)],
    pub(crate) grace_ns: u64,
    pub(crate) without_coordination: Option<&'e [u64]>,
    pub(crate) without_clients: Option<&'e [u64]>,
    pub(crate) slow_disks: &'e [u64],
    pub(crate) slow_links: &'e [(u64, u64)],
    pub(crate) lossy_links: &'e [(u64, u64)],
    pub(crate) low_space: &'e [u64],
    pub(crate) event: &'e NodeEvent,
}

/// Maximum time that clients may wait for an acknowledged write while enough members are healthy.
#[derive(Clone, Copy)]
pub(crate) struct Availability<'e> {
    pub(crate) timeout_ns: u64,
    /// The maximum while no election is needed.
    pub(crate) steady_ns: Option<u64>,
    pub(crate) event: &'e NodeEvent,
}

/// A node that became the writer of an epoch.
pub(crate) struct Promotion<'e> {
    pub(crate) shard: u32,
    pub(crate) epoch: u64,
    pub(crate) event: &'e NodeEvent,
}

/// Data of a member at the end of the run.
#[derive(Clone, Copy)]
pub(crate) struct FinalState<'e> {
    pub(crate) node: u64,
    /// The last applied entry.
    pub(crate) end: Version,
    pub(crate) digest: u64,
    pub(crate) live: bool,
    pub(crate) quiet_ns: u64,
    pub(crate) event: &'e NodeEvent,
}

/// The session that shows that a shard works again.
pub(crate) struct Probe<'e> {
    pub(crate) session: u64,
    pub(crate) key: &'e str,
    pub(crate) within_ns: u64,
    pub(crate) event: &'e NodeEvent,
}

/// An entry that a member committed.
#[derive(Clone, Copy)]
pub(crate) struct Commit<'e> {
    pub(crate) version: Version,
    pub(crate) chain: u32,
    pub(crate) event: &'e NodeEvent,
}

/// Log of one member, as far as its events describe it.
#[derive(Default)]
struct MemberLog<'e> {
    synced: Vec<(Version, &'e NodeEvent)>,
    committed: Vec<Commit<'e>>,
    /// The truncations, each with the last offset that it has left.
    cuts: Vec<(u64, &'e NodeEvent)>,
    /// The installed snapshots. From then on, everything up to their last entries was durable and
    /// committed on the member.
    installed: Vec<Commit<'e>>,
    /// The indexes of the first and the last of these events, by incarnation.
    spans: BTreeMap<u64, Span>,
}

/// A range of global indexes, with both ends.
struct Span {
    first: u64,
    last: u64,
}

/// Evidence of a member's events for one entry, before a given index.
pub(crate) enum Proof<'e> {
    /// The member had synced and committed the entry.
    Shown(Commit<'e>),
    /// The member had installed a snapshot that covers the entry. The value is the snapshot's last
    /// entry.
    Installed(Commit<'e>),
    /// There are no events of that node.
    NoLog,
    /// There are events of that node, and they do not show the entry.
    Lacking { why: &'static str, event: Option<&'e NodeEvent> },
}

impl<'e> NodeEventIndex<'e> {
    /// Indexes the events, which may be in any order.
    pub(crate) fn new(events: &'e [NodeEvent]) -> Self {
        let mut ordered: Vec<&NodeEvent> = events.iter().collect();
        ordered.sort_by_key(|event| event.index);

        let mut records = Self::default();
        for event in ordered {
            records.add(event);
        }
        for log in records.members.values_mut() {
            // `committed_before` searches them in this order.
            log.committed.sort_by_key(|committed| (committed.version, committed.event.index));
        }

        let mut shards: BTreeSet<u32> = records.configured().collect();
        shards.extend(records.members.keys().map(|(shard, _)| shard));
        shards.extend(records.final_logs.keys());
        shards.extend(records.acknowledged.keys().map(|(shard, _)| shard));
        if shards.len() == 1 {
            records.only_shard = shards.first().copied();
        }
        records
    }

    fn add(&mut self, event: &'e NodeEvent) {
        let node = event.node.unwrap_or_default(); // In a file, events that need a node have one.
        if is_by_the_node(&event.kind) {
            self.present.extend(event.node);
        }

        match event.kind {
            Kind::Node(ref recorded) => self.add_node_event(node, recorded, event),
            Kind::FinalLog { shard, ref runs, committed } => {
                let log = FinalLog { runs, committed, event };
                self.final_logs.insert(shard, log);
            }
            Kind::Links {
                ref down,
                ref cut,
                grace_ns,
                ref without_coordination,
                ref without_clients,
                ref slow_disks,
                ref slow_links,
                ref lossy_links,
                ref low_space,
            } => {
                self.links.push(Links {
                    down,
                    cut,
                    grace_ns,
                    without_coordination: without_coordination.as_deref(),
                    without_clients: without_clients.as_deref(),
                    slow_disks,
                    slow_links,
                    lossy_links,
                    low_space,
                    event,
                });
                self.conditions.push(event);
            }
            Kind::Availability { timeout_ns, steady_ns } => {
                self.availability = Some(Availability { timeout_ns, steady_ns, event });
            }
            Kind::Probe { shard, session, ref key, within_ns } => {
                let probe = Probe { session, key, within_ns, event };
                self.probes.insert(shard, probe);
            }
            Kind::FinalState { shard, epoch, committed: offset, digest, live, quiet_ns } => {
                let state = FinalState {
                    node,
                    end: Version { epoch, offset },
                    digest,
                    live,
                    quiet_ns,
                    event,
                };
                self.final_states.insert((shard, node), state);
            }
            Kind::Other { ref kind, .. } if kind == "healed" => self.healed = Some(event),
            Kind::AcceptedLoss { .. } | Kind::Other { .. } => {}
        }
    }

    fn add_node_event(&mut self, node: u64, recorded: &'e ShardEvent, event: &'e NodeEvent) {
        if matches!(
            recorded.event,
            Transition::Started
                | Transition::Stopped { .. }
                | Transition::DataLost { .. }
                | Transition::RepairFinished
        ) {
            self.conditions.push(event);
        }

        let Some(shard) = event.kind.shard() else {
            return;
        };
        let committed = |version, chain| Commit { version, chain, event };
        match recorded.event {
            Transition::ShardRecord(ref published) => {
                self.configurations.entry(shard).or_default().push(Configuration {
                    epoch: published.epoch,
                    revision: published.revision,
                    voters: published.voters.iter().copied().collect(),
                    write_quorum: published.write_quorum,
                    election_quorum: published.election_quorum.unwrap_or(
                        (published.voters.len() + 1).saturating_sub(published.write_quorum),
                    ),
                    writer: published.writer,
                    slots: published.slots.as_deref(),
                    event,
                });
            }
            Transition::Promoted { epoch } => self.promoted.push(Promotion { shard, epoch, event }),
            Transition::Acknowledged { version, ref members } => {
                let acknowledged = Acknowledgement { members: members.clone(), event };
                self.acknowledged.entry((shard, version)).or_default().push(acknowledged);
            }
            Transition::Truncated { after } | Transition::DataLost { after } => {
                self.member(shard, node, event).cuts.push((after, event));
            }
            Transition::Synced(version) => {
                self.member(shard, node, event).synced.push((version, event));
            }
            Transition::Committed { version, chain } => {
                self.member(shard, node, event).committed.push(committed(version, chain));
            }
            Transition::Installed { version, chain } => {
                self.member(shard, node, event).installed.push(committed(version, chain));
            }
            _ => {}
        }
    }

    /// The log that an event is about.
    fn member(&mut self, shard: u32, node: u64, event: &NodeEvent) -> &mut MemberLog<'e> {
        let log = self.members.entry((shard, node)).or_default();
        let index = event.index;
        let span = log.spans.entry(event.incarnation).or_insert(Span { first: index, last: index });
        span.last = index;
        log
    }

    /// Whether there is any event that this node recorded itself.
    pub(crate) fn is_present(&self, node: u64) -> bool {
        self.present.contains(&node)
    }

    pub(crate) fn configurations(&self, shard: u32) -> &[Configuration<'e>] {
        self.configurations.get(&shard).map_or(&[], Vec::as_slice)
    }

    /// The shards with a known configuration.
    pub(crate) fn configured(&self) -> impl Iterator<Item = u32> {
        self.configurations.keys().copied()
    }

    /// Whether the shard has no slots at the end: others have got them all after it. Its members
    /// may not have observed its last record.
    pub(crate) fn is_without_slots(&self, shard: u32) -> bool {
        let Some(last) = self.newest(shard).filter(|last| last.slots.is_some()) else {
            return false;
        };

        // The slots between two bounds of ranges have had the same owners, so the first will do.
        let records = self.configurations.values().flatten();
        let ranges = records.flat_map(|record| record.slots.unwrap_or_default());
        let bounds: BTreeSet<u32> = ranges.flat_map(|&(first, end)| [first, end]).collect();

        bounds.into_iter().filter(|slot| last.owns(*slot)).all(|slot| {
            let since = self.owner_since(shard, slot);
            self.configured().any(|other| self.owner_since(other, slot) > since)
        })
    }

    /// The epoch in which a shard got a slot, or `None` if its newest record lacks the slot.
    ///
    /// This epoch rises from owner to owner. The epochs of their newest records need not: the
    /// source of a move may elect any number of writers after it has frozen the slot.
    fn owner_since(&self, shard: u32, slot: u32) -> Option<u64> {
        let known = || self.configurations(shard).iter().filter(|record| record.slots.is_some());
        let last_without =
            known().filter(|record| !record.owns(slot)).map(Configuration::order).max();

        let as_owner = known().filter(|record| Some(record.order()) > last_without);
        as_owner.map(|record| record.epoch).min()
    }

    /// The configuration that was published last.
    pub(crate) fn newest(&self, shard: u32) -> Option<&Configuration<'e>> {
        self.configurations(shard).iter().max_by_key(|known| known.order())
    }

    /// All committed entries, by shard and member.
    pub(crate) fn all_committed(&self) -> impl Iterator<Item = (u32, &[Commit<'e>])> {
        self.members.iter().map(|((shard, _), log)| (*shard, log.committed.as_slice()))
    }

    /// The shards with a final state of some member.
    pub(crate) fn finished(&self) -> impl Iterator<Item = u32> {
        self.final_states.keys().map(|(shard, _)| *shard)
    }

    /// Final state of each member of a shard.
    pub(crate) fn final_states(&self, shard: u32) -> impl Iterator<Item = FinalState<'e>> + Clone {
        self.final_states.range((shard, 0)..=(shard, u64::MAX)).map(|(_, state)| *state)
    }

    pub(crate) fn acknowledged(&self, shard: u32, version: Version) -> &[Acknowledgement<'e>] {
        self.acknowledged.get(&(shard, version)).map_or(&[], Vec::as_slice)
    }

    /// The last time that a member committed this entry before the global index `before`.
    pub(crate) fn committed(
        &self,
        shard: u32,
        node: u64,
        version: Version,
        before: u64,
    ) -> Option<Commit<'e>> {
        self.members.get(&(shard, node))?.committed_before(version, before).last().copied()
    }

    /// The checksum of a member's log just below an offset, as it last committed it before the
    /// global index `before`.
    pub(crate) fn chain_below(
        &self,
        shard: u32,
        node: u64,
        offset: u64,
        before: u64,
    ) -> Option<u32> {
        let below = offset.checked_sub(1)?;
        let log = self.members.get(&(shard, node))?;
        log.committed
            .iter()
            .filter(|found| found.version.offset == below && found.event.index < before)
            .max_by_key(|found| found.event.index)
            .map(|found| found.chain)
    }

    /// Whether no member has committed the last entry of a snapshot with another checksum.
    pub(crate) fn agree_on(&self, shard: u32, snapshot: &Commit<'_>) -> bool {
        self.all_committed()
            .filter(|(of, _)| *of == shard)
            .flat_map(|(_, committed)| committed)
            .all(|entry| entry.version != snapshot.version || entry.chain == snapshot.chain)
    }

    /// Evidence that a member had synced and committed an entry before the global index `before`,
    /// and still held it then.
    pub(crate) fn proof(&self, shard: u32, node: u64, version: Version, before: u64) -> Proof<'e> {
        if !self.is_present(node) {
            return Proof::NoLog;
        }
        match self.members.get(&(shard, node)) {
            Some(log) => log.proof(version, before),
            None => Proof::Lacking { why: "recorded nothing about that shard", event: None },
        }
    }
}

impl<'e> MemberLog<'e> {
    fn committed_before(&self, version: Version, before: u64) -> &[Commit<'e>] {
        let start = self.committed.partition_point(|committed| committed.version < version);
        let of_entry = &self.committed[start..];
        let end = of_entry
            .partition_point(|found| found.version == version && found.event.index < before);
        &of_entry[..end]
    }

    /// Whether two events are of one process, or of processes that ran one after the other.
    fn are_of_one_disk(&self, one: &NodeEvent, other: &NodeEvent) -> bool {
        let ends_before = |first: &NodeEvent, second: &NodeEvent| {
            self.spans[&first.incarnation].last < self.spans[&second.incarnation].first
        };
        one.incarnation == other.incarnation || ends_before(one, other) || ends_before(other, one)
    }

    fn proof(&self, version: Version, before: u64) -> Proof<'e> {
        // A truncation below the entry voids all that the same disk had shown of it before.
        let last_cut = |of: &NodeEvent| {
            self.cuts.iter().rfind(|(after, cut)| {
                cut.index < before && *after < version.offset && self.are_of_one_disk(cut, of)
            })
        };
        let durable_since = |of: &NodeEvent| last_cut(of).map_or(0, |(_, cut)| cut.index);
        let committed = self.committed_before(version, before);
        let covers = |end: Version| end.offset >= version.offset && end.epoch >= version.epoch;

        let shown = committed.iter().find(|found| {
            let end = self.synced.partition_point(|(_, event)| event.index < found.event.index);
            let first = durable_since(found.event);
            self.synced[..end]
                .iter()
                .rev()
                .take_while(|(_, event)| event.index >= first)
                .any(|(end, event)| covers(*end) && self.are_of_one_disk(event, found.event))
        });
        if let Some(shown) = shown {
            return Proof::Shown(*shown);
        }

        let installed = self.installed.iter().find(|snapshot| {
            covers(snapshot.version)
                && (durable_since(snapshot.event)..before).contains(&snapshot.event.index)
        });
        if let Some(snapshot) = installed {
            return Proof::Installed(*snapshot);
        }

        // The member lacks the entry. The rest only finds the best explanation.
        let cut = committed.last().and_then(|found| last_cut(found.event));
        match (committed.last(), cut) {
            (Some(_), Some((_, cut))) => Proof::Lacking {
                why: "had removed it from its log, and did not sync and commit it again in time",
                event: Some(cut),
            },
            (Some(found), None) => Proof::Lacking {
                why: "had committed it without having synced it first",
                event: Some(found.event),
            },
            (None, _) => {
                let late = self.committed.iter().find(|found| found.version == version);
                let other =
                    self.committed.iter().find(|found| found.version.offset == version.offset);
                let event = late.or(other).map(|found| found.event);
                Proof::Lacking { why: "had not committed it by then", event }
            }
        }
    }
}

/// Whether an event shows that the node kept a record itself. Other events come from elsewhere: the
/// coordination service publishes configurations, the test records the final events, and the
/// nemesis injects faults.
fn is_by_the_node(kind: &Kind) -> bool {
    match kind {
        Kind::Node(recorded) => !matches!(recorded.event, Transition::ShardRecord(_)),
        Kind::Other { kind, .. } => kind != "fault",
        _ => false,
    }
}
