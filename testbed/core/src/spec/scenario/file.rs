//! The file format: every field with its default and meaning.
//!
//! The same types read and write a file, and check each single value. `validate.rs` checks the
//! values against each other and the system, and converts them to a [`Scenario`](super::Scenario).

pub(super) mod bounded;
pub(super) mod fault;
mod workload;

use serde::{Deserialize, Serialize};
use toml::Spanned;

use self::bounded::Number;
use self::fault::FaultFields;
pub(super) use self::workload::{Step, Workload};
use super::crash_state::CrashState;
use super::origin::Origin;
use crate::date::Date;
use crate::spec::known_failure::KnownFailure;
use crate::spec::system::{DiskModel, OrderedTable};
use crate::units::HumanDuration;
use crate::workload::limits::Limits;

/// Contents of a scenario file.
// The tables are written one by one, since only the system knows the keys of some.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    /// One-line description.
    pub(super) name: String,
    /// Default seed. A file that reproduces one run has it.
    pub(super) seed: Option<u64>,
    /// When a run in virtual time begins; default today for your own systems and commands.
    pub(super) date: Option<Date>,
    /// Marks the file of a failure. A pass of its own seed alone is then inconclusive.
    pub(super) origin: Option<Origin>,
    /// Failures that are counted, but fail no run. They are added to the system's.
    pub(super) known_failures: Option<Vec<KnownFailure>>,
    /// Replaces `fault`: each seed draws its own faults, cluster and workload.
    pub(super) random: Option<Spanned<Random>>,
    /// Faults that come and go, drawn from the seed.
    pub(super) nemesis: Option<Spanned<WrittenPeriodic>>,
    /// Upgrades one host after the other.
    #[serde(skip_serializing)]
    pub(super) rolling: Option<Spanned<Rolling>>,
    /// What a power loss leaves of the unsynced changes.
    pub(super) crash_state: Option<CrashState>,
    /// Whether all that the first start has written is durable when the workload begins.
    pub(super) old_disks: Option<bool>,
    /// The model of the disks; default the system's.
    pub(super) disk_model: Option<DiskModel>,
    /// `nodes`, the variant, and the system's parameters.
    #[serde(skip_serializing)]
    pub(super) cluster: Option<Spanned<OrderedTable<Spanned<toml::Value>>>>,
    /// What the clients do.
    #[serde(default, skip_serializing)]
    pub(super) workload: Workload,
    /// The faults, each with its start and its end.
    #[serde(default, skip_serializing)]
    pub(super) fault: Vec<Spanned<FaultFields>>,
    /// Limits on the statistics of a run.
    #[serde(skip_serializing)]
    pub(super) limits: Option<Spanned<Limits>>,
    /// Expected verdicts, by the name of a check or of a variant.
    #[serde(rename = "expect", skip_serializing)]
    pub(super) _expect: Option<toml::Value>,
}

/// `random = {…}`: limits for what each seed draws.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Random {
    /// Maximum number of faults.
    pub(super) faults: Number<1, 100>,
    /// Time without faults at the end of the workload.
    pub(super) quiet_period: HumanDuration,
    /// The settings that each seed draws, too; default none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) vary: Vec<Dimension>,
    /// The faults to draw from, by their names in `tolerates`; default those that are tolerated.
    pub(super) kinds: Option<Vec<String>>,
    /// The one fault to draw, for each kind of request between the machines of an application.
    pub(super) at_steps: Option<StepFault>,
}

/// Settings that a seed can draw. What `--set` states is never drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Dimension {
    /// The number of nodes, from `sizes` of the system.
    Nodes,
    /// The latency of stdio nodes and their services. Servers get theirs as a fault `network`.
    Latency,
    /// The rate, the number and the deadline of the clients, as multiples of the stated ones, and
    /// their `load`.
    Rate,
    /// The numbers of keys and of readers, the `mix`, and whether requests arrive together.
    Contention,
    /// The values, as far as the checks of the workload allow, and their size.
    Values,
    /// The length of the run, which ends one `quiet_period` after its faults.
    Duration,
}

/// The faults of applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum StepFault {
    /// A request has had its effect, and its connection is reset in place of the reply.
    LostReply,
    /// A connection is reset as a request is about to use it, or all those of a service are.
    ConnectionReset,
    /// A request or its reply is late, while those on other connections overtake it.
    HeldRequest,
    /// A process is killed after one step, and before the next or its own reply.
    WorkerKilled,
}

/// `rolling = {…}`: a rolling upgrade.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Rolling {
    /// Time between two restarts; default 15 s and the system's `settle`.
    pub(super) interval: Option<HumanDuration>,
    /// Whether all hosts then return to the old version; default false.
    #[serde(default)]
    pub(super) rollback: bool,
}

/// `nemesis = {…}`: faults that recur.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct WrittenPeriodic {
    /// Names of the faults. Only the system knows all that are allowed.
    pub(super) faults: Vec<String>,
    /// Mean time for which a fault lasts, and until the next.
    pub(super) interval: HumanDuration,
}
