//! The faults of a seed: reach a state, strike in it, and then make the damage matter.
//!
//! ```text
//!          ┌───────── one round, or many ─────────┐
//!  lead-in │ state: the victim is away │ returns  │ aftermath: the leader is lost │ final reads
//!          │                           │ ▲ strike │
//!          └ background: slow links, disks or threads ──────────────────────────┘
//! ```
//!
//! Most bugs are in code that runs rarely, and replicas hide what they do to one node. Many faults
//! at random times neither reach that code nor show the harm: they keep a cluster down, and each
//! restart repairs something. So a run has one [`State`], one [`Strike`] and one [`Aftermath`].
//! They are drawn independently, and so a new one combines with all that exist.
//!
//! All times in this module are milliseconds.

mod aftermath;
mod background;
mod state;
mod strike;
mod subject;

use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use testbed::seed::{one_of, stream};
use testbed::spec::scenario::{End, Fault, FaultKind, Group, ScheduledFault, Target};
use testbed::units::millis;
use testbed::workload::load::Load;

pub(crate) use self::aftermath::Aftermath;
pub(crate) use self::state::State;
use self::strike::Strike;
use self::subject::Cast;
pub(crate) use self::subject::Subject;
use super::deck::deal;
use super::generator::Generator;
use super::generator::timing::{SECOND_MS, between, in_order, is_certain};
use crate::survey::{Activity, Survey, load_factor};

/// The length of a crash after which a node is back before any other has noticed.
const BRIEF_MS: u64 = 5;

/// Operations per second where a fault must find data to lose, whatever the usual rate is.
const BUSY_RATE: f64 = 20.0;

/// What the faults of a seed are to do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Recipe {
    pub(crate) state: State,
    strike: Strike,
    pub(crate) aftermath: Aftermath,
    /// Maximum number of times that the state and the strike come.
    rounds: u64,
    /// Count the seeds with this strike in this state, and those with this aftermath, so that their
    /// targets can take turns.
    strike_turn: u64,
    aftermath_turn: u64,
}

impl Recipe {
    pub(super) fn draw(subject: &Subject<'_>, seed: u64) -> Self {
        let state = deal("state", &State::deck(subject, seed), seed);
        let strike = deal(&state.choice.to_string(), &Strike::deck(subject), state.turn);
        let aftermath = deal("aftermath", &Aftermath::deck(subject), seed);

        // A system may survive the loss of a disk only while its other copies stay in place.
        let is_fragile = state.choice == State::LostData;
        Self {
            state: state.choice,
            strike: strike.choice,
            aftermath: if is_fragile { Aftermath::Nothing } else { aftermath.choice },
            rounds: deal("rounds", state.choice.rounds(), state.turn).choice,
            strike_turn: strike.turn,
            aftermath_turn: aftermath.turn,
        }
    }

    /// Whether the run has one failover after the other.
    pub(super) fn repeats_failover(&self) -> bool {
        self.state == State::Failover && self.rounds > 1
    }

    /// Whether they come so fast that few leaders get to serve.
    pub(super) fn is_storm(&self) -> bool {
        self.repeats_failover() && self.rounds > 10
    }
}

/// The part of an episode to which a fault belongs, the most important first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    Strike,
    State,
    Aftermath,
    Background,
}

/// What has been drawn for a recipe.
#[derive(Default)]
pub(super) struct Episode {
    pub(super) faults: Vec<(Purpose, ScheduledFault)>,
    pub(super) load: Load,
    /// The time by which all of it is over.
    pub(super) end_ms: u64,
}

/// The time in which a system is in a state.
struct Window {
    time: Range<u64>,
    /// What the system does meanwhile, if that is more than serving.
    activity: Option<Activity>,
}

/// Draws the faults of one episode, from its start to its end.
struct Composer<'a, 'g> {
    generator: &'a mut Generator<'g>,
    subject: &'a Subject<'a>,
    recipe: Recipe,
    cast: Cast,
    /// The seed of the choices that are the same in all rounds.
    habits: u64,
    /// The timeout at which the faults aim, and the longest one.
    timeout_ms: u64,
    failover_ms: u64,
    /// The time at which the next part begins.
    now_ms: u64,
    /// What the next faults are for.
    purpose: Purpose,
    /// The index of a fault of the last round that may last into the aftermath.
    lingering: Option<usize>,
    /// The time from which the aftermath needs the system to be left alone.
    calm_from_ms: Option<u64>,
    /// Whether states are entered in their plainest way.
    is_rehearsal: bool,
    episode: Episode,
}

impl Generator<'_> {
    /// An episode with these kinds of faults, for a system that has no survey. It keeps to the
    /// workload of the scenario, and loses no node for good.
    pub fn episode(&mut self, kinds: &[FaultKind]) -> Vec<ScheduledFault> {
        let survey = Survey::assumed();
        let subject = Subject::plain(self.scenario, &survey, kinds.to_vec());
        let recipe = Recipe::draw(&subject, self.rng.random());

        let episode = compose(self, &subject, recipe, u32::MAX);
        in_order(episode.faults.iter().map(|(_, scheduled)| scheduled))
    }
}

/// Draws an episode. If `parts_max` is small, it has only the most important purposes.
pub(super) fn compose(
    generator: &mut Generator<'_>,
    subject: &Subject<'_>,
    recipe: Recipe,
    parts_max: u32,
) -> Episode {
    let mut composer = Composer::new(generator, subject, recipe);
    let start_ms = composer.now_ms;

    composer.purpose = Purpose::Background;
    composer.prelude();
    composer.action_beside();
    let last = composer.rounds();
    composer.purpose = Purpose::Aftermath;
    composer.aftermath(&last);
    composer.purpose = Purpose::Background;
    composer.background(start_ms);

    composer.finish(parts_max)
}

/// Leads into a state once, and does not strike. Also returns the time in that state.
pub(super) fn rehearse(
    generator: &mut Generator<'_>,
    subject: &Subject<'_>,
    state: State,
) -> (Episode, Range<u64>) {
    let recipe = Recipe {
        state,
        strike: Strike::Nothing,
        aftermath: Aftermath::Nothing,
        rounds: 1,
        strike_turn: 0,
        aftermath_turn: 0,
    };
    let mut composer = Composer { is_rehearsal: true, ..Composer::new(generator, subject, recipe) };
    let start_ms = composer.now_ms;
    let window = composer.enter(state, 0);

    // Both commands of an action have their steps.
    let from_ms = if matches!(state, State::Action(_)) { start_ms } else { window.time.start };
    let end_ms = composer.last_end_ms();
    (Episode { end_ms, ..composer.episode }, from_ms..end_ms)
}

impl<'a, 'g> Composer<'a, 'g> {
    /// Begins an episode with its lead-in.
    fn new(generator: &'a mut Generator<'g>, subject: &'a Subject<'a>, recipe: Recipe) -> Self {
        // A long timeout is shortened, so that several faults fit into the run.
        let span_ms = generator.latest_ms.saturating_sub(generator.earliest_ms);
        let fitting = |time_ms: u64| time_ms.min(span_ms / 5).max(50);
        let longest_ms = generator.timeouts.iter().copied().map(millis).max().unwrap_or(SECOND_MS);

        // A system that has shown no timeout may well have a long one.
        let is_guess = subject.survey.timeouts.is_empty() && !subject.is_replicated();
        let tempo = if is_guess { generator.one_of(&[1, 1, 1, 2, 4]) } else { 1 };

        let lead_in_ms = generator.rng.random_range(700..=1_200);
        let mut composer = Self {
            cast: Cast::draw(generator, subject, recipe.state == State::Failover),
            habits: generator.rng.random(),
            timeout_ms: fitting(generator.timeout() * tempo),
            failover_ms: fitting(longest_ms.max(SECOND_MS / 2) * tempo),
            now_ms: generator.earliest_ms + fitting(lead_in_ms),
            purpose: Purpose::State,
            lingering: None,
            calm_from_ms: None,
            is_rehearsal: false,
            episode: Episode::default(),
            generator,
            subject,
            recipe,
        };
        composer.set_rate(composer.generator.earliest_ms..composer.now_ms, BUSY_RATE);
        composer
    }

    /// Sometimes gives the system a past: other terms, a recovery, or files that it has compacted.
    fn prelude(&mut self) {
        let state = self.generator.one_of(&[State::Failover, State::Recovery, State::Compaction]);
        let is_possible = state.weight(self.subject) > 0 && self.recipe.state != State::LostData;
        if is_possible && self.recipe.rounds <= 2 && self.generator.rng.random_ratio(1, 6) {
            self.enter(state, 1);
            self.now_ms += self.failover_ms;
        }
    }

    /// Enters the state and strikes, in as many rounds as a run can bear. Returns the last window.
    fn rounds(&mut self) -> Window {
        // If the length of the run is given, the rounds fill it.
        let may_fill = self.subject.room_ms.is_none() && self.recipe.state != State::LostData;
        let rounds = if may_fill { self.recipe.rounds.max(8) } else { self.recipe.rounds };
        let strikes_one_in = if self.recipe.is_storm() && self.recipe.strike != Strike::Crash {
            self.generator.one_of(&[1, 4])
        } else {
            1
        };

        let mut round = 0;
        loop {
            let began_ms = self.now_ms;
            self.lingering = None;
            self.purpose = Purpose::State;
            let window = self.enter(self.recipe.state, round);

            self.purpose = Purpose::Strike;
            if self.generator.rng.random_ratio(1, strikes_one_in) {
                self.strike(&window, round);
            }

            round += 1;
            let next_end_ms = 2 * self.now_ms - began_ms + 2 * self.failover_ms;
            if round == rounds
                || next_end_ms > self.generator.latest_ms
                || self.starts() >= self.generator.bearable.starts
            {
                return window;
            }
        }
    }

    /// Number of times that the faults so far start a host, at most.
    fn starts(&self) -> u64 {
        use FaultKind::{Disk, Kill, PowerLoss, Restart, Stop};

        let faults = self.episode.faults.iter().map(|(_, scheduled)| &scheduled.fault);
        let crashes =
            faults.filter(|fault| matches!(fault.kind(), Kill | Restart | PowerLoss | Stop | Disk));
        let targets = crashes.flat_map(Fault::targets).flat_map(|group| group.0);
        targets.map(|target| if target.is_single() { 1 } else { self.subject.members }).sum()
    }

    /// Removes what the run has no room for, and sees to it that some fault fires.
    fn finish(mut self, parts_max: u32) -> Episode {
        let end_ms = self.end_ms();
        let faults = &mut self.episode.faults;
        faults.retain(|(_, scheduled)| end_of(scheduled) <= end_ms);

        let mut purposes = Vec::from_iter(faults.iter().map(|(purpose, _)| *purpose));
        purposes.sort_unstable();
        purposes.dedup();
        purposes.truncate(parts_max as usize);
        faults.retain(|(purpose, _)| purposes.contains(purpose));

        if !faults.iter().any(|(_, scheduled)| is_certain(scheduled))
            && !self.subject.kinds.is_empty()
        {
            faults.retain(|(purpose, _)| purposes.get(parts_max as usize - 1) != Some(purpose));
            self.last_resort(end_ms);
        }
        Episode { end_ms, ..self.episode }
    }

    /// A fault for the end of a run whose other faults may all wait in vain. A mild one is best,
    /// since a restart would repair what they have done.
    fn last_resort(&mut self, end_ms: u64) {
        let mild = [FaultKind::Pause, FaultKind::Partition, FaultKind::Kill, FaultKind::PowerLoss];
        let kind = mild.into_iter().find(|kind| self.subject.allows(*kind));
        let kind = kind.unwrap_or_else(|| self.generator.one_of(&self.subject.kinds));
        let length_ms = if mild.contains(&kind) { 10 * BRIEF_MS } else { end_ms / 2 };

        let fault = self.aimed(kind, Target::ANY.into());
        self.add(between(fault, end_ms.saturating_sub(length_ms), end_ms));
    }

    /// The time by which all parts so far are over.
    fn last_end_ms(&self) -> u64 {
        let ends = self.episode.faults.iter().map(|(_, scheduled)| end_of(scheduled));
        ends.fold(self.now_ms, u64::max)
    }

    /// The same as far as the run has room.
    fn end_ms(&self) -> u64 {
        self.last_end_ms().min(self.subject.room_ms.unwrap_or(self.generator.latest_ms))
    }

    /// Adds a fault, and returns its index.
    fn add(&mut self, scheduled: ScheduledFault) -> usize {
        self.episode.faults.push((self.purpose, scheduled));
        self.episode.faults.len() - 1
    }

    /// One of some choices, which is the same in all rounds.
    fn habit<T: Copy>(&self, name: &str, choices: &[T]) -> T {
        one_of(choices, &mut stream(self.habits, name, self.purpose as u64))
    }

    /// The same for kinds of faults. `None` if none of them is allowed.
    fn habitual_kind(&self, wanted: &[FaultKind]) -> Option<FaultKind> {
        let mut kinds = wanted.to_vec();
        kinds.retain(|kind| self.subject.allows(*kind));
        (!kinds.is_empty()).then(|| self.habit(wanted[0].name(), &kinds))
    }

    /// About this multiple of the timeout.
    fn timeouts(&mut self, factor: f64) -> u64 {
        (self.timeout_ms as f64 * factor * self.generator.rng.random_range(0.6..1.4)).ceil() as u64
    }

    /// A fault of a kind for a group. A partition cuts it off completely.
    fn aimed(&mut self, kind: FaultKind, group: Group) -> Fault {
        match self.generator.fault(kind) {
            _ if kind == FaultKind::Partition => Fault::Isolate { group, from: None },
            Fault::Network { conditions, .. } => {
                Fault::Network { conditions, from: Some(group), to: None }
            }
            fault => fault.map(|_| group.clone()),
        }
    }

    /// The same for one node, but a partition may fail only some of its links, or one direction.
    fn against(&mut self, kind: FaultKind, target: Target) -> Fault {
        let node = Group::from(target);
        if kind != FaultKind::Partition {
            return self.aimed(kind, node);
        }

        let peer = self.cast.peer_of(target);
        match (self.habit("cut", &[0, 0, 0, 0, 0, 0, 1, 1, 2, 3, 4, 5]), peer) {
            (1, _) => Fault::OneWay { from: node, to: None },
            (2, _) => Fault::OneWay { from: Target::ALL.into(), to: Some(node) },
            (3, Some(peer)) if self.purpose == Purpose::Strike => {
                Fault::OneWay { from: node, to: Some(peer.into()) }
            }
            (3 | 4, Some(peer)) if self.subject.members > 3 => {
                Fault::Isolate { group: Group(vec![target, peer]), from: None }
            }
            (5, Some(_)) => self.generator.partition(),
            _ => Fault::Isolate { group: node, from: None },
        }
    }

    /// Lets all clients together make this many operations per second for some time.
    fn set_rate(&mut self, time: Range<u64>, rate: f64) {
        if self.subject.varies_load {
            let factor = load_factor(&self.generator.scenario.workload, rate);
            self.episode.load.set(Duration::from_millis(time.start), factor);
            self.episode.load.set(Duration::from_millis(time.end), 1.0);
        }
    }
}

/// The latest time at which a drawn fault ends, or begins if it has no end.
fn end_of(scheduled: &ScheduledFault) -> u64 {
    let start_by = scheduled.start_by.unwrap_or_default();
    millis(match scheduled.end {
        End::Until(end) => end,
        End::For(length) => start_by + length,
        End::WithTheWorkload | End::Never => start_by,
    })
}
