//! The store as a system under test: `scenarios/systems/kv.toml`, the additions in `system.toml`,
//! and the validation rules that neither file can express.

pub mod action;
pub mod directed;
pub mod engines;
mod outage;
mod random;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use checker::{Event, Level};
use kv::config::{ClusterConfig, ConfigError};
use kv::engine::EngineKind;
use kv_core::{Fencing, QuorumError};
use kv_testbed::data::DataShape;
use testbed::name::Name;
use testbed::problem::{Located, Problem};
use testbed::spec::scenario::{
    BitFlipTarget, DiskFault, Draws, Fault, FaultKind, MachineFault, PartId, Pick, Random,
    Scenario, ScheduledFault, SystemHooks, SystemUnderTest, Target,
};
use testbed::spec::system::{SHIPPED, System, text};
use testbed::units::{ByteSize, HumanDuration};

/// Name of the coordination service as a target.
pub const COORDINATION: Name = Name::new("coordination");
/// Name of the role of the node that runs an election.
pub const ELECTOR: Name = Name::new("elector");

/// Longest wait for a write while no election is needed. A healthy simulated disk takes up to a
/// second for a sync, and a write may wait for two.
const STEADY_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads the description of the store.
#[must_use]
pub fn system() -> System {
    let (name, file) = SHIPPED.into_iter().find(|(name, _)| *name == "kv").expect("it is shipped");
    System::parse(name, name, &[file, include_str!("system.toml"), &engines::parameter()])
        .expect("the files are valid")
}

/// The store with its default parameters, against which scenario files are parsed.
#[must_use]
pub fn store() -> SystemUnderTest {
    static SYSTEM: LazyLock<Arc<System>> = LazyLock::new(|| Arc::new(system()));
    SystemUnderTest { hooks: &StoreHooks, ..SystemUnderTest::new(SYSTEM.clone()) }
}

/// The cluster parameters of a scenario, parsed into the store's types.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Shards, N, Q, E and the protocol.
    pub config: ClusterConfig,
    /// Storage engine of the nodes.
    pub engine: EngineKind,
    /// Size of a log segment in bytes, if the scenario sets it. A short run never reaches the
    /// defaults of this and the next two sizes.
    pub segment_bytes: Option<u64>,
    /// Bytes of log between two checkpoints, if the scenario sets them.
    pub checkpoint_bytes: Option<u64>,
    /// Bytes of log to retain for lagging members, if the scenario sets them.
    pub log_retain_bytes: Option<u64>,
    /// Session timeout of the coordination service.
    pub session_timeout: Duration,
    /// Whether the writer serves `lease` reads under its lease. If not, they are `quorum` reads.
    pub lease_reads: bool,
    /// Whether the nodes use the production gRPC transport.
    pub grpc_links: bool,
    /// Whether each start of a node changes the sizes of its segments and checkpoints.
    pub vary_sizes: bool,
    /// Whether each start of a node changes its address.
    pub vary_addresses: bool,
    /// Size of the parts of snapshots and moves, if set.
    pub part_bytes: Option<u64>,
    /// Time of one read of an engine's file, if set. The engine then has hardly any cache.
    pub read_time: Option<Duration>,
    /// Free space of a disk at the start of the fault `low-space`, if set.
    pub free_bytes: Option<u64>,
    /// The keys, values and pages of the clients.
    pub shape: DataShape,
    /// Whether one more client makes every kind of request that the API has.
    pub every_request: bool,
    /// Whether a few messages, syncs and replies of the coordination service take up to seconds,
    /// even without a fault.
    pub tail_latency: bool,
}

impl Settings {
    /// Reads the parameters of a scenario.
    ///
    /// # Panics
    /// If the scenario was not validated for the store.
    #[must_use]
    pub fn of(scenario: &Scenario) -> Self {
        let value = |name| scenario.topology().parameter(name).map(text);
        let is_on =
            |name| scenario.topology().parameter(name).and_then(toml::Value::as_bool) == Some(true);
        let size = |name| Some(value(name)?.parse::<ByteSize>().ok()?.0);
        let count = |name| value(name)?.parse::<u16>().ok();
        let time = |name| Some(value(name)?.parse::<HumanDuration>().ok()?.0);

        Self {
            config: config(scenario).expect("it was checked"),
            engine: value("engine")
                .and_then(|engine| EngineKind::named(&engine, engines::known()).ok())
                .expect("it was checked"),
            segment_bytes: size("segment_bytes"),
            checkpoint_bytes: size("checkpoint_bytes"),
            log_retain_bytes: size("log_retain_bytes"),
            session_timeout: time("session_timeout").expect("it was checked"),
            lease_reads: is_on("lease_reads"),
            grpc_links: is_on("grpc_links"),
            vary_sizes: is_on("vary_sizes"),
            vary_addresses: is_on("vary_addresses"),
            part_bytes: size("part_bytes"),
            read_time: time("read_time"),
            free_bytes: size("free_bytes"),
            shape: DataShape {
                value_bytes: scenario.workload.value_bytes as usize,
                key_slots: count("key_slots"),
                has_extreme_sizes: is_on("extreme_sizes"),
                page_rows: count("page_rows").map_or(DataShape::default().page_rows, u32::from),
            },
            every_request: is_on("every_request"),
            tail_latency: is_on("tail_latency"),
        }
    }
}

/// Whether a scenario runs the fenced protocol.
#[must_use]
pub fn is_fenced(scenario: &Scenario) -> bool {
    scenario.variant == Fencing::Epoch.name()
}

/// Whether an operator takes part, so that members and slots may change.
#[must_use]
pub fn has_operator(scenario: &Scenario) -> bool {
    scenario.actions().any(|action| !action.exists_in(Fencing::None.name()))
}

fn config(scenario: &Scenario) -> Result<ClusterConfig, ConfigError> {
    let count = |name| usize::try_from(scenario.topology().parameter(name)?.as_integer()?).ok();
    let members = scenario.topology().members().into();
    let write_quorum = count("write_quorum").unwrap_or(ClusterConfig::majority(members));
    let fencing = if is_fenced(scenario) { Fencing::Epoch } else { Fencing::None };
    ClusterConfig::new(
        scenario.topology().shards(),
        members,
        write_quorum,
        count("election_quorum"),
        fencing,
    )
}

/// Validation and random generation of the store's scenarios.
pub struct StoreHooks;

impl SystemHooks for StoreHooks {
    fn program(&self) -> Option<&'static str> {
        Some(splitbrain::cli::names::simulator())
    }

    fn check_cluster(&self, scenario: &Scenario) -> Result<(), (&'static str, Problem)> {
        config(scenario).map(drop).map_err(|error| {
            let field = match error {
                ConfigError::Shards(_) => "shards",
                ConfigError::Quorum(QuorumError::ReplicationFactor(_)) => "replication_factor",
                ConfigError::Quorum(QuorumError::WriteQuorum { .. }) => "write_quorum",
                ConfigError::Quorum(QuorumError::ElectionQuorum { .. }) => "election_quorum",
            };
            (field, Problem::Invalid(error.to_string()))
        })
    }

    fn check_fault(&self, scenario: &Scenario, scheduled: &ScheduledFault) -> Result<(), Problem> {
        let mut targets = scheduled.fault.targets().into_iter().flat_map(|group| group.0);
        if let Some(elector) =
            targets.find(|target| matches!(target, Target::Of(_, Pick::Role(ELECTOR))))
            && scenario.topology().members() < 2
        {
            let message =
                format!("{elector} cannot exist: with replication_factor 1 there is no election");
            return Err(Problem::Invalid(message));
        }

        match &scheduled.fault {
            Fault::Action(action) => action::check(scenario, scheduled, action),
            Fault::Disk { fault, .. } => {
                let (size, without) = match fault {
                    DiskFault::BitFlip(BitFlipTarget::Sealed) => {
                        ("segment_bytes", "no log segment fills up during a run")
                    }
                    _ if needs_checkpoints(&scheduled.fault) => {
                        ("checkpoint_bytes", "no run reaches a checkpoint")
                    }
                    _ => return Ok(()),
                };

                let why =
                    format!("needs {size} in [cluster], such as \"8KiB\": without it {without}");
                scenario
                    .topology()
                    .parameter(size)
                    .map(drop)
                    .ok_or(Problem::contradiction(fault.name(), why))
            }
            _ => Ok(()),
        }
    }

    fn models_services(&self) -> bool {
        true
    }

    fn sections(&self) -> &'static [&'static str] {
        &["step"]
    }

    fn read_sections(&self, text: &str, draws: &Draws, scenario: &mut Scenario) -> Located<()> {
        directed::read(text, draws, scenario)
    }

    fn generator(&self) -> Option<fn(Scenario, &Random, u64) -> Scenario> {
        Some(random::draw)
    }

    fn describe(&self, scenario: &Scenario) -> String {
        let ClusterConfig { shards, replication_factor, write_quorum, .. } =
            Settings::of(scenario).config;
        let shards = checker::text::counted(shards.into(), "shard");
        let nodes = checker::text::counted(replication_factor, "node");
        format!("{shards} of {nodes}; a write is acknowledged when it is on {write_quorum}")
    }

    /// The unfenced protocol has no checkpoints or snapshots, because even its committed entries
    /// may be removed. A random or shrunk cluster may be too small for a network fault, and a shard
    /// from which an operator has removed members may have no minority.
    fn may_miss(&self, scenario: &Scenario, fault: &Fault) -> bool {
        let mut targets = fault.targets().into_iter().flat_map(|group| group.0);
        matches!(fault.kind(), FaultKind::Partition | FaultKind::Network)
            || (has_operator(scenario)
                && targets
                    .any(|target| matches!(target, Target::Of(PartId::Shard(_), Pick::Minority))))
            || (needs_checkpoints(fault) && !is_fenced(scenario))
    }

    /// An operator's commands freeze slots and move the writer's role, which takes longer.
    fn steady_timeout(&self, scenario: &Scenario) -> Option<Duration> {
        let has_commands = scenario.actions().any(|action| {
            action.name != action::LOST_MACHINE && !action.exists_in(Fencing::None.name())
        });
        (is_fenced(scenario) && !has_commands).then_some(STEADY_TIMEOUT)
    }

    fn outage_max(&self, scenario: &Scenario, faults: &[&Fault]) -> Option<Duration> {
        // In a directed run, the steps decide when a message arrives.
        outage::longest(scenario, faults)
            .filter(|_| is_fenced(scenario) && scenario.sections.is_empty())
    }

    /// | fault | what still works | page |
    /// |---|---|---|
    /// | the coordination service is down | everything | `docs/store/coordination.md` |
    /// | a disk is low on space | reads and deletes | `docs/store/storage.md` |
    /// | a disk is slow | reads | `docs/store/operating.md` |
    fn is_promised(&self, scenario: &Scenario, fault: &Fault, event: &Event) -> bool {
        let is_promised = match fault {
            Fault::Disk { node, fault: DiskFault::LowSpace } => {
                matches!(&*event.f, "read" | "delete")
                    && matches!(node.0[..], [one] if one.is_single())
            }
            Fault::Machine(_, MachineFault::SlowDisk(_)) => {
                matches!(event.level, Some(Level::Lease | Level::Quorum))
            }
            _ => fault.kills_optional_service(scenario),
        };
        is_promised && !has_operator(scenario)
    }
}

fn needs_checkpoints(fault: &Fault) -> bool {
    use DiskFault::{BitFlip, PowerLossInCheckpoint, PowerLossInSnapshot};
    matches!(
        fault,
        Fault::Disk {
            fault: PowerLossInCheckpoint | PowerLossInSnapshot | BitFlip(BitFlipTarget::Engine),
            ..
        }
    )
}
