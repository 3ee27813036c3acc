//! Faults that belong together, because each one prepares the next.

mod setbacks;

use std::time::Duration;

use kv_core::SlotRange;
use kv_testbed::order::{AdminAction, Resharding};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use testbed::spec::scenario::{
    DiskFault, End, Fault, Group, LinkConditions, MachineFault, Pick, ScheduledFault, Start, Target,
};
use testbed::units::{Bandwidth, ByteSize};

use self::setbacks::SETBACK_MS_MIN;
pub(super) use self::setbacks::Setback;
use super::operator::{admin, reshard};
use super::{FaultDraw, LASTS_MS_MAX, SECOND_MS, millis, when};
use crate::system::action::{self, LOAD, LOST_MACHINE};
use crate::system::{COORDINATION, ELECTOR};

/// Time for faults that a theme needs.
const THEME_MS_MIN: u64 = 12_000;

/// Share of the seeds whose theme is a setback.
const SETBACK_SHARE: f64 = 0.12;

/// What the first faults of a seed aim at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Theme {
    /// Nothing: all faults are independent.
    None,
    /// Disks are put back from old copies, so no fault may block lease writes.
    OldDisks,
    /// A clone of a machine replaces its original.
    Takeover,
    /// An operator's commands overlap, and disks or records are lost (`operator.rs`).
    Operations,
    /// Much data, or data of extreme sizes, is copied, often to or from a small disk.
    Limits,
    /// A minority of each shard never returns. Clients and requests must progress without it.
    LostMinority,
    /// Links have a bandwidth, which a burst of load, a snapshot or a move exceeds.
    Overload,
    /// One fault causes a rare step, and another one hits a node that is taking it.
    SecondFault(Step),
    /// A recovery goes wrong (`themes/setbacks.rs`).
    Setback(Setback),
}

/// A step that takes a few milliseconds of a run, if it occurs at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Election,
    Rollback,
    Repair,
    Snapshot,
    MemberChange,
    Move,
}

impl Theme {
    /// The themes with their relative frequencies.
    const WEIGHTS: [(Self, u32); 13] = [
        (Self::None, 20),
        (Self::OldDisks, 4),
        (Self::Takeover, 6),
        (Self::Operations, 24),
        (Self::Limits, 10),
        (Self::LostMinority, 10),
        (Self::Overload, 10),
        (Self::SecondFault(Step::Election), 4),
        (Self::SecondFault(Step::Rollback), 3),
        (Self::SecondFault(Step::Repair), 3),
        (Self::SecondFault(Step::Snapshot), 4),
        (Self::SecondFault(Step::MemberChange), 4),
        (Self::SecondFault(Step::Move), 8),
    ];

    /// Draws a theme whose faults can end by `latest_ms`.
    pub(super) fn draw(is_fenced: bool, latest_ms: u64, rng: &mut StdRng) -> Self {
        if is_fenced && latest_ms >= SETBACK_MS_MIN && rng.random_bool(SETBACK_SHARE) {
            return Self::Setback(*Setback::ALL.choose(rng).expect("there are some"));
        }

        let drawn = Self::WEIGHTS.choose_weighted(rng, |(_, weight)| *weight);
        let (theme, _) = *drawn.expect("the weights are positive");
        let has_time = latest_ms >= THEME_MS_MIN || theme == Self::Operations;
        if has_time && (is_fenced || !theme.has_operator()) { theme } else { Self::None }
    }

    pub(super) fn has_operator(self) -> bool {
        matches!(
            self,
            Self::Operations
                | Self::Limits
                | Self::LostMinority
                | Self::Overload
                | Self::Setback(_)
                | Self::SecondFault(Step::MemberChange | Step::Move)
        )
    }

    /// Whether shards of `n` members with the write quorum `q` survive its faults.
    pub(super) fn allows(self, n: usize, q: usize) -> bool {
        match self {
            Self::None | Self::Operations => true,
            Self::Setback(_) => (n, q) == (3, 2),
            Self::Limits | Self::SecondFault(Step::Move) => n <= 3, // These have two shards.
            Self::LostMinority | Self::SecondFault(Step::Election) => 1 < q && q < n,
            Self::OldDisks | Self::Takeover | Self::Overload | Self::SecondFault(_) => 1 < q,
        }
    }

    pub(super) fn shards_min(self) -> usize {
        match self {
            Self::Limits | Self::SecondFault(Step::Move) => 2,
            Self::Setback(setback) if setback.has_move() => 2,
            _ => 1,
        }
    }
}

impl FaultDraw<'_> {
    /// Draws the faults of a theme. Returns them, and how many of `count` others may be added.
    pub(super) fn faults_of(&mut self, theme: Theme, count: usize) -> (Vec<ScheduledFault>, usize) {
        let faults = match theme {
            Theme::None | Theme::OldDisks => Vec::new(),
            Theme::Takeover => self.takeover(),
            Theme::Operations => return self.operations(count),
            // Only without other faults is every election or unknown outcome a defect.
            Theme::Overload if self.common.rng.random_ratio(2, 3) => return (self.overload(), 0),
            Theme::Overload => self.overload(),
            // With more faults, these two could leave a shard without enough intact disks.
            Theme::Setback(setback @ (Setback::AbandonedDisk | Setback::WriterWithoutSpace)) => {
                return (self.setback(setback), 0);
            }
            Theme::Setback(setback) => return (self.setback(setback), count / 4),
            Theme::Limits => self.limits(),
            Theme::LostMinority => self.lost_minority(),
            Theme::SecondFault(step) => self.second_fault(step),
        };
        let others = count.saturating_sub(faults.len());
        (faults, others)
    }

    /// A copy of a machine, and a fault that ends the session of the original. No fault starts
    /// between the two, so a lease write shows that the copy is old. Returns no faults if the
    /// duration does not allow them.
    fn takeover(&mut self) -> Vec<ScheduledFault> {
        let copied_at = self.common.rng.random_range(SECOND_MS..=3 * SECOND_MS);
        let timeout = millis(self.timing.session_timeout);
        let fails_at = copied_at + self.common.rng.random_range(timeout * 7 / 8..=timeout * 5 / 4);
        if fails_at + LASTS_MS_MAX > self.latest_ms {
            return Vec::new();
        }

        self.replacements_left -= 1;
        self.common.earliest_ms = fails_at;
        self.has_triggers = false;

        let node = Group(vec![Target::Node(self.common.rng.random_range(1..=self.nodes))]);
        let clone = Fault::Machine(node.clone(), MachineFault::Clone);
        let failure = self.failure(node);

        // A process stops after waiting three session timeouts for its id.
        let removed_at = fails_at + self.common.rng.random_range(timeout / 2..=timeout * 15 / 8);
        let healed_at = fails_at + self.common.rng.random_range(SECOND_MS..=LASTS_MS_MAX);
        self.common.changes_ms.extend([fails_at, removed_at, healed_at]);
        vec![during(clone, copied_at, removed_at), during(failure, fails_at, healed_at)]
    }

    fn limits(&mut self) -> Vec<ScheduledFault> {
        let (source, target) = self.two_shards();
        let at = self.common.rng.random_range(self.latest_ms / 3..self.latest_ms * 2 / 3);

        let (command, receivers) = if self.common.rng.random_ratio(3, 4) {
            (self.move_all(source, target), self.members(target))
        } else {
            let idle = (self.shards * self.shard_size + 1..=self.nodes).map(Target::Node);
            (
                action::on("replace_member", Group(vec![Target::shard(source, Pick::Any)])),
                idle.collect(),
            )
        };
        let mut faults = vec![self.command_at(at, command)];

        if self.common.rng.random_ratio(3, 4) {
            let nodes =
                if self.common.rng.random_ratio(3, 4) { receivers } else { self.members(source) };
            let count = self.common.rng.random_range(1..=nodes.len());
            let node = Group(nodes.sample(self.common.rng, count).copied().collect());

            let from = self.common.rng.random_range(SECOND_MS..at);
            let small_disks = Fault::Disk { node, fault: DiskFault::LowSpace };
            let lasts = self.latest_ms - at - SECOND_MS;
            faults.push(self.optional(at_ms(from), small_disks, lasts));
        }
        faults
    }

    fn overload(&mut self) -> Vec<ScheduledFault> {
        let megabits = self.common.one_of(&[2, 4, 8]);
        let conditions = LinkConditions {
            bandwidth: Some(Bandwidth(megabits * 1_000_000)),
            queue: Some(Duration::from_millis(self.common.one_of(&[5, 50, 200]))),
            ..LinkConditions::default()
        };
        let links = Fault::Network { conditions, from: None, to: None };
        let limited_from = self.latest_ms / 4;
        let mut faults = vec![during(links, limited_from, self.latest_ms)];

        // From half of what the links can carry to sixteen times as much.
        let has_burst = self.common.rng.random_ratio(2, 3);
        if has_burst {
            let value_bytes = ByteSize(megabits * self.common.one_of(&[4, 8, 16]) * 1024);
            let load = toml::Table::from_iter([
                ("clients".to_owned(), self.common.one_of(&[8, 32, 64]).into()),
                ("value_bytes".to_owned(), value_bytes.to_string().into()),
            ]);

            let from = self.common.rng.random_range(limited_from + 1..self.latest_ms / 2);
            let until = from + self.common.rng.random_range(SECOND_MS..self.latest_ms / 3);
            self.common.changes_ms.extend([from, until]);
            faults.push(during(action::with(&LOAD, load), from, until));
        }

        if !has_burst || self.common.rng.random_bool(0.5) {
            let (source, target) = self.two_shards();
            let command = if source != target && self.common.rng.random_bool(0.5) {
                self.move_all(source, target)
            } else {
                admin(AdminAction::AddReplica(source))
            };

            let at = self.common.rng.random_range(limited_from + 1..self.latest_ms / 2);
            faults.push(self.command_at(at, command));
        }
        faults
    }

    fn lost_minority(&mut self) -> Vec<ScheduledFault> {
        self.replacements_left = 0; // An election needs all disks that are left.
        let mut lost = Vec::new();
        for shard in 0..self.shards {
            let members = self.members(shard);
            lost.extend(members.sample(self.common.rng, (members.len() - 1) / 2));
        }

        let lost_at = self.common.rng.random_range(3 * SECOND_MS..self.latest_ms / 2);
        let mut faults = vec![self.command_at(lost_at, action::on(&LOST_MACHINE, Group(lost)))];

        // These commands keep the quorums within reach. The first one may be under way when the
        // nodes are lost.
        let mut at = lost_at - self.common.rng.random_range(0..100);
        for _ in 0..self.common.rng.random_range(0..=3) {
            let command = match self.common.rng.random_range(0..4) {
                0 | 1 if self.shards > 1 => {
                    let (source, target) = self.two_shards();
                    self.move_all(source, target)
                }
                0 => admin(AdminAction::AddReplica(0)),
                2 => admin(AdminAction::Automate),
                _ => action::on("drain", self.common.one_node()),
            };
            faults.push(self.command_at(at, command));
            at = self.common.rng.random_range(self.latest_ms * 3 / 4..self.latest_ms - SECOND_MS);
        }
        faults
    }

    fn second_fault(&mut self, step: Step) -> Vec<ScheduledFault> {
        let at = self.common.rng.random_range(4 * SECOND_MS..self.latest_ms / 2);
        let (shard, other) = self.two_shards();
        let writer = Target::shard(shard, Pick::Leader);
        let member = *self.members(shard).choose(self.common.rng).expect("a shard has members");
        let mut victims = vec![writer, writer, Target::shard(shard, Pick::All)];
        let mut faults = Vec::new();

        let moments = match step {
            Step::Election => {
                let kill = Fault::Kill(Group(vec![writer]));
                faults.push(self.optional(at_ms(at), kill, self.latest_ms / 2 - SECOND_MS));
                victims.push(Target::shard(shard, Pick::Role(ELECTOR)));
                vec![when("election(S) started", shard), when("writer(S) elected", shard)]
            }
            Step::Rollback => {
                let cut =
                    Fault::OneWay { from: Group(vec![Target::ALL]), to: Some(Group(vec![writer])) };
                faults.push(self.optional(at_ms(at), cut, 2 * millis(self.timing.commit_timeout)));
                vec![when("writer(S) rolled back", shard)]
            }
            Step::Repair | Step::Snapshot => {
                self.replacements_left -= 1;
                let on_disk = |fault| Fault::Disk { node: Group(vec![member]), fault };
                faults.push(self.optional(at_ms(at), on_disk(DiskFault::Replaced), SECOND_MS));
                victims.extend([member; 3]);

                let repairs = when("repair(S) started", shard);
                if step == Step::Repair {
                    vec![repairs]
                } else {
                    let losses = [DiskFault::PowerLossInSnapshot, DiskFault::PowerLossInCheckpoint];
                    let loss = on_disk(*losses.choose(self.common.rng).expect("there are some"));
                    faults.push(self.optional(repairs, loss, SECOND_MS));
                    vec![when("snapshot(S) installed", shard)]
                }
            }
            Step::MemberChange => {
                faults.push(self.command_at(at, action::on("replace_member", Group(vec![member]))));
                let while_joining = at
                    + self.common.rng.random_range(0..2 * millis(self.timing.heartbeat_interval));
                vec![at_ms(while_joining), when("members(S) changed", shard)]
            }
            Step::Move => {
                let command = self.move_all(other, shard);
                faults.push(self.command_at(at, command));
                victims.extend([Target::shard(other, Pick::Leader); 2]);
                vec![
                    when("slots(S) importing", shard),
                    when("slots(S) frozen", other),
                    when("slots(S) imported", shard),
                    when("slots(S) adopted", shard),
                ]
            }
        };

        // The nemesis notices a step some milliseconds late. Slow disks make the step last longer.
        if self.common.rng.random_bool(0.5) {
            let delay = Duration::from_millis(self.common.rng.random_range(10..=50));
            faults.push(during(
                Fault::Machine(Group(vec![Target::ALL]), MachineFault::SlowDisk(delay)),
                at,
                self.latest_ms,
            ));
        }

        let moment = moments.into_iter().choose(self.common.rng).expect("a step has a moment");
        let victim = Group(vec![*victims.choose(self.common.rng).expect("there are some")]);
        let failure = self.failure(victim);
        let lasts = self.common.near_timeout().min(self.latest_ms / 4);
        faults.push(self.optional(moment, failure, lasts));
        faults
    }

    /// Two shards, which differ if there are several.
    fn two_shards(&mut self) -> (u16, u16) {
        let first = self.common.shard();
        let distance = self.common.rng.random_range(1..self.shards.max(2));
        (first, (first + distance) % self.shards)
    }

    /// The members that a shard has at the start.
    fn members(&self, shard: u16) -> Vec<Target> {
        (1..=self.shard_size).map(|member| Target::Node(shard * self.shard_size + member)).collect()
    }

    /// Moves the slots that a shard has at the start to another shard.
    fn move_all(&self, source: u16, target: u16) -> Fault {
        let slots =
            SlotRange::partition(self.shards).expect("there are shards")[usize::from(source)];
        reshard(Resharding::Move { slots, to: target })
    }

    /// A fault that takes nodes out of their shard.
    fn failure(&mut self, nodes: Group) -> Fault {
        match self.common.rng.random_range(0..5) {
            0 => Fault::Kill(nodes),
            1 => Fault::PowerLoss(nodes),
            2 => Fault::Stop(nodes),
            3 => Fault::Pause(nodes),
            _ => Fault::Isolate {
                group: nodes,
                from: Some(Group(vec![Target::whole_service(COORDINATION)])),
            },
        }
    }

    /// A fault that is left out if it cannot start in time.
    fn optional(&self, start: Start, fault: Fault, lasts_ms: u64) -> ScheduledFault {
        let start_by = Some(Duration::from_millis(self.latest_ms - lasts_ms));
        ScheduledFault {
            start,
            point: None,
            change: None,
            start_by,
            fault,
            end: End::For(Duration::from_millis(lasts_ms)),
        }
    }
}

fn at_ms(time: u64) -> Start {
    Start::At(Duration::from_millis(time))
}

fn during(fault: Fault, from_ms: u64, until_ms: u64) -> ScheduledFault {
    let end = End::Until(Duration::from_millis(until_ms));
    ScheduledFault { start: at_ms(from_ms), point: None, change: None, start_by: None, fault, end }
}
