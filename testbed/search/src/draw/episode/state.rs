//! The states in which an episode strikes, and the faults and loads that lead there.

use std::fmt;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use testbed::name::Name;
use testbed::spec::scenario::FaultKind::{self, Kill, Partition, Pause, PowerLoss, Restart, Stop};
use testbed::spec::scenario::{Call, DiskFault, Fault, Point, ScheduledFault, Side, Target};
use testbed::units::millis;

use super::{BRIEF_MS, Composer, Subject, Window};
use crate::draw::deck::deal;
use crate::draw::generator::timing::{SECOND_MS, between, waiting};
use crate::survey::{Activity, SURGE_RATE};

/// The faults that take a node away, and those that make it recover from its disk.
pub(super) const ABSENCES: [FaultKind; 9] =
    [Partition, Partition, Partition, Partition, Pause, Pause, Kill, PowerLoss, Stop];
pub(super) const CRASHES: [FaultKind; 8] =
    [PowerLoss, PowerLoss, PowerLoss, PowerLoss, Kill, Kill, Restart, Stop];

/// The numbers of operations in a surge, with their weights, if no compaction has been seen. Large
/// ones pass the usual thresholds, and are as rare as they are costly.
const SURGES: [(u32, u32); 5] = [(40, 40), (USUAL_SURGE, 30), (400, 15), (2_500, 4), (15_000, 1)];
const USUAL_SURGE: u32 = 120;
const SURGE_MAX_MS: u64 = 15_000;

/// The lengths of the faults of a storm, in timeouts, and their periods in percent of that. Short
/// ones overlap, since one heartbeat between them would keep the leader in place.
const STORM_RHYTHMS: [(f64, u64); 7] =
    [(1.0, 80), (1.0, 90), (1.3, 80), (1.3, 90), (1.7, 90), (2.3, 130), (3.0, 80)];

/// A wait that outlasts most periodic tasks, and the write-back of Linux.
const LONG_WAIT_MS: u64 = 40_000;

/// Back-offs and pools give up after up to five minutes, and some do so twice.
const OUTAGES_MS: [u64; 3] = [150_000, 400_000, 720_000];

/// Number of the calls of an idle system that a usual run can afford.
const IDLE_CALLS_MAX: u64 = 10_000;

/// The age of an old copy of a disk. A system may take seconds to record how far a disk has come.
const COPY_AGE: Duration = Duration::from_secs(5);

/// What a system is doing when the strike comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    /// It serves its usual load.
    Serving,
    /// Requests for the same data come at once, and messages and threads overtake each other.
    Contention,
    /// It has no requests.
    Idle,
    /// It has so many that it compacts its files.
    Compaction,
    /// The leader is gone, and another node takes over.
    Failover,
    /// The victim is away, while the requests go on. If it is a service, they pile up.
    Behind,
    /// The victim is back from that.
    CatchingUp,
    /// The victim is back after minutes.
    Outage,
    /// Nodes start after a crash in the middle of a write.
    Recovery,
    /// The victim starts with an empty disk, or an old copy.
    LostData,
    /// An operator's action, or its `heal`, is under way.
    Action(Name),
}

impl State {
    /// All that some hosts can get into.
    pub(crate) fn possible(subject: &Subject<'_>) -> Vec<Self> {
        let mut all = vec![
            Self::Serving,
            Self::Contention,
            Self::Idle,
            Self::Compaction,
            Self::Failover,
            Self::Behind,
            Self::CatchingUp,
            Self::Outage,
            Self::Recovery,
            Self::LostData,
        ];
        all.extend(subject.actions().iter().map(|kind| Self::Action(Name::new(kind.name()))));
        all.retain(|state| state.weight(subject) > 0);
        all
    }

    pub(super) fn deck(subject: &Subject<'_>, seed: u64) -> Vec<(Self, u64)> {
        let mut states = Self::possible(subject);

        // Minutes of heartbeats cost as much as dozens of other runs.
        if !can_afford(subject, OUTAGES_MS[0]) && states.contains(&Self::Outage) {
            let is_due = deal("outage", &[(true, 1), (false, 199)], seed).choice;
            states.retain(|state| (*state == Self::Outage) == is_due);
        }
        states.into_iter().map(|state| (state, state.weight(subject))).collect()
    }

    /// Its number of cards in the deck.
    pub(super) fn weight(self, subject: &Subject<'_>) -> u64 {
        let is_service = !subject.hosts.is_node();
        let of_absence = |if_replicated, if_service| {
            let weight = match subject.members {
                _ if subject.is_replicated() => if_replicated,
                _ if is_service => if_service,
                1 => 0,
                _ => 1,
            };
            subject.weight_with(&ABSENCES, weight)
        };
        let on_its_own = if subject.is_replicated() || subject.is_of_application { 1 } else { 3 };

        // Without snapshots, a node catches up by the code that replicates any write.
        let has_snapshots = subject.survey.has_snapshots();

        match self {
            Self::LostData => 2 * u64::from(!subject.data_losses.is_empty()),
            _ if subject.kinds.is_empty() => 0,
            Self::Serving => 3 + u64::from(!subject.is_replicated()),
            Self::Contention if subject.needs_overlap => 10,
            Self::Contention => on_its_own,
            Self::Idle => subject.varies_load.into(),
            Self::Compaction if !subject.varies_load => 0,
            Self::Compaction if subject.survey.compacts_after.is_none() => 1,
            Self::Compaction => on_its_own + u64::from(!is_service),
            Self::Failover if !subject.may_fail_over() => 0,
            // Two nodes hold no elections.
            Self::Failover if subject.members == 2 => of_absence(4, 0),
            Self::Failover => of_absence(if has_snapshots { 11 } else { 24 }, 0),
            Self::Behind => of_absence(2, 1),
            Self::CatchingUp => of_absence(if has_snapshots && !is_service { 10 } else { 3 }, 1),
            Self::Outage => of_absence(1, 6) * u64::from(subject.has_time()),
            Self::Recovery => subject.weight_with(&CRASHES, 3 - u64::from(is_service)),
            Self::Action(_) if is_service => 1,
            Self::Action(name) if subject.lasting_actions.contains(&FaultKind::Action(name)) => 4,
            Self::Action(_) => 1 + u64::from(subject.members < 3),
        }
    }

    /// The deck of its numbers of rounds. Many give a race many chances, and let damage add up. But
    /// each may also repair what the one before has done.
    pub(super) fn rounds(self) -> &'static [(u64, u64)] {
        match self {
            Self::Failover => &[(1, 2), (6, 2), (30, 5)],
            Self::Serving => &[(2, 1), (6, 1), (40, 1)],
            Self::Contention => &[(2, 1), (5, 1)],
            Self::Recovery | Self::Compaction => &[(1, 1), (2, 1), (4, 1)],
            Self::Behind | Self::CatchingUp | Self::Action(_) => &[(1, 7), (2, 1)],
            Self::Idle | Self::Outage | Self::LostData => &[(1, 1)],
        }
    }

    /// Whether the system stays in it only as long as requests come.
    pub(super) fn needs_load(self) -> bool {
        matches!(
            self,
            Self::Serving | Self::Contention | Self::Compaction | Self::Behind | Self::Recovery
        )
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Serving => "serving",
            Self::Contention => "contention",
            Self::Idle => "idle",
            Self::Compaction => "compaction",
            Self::Failover => "failover",
            Self::Behind => "falling behind",
            Self::CatchingUp => "catching up",
            Self::Outage => "long outage",
            Self::Recovery => "recovery",
            Self::LostData => "lost data",
            Self::Action(name) => name,
        })
    }
}

/// Whether this much idle time costs no more than a usual run.
fn can_afford(subject: &Subject<'_>, time_ms: u64) -> bool {
    let calls = |per_second| per_second * time_ms / SECOND_MS / subject.pace;
    subject.has_time()
        && subject.survey.idle_calls.map(calls).is_some_and(|calls| calls <= IDLE_CALLS_MAX)
}

impl Composer<'_, '_> {
    /// Leads the system into a state, and lets the time in it pass.
    pub(super) fn enter(&mut self, state: State, round: u64) -> Window {
        match state {
            State::Serving => {
                let length_ms = self.timeouts(if self.recipe.rounds > 10 { 0.35 } else { 1.0 });
                self.window(length_ms, None)
            }
            State::Contention => self.window(2 * SECOND_MS, None),
            State::Idle => self.idle(),
            State::Compaction => self.compaction(),
            State::Failover => self.failover(round),
            State::Behind => self.fall_behind(),
            State::CatchingUp => {
                self.fall_behind();
                self.catch_up()
            }
            State::Outage => self.outage(),
            State::Recovery => self.recovery(),
            State::LostData => self.lose_data(),
            State::Action(name) => self.action(name),
        }
    }

    /// The next milliseconds.
    fn window(&mut self, length_ms: u64, activity: Option<Activity>) -> Window {
        let start_ms = self.now_ms;
        self.now_ms += length_ms;
        Window { time: start_ms..self.now_ms, activity }
    }

    /// Whether this seed waits for the timers of a system.
    fn waits_long(&mut self) -> bool {
        let one_in = if can_afford(self.subject, 5 * LONG_WAIT_MS) { 3 } else { 12 };
        self.subject.has_time()
            && !self.is_rehearsal
            && self.subject.pace < 10
            && self.generator.rng.random_ratio(1, one_in)
    }

    fn idle(&mut self) -> Window {
        let start_ms = self.now_ms;
        self.now_ms += if self.waits_long() { LONG_WAIT_MS } else { self.timeouts(1.0) };

        let window = self.window(2 * self.failover_ms, None);
        self.set_rate(start_ms..self.now_ms, 0.0);
        window
    }

    /// Systems compact after some amount of writes, or after some time.
    fn compaction(&mut self) -> Window {
        let length_ms = if self.waits_long() {
            self.set_rate(self.now_ms..self.now_ms + LONG_WAIT_MS, 5.0);
            LONG_WAIT_MS
        } else {
            self.surge(self.now_ms) + SECOND_MS / 4
        };
        self.window(length_ms, Some(Activity::Compaction))
    }

    /// Raises the load until the system has probably compacted its log. Returns for how long.
    fn surge(&mut self, at_ms: u64) -> u64 {
        if !self.subject.varies_load {
            return 2 * self.failover_ms;
        }

        let survey = self.subject.survey;
        let rng = &mut *self.generator.rng;
        let operations = match survey.compacts_after {
            period if self.is_rehearsal => f64::from(period.unwrap_or(USUAL_SURGE)) * 2.0,
            // A leader may keep several times as many entries for its followers.
            Some(period) if rng.random_ratio(1, 10) => f64::from(period) * 5.0,
            Some(period) => f64::from(period) * rng.random_range(1.1..1.9),
            None if self.subject.is_of_application => USUAL_SURGE.into(),
            None => {
                let drawn = SURGES.choose_weighted(rng, |(_, weight)| *weight);
                let &(operations, _) = drawn.expect("they have weights");
                operations.into()
            }
        };

        // Clients wait for their replies, so they achieve less than their rate.
        let achieved = survey.throughput.unwrap_or(SURGE_RATE / 2.0).max(10.0);
        let needed_ms = operations / achieved * 1_000.0;
        let length_ms = (needed_ms as u64).clamp(SECOND_MS / 2, SURGE_MAX_MS);

        // The survey may have met a system that took few writes without its victim.
        let attempts = operations * (SURGE_RATE / achieved).min(3.0);
        self.set_rate(at_ms..at_ms + length_ms, attempts * 1_000.0 / length_ms as f64);
        length_ms
    }

    /// Takes the leader away. In a storm, the next one may go before this one is back.
    fn failover(&mut self, round: u64) -> Window {
        let (length_ms, period_ms) = if self.recipe.is_storm() {
            let (length, period_percent) = self.habit("rhythm", &STORM_RHYTHMS);
            let length_ms = self.timeouts(length);
            (length_ms, length_ms * period_percent / 100)
        } else {
            let length_ms = self.failover_ms * 3 / 2 + self.timeouts(1.0);
            (length_ms, length_ms)
        };
        let window = self.window(period_ms, Some(Activity::Failover));

        let survey = self.subject.survey;
        let mut leader = if round == 0 { self.cast.first_leader } else { self.cast.leader };
        let mut point = None;
        if !self.subject.knows_leaders && !survey.of_one_node.is_empty() {
            // The sender of some usual message stands in for it.
            leader = Target::Caller;
            point = Some(
                self.habit("message", &Vec::from_iter(&survey.of_one_node)).point(Side::After, 1),
            );
        } else if self.habit("is in a write", &[true, false]) && !self.recipe.is_storm() {
            point = self.acknowledgement();
        }

        // Restarts are too costly for a storm.
        let cheap =
            self.habitual_kind(&[Partition, Partition, Pause]).filter(|_| self.recipe.is_storm());
        let kind = cheap.or(self.habitual_kind(&ABSENCES)).expect("the state is possible");
        let fault = self.against(kind, leader);
        let by_ms = if self.recipe.is_storm() {
            window.time.end
        } else {
            window.time.start + period_ms / 2
        };
        self.add(ScheduledFault { point, ..waiting(fault, window.time.start..by_ms, length_ms) });
        window
    }

    /// Keeps the victim away from a time until now.
    fn keep_away(&mut self, since_ms: u64) -> Window {
        let kind = self.habitual_kind(&ABSENCES).expect("the state is possible");
        let fault = self.aimed(kind, self.cast.victim.into());
        self.lingering = Some(self.add(between(fault, since_ms, self.now_ms)));
        Window { time: since_ms..self.now_ms, activity: None }
    }

    /// The victim misses many writes, or some elections, or both.
    fn fall_behind(&mut self) -> Window {
        let since_ms = self.now_ms;

        // The others take no writes until they have a leader.
        let may_lead = self.cast.victim == self.cast.first_leader || !self.subject.knows_leaders;
        self.now_ms += if may_lead { self.failover_ms * 3 / 2 } else { self.timeouts(0.2) };

        let restart = self
            .habitual_kind(&CRASHES)
            .filter(|_| self.cast.others.len() > 1 && !self.is_rehearsal);
        let elections =
            if restart.is_some() { self.generator.one_of(&[0, 0, 0, 0, 1, 2, 2]) } else { 0 };
        for kind in restart.into_iter().cycle().take(elections) {
            let hit = self.habit("restarted", &[self.cast.leader, self.cast.leader, Target::ALL]);
            let fault = self.aimed(kind, hit.into());
            let time = self.window(2 * self.failover_ms, None).time;
            self.add(waiting(fault, time, BRIEF_MS));
        }
        let surges_in_four = if self.subject.survey.compacts_after.is_some() { 3 } else { 1 };
        if elections == 0 || self.generator.rng.random_ratio(surges_in_four, 4) {
            self.now_ms += self.surge(self.now_ms);
        }

        // Only a connection that is given up loses what was sent on it.
        self.now_ms += self.timeouts(self.habit("rest", &[0.3, 1.0, 3.0]));
        self.keep_away(since_ms)
    }

    fn catch_up(&mut self) -> Window {
        self.lingering = None;
        self.window(2 * self.failover_ms.max(SECOND_MS), Some(Activity::CatchUp))
    }

    fn outage(&mut self) -> Window {
        let mut lengths = OUTAGES_MS.to_vec();
        if self.generator.rng.random_ratio(7, 8) {
            lengths.retain(|length| *length == OUTAGES_MS[0] || can_afford(self.subject, *length));
        }
        let drawn_ms = self.generator.one_of(&lengths).max(self.generator.one_of(&lengths));

        // An application that gives up on a service during a short outage does so in a long one.
        let [.., longest_ms] = OUTAGES_MS;
        let is_cheap = !self.subject.hosts.is_node() && can_afford(self.subject, longest_ms);
        let length_ms = if is_cheap { longest_ms } else { drawn_ms };

        // A few requests keep the retries going.
        let away = self.window(length_ms / self.subject.pace, None).time;
        self.keep_away(away.start);
        self.set_rate(away.start + SECOND_MS..away.end, 0.25 * self.subject.pace as f64);
        self.catch_up()
    }

    /// A kill leaves unsynced data that the next process relies on, and a power loss may tear it.
    fn recovery(&mut self) -> Window {
        let hit = self.habit("crashed", &[self.cast.victim, Target::ANY, Target::ALL, Target::ALL]);
        let window = self.window(self.failover_ms * 2 + SECOND_MS / 2, Some(Activity::Recovery));
        let start = window.time.start..window.time.start + self.failover_ms;

        let can_tear = self.generator.disk_faults.contains(&DiskFault::TornTail);
        if can_tear && self.habit("tears", &[true, false]) {
            let torn = Fault::Disk { node: hit.into(), fault: DiskFault::TornTail };
            self.add(waiting(torn, start, BRIEF_MS));
            return window;
        }

        let kind =
            self.habitual_kind(&[&CRASHES[..], &[Kill]].concat()).expect("the state is possible");
        let fault = self.aimed(kind, hit.into());
        let writes = self.subject.survey.calls.iter().any(|kind| kind.call == Call::Write);
        let point = writes.then(|| Point::new(Side::After, Call::Write, 1, hit.into()));
        self.add(ScheduledFault { point, ..waiting(fault, start, BRIEF_MS) });
        window
    }

    fn lose_data(&mut self) -> Window {
        let fault = match self.generator.one_of(&self.subject.data_losses) {
            DiskFault::OldCopy(_) => DiskFault::OldCopy(COPY_AGE),
            other => other,
        };

        self.now_ms += self.surge(self.now_ms);
        let time = self.window(fault.age().map_or(0, millis) + SECOND_MS, None).time;
        self.add(between(
            Fault::Disk { node: self.cast.victim.into(), fault },
            time.start,
            time.end,
        ));
        self.catch_up()
    }

    fn action(&mut self, name: Name) -> Window {
        let fault = self.aimed(FaultKind::Action(name), self.cast.victim.into());
        let has_heal = !fault.is_instantaneous();
        let length_ms = 2 * self.failover_ms;

        let run = self.window(length_ms, Some(Activity::Action(name)));
        self.add(between(fault, run.time.start + 1, run.time.end));
        if !has_heal {
            return run;
        }

        let heal = self.window(length_ms, Some(Activity::Heal(name)));
        if self.generator.rng.random() { run } else { heal }
    }
}
