//! `random = { faults = 8, quiet_period = "6s" }`: each seed draws its own scenario.
//!
//! The test bed's [`Generator`] draws the faults and their times. This module adds what only the
//! store has: its clusters, its data, its own faults, and the events of its nodes as triggers.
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
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use search::draw::Generator;
use testbed::seed::stream;
use testbed::spec::scenario::{
    Count, CountUnit, DiskFault, Fault, FaultKind, MachineFault, Random, Scenario, ScheduledFault,
    Start, Trigger,
};
use testbed::units::HumanDuration;

use self::themes::Theme;
use super::action::{
    self, CHANGED_RECORD, DELETED_REGISTRATION, LOST_DISKS, SELF_HEALING, SESSION_LOSS,
    SLOW_COORDINATION,
};
use super::{COORDINATION, ELECTOR, Settings, is_fenced, store};

/// The types of faults that are drawn at any time. The others belong to a [`Theme`].
const KINDS: [FaultKind; 15] = [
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
    FaultKind::Action(DELETED_REGISTRATION),
    FaultKind::Action(CHANGED_RECORD),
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
const WITHOUT_LEASE_WRITES: [FaultKind; 8] = [
    FaultKind::Partition,
    FaultKind::Kill,
    FaultKind::Pause,
    FaultKind::Suspend,
    FaultKind::Action(SESSION_LOSS),
    FaultKind::Action(SLOW_COORDINATION),
    FaultKind::Action(DELETED_REGISTRATION),
    FaultKind::Action(CHANGED_RECORD),
];
/// The session timeouts that are drawn: the server's default, and that of the other scenarios.
const SESSION_TIMEOUTS: [&str; 2] = ["1s", "4s"];
/// Share of the seeds without a theme whose faults are an episode, as for any other system.
const EPISODE_SHARE: f64 = 0.25;
/// Maximum number of operations for which a fault waits.
const OK_COUNT_MAX: u64 = 300;
/// Earliest start of a fault.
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

    let settings = Settings::of(&drawn);
    let timing = Timing::for_session_timeout(settings.session_timeout);
    let Timing { commit_timeout, election_timeout, quorum_timeout, session_timeout, .. } = timing;

    let mut common = Generator::new(&drawn, random.quiet_period, &mut rng);
    common.timeouts = vec![commit_timeout, election_timeout, quorum_timeout, session_timeout];
    common.role = Some(ELECTOR);
    common.service = Some(COORDINATION);
    common.disk_faults = DISK_FAULTS.to_vec();
    common.drift_ppm_max = DRIFT_PPM_MAX;
    common.has_sure_leaders = !theme.has_operator();
    common.must_fire = true;
    common.acts_on_groups = true;
    common.limited_share = None; // A theme draws the bandwidth together with a load.
    common.backward_share = None; // A step back does nothing in the simulator.

    let mut kinds = common.subset(&KINDS);
    if theme == Theme::OldDisks {
        kinds.retain(|kind| !WITHOUT_LEASE_WRITES.contains(kind));
        kinds.push(FaultKind::Disk);
    }
    if !common.rng.random_bool(0.5) {
        common.near_share = 0.0;
    }

    let draw = FaultDraw {
        common,
        scenario: &drawn,
        timing,
        latest_ms,
        shards: drawn.topology().shards(),
        shard_size: drawn.topology().members(),
        nodes: drawn.cluster.nodes,
        replacements_left: settings.config.write_quorum - 1,
        copies_disks: theme == Theme::OldDisks,
        has_triggers: true,
    };
    drawn.faults = draw.faults(theme, &kinds, random.faults);
    fit_settings_to_faults(&mut drawn, theme, &mut rng);
    drawn
}

/// Draws the settings that only some faults allow.
fn fit_settings_to_faults(drawn: &mut Scenario, theme: Theme, rng: &mut StdRng) {
    // Leases are safe only while the clocks run, and a client knows its keys only while no write
    // is lost.
    let has = |kind| drawn.faults.iter().any(|scheduled| scheduled.fault.kind() == kind);
    let lease_reads = !has(FaultKind::Suspend);
    let keeps_writes = is_fenced(drawn) && !has(FaultKind::Action(LOST_DISKS));
    let needs_tails = has(FaultKind::Action(SLOW_COORDINATION));
    set(drawn, "lease_reads", lease_reads);
    if keeps_writes && rng.random_ratio(1, 3) {
        set(drawn, "every_request", true);
    }

    // The small disks of a run have no room for the pages of a tree.
    let is_low_on_space = |scheduled: &ScheduledFault| {
        matches!(scheduled.fault, Fault::Disk { fault: DiskFault::LowSpace, .. })
    };
    let has_choice = !drawn.cluster.parameters.contains_key("engine")
        && !drawn.faults.iter().any(is_low_on_space);
    if has_choice && rng.random_ratio(1, 16) {
        set(drawn, "engine", "redb");
    }

    // Tail latency finds races, but it also excuses waits of seconds.
    if !needs_tails && (theme == Theme::Overload || rng.random_ratio(1, 5)) {
        set(drawn, "tail_latency", false);
    }
}

fn draw_cluster(drawn: &mut Scenario, theme: Theme, rng: &mut StdRng) {
    let mut shapes = SHAPES.to_vec();
    shapes.retain(|(members, write_quorum)| theme.allows(*members, *write_quorum));
    let (members, write_quorum) = *shapes.choose(rng).expect("each theme allows some");
    let shards = rng.random_range(1..=(NODES_MAX / members).clamp(1, 3)).max(theme.shards_min());

    drawn.cluster.parameters.remove("election_quorum");
    set(drawn, "shards", shards as i64);
    set(drawn, "replication_factor", members as i64);
    set(drawn, "write_quorum", write_quorum as i64);

    let idle = if theme.has_operator() {
        *[1, 2, members, members + 1].choose(rng).expect("there are some")
    } else {
        0
    };
    drawn.cluster.nodes = u16::try_from(shards * members + idle).expect("a cluster is small");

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
    let automates = |argument: &toml::Value| argument.as_str() == Some("automate");
    match fault {
        Fault::Action(action)
            if action.name == "reshard" || action.argument.as_ref().is_some_and(automates) =>
        {
            &["slots(S) importing", "slots(S) frozen", "slots(S) imported", "slots(S) adopted"]
        }
        _ if matches!(fault, Fault::Disk { fault, .. } if fault.replaces_data())
            || fault.kind() == FaultKind::Action(LOST_DISKS) =>
        {
            &["repair(S) started", "snapshot(S) installed"]
        }
        Fault::Machine(_, MachineFault::SlowDisk(_)) => &["writer(S) released"],
        _ if fault.is_command() => &["members(S) changed", "snapshot(S) installed"],
        _ => &[],
    }
}

/// The start at a trigger, in whose name `S` stands for the shard.
fn when(trigger: &str, shard: u16) -> Start {
    let trigger = Trigger::parse(&store().system, &trigger.replace('S', &shard.to_string()));
    Start::When(trigger.expect("the store has it"))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The generator, and what the store's own faults depend on.
struct FaultDraw<'a> {
    common: Generator<'a>,
    scenario: &'a Scenario,
    timing: Timing,
    /// Time by which all faults have ended.
    latest_ms: u64,
    shards: u16,
    shard_size: u16,
    nodes: u16,
    /// Number of disks that may still be replaced. If Q disks are replaced, a write may be lost on
    /// every member that had it.
    replacements_left: usize,
    /// Whether a disk may be replaced by an older copy.
    copies_disks: bool,
    /// Whether a fault may start at an event, which can come at any time.
    has_triggers: bool,
}

impl FaultDraw<'_> {
    fn faults(mut self, theme: Theme, kinds: &[FaultKind], count_max: u32) -> Vec<ScheduledFault> {
        let count = self.common.rng.random_range(1..=count_max) as usize;
        let (themed, others) = self.faults_of(theme, count);
        let mut themed = themed.into_iter();

        let mut faults = Vec::new();
        for _ in 0..themed.len() + others {
            let fault = themed.next().unwrap_or_else(|| self.scheduled(kinds, &faults));
            if !faults.contains(&fault) {
                faults.push(fault); // A duplicate has no effect.
            }
        }

        if theme == Theme::None && self.common.rng.random_bool(EPISODE_SHARE) {
            // The generator cannot draw the argument of an action.
            let mut kinds = KINDS.to_vec();
            kinds.retain(|kind| {
                !matches!(*kind, FaultKind::Action(SLOW_COORDINATION | CHANGED_RECORD))
            });
            return self.common.episode(&kinds);
        }
        faults
    }

    fn scheduled(&mut self, kinds: &[FaultKind], earlier: &[ScheduledFault]) -> ScheduledFault {
        let kind = self.common.one_of(kinds);
        let fault = self.fault(kind);
        loop {
            let scheduled = self.common.schedule(fault.clone(), |common| {
                if self.has_triggers { trigger(common, self.shard_size, earlier) } else { None }
            });

            // A fault that sets a record back has to outlast the age of its copy.
            let Fault::Action(drawn) = &fault else { return scheduled };
            if drawn.name != CHANGED_RECORD
                || action::check_copy(self.scenario, &scheduled, drawn).is_ok()
            {
                return scheduled;
            }
        }
    }

    fn fault(&mut self, kind: FaultKind) -> Fault {
        let common = &mut self.common;
        match kind {
            FaultKind::Action(SLOW_COORDINATION) => action::with(
                &SLOW_COORDINATION,
                HumanDuration(common.delay(10..=2_000)).to_string(),
            ),
            FaultKind::Action(CHANGED_RECORD) => {
                // Without the record of its disk, a node that is down has to repair that disk.
                let mut forms = SELF_HEALING.to_vec();
                forms.retain(|form| *form != "disks/N" || self.replacements_left > 0);
                let form = common.one_of(&forms);
                self.replacements_left -= usize::from(form == "disks/N");

                let number = match form {
                    "losses/N" => common.shard(),
                    _ => common.rng.random_range(1..=self.nodes),
                };
                let path = form.replace('N', &number.to_string());
                let mut argument = toml::Table::from_iter([("path".to_owned(), path.into())]);
                if form.contains('/') && common.rng.random_ratio(1, 3) {
                    let age = HumanDuration(common.delay(10..=SECOND_MS));
                    argument.insert("backup".to_owned(), age.to_string().into());
                }
                action::with(&CHANGED_RECORD, argument)
            }
            FaultKind::Disk if self.replacements_left > 0 && common.rng.random_bool(0.5) => {
                self.replacements_left -= 1;
                let age = common.rng.random_range(COPY_AGE_MS);
                Fault::Disk {
                    node: common.one_node(),
                    fault: if self.copies_disks && common.rng.random_bool(0.5) {
                        DiskFault::OldCopy(Duration::from_millis(age))
                    } else {
                        DiskFault::Replaced
                    },
                }
            }
            _ => common.fault(kind),
        }
    }
}

/// Sometimes picks an event as the start of a fault. It may never come.
fn trigger(common: &mut Generator<'_>, members: u16, earlier: &[ScheduledFault]) -> Option<Start> {
    let shard = common.shard();
    let rare: Vec<_> = earlier.iter().flat_map(|scheduled| rare_events(&scheduled.fault)).collect();
    if let Some(&&event) = rare.choose(common.rng).filter(|_| common.rng.random_bool(0.4)) {
        return Some(when(event, shard));
    }

    match common.rng.random_range(0..10) {
        0 | 1 if members > 1 => {
            let events = [
                "writer(S) elected",
                "writer(S) demoted",
                "writer(S) released",
                "writer(S) rolled back",
                "election(S) started",
            ];
            Some(when(common.one_of(&events), shard))
        }
        2 => {
            let what = common.one_of(&CountUnit::ALL);
            Some(Start::After(Count { count: common.rng.random_range(1..=OK_COUNT_MAX), what }))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use testbed::name::Name;
    use testbed::spec::scenario::End;

    use super::*;

    #[test]
    fn random_scenarios_are_valid_and_deterministic() {
        let text = "name = \"x\"\nrandom = { faults = 8, quiet_period = \"6s\" }\n";
        let file = store().parse("x", "x.toml", text).unwrap();
        let of_seed = |seed| draw(file.scenario.clone(), file.random().unwrap(), seed);
        let mut kinds = BTreeSet::new();
        let mut all_files = String::new();

        for seed in 0..1000 {
            let drawn = of_seed(seed);
            assert_eq!(drawn, of_seed(seed));
            let again = store().parse("x", "x.toml", &drawn.to_toml()).unwrap();
            assert_eq!(again, drawn.clone().into(), "{}", drawn.to_toml());

            all_files += &drawn.to_toml();
            for fault in &drawn.faults {
                kinds.insert(fault.fault.kind());
                let over = match (fault.end, fault.start_by) {
                    (End::Until(end), _) => end,
                    (End::For(lasting), Some(start_by)) => start_by + lasting,
                    (End::WithTheWorkload, start_by) if fault.fault.is_instantaneous() => {
                        start_by.unwrap_or_default()
                    }
                    other => panic!("{other:?}"),
                };
                assert!(over <= Duration::from_secs(24), "{fault:?}");
            }
        }

        let store = store();
        let actions = store.system.base().actions.names().map(Name::new).map(FaultKind::Action);
        assert!(kinds.insert(FaultKind::SlowThreads), "simulated nodes have no threads");
        assert!(kinds.insert(FaultKind::Reset) && kinds.insert(FaultKind::Hold), "nor TCP");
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
            "bandwidth",
            "tail_latency = false",
        ] {
            assert!(all_files.contains(word), "{word} is never drawn");
        }
    }
}
