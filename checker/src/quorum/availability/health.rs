//! Periods in which the voters of a shard were healthy, derived from the events of the nemesis and
//! the nodes.
//!
//! Each event that changes something begins a state, which lasts until the next. A `links` event
//! replaces everything that it describes. A node that recorded `stopped` is down until it records
//! `started`. `started` itself also interrupts its health, since the node was down before. A
//! voter's disk is intact except between `data_lost` and `repair_finished`. The time of a change is
//! only approximate. So two states overlap by the grace period of the event between them, and
//! members are healthy if they are so in both.

use std::collections::{BTreeMap, BTreeSet};

use super::NoGap;
use crate::{
    limits::LINK_GRACE_NS,
    node_events::{NodeEvent, NodeEventKind as Kind, Transition},
    quorum::records::{Configuration, Links, NodeEventIndex},
};

/// Maximum number of voters, since all their subsets are enumerated.
pub(super) const VOTERS_MAX: usize = 15;

/// A period between two times, in nanoseconds.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Span {
    pub(super) from: u64,
    pub(super) to: u64,
}

/// A set of voters of a shard, as bits.
pub(super) type Members = u16;

/// How a link that loses or delays some messages counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LossyLinks {
    Up,
    Failed,
}

/// The health of a shard's voters, as long as the shard has these voters and this write quorum.
pub(super) struct Health {
    era: Span,
    lossy_links: LossyLinks,
    voters: Vec<u64>,
    write_quorum: u32,
    election_quorum: u32,
    states: Vec<State>,
}

/// Health of the voters during a period.
struct State {
    span: Span,
    /// For each voter: the voters that it can work with, itself included; empty if it is not
    /// healthy itself.
    joined: Vec<Members>,
    /// The voters with intact disks.
    intact: Members,
    /// Whether a voter that cannot serve the clients can keep the writer's role.
    hides_writer: bool,
}

/// State of links and disks after the events so far.
#[derive(Default)]
struct Condition<'e> {
    links: Option<&'e Links<'e>>,
    stopped: BTreeSet<u64>,
    lost: BTreeSet<u64>,
}

impl Health {
    /// Determines the health of the voters of a shard, or returns the reason why it is unknown.
    /// Each change of the voters or of the write quorum begins another element.
    pub(super) fn of(
        records: &NodeEventIndex<'_>,
        shard: u32,
        lossy_links: LossyLinks,
    ) -> Result<Vec<Self>, NoGap> {
        // Members observe a record late, but in the order of its epochs.
        let mut configurations: Vec<&Configuration<'_>> =
            records.configurations(shard).iter().collect();
        configurations.sort_by_key(|known| (known.epoch, known.event.index));
        configurations.dedup_by(|next, last| {
            next.has_same_write_quorums(last) && next.election_quorum == last.election_quorum
        });

        let mut eras = Vec::new();
        let mut from = 0;
        for (place, configuration) in configurations.iter().enumerate() {
            let to = configurations.get(place + 1).map_or(u64::MAX, |next| next.event.time);
            eras.push(Self::during(Span { from, to }, configuration, records, shard, lossy_links)?);
            from = to;
        }
        Ok(eras)
    }

    fn during(
        era: Span,
        configuration: &Configuration<'_>,
        records: &NodeEventIndex<'_>,
        shard: u32,
        lossy_links: LossyLinks,
    ) -> Result<Self, NoGap> {
        if configuration.voters.len() > VOTERS_MAX {
            return Err(NoGap::TooManyVoters { shard });
        }

        let mut health = Self {
            era,
            lossy_links,
            voters: configuration.voters.clone(),
            write_quorum: u32::try_from(configuration.write_quorum).unwrap_or(u32::MAX),
            election_quorum: u32::try_from(configuration.election_quorum).unwrap_or(u32::MAX),
            states: Vec::new(),
        };
        health.read(records, shard)?;
        Ok(health)
    }

    /// Adds a state for each event that concerns the voters.
    fn read(&mut self, records: &NodeEventIndex<'_>, shard: u32) -> Result<(), NoGap> {
        let is_incomplete = |links: &Links<'_>| {
            links.without_coordination.is_none() || links.without_clients.is_none()
        };
        if records.links.is_empty() || records.links.iter().any(is_incomplete) {
            return Err(NoGap::LinksIncomplete);
        }

        let mut links = records.links.iter();
        let mut condition = Condition::default();
        for event in &records.conditions {
            let node = event.node.unwrap_or_default();
            let is_here = event.kind.shard() == Some(shard);
            match &event.kind {
                Kind::Links { .. } => condition.links = links.next(),
                _ if !self.voters.contains(&node) => continue,
                Kind::Node(recorded) => match recorded.event {
                    Transition::Started => {
                        // The node was down until now, even if it recorded no `stopped`.
                        condition.stopped.insert(node);
                        self.begin_state(&condition, event);
                        condition.stopped.remove(&node);
                    }
                    Transition::Stopped { .. } => {
                        condition.stopped.insert(node);
                    }
                    Transition::DataLost { .. } if is_here => {
                        condition.lost.insert(node);
                    }
                    Transition::RepairFinished if is_here => {
                        condition.lost.remove(&node);
                    }
                    _ => continue,
                },
                _ => continue,
            }
            self.begin_state(&condition, event);
        }

        self.states.sort_by_key(|state| state.span);
        Ok(())
    }

    /// Ends the last state and begins the next one.
    fn begin_state(&mut self, condition: &Condition<'_>, event: &NodeEvent) {
        let Some(links) = condition.links else {
            return; // Nothing is known before the first links event.
        };
        let grace_ns = match event.kind {
            Kind::Links { grace_ns, .. } => grace_ns,
            _ => LINK_GRACE_NS,
        };

        if let Some(last) = self.states.last_mut() {
            last.span.to = event.time.saturating_add(grace_ns).max(last.span.from);
        }
        let span = Span { from: event.time.saturating_sub(grace_ns), to: u64::MAX };
        self.states.push(self.state(span, links, condition));
    }

    fn voters_where(&self, holds: &dyn Fn(u64) -> bool) -> Members {
        let mut members = 0;
        for (bit, voter) in self.voters.iter().enumerate() {
            members |= Members::from(holds(*voter)) << bit;
        }
        members
    }

    /// The health of the voters under a condition.
    fn state(&self, span: Span, links: &Links<'_>, condition: &Condition<'_>) -> State {
        let is_up = |node: u64| !links.down.contains(&node) && !condition.stopped.contains(&node);
        let is_in = |nodes: Option<&[u64]>, node| nodes.is_some_and(|nodes| nodes.contains(&node));
        let up = self.voters_where(&is_up);
        let coordinated = up & self.voters_where(&|node| !is_in(links.without_coordination, node));
        let served = self.voters_where(&|node| {
            !is_in(links.without_clients, node) && !links.low_space.contains(&node)
        });
        let healthy =
            coordinated & served & self.voters_where(&|node| !links.slow_disks.contains(&node));

        // A request needs its reply, so a link counts only if it works both ways.
        let is_cut = |a: u64, b: u64| links.cut.contains(&(a, b)) || links.cut.contains(&(b, a));
        let linked = |voter: u64| self.voters_where(&|other| !is_cut(voter, other));
        let is_failed = |link| {
            links.slow_links.contains(&link)
                || (self.lossy_links == LossyLinks::Failed && links.lossy_links.contains(&link))
        };
        let is_slow = |a, b| is_failed((a, b)) || is_failed((b, a));
        let joined = |(bit, voter): (usize, &u64)| {
            if healthy & (1 << bit) == 0 {
                return 0;
            }
            healthy & linked(*voter) & self.voters_where(&|other| !is_slow(*voter, other))
        };

        // No node notices a writer that fails only its clients, so none replaces it.
        let can_hide = |(bit, voter): (usize, &u64)| {
            let is_hidden = coordinated & !served & (1 << bit) != 0;
            is_hidden && (up & linked(*voter)).count_ones() >= self.write_quorum
        };

        State {
            span,
            joined: self.voters.iter().enumerate().map(joined).collect(),
            intact: self.voters_where(&|node| !condition.lost.contains(&node)),
            hides_writer: self.voters.iter().enumerate().any(can_hide),
        }
    }

    /// The periods in which the same voters were healthy and enough, each with the largest such
    /// set.
    pub(super) fn periods(&self) -> BTreeMap<Span, Members> {
        let least = self.write_quorum.max(self.election_quorum);
        let all: Members = (1 << self.voters.len()) - 1;
        let mut periods: BTreeMap<Span, Members> = BTreeMap::new();

        for members in (1..=all).filter(|members| members.count_ones() >= least) {
            let within_era = self.periods_of(members).into_iter().map(|period| Span {
                from: period.from.max(self.era.from),
                to: period.to.min(self.era.to),
            });
            for period in within_era.filter(|period| period.from < period.to) {
                let known = periods.entry(period).or_insert(members);
                if known.count_ones() < members.count_ones() {
                    *known = members;
                }
            }
        }
        periods
    }

    /// The periods between the states in which these members are not healthy.
    fn periods_of(&self, members: Members) -> Vec<Span> {
        let mut periods = Vec::new();
        let mut from = self.states.first().map_or(0, |state| state.span.from);
        for state in &self.states {
            if self.are_healthy(members, state) {
                continue;
            }
            if state.span.from > from {
                periods.push(Span { from, to: state.span.from });
            }
            from = from.max(state.span.to);
        }

        if from < u64::MAX {
            periods.push(Span { from, to: u64::MAX });
        }
        periods
    }

    fn are_healthy(&self, members: Members, state: &State) -> bool {
        let reaches_all = |(bit, joined): (usize, &Members)| {
            members & (1 << bit) == 0 || joined & members == members
        };
        !state.hides_writer
            && (members & state.intact).count_ones() >= self.election_quorum
            && state.joined.iter().enumerate().all(reaches_all)
    }

    /// Whether a period lasts since the first state, so that no fault came before it.
    pub(super) fn is_since_start(&self, period: Span) -> bool {
        self.states.first().is_some_and(|first| first.span.from == period.from)
    }

    /// The ids of the members.
    pub(super) fn ids(&self, members: Members) -> Vec<u64> {
        self.voters
            .iter()
            .enumerate()
            .filter(|(bit, _)| members & (1 << bit) != 0)
            .map(|(_, voter)| *voter)
            .collect()
    }
}
