//! `random = { faults = 8, quiet_period = "6s" }`: each seed draws its own scenario.
//!
//! Swarm testing (Groce, Zhang, Eide, Chen, Regehr, "Swarm testing", ISSTA 2012): each seed first
//! selects a random subset of the fault types, and then draws faults from that subset only. A run
//! with few types tests each of them more deeply. Another run shows what one type would hide. The
//! sizes of the cluster and the workload are drawn as well. The result is an ordinary scenario,
//! which can be kept, replayed and shrunk.
//!
//! Uniformly distributed times rarely hit the few milliseconds around a timeout. So in half of the
//! seeds, most faults start about one timeout after an earlier fault starts or ends, and last about
//! one timeout.
//!
//! Independent faults rarely reach the deep states of the store. So most seeds begin with the
//! faults of a [`Theme`], and add the others to these. When a fault sends the cluster down a rare
//! path, such as a repair or a migration, another fault often targets that path.

mod data;
mod operator;
mod themes;

use std::ops::RangeInclusive;

use std::time::Duration;

use kv::config::Timing;
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use testbed::seed::stream;
use testbed::spec::scenario::{
    Count, Counted, DiskFault, End, Fault, FaultKind, Group, LinkConditions, Random, Scenario,
    ScheduledFault, Start, Target, Trigger,
};
use testbed::units::HumanDuration;

use self::themes::Theme;
use super::action::{self, LOST_DISKS, SESSION_LOSS, SLOW_COORDINATION};
use super::{COORDINATION, ELECTOR, Settings, is_fenced, store};

/// The types of faults that are drawn at any time. The others belong to a [`Theme`].
const KINDS: [FaultKind; 13] = [
    FaultKind::Partition,
    FaultKind::Network,
    FaultKind::PowerLoss,
    FaultKind::Kill,
    FaultKind::Restart,
    FaultKind::Stop,
    FaultKind::Pause,
    FaultKind::Suspend,
    FaultKind::Action(SESSION_LOSS),
    FaultKind::Clock,
    FaultKind::Action(SLOW_COORDINATION),
    FaultKind::SlowDisk,
    FaultKind::Disk,
];
/// Pairs of replication factor and write quorum. (3, 2) is repeated to make it more likely.
const SHAPES: [(usize, usize); 9] =
    [(1, 1), (2, 2), (3, 1), (3, 2), (3, 2), (3, 2), (3, 3), (4, 3), (5, 3)];
/// Maximum number of nodes of a drawn cluster.
const NODES_MAX: usize = 8;
/// Maximum drift of a drawn clock. It is within the bound that leases allow for, so every guarantee
/// must hold.
const DRIFT_PPM_MAX: i64 = 9_000;
/// Disk faults that the store survives on any node. `lost-writes` is excluded because no store
/// survives it, and `bit-flip` because a shard survives it only if most of its disks are intact.
/// Replaced disks have their own limit.
const DISK_FAULTS: [DiskFault; 4] =
    [DiskFault::FailedFsync, DiskFault::Full, DiskFault::LowSpace, DiskFault::TornTail];
/// Age of a drawn copy of a disk. A younger one may lack writes that were synced after the last
/// lease write, which no node can detect.
const COPY_AGE_MS: RangeInclusive<u64> = 3_500..=5_000;
/// Faults that may block a node's lease writes. They are never combined with old disk copies.
const WITHOUT_LEASE_WRITES: [FaultKind; 6] = [
    FaultKind::Partition,
    FaultKind::Kill,
    FaultKind::Pause,
    FaultKind::Suspend,
    FaultKind::Action(SESSION_LOSS),
    FaultKind::Action(SLOW_COORDINATION),
];
/// The session timeouts that are drawn: the server's default, and that of the other scenarios.
const SESSION_TIMEOUTS: [&str; 2] = ["1s", "4s"];
/// Share of the faults that last longer than clients may wait. After a shorter one, a cluster that
/// only waits for the end of the fault passes.
const OUTLASTING_SHARE: f64 = 0.25;
/// Share of the slow disks and links whose delay is near a timeout.
const VERY_SLOW_SHARE: f64 = 0.5;
/// Maximum number of operations for which a fault waits.
const OK_COUNT_MAX: u64 = 300;
/// Earliest start of a fault. Half of it is the minimum duration.
const SECOND_MS: u64 = 1_000;
/// Maximum duration of an ordinary fault.
const LASTS_MS_MAX: u64 = 9_000;
/// Maximum distance from a timeout for a time to count as near it. An election takes about this
/// long.
const NEAR_MS: u64 = 200;

/// Draws the cluster, the workload and the faults of a seed.
pub(super) fn draw(mut drawn: Scenario, random: &Random, seed: u64) -> Scenario {
    let mut rng = stream(seed, "scenario", 0);
    let latest_ms = millis(drawn.workload.duration.saturating_sub(random.quiet_period));
    let theme = Theme::draw(is_fenced(&drawn), latest_ms, &mut rng);
    draw_cluster(&mut drawn, theme, &mut rng);
    draw_session_timeout(&mut drawn, &mut rng);
    data::draw(&mut drawn, theme, &mut rng);

    let mut kinds = KINDS.to_vec();
    kinds.retain(|_| rng.random_bool(0.4));
    if theme == Theme::OldDisks {
        kinds.retain(|kind| !WITHOUT_LEASE_WRITES.contains(kind));
        kinds.push(FaultKind::Disk);
    }
    if kinds.is_empty() {
        kinds.push(*KINDS.choose(&mut rng).expect("there are kinds"));
    }

    let settings = Settings::of(&drawn);
    let timing = Timing::for_session_timeout(settings.session_timeout);
    let mut draw = Draw {
        near_share: if rng.random_bool(0.5) { 0.75 } else { 0.0 },
        timing,
        bound_ms: millis(drawn.workload.availability_timeout),
        changes_ms: Vec::new(),
        latest_ms,
        shards: drawn.shards(),
        n: drawn.members(),
        nodes: drawn.cluster.nodes,
        replacements_left: settings.config.write_quorum - 1,
        copies_disks: theme == Theme::OldDisks,
        calm_until_ms: None,
        has_operator: theme.has_operator(),
        rng: &mut rng,
    };

    let count = draw.rng.random_range(1..=random.faults) as usize;
    let (first, rest) = draw.faults_of(theme, count);
    let mut first = first.into_iter();
    for _ in 0..first.len() + rest {
        let fault = first.next().unwrap_or_else(|| draw.scheduled(&kinds, &drawn.faults));
        if !drawn.faults.contains(&fault) {
            drawn.faults.push(fault); // A duplicate has no effect.
        }
    }

    // Leases are safe only while the clocks run, and a client knows its keys only while no write
    // is lost.
    let has = |kind| drawn.faults.iter().any(|scheduled| scheduled.fault.kind() == kind);
    let lease_reads = !has(FaultKind::Suspend);
    let keeps_writes = is_fenced(&drawn) && !has(FaultKind::Action(LOST_DISKS));
    set(&mut drawn, "lease_reads", lease_reads);
    if keeps_writes && rng.random_ratio(1, 3) {
        set(&mut drawn, "every_request", true);
    }
    drawn
}

fn draw_cluster(drawn: &mut Scenario, theme: Theme, rng: &mut StdRng) {
    let mut shapes = SHAPES.to_vec();
    shapes.retain(|(n, q)| theme.allows(*n, *q));
    let (n, q) = *shapes.choose(rng).expect("each theme allows some");
    let shards = rng.random_range(1..=(NODES_MAX / n).clamp(1, 3)).max(theme.shards_min());

    drawn.cluster.parameters.remove("election_quorum");
    set(drawn, "shards", shards as i64);
    set(drawn, "replication_factor", n as i64);
    set(drawn, "write_quorum", q as i64);

    let idle = if theme.has_operator() {
        *[1, 2, n, n + 1].choose(rng).expect("there are some")
    } else {
        0
    };
    drawn.cluster.nodes = u16::try_from(shards * n + idle).expect("a cluster is small");

    if rng.random_ratio(1, 8) {
        set(drawn, "grpc_links", true);
    }
    if rng.random_bool(0.5) {
        set(drawn, "vary_sizes", true);
    }
}

/// Draws the session timeout, unless the scenario states one. The bound of `availability` includes
/// that timeout, so it shrinks with it.
fn draw_session_timeout(drawn: &mut Scenario, rng: &mut StdRng) {
    if drawn.cluster.parameters.contains_key("session_timeout") {
        return;
    }
    let default = Settings::of(drawn).session_timeout;
    set(drawn, "session_timeout", *SESSION_TIMEOUTS.choose(rng).expect("there are some"));

    let timeout = Settings::of(drawn).session_timeout;
    let bound = &mut drawn.workload.availability_timeout;
    *bound = (bound.saturating_sub(default) + timeout).min(*bound);
}

/// Sets a parameter of the cluster.
fn set(drawn: &mut Scenario, name: &str, value: impl Into<toml::Value>) {
    drawn.cluster.parameters.insert(name.to_owned(), value.into());
}

/// The triggers that show that a fault has led the cluster onto a rare path.
fn rare_events(fault: &Fault) -> &'static [&'static str] {
    let automates = |it: &&toml::Value| it.as_str() == Some("automate");
    match fault {
        Fault::Action(it)
            if it.name == "reshard" || it.argument.as_ref().filter(automates).is_some() =>
        {
            &["slots(S) importing", "slots(S) frozen", "slots(S) imported", "slots(S) adopted"]
        }
        _ if matches!(fault, Fault::Disk { fault, .. } if fault.replaces_data())
            || fault.kind().name() == LOST_DISKS =>
        {
            &["repair(S) started", "snapshot(S) installed"]
        }
        Fault::SlowDisk { .. } => &["writer(S) released"],
        _ if fault.is_command() => &["members(S) changed", "snapshot(S) installed"],
        _ => &[],
    }
}

/// The start at a trigger, in whose name `S` stands for the shard.
fn when(trigger: &str, shard: u16) -> Start {
    let trigger = Trigger::parse(store().system, &trigger.replace('S', &shard.to_string()));
    Start::When(trigger.expect("the store has it"))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Draws single faults.
struct Draw<'a> {
    /// Share of the times that are near the end of a timeout.
    near_share: f64,
    timing: Timing,
    /// The bound of `availability`.
    bound_ms: u64,
    /// Times at which the faults so far start or end.
    changes_ms: Vec<u64>,
    /// Time by which all faults have ended.
    latest_ms: u64,
    shards: u16,
    n: u16,
    nodes: u16,
    /// Number of disks that may still be replaced. If Q disks are replaced, a write may be lost on
    /// every member that had it.
    replacements_left: usize,
    /// Whether a disk may be replaced by an older copy.
    copies_disks: bool,
    /// Time before which no further fault may start.
    calm_until_ms: Option<u64>,
    has_operator: bool,
    rng: &'a mut StdRng,
}

impl Draw<'_> {
    fn scheduled(&mut self, kinds: &[FaultKind], earlier: &[ScheduledFault]) -> ScheduledFault {
        let kind = *kinds.choose(self.rng).expect("some kind is on");
        let fault = self.fault(kind);
        let delay = match fault {
            Fault::Disk { fault, .. } => fault.age().map_or(0, millis),
            _ => 0,
        };
        let at = self.calm_until_ms.unwrap_or(SECOND_MS)..self.latest_ms - SECOND_MS - delay;
        let near = self.near_change().filter(|near| at.contains(near));
        let at = near.unwrap_or_else(|| self.rng.random_range(at));
        let lasts = if self.rng.random_bool(OUTLASTING_SHARE) {
            self.bound_ms + 2 * SECOND_MS
        } else if self.rng.random_bool(self.near_share) {
            self.near_timeout()
        } else {
            self.rng.random_range(SECOND_MS / 2..=LASTS_MS_MAX)
        };
        let start = match self.calm_until_ms {
            Some(_) => Start::At(Duration::from_millis(at)),
            None => self.start(at, earlier),
        };
        let may_be_vacant = |target: Target| match target {
            Target::Role(..) => true,
            Target::Writer(_) | Target::Replica(..) => self.has_operator,
            _ => false,
        };
        let mut targets = fault.targets().into_iter().flat_map(|group| group.0);
        // A disk fault waits for the next use of the disk, which may come too late.
        let is_sure = matches!(start, Start::At(_))
            && !targets.any(may_be_vacant)
            && !matches!(fault, Fault::Disk { .. });
        let (start_by, end) = match (fault.is_instantaneous(), is_sure) {
            (true, true) => (None, End::WithTheWorkload),
            (true, false) => (Some(self.latest_ms), End::WithTheWorkload),
            (false, true) => {
                let end = (at + lasts).min(self.latest_ms);
                (None, End::Until(Duration::from_millis(end)))
            }
            (false, false) => {
                let lasts = lasts.min(self.latest_ms - at - delay - 1);
                let end = End::For(Duration::from_millis(lasts));
                (Some(self.latest_ms - lasts), end)
            }
        };
        if let Start::At(_) = start {
            self.changes_ms.push(at);
        }
        if let End::Until(end) = end {
            self.changes_ms.push(millis(end));
        }
        ScheduledFault { start, start_by: start_by.map(Duration::from_millis), fault, end }
    }

    /// A time at which the cluster reacts to the start or the end of an earlier fault: at once, or
    /// after a timeout.
    fn near_change(&mut self) -> Option<u64> {
        let change = *self.changes_ms.choose(self.rng)?;
        let after = if self.rng.random_ratio(1, 3) {
            self.rng.random_range(1..=NEAR_MS)
        } else {
            self.near_timeout()
        };
        let is_near = self.rng.random_bool(self.near_share);
        is_near.then_some(change + after)
    }

    fn near_timeout(&mut self) -> u64 {
        let Timing { commit_timeout, election_timeout, quorum_timeout, session_timeout, .. } =
            self.timing;
        let timeouts = [commit_timeout, election_timeout, quorum_timeout, session_timeout];
        let timeout = millis(*timeouts.choose(self.rng).expect("there are some"));
        self.rng.random_range(timeout - NEAR_MS..=timeout + NEAR_MS)
    }

    /// Picks a start: usually `at_ms`, sometimes a trigger, which may never fire.
    fn start(&mut self, at_ms: u64, earlier: &[ScheduledFault]) -> Start {
        let shard = self.shard();
        let rare: Vec<_> = earlier.iter().flat_map(|it| rare_events(&it.fault)).collect();
        if let Some(&&turn) = rare.choose(self.rng).filter(|_| self.rng.random_bool(0.4)) {
            return when(turn, shard);
        }
        match self.rng.random_range(0..10) {
            0 | 1 if self.n > 1 => {
                let turns = [
                    "writer(S) elected",
                    "writer(S) demoted",
                    "writer(S) released",
                    "writer(S) rolled back",
                    "election(S) started",
                ];
                when(turns.choose(self.rng).expect("there are turns"), shard)
            }
            2 => {
                let (what, _) = *Counted::ALL.choose(self.rng).expect("there are some");
                let count = self.rng.random_range(1..=OK_COUNT_MAX);
                Start::After(Count { count, what })
            }
            _ => Start::At(Duration::from_millis(at_ms)),
        }
    }

    fn fault(&mut self, kind: FaultKind) -> Fault {
        match kind {
            FaultKind::Partition => self.partition(),
            FaultKind::Network => Fault::Network {
                conditions: LinkConditions {
                    loss: self.chance(30),
                    duplicate: self.chance(20),
                    reorder: self.chance(40),
                    delay: self.delay(1..=150),
                },
                from: self.rng.random_bool(0.5).then(|| self.group()),
                to: self.rng.random_bool(0.5).then(|| Group(vec![Target::All])),
            },
            FaultKind::PowerLoss => Fault::PowerLoss(self.group()),
            FaultKind::Kill => Fault::Kill(self.process()),
            FaultKind::Restart => Fault::Restart(self.group()),
            FaultKind::Stop => Fault::Stop(self.group()),
            FaultKind::Pause => Fault::Pause(self.process()),
            FaultKind::Suspend => Fault::Suspend(self.group()),
            FaultKind::Action(SESSION_LOSS) => action::on(SESSION_LOSS, self.group()),

            FaultKind::Clock => Fault::Clock {
                node: self.group(),
                offset: Duration::from_millis(self.rng.random_range(1..=10_000)),
                drift_ppm: self.rng.random_range(-DRIFT_PPM_MAX..=DRIFT_PPM_MAX),
            },
            FaultKind::Action(SLOW_COORDINATION) => {
                action::with(SLOW_COORDINATION, HumanDuration(self.delay(10..=2_000)).to_string())
            }
            FaultKind::SlowDisk => {
                Fault::SlowDisk { node: self.group(), delay: self.delay(5..=300) }
            }
            FaultKind::Disk if self.replacements_left > 0 && self.rng.random_bool(0.5) => {
                self.replacements_left -= 1;
                let age = self.rng.random_range(COPY_AGE_MS);
                Fault::Disk {
                    node: self.one_node(),
                    fault: if self.copies_disks && self.rng.random_bool(0.5) {
                        DiskFault::OldCopy(Duration::from_millis(age))
                    } else {
                        DiskFault::Replaced
                    },
                }
            }
            FaultKind::Disk => Fault::Disk {
                node: self.group(),
                fault: *DISK_FAULTS.choose(self.rng).expect("there are some"),
            },
            _ => unreachable!("it is not drawn at any time"),
        }
    }

    fn partition(&mut self) -> Fault {
        let shard = self.shard();
        let group = self.group();
        match self.rng.random_range(0..8) {
            5 if self.n > 3 => Fault::Ring(Group(vec![Target::Shard(shard)])),
            5 | 6 if self.nodes > 3 => Fault::Ring(Group(vec![Target::All])),
            7 => Fault::Isolate {
                group,
                from: Some(Group(vec![Target::Shard(shard), Target::Clients])),
            },
            0 => Fault::Isolate { group, from: None },
            1 => Fault::Isolate { group, from: Some(Group(vec![Target::Service(COORDINATION)])) },
            2 if self.n >= 3 => Fault::Split(vec![
                Group(vec![Target::Majority(shard)]),
                Group(vec![Target::Minority(shard), Target::Service(COORDINATION)]),
            ]),
            2 | 3 => {
                let everyone = Group(match self.rng.random_range(0..3) {
                    0 => vec![Target::Service(COORDINATION)],
                    1 => vec![Target::All, Target::Service(COORDINATION)],
                    _ => vec![Target::All],
                });
                let (from, to) =
                    if self.rng.random_bool(0.5) { (group, everyone) } else { (everyone, group) };
                Fault::OneWay { from, to: Some(to) }
            }
            _ => Fault::Bridge(group),
        }
    }

    /// Picks a disk or link delay: an ordinary one, one near a timeout, or one near half a timeout,
    /// since a round trip has two delays.
    fn delay(&mut self, usual_ms: RangeInclusive<u64>) -> Duration {
        Duration::from_millis(if self.rng.random_bool(VERY_SLOW_SHARE) {
            self.near_timeout() / self.rng.random_range(1..=2)
        } else {
            self.rng.random_range(usual_ms)
        })
    }

    /// A probability between 0 and this percentage.
    fn chance(&mut self, percent_max: u32) -> f64 {
        f64::from(self.rng.random_range(0..=percent_max)) / 100.0
    }

    fn shard(&mut self) -> u16 {
        self.rng.random_range(0..self.shards)
    }

    /// Usually nodes, sometimes the coordination service.
    fn process(&mut self) -> Group {
        if self.rng.random_bool(0.15) {
            Group(vec![Target::Service(COORDINATION)])
        } else {
            self.group()
        }
    }

    /// Usually one target, sometimes two.
    fn group(&mut self) -> Group {
        let mut targets = vec![self.target()];
        if self.rng.random_bool(0.1) {
            let second = self.target();
            targets.retain(|target| *target != second);
            targets.push(second);
        }
        Group(targets)
    }

    fn one_node(&mut self) -> Group {
        loop {
            let target = self.target();
            if target.is_single() {
                return Group(vec![target]);
            }
        }
    }

    fn target(&mut self) -> Target {
        let shard = self.shard();
        match self.rng.random_range(0..12) {
            0..=3 => Target::Writer(shard),
            4 | 5 if self.n > 1 => Target::Replica(shard, self.rng.random_range(0..self.n - 1)),
            6 => Target::Shard(shard),
            7 => Target::Majority(shard),
            8 => Target::Node(self.rng.random_range(1..=self.nodes)),
            9 if self.n > 1 => Target::Role(ELECTOR, Some(shard)),
            10 if self.n > 2 => Target::Minority(shard),
            11 => Target::Any,
            _ => Target::AnyOf(shard),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use super::*;

    #[test]
    fn random_scenarios_are_valid_and_deterministic() {
        let text = "name = \"x\"\nrandom = { faults = 8, quiet_period = \"6s\" }\n";
        let scenario = Arc::new(store().parse("x", "x.toml", text).unwrap());
        let mut kinds = BTreeSet::new();
        let mut words = String::new();
        for seed in 0..1000 {
            let drawn = scenario.drawn(seed);
            assert_eq!(drawn, scenario.drawn(seed));
            assert_eq!(drawn, drawn.drawn(seed + 1), "nothing is left to chance");
            let again = store().parse("x", "x.toml", &drawn.to_toml()).unwrap();
            assert_eq!(again, *drawn, "{}", drawn.to_toml());
            words += &drawn.to_toml();
            for fault in &drawn.faults {
                kinds.insert(fault.fault.kind());
                let over = match (fault.end, fault.start_by) {
                    (End::Until(end), None) => end,
                    (End::For(lasting), Some(start_by)) => start_by + lasting,
                    (End::WithTheWorkload, start_by) if fault.fault.is_instantaneous() => {
                        start_by.unwrap_or_default()
                    }
                    other => panic!("{other:?}"),
                };
                assert!(over <= Duration::from_secs(24), "{fault:?}");
            }
        }
        let actions = store().system.base().actions.names().map(FaultKind::Action);
        assert_eq!(kinds, FaultKind::COMMON.into_iter().chain(actions).collect());
        for word in [
            "when = ",
            "after = ",
            "elector(",
            "ring = ",
            "minority(",
            "\"any\"",
            "failed-fsync",
            "\"full\"",
            "torn-tail",
            "\"replaced\"",
            "old-copy",
            "lease_reads = false",
            "withdraw",
            "backup",
            "while_running = true",
            "repair(",
            "grpc_links = true",
            "vary_sizes = true",
            "session_timeout = \"1s\"",
            "session_timeout = \"4s\"",
            "low-space",
            "power-loss-in-snapshot",
            "key_slots",
            "extreme_sizes",
            "every_request",
        ] {
            assert!(words.contains(word), "{word} is never drawn");
        }
    }
}
