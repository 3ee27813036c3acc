//! The settings of a workload, and what the system's client can do.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::WorkloadKind;
use super::judged::Judged;
use super::load::Load;
use super::operation::Function;
use super::script::Step;

/// Time for which a system must serve without a fault and without an error to count as recovered.
pub const CALM_PERIOD: Duration = Duration::from_secs(2);

/// Time in which a system of the usual pace recovers from its faults.
pub(crate) const USUAL_RECOVERY: Duration = Duration::from_secs(20);

/// The default of `convergence` at that pace, as in Maelstrom.
pub(crate) const CONVERGENCE: Duration = Duration::from_secs(10);

/// The default of `recovery_timeout` in virtual time. Sentinel takes six minutes to repeat a
/// failover, and many back-offs grow to five.
pub(crate) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);

/// Maximum of `pace`.
pub const PACE_MAX: u32 = 100;

/// Operations of the clients: random operations in closed loops, or a script.
#[derive(Clone, Debug, PartialEq)]
pub struct WorkloadSettings {
    /// Kind of the operations.
    pub kind: WorkloadKind,
    /// Number of sessions.
    pub clients: u32,
    /// The first sessions only read: this many, but never all. Writes wait at a node that
    /// is cut off, so only such a session keeps asking it.
    pub readers: u32,
    /// Number of keys.
    pub keys: u32,
    /// Maximum number of steps of a transaction.
    pub max_txn_length: u32,
    /// Number of writes after which a numbered key is replaced by a new one.
    pub max_writes_per_key: u32,
    /// Scripted operations in time order. Empty if the operations are random.
    pub script: Vec<Step>,
    /// Whether the clients send their requests at the same moments.
    pub together: bool,
    /// Number of operations that each client performs in a row. With several, all clients begin
    /// together.
    pub burst: u32,
    /// Which values are written.
    pub values: Values,
    /// Minimum size of each value in bytes.
    pub value_bytes: u64,
    /// Relative frequencies of the operations.
    pub mix: Mix,
    /// Relative frequencies of the read levels. All are 0 if the system has no levels.
    pub levels: Levels,
    /// Time for which the clients send requests.
    pub duration: Duration,
    /// Time before which the clients leave out their random operations. The later ones stay the
    /// same.
    pub skip: Duration,
    /// Time from which the workload ends as soon as the system has recovered from all faults.
    pub min_duration: Option<Duration>,
    /// Maximum rate of each client.
    pub ops_per_second: f64,
    /// The changes of that rate.
    pub load: Load,
    /// Time for which a client waits for a reply.
    pub deadline: Duration,
    /// Time after which a command counts as hanging, unless that is left to the default.
    pub timeout: Option<Duration>,
    /// When a command must pass. Other workloads have no such setting.
    pub judge: Option<Judged>,
    /// `min_ok`, unless the scenario leaves it to follow the rate.
    pub stated_min_ok: Option<u64>,
    /// Time that the nodes of an eventually consistent workload get before the final reads.
    pub convergence: Duration,
    /// The deadline for the recovery after the last fault, if the scenario or the system has one.
    pub recovery_timeout: Option<Duration>,
    /// How many times slower than usual the system reacts. The other fields already allow for it.
    pub pace: u32,
    /// Maximum time that clients may wait for a write to a shard while enough of its members are
    /// healthy. It also applies during faults.
    pub availability_timeout: Duration,
}

impl WorkloadSettings {
    /// A load under which transactions of different lengths overlap on a few young keys, in two
    /// bursts a second. Without faults, the load is all that can bring out a bug, so it is higher.
    pub(crate) fn with_overlap(self, has_faults: bool) -> Self {
        let burst = if has_faults { 4 } else { 20 };
        let ops_per_second = f64::from(2 * burst);
        Self { ops_per_second, burst, keys: 3, max_writes_per_key: 8, max_txn_length: 5, ..self }
    }

    /// The time that the system gets for each step of its recovery in any case. Before it is
    /// accused, it gets [more](crate::cluster::patience).
    #[must_use]
    pub fn usual_recovery(&self) -> Duration {
        self.recovery_timeout.unwrap_or(USUAL_RECOVERY * self.pace)
    }

    /// Whether data that comes later than `convergence` counts as lost.
    pub(crate) fn must_converge_in_time(&self) -> bool {
        let is_overdue = self.recovery_timeout.is_some_and(|timeout| timeout <= self.convergence);
        self.kind.is_eventual() && (is_overdue || self.convergence != CONVERGENCE * self.pace)
    }

    /// Whether the clients are idle when the workload ends.
    #[must_use]
    pub fn ends_idle(&self) -> bool {
        self.load.factor_before(self.duration) == 0.0
    }

    /// Whether a session only reads.
    pub(crate) fn is_reader(&self, session: u64) -> bool {
        session < self.readers.min(self.clients - 1).into()
    }

    /// The names of the keys of registers.
    #[must_use]
    pub fn key_names(&self, has_odd_keys: bool) -> Vec<String> {
        let key = |number: u32| {
            let plain = format!("k{number}");
            let is_plain = !has_odd_keys || self.script.iter().any(|step| step.key == plain);
            if is_plain { plain } else { odd_key(number) }
        };
        (0..self.keys).map(key).collect()
    }

    /// Minimum number of acknowledged operations. A run with fewer is inconclusive. The default is
    /// five eighths of what the clients can do, and at most 300. A burst counts as one operation,
    /// since it provokes conflicts.
    #[must_use]
    pub fn min_ok(&self) -> u64 {
        let rounds = self.operations() as u64 / u64::from(self.burst);
        self.stated_min_ok.unwrap_or((rounds * 5 / 8).min(300))
    }

    /// The number of operations that the clients perform if every operation completes immediately.
    #[must_use]
    pub fn operations(&self) -> f64 {
        let seconds = self.load.client_time(self.duration).as_secs_f64();
        match self.script.len() {
            0 => f64::from(self.clients) * self.ops_per_second * seconds,
            steps => steps as f64,
        }
    }
}

/// The values of a workload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Values {
    /// Positive numbers, none twice for a key.
    #[default]
    Unique,
    /// Also those that code tends to mistake for no value: 0 and, in registers, [`EMPTY_VALUE`].
    Edge,
    /// The same few numbers again and again, 0 among them.
    Repeated,
}

/// The value that the built-in clients store as an empty text.
pub const EMPTY_VALUE: i64 = i32::MAX as i64;

/// Relative frequencies of the operations. They need not add up to 100.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Mix {
    /// Reads.
    pub get: u32,
    /// Writes.
    pub set: u32,
    /// Deletes.
    pub delete: u32,
    /// Compare-and-sets.
    #[serde(skip_serializing_if = "is_zero")]
    pub cas: u32,
    /// Scans of all keys, or of those with a prefix.
    #[serde(skip_serializing_if = "is_zero")]
    pub scan: u32,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(share: &u32) -> bool {
    *share == 0
}

/// A key of random operations. Most are short. The others are what clients also use: capitals,
/// spaces, other alphabets, long names.
pub(crate) fn odd_key(number: u32) -> String {
    match number % 8 {
        2 => format!("K{number}"),
        4 => format!("k {number}/%2F"),
        5 => format!("ключ-{number}"),
        7 => format!("k{number}-{}", "long".repeat(20)),
        _ => format!("k{number}"),
    }
}

/// The number in a key.
pub fn key_number(key: &str) -> u32 {
    key.split(|letter: char| !letter.is_ascii_digit())
        .find_map(|digits| digits.parse().ok())
        .unwrap_or(0)
}

/// Relative frequencies of the read levels. They need not add up to 100.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Levels {
    /// Served by the leader under its lease.
    pub lease: u32,
    /// Served by the leader after a quorum has confirmed it.
    pub quorum: u32,
    /// Served by the leader without a check.
    pub local: u32,
    /// Served by any member, with the session's token.
    pub replica: u32,
}

/// A setting that only some workloads have. The others refuse it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// `keys`.
    Keys,
    /// `readers`.
    Readers,
    /// `mix`, `levels` and `script`.
    Operations,
    /// `max_txn_length`.
    TxnLength,
    /// `max_writes_per_key`.
    WritesPerKey,
    /// `values`, with this value.
    Values(Values),
}

/// What the client of a system can do.
#[derive(Clone, Debug)]
pub struct ClientCapabilities {
    /// The types of the requests that it knows.
    pub requests: Vec<&'static str>,
    /// Whether its reads have levels.
    pub has_levels: bool,
    /// Whether keys may be long, and have spaces and other alphabets.
    pub has_odd_keys: bool,
}

impl ClientCapabilities {
    /// Whether the client knows the request of a function.
    #[must_use]
    pub fn has(&self, function: Function) -> bool {
        self.requests.contains(&function.request_type())
    }

    /// The level of a read that must not be stale.
    #[must_use]
    pub fn strong_level(&self) -> Option<checker::Level> {
        self.has_levels.then_some(checker::Level::Lease)
    }
}
