//! What follows a strike, so that clients see its damage.
//!
//! A follower that is stuck, or has wrong data, harms nobody while the others can do without it.
//! And the next write or snapshot may well repair it.

use std::fmt;
use std::time::Duration;

use rand::RngExt as _;
use testbed::spec::scenario::FaultKind::{
    self, Kill, Network, Partition, Pause, PowerLoss, SlowDisk,
};
use testbed::spec::scenario::{
    Capability, End, Fault, Group, LinkConditions, MachineFault, Point, ScheduledFault, Target,
};

use super::state::{ABSENCES, CRASHES};
use super::{BRIEF_MS, BUSY_RATE, Composer, State, Subject, Window};
use crate::draw::generator::timing::{SECOND_MS, between, waiting};

/// The faults that can last for good.
const LOSSES: [FaultKind; 5] = [Kill, Kill, PowerLoss, PowerLoss, Pause];

/// The sort of an aftermath. After each, the clients may be idle until the final reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aftermath {
    /// No further fault repairs anything.
    Nothing,
    /// So many others go that no majority is without the victim.
    Needed,
    /// The victim is the only node that can be elected.
    Leads,
    /// All nodes crash, which shows whether their files have what their memory had.
    Restart,
    /// The victim is cut off, and gets its recent messages once more.
    OldMessages,
}

impl Aftermath {
    pub(crate) fn deck(subject: &Subject<'_>) -> [(Self, u64); 5] {
        let has_peers = subject.hosts.is_node() && (subject.is_replicated() || subject.may_lose);
        let has_elections = has_peers && subject.may_fail_over() && subject.members > 2;
        let can_repeat = has_elections
            && subject.capabilities.contains(&Capability::LateCopies)
            && subject.allows(Network);
        [
            (Self::Nothing, if subject.is_of_application { 3 } else { 2 }),
            (Self::Needed, subject.weight_with(&ABSENCES, 3 * u64::from(has_peers))),
            (Self::Leads, subject.weight_with(&[Partition], 2 * u64::from(has_elections))),
            (Self::Restart, subject.weight_with(&CRASHES, 1 + u64::from(has_elections))),
            (Self::OldMessages, subject.weight_with(&[Partition], 2 * u64::from(can_repeat))),
        ]
    }
}

impl fmt::Display for Aftermath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Nothing => "no further fault",
            Self::Needed => "a bare majority",
            Self::Leads => "a forced election",
            Self::Restart => "a restart of all",
            Self::OldMessages => "old messages",
        })
    }
}

impl Composer<'_, '_> {
    /// Adds the aftermath of the round with this window.
    pub(super) fn aftermath(&mut self, last: &Window) {
        // A run that ends idle is read before any further write.
        let ends_idle = self.subject.varies_load
            && self.subject.room_ms.is_some()
            && self.generator.rng.random();
        let is_idle =
            ends_idle && !self.recipe.state.needs_load() && self.generator.rng.random_ratio(3, 4);

        let served_until_ms = match self.recipe.aftermath {
            Aftermath::Nothing => self.now_ms,
            Aftermath::Needed => self.need_victim(last),
            Aftermath::Leads => self.elect_victim(),
            Aftermath::OldMessages => self.repeat_messages(),
            Aftermath::Restart => {
                self.now_ms += self.timeouts(self.habit("delay", &[0.1, 1.0, 3.0]));
                let point = self.acknowledgement().filter(|_| !is_idle);
                self.restart_all(point)
            }
        };

        if ends_idle {
            // Some systems need writes to take a node back.
            let from_ms = if is_idle && self.calm_from_ms.is_none() {
                last.time.start
            } else {
                served_until_ms
            };
            self.episode.load.set(Duration::from_millis(from_ms), 0.0);
        }
    }

    /// Takes other nodes away, for good if the system claims to survive that. Returns the time from
    /// which no more requests are needed, as the functions below do.
    fn need_victim(&mut self, last: &Window) -> u64 {
        let scenario = self.generator.scenario;

        // A command has no `heal`, so it may have left the system with fewer members.
        let has_command = self.episode.faults.iter().any(|(_, drawn)| drawn.fault.is_command());

        // A system that has dropped nodes needs a calm time to take them back, and may back off.
        let needs_calm = !self.subject.survey.any_majority_serves;
        let is_too_harsh = needs_calm && self.recipe.state == State::Outage;
        let may_lose = self.subject.may_lose && !has_command && !is_too_harsh;
        let loss = self.habitual_kind(&LOSSES).filter(|_| may_lose);
        let minority = (self.subject.members as usize - 1) / 2;
        let count = if loss.is_some() { scenario.can_lose().into() } else { minority.max(1) };

        if loss.is_some() && needs_calm {
            self.calm_from_ms = Some(self.end_ms());
            self.now_ms = self.end_ms() + 8 * self.failover_ms.max(SECOND_MS);
        } else if let Some(index) = self.lingering.filter(|_| self.generator.rng.random()) {
            self.now_ms += self.failover_ms;
            self.episode.faults[index].1.end =
                End::Until(Duration::from_millis(self.now_ms + self.timeout_ms / 2));
        } else if self.recipe.state == State::CatchingUp && self.generator.rng.random() {
            // The victim is needed before any leader has told it what it has missed.
            self.now_ms = last.time.start - self.timeouts(0.2);
        } else {
            self.now_ms = self.end_ms() + self.timeouts(1.0);
        }

        let gone = self.dispensable(count);
        let Some(kind) = loss else {
            let kind = self.habitual_kind(&ABSENCES).expect("the deck has only what is allowed");
            let fault = self.aimed(kind, gone);
            self.for_failovers(fault, 4);
            return self.now_ms;
        };

        // What they acknowledge while they are cut off is lost with them.
        let at_ms = self.now_ms;
        if self.subject.allows(Partition) && self.generator.rng.random() {
            let cut = Fault::Isolate { group: gone.clone(), from: None };
            self.add(between(cut, at_ms - self.timeout_ms / 3, at_ms + 1));
        }

        let fault = self.aimed(kind, gone);
        self.now_ms += 2 * self.failover_ms;
        self.add(ScheduledFault { end: End::Never, ..between(fault, at_ms, self.now_ms) });
        if self.generator.rng.random_ratio(1, 5) { self.restart_all(None) } else { at_ms }
    }

    /// Some nodes to do without: mostly the leader, and each of the others in turn. A system may
    /// depend on any one of them, which a random choice could miss for long.
    fn dispensable(&mut self, count: usize) -> Group {
        let mut nodes = self.cast.others.clone();
        if !self.subject.knows_leaders {
            nodes.push(self.cast.victim);
            nodes.sort_unstable();
        }

        let turn = self.recipe.aftermath_turn as usize % nodes.len();
        nodes.rotate_left(turn);
        if self.subject.knows_leaders && !self.recipe.aftermath_turn.is_multiple_of(4) {
            nodes.insert(0, self.cast.leader);
        }
        nodes.truncate(count);
        Group(nodes)
    }

    /// Leaves the others only their links to the victim, and deposes any of them that leads. Of
    /// three nodes, another one can still win, so that takes a second attempt.
    fn elect_victim(&mut self) -> u64 {
        self.now_ms = self.end_ms() + self.timeouts(1.0);
        let start_ms = self.now_ms;

        for attempt in 0..if self.subject.members == 3 { 2 } else { 1 } {
            let rival = if self.subject.knows_leaders {
                self.cast.leader
            } else {
                self.cast.others[attempt]
            };
            self.for_failovers(
                Fault::Isolate { group: rival.into(), from: Some(self.cast.victim.into()) },
                3,
            );
        }

        let apart = Fault::Split(self.cast.others.iter().copied().map(Group::from).collect());
        self.add(between(apart, start_ms, self.now_ms));
        start_ms
    }

    /// Sends the victim its recent messages again while it hears nothing else. By then they are
    /// about earlier terms, and the others have gone on without it.
    fn repeat_messages(&mut self) -> u64 {
        let until_ms = self.end_ms() + self.timeouts(1.0);
        let since_ms =
            until_ms.saturating_sub(8 * self.failover_ms).max(self.generator.earliest_ms);
        let victim = Group::from(self.cast.victim);

        // The first copy comes when the victim has begun to campaign.
        let delay_ms = until_ms - since_ms + 2 * self.failover_ms;
        let late_copy = Some(Duration::from_millis(delay_ms));
        let conditions = LinkConditions { late_copy, ..LinkConditions::default() };
        let copies = Fault::Network { conditions, from: None, to: Some(victim.clone()) };
        self.add(between(copies, since_ms, until_ms));

        self.now_ms = until_ms + delay_ms;
        self.add(between(Fault::Isolate { group: victim, from: None }, until_ms, self.now_ms));
        self.now_ms
    }

    fn restart_all(&mut self, point: Option<Point>) -> u64 {
        let kinds = [&CRASHES[..], &[PowerLoss; 8]].concat();
        let Some(kind) = self.habitual_kind(&kinds) else { return self.now_ms };
        let start = self.now_ms..self.now_ms + if point.is_some() { SECOND_MS } else { BRIEF_MS };
        let mut downtimes_ms = vec![(Target::ALL, SECOND_MS)];

        if point.is_some() {
            // Some write must come for the point, and the others keep the disks busy.
            self.set_rate(start.clone(), BUSY_RATE);

            // A reply can overtake a sync only if the links are faster than the disks.
            self.calm_from_ms = Some(start.start);
            if self.subject.allows(SlowDisk) && self.generator.rng.random_ratio(3, 4) {
                let slow = MachineFault::SlowDisk(self.generator.timeout_times(&[0.01, 0.03]));
                self.add(between(Fault::Machine(Target::ALL.into(), slow), start.start, start.end));
            }

            // The leader would give the others back what they have lost.
            let has_heirs = self.subject.knows_leaders && self.cast.others.len() > 1;
            if has_heirs && kind == PowerLoss {
                downtimes_ms.push((self.cast.leader, SECOND_MS + 2 * self.failover_ms));
            }
        }

        for (target, downtime_ms) in downtimes_ms {
            let crash = waiting(self.aimed(kind, target.into()), start.clone(), downtime_ms);
            self.add(ScheduledFault { point: point.clone(), ..crash });
        }

        // The requests meet the first leader, too.
        self.now_ms = start.end + SECOND_MS + self.failover_ms / 2;
        start.end
    }

    /// Adds a fault that begins now, and waits for its end.
    fn for_failovers(&mut self, fault: Fault, failovers: u64) {
        let start_ms = self.now_ms;
        self.now_ms += failovers * self.failover_ms;
        self.add(between(fault, start_ms, self.now_ms));
    }
}
