//! The file format: every field with its default and meaning.
//!
//! These types only hold the values and their positions in the text. `validate.rs` converts them to
//! a [`Scenario`](super::Scenario).

pub(super) mod fault;

use serde::{Deserialize, Serialize};
use toml::Spanned;

use self::fault::FaultFields;
use super::crash_state::CrashState;
use super::origin::Origin;
use crate::date::Date;
use crate::spec::known_failure::KnownFailure;
use crate::spec::system::{DiskModel, OrderedTable};
use crate::units::{ByteSize, HumanDuration};
use crate::workload::Judged;
use crate::workload::limits::Limits;
use crate::workload::load::LoadChange;
use crate::workload::settings::{Levels, Mix, Values};

/// Contents of a scenario file.
#[derive(Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    /// One-line description.
    pub(super) name: Spanned<String>,
    /// Default seed. A file that reproduces one run has it.
    pub(super) seed: Option<u64>,
    /// When a run in virtual time begins; default today for your own systems and commands.
    pub(super) date: Option<Date>,
    /// Marks the file of a failure. A pass of its own seed alone is then inconclusive.
    pub(super) origin: Option<Origin>,
    /// Replaces `fault`: each seed draws its own faults, cluster and workload.
    pub(super) random: Option<Spanned<Random>>,
    /// Faults that come and go, drawn from the seed.
    pub(super) nemesis: Option<Spanned<WrittenPeriodic>>,
    /// Upgrades one host after the other.
    pub(super) rolling: Option<Spanned<Rolling>>,
    /// Failures that are counted, but fail no run. They are added to the system's.
    #[serde(default)]
    pub(super) known_failures: Vec<KnownFailure>,
    /// The model of the disks; default the system's.
    pub(super) disk_model: Option<DiskModel>,
    /// What a power loss leaves of the unsynced changes.
    pub(super) crash_state: Option<CrashState>,
    /// Whether all that the first start has written is durable when the workload begins.
    #[serde(default)]
    pub(super) old_disks: bool,
    /// `nodes`, the variant, and the system's parameters.
    pub(super) cluster: Option<Spanned<OrderedTable<Spanned<toml::Value>>>>,
    /// What the clients do.
    pub(super) workload: Option<Spanned<Workload>>,
    /// The faults, each with its start and its end.
    #[serde(default)]
    pub(super) fault: Vec<Spanned<FaultFields>>,
    /// Limits on the statistics of a run.
    pub(super) limits: Option<Spanned<Limits>>,
    /// Expected verdicts, by the name of a check or of a variant.
    #[serde(rename = "expect")]
    pub(super) _expect: Option<toml::Value>,
}

/// `random = {…}`: limits for what each seed draws.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Random {
    /// Maximum number of faults.
    pub(super) faults: u32,
    /// Time without faults at the end of the workload.
    pub(super) quiet_period: HumanDuration,
    /// The settings that each seed draws, too; default none.
    #[serde(default)]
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

/// `[workload]`: operations of the clients.
#[derive(Default, Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub(super) struct Workload {
    /// A name or a file. Default: the system's, or the first that the client can run.
    pub(super) kind: Option<Spanned<String>>,
    /// Number of sessions; default 8.
    pub(super) clients: Option<Spanned<u32>>,
    /// Number of sessions that only read; default 0.
    pub(super) readers: Option<Spanned<u32>>,
    /// Number of keys; default 16.
    pub(super) keys: Option<Spanned<u32>>,
    /// Maximum number of steps of a transaction; default 4.
    pub(super) max_txn_length: Option<Spanned<u32>>,
    /// Number of writes after which a numbered key is replaced; default 16.
    pub(super) max_writes_per_key: Option<Spanned<u32>>,
    /// Operations with their times and clients; default random operations.
    pub(super) script: Option<Spanned<Vec<Step>>>,
    /// Whether the clients send their requests at the same moments; default false.
    pub(super) together: Option<Spanned<bool>>,
    /// Number of operations that each client performs in a row.
    pub(super) burst: Option<Spanned<u32>>,
    /// Which values are written: `unique` (the default), `edge` with 0, or `repeated`.
    pub(super) values: Option<Spanned<Values>>,
    /// Minimum size of each value; by default, most have a few bytes.
    pub(super) value_bytes: Option<Spanned<ByteSize>>,
    /// Relative frequencies of the operations; default get 50, set 40, and delete 10 and cas 20
    /// if the client has them.
    pub(super) mix: Option<Spanned<Mix>>,
    /// Relative frequencies of the read levels; default as in the system file.
    pub(super) levels: Option<Spanned<Levels>>,
    /// Time for which the clients send requests; default 30 s.
    pub(super) duration: Option<Spanned<HumanDuration>>,
    /// Time from which the workload ends as soon as the system has recovered; default never.
    pub(super) min_duration: Option<Spanned<HumanDuration>>,
    /// Time before which the clients leave out their random operations; default 0 s.
    pub(super) skip: Option<Spanned<HumanDuration>>,
    /// Maximum rate of each client, which pauses between its operations; default 2.
    pub(super) ops_per_second: Option<Spanned<f64>>,
    /// Changes of that rate, in the order of their times; default none.
    pub(super) load: Option<Spanned<Vec<LoadChange>>>,
    /// Time for which a client waits for a reply; default 2 s.
    pub(super) deadline: Option<Spanned<HumanDuration>>,
    /// Time after which a command counts as hanging; default 10 minutes.
    pub(super) timeout: Option<Spanned<HumanDuration>>,
    /// When a command must pass; by default after the recovery.
    pub(super) judge: Option<Spanned<Judged>>,
    /// Minimum number of acknowledged operations. A run with fewer is inconclusive. Default: five
    /// eighths of what the clients can do, at most 300, and 0 for a script.
    pub(super) min_ok: Option<Spanned<u64>>,
    /// Time that eventually consistent nodes get before the final reads; default 10 s.
    pub(super) convergence: Option<Spanned<HumanDuration>>,
    /// How many times slower than usual the system reacts. Saved runs have it; default 1.
    pub(super) pace: Option<Spanned<u32>>,
    /// Time after the last fault within which the system must serve, and have all its data; default
    /// the system's.
    pub(super) recovery_timeout: Option<Spanned<HumanDuration>>,
    /// Maximum time that clients may wait for a write while enough members are healthy; default
    /// the system's failure_detection + deadline + 2 s.
    pub(super) availability_timeout: Option<Spanned<HumanDuration>>,
}

/// One operation of a script: `get`, `set` or `delete` of a key.
#[derive(Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub(super) struct Step {
    /// Time of the request.
    pub(super) at: Spanned<HumanDuration>,
    /// Number of the client.
    pub(super) client: Spanned<u32>,
    /// The key to read.
    pub(super) get: Option<Spanned<String>>,
    /// The key to write.
    pub(super) set: Option<Spanned<String>>,
    /// The key to delete.
    pub(super) delete: Option<Spanned<String>>,
    /// Read level; default lease.
    pub(super) level: Option<Spanned<String>>,
}
