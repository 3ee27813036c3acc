//! The fields of `[workload]`, and which of them apply to a workload.

use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::bounded::{DAY, HOUR, MINUTE, Number, Rate, SECOND, Time, ValueSize, WEEK};
use crate::units::HumanDuration;
use crate::workload::load::Load;
use crate::workload::settings::{ClientCapabilities, Levels, Mix, PACE_MAX, Setting, Values};
use crate::workload::{Judged, WorkloadKind};

/// `[workload]`: operations of the clients.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, macro_rules_attribute::macro_rules_derive(crate::schema::Spanless))]
#[serde(deny_unknown_fields)]
pub(crate) struct Workload {
    /// A name or a file. Default: the system's, or the first that the client can run.
    pub(crate) kind: Option<String>,
    /// Number of sessions; default 8.
    pub(crate) clients: Option<Number<1, 1000>>,
    /// Number of keys; default 16.
    pub(crate) keys: Option<Number<1, 10_000>>,
    /// Maximum number of steps of a transaction; default 4.
    pub(crate) max_txn_length: Option<Number<1, 1000>>,
    /// Number of writes after which a numbered key is replaced; default 16.
    pub(crate) max_writes_per_key: Option<Number<1, 1_000_000>>,
    /// Operations with their times and clients; default random operations.
    pub(crate) script: Option<Vec<Spanned<Step>>>,
    /// Relative frequencies of the operations; default get 50, set 40, and delete 10 and cas 20
    /// if the client has them.
    pub(crate) mix: Option<Mix>,
    /// Relative frequencies of the read levels; default as in the system file.
    pub(crate) levels: Option<Levels>,
    /// Maximum rate of each client, which pauses between its operations; default 2.
    pub(crate) ops_per_second: Option<Rate>,
    /// Time for which the clients send requests; default 30 s.
    pub(crate) duration: Option<Time<SECOND, HOUR>>,
    /// Time for which a client waits for a reply; default 2 s.
    pub(crate) deadline: Option<Time<1, MINUTE>>,
    /// Time from which the workload ends as soon as the system has recovered; default never.
    pub(crate) min_duration: Option<Time<SECOND, HOUR>>,
    /// Time after which a command counts as hanging; default 10 minutes.
    pub(crate) timeout: Option<Time<1, WEEK>>,
    /// When a command must pass; by default after the recovery.
    pub(crate) judge: Option<Judged>,
    /// Minimum number of acknowledged operations. A run with fewer is inconclusive. Default: five
    /// eighths of what the clients can do, at most 300, and 0 for a script.
    pub(crate) min_ok: Option<u64>,
    /// Time before which the clients leave out their random operations; default 0 s.
    pub(crate) skip: Option<Time<0, HOUR>>,
    /// Changes of `ops_per_second`, in the order of their times; default none.
    pub(crate) load: Option<Load>,
    /// Number of sessions that only read; default 0.
    pub(crate) readers: Option<Number<0, 999>>,
    /// Whether the clients send their requests at the same moments; default false.
    pub(crate) together: Option<bool>,
    /// Number of operations that each client performs in a row.
    pub(crate) burst: Option<Number<1, 1000>>,
    /// Which values are written: `unique` (the default), `edge` with 0, or `repeated`.
    pub(crate) values: Option<Values>,
    /// Minimum size of each value; by default, most have a few bytes.
    pub(crate) value_bytes: Option<ValueSize>,
    /// Time that eventually consistent nodes get before the final reads; default 10 s.
    pub(crate) convergence: Option<Time<0, HOUR>>,
    /// How many times slower than usual the system reacts. Saved runs have it; default 1.
    pub(crate) pace: Option<Number<1, PACE_MAX>>,
    /// Time after the last fault within which the system must serve, and have all its data; default
    /// the system's.
    pub(crate) recovery_timeout: Option<Time<SECOND, DAY>>,
    /// Maximum time that clients may wait for a write while enough members are healthy; default
    /// the system's failure_detection + deadline + 2 s.
    pub(crate) availability_timeout: Option<Time<SECOND, HOUR>>,
}

/// One operation of a script: `get`, `set` or `delete` of a key.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct Step {
    /// Time of the request.
    pub(crate) at: HumanDuration,
    /// Number of the client.
    pub(crate) client: u32,
    /// The key to read.
    pub(crate) get: Option<String>,
    /// The key to write.
    pub(crate) set: Option<String>,
    /// The key to delete.
    pub(crate) delete: Option<String>,
    /// Read level; default lease.
    pub(crate) level: Option<String>,
}

impl Workload {
    /// Removes the settings that a workload would not obey, and returns the name of the first.
    pub(crate) fn remove_inapplicable(
        &mut self,
        kind: &WorkloadKind,
        client: &ClientCapabilities,
    ) -> Option<&'static str> {
        let obeys = |setting| kind.obeys(setting, client);
        let is_command = kind.command().is_some();

        // These values ask for nothing, so any workload accepts them.
        self.readers.take_if(|readers| readers.0 == 0);
        self.values.take_if(|values| *values == Values::Unique);
        let has_values = self.values.is_none_or(|values| obeys(Setting::Values(values)));

        first([
            ("keys", remove_unless(obeys(Setting::Keys), &mut self.keys)),
            ("readers", remove_unless(obeys(Setting::Readers), &mut self.readers)),
            ("mix", remove_unless(obeys(Setting::Operations), &mut self.mix)),
            ("levels", remove_unless(obeys(Setting::Operations), &mut self.levels)),
            ("max_txn_length", remove_unless(obeys(Setting::TxnLength), &mut self.max_txn_length)),
            (
                "max_writes_per_key",
                remove_unless(obeys(Setting::WritesPerKey), &mut self.max_writes_per_key),
            ),
            ("load", remove_unless(!is_command, &mut self.load)),
            ("timeout", remove_unless(is_command, &mut self.timeout)),
            ("judge", remove_unless(is_command, &mut self.judge)),
            ("values", remove_unless(has_values, &mut self.values)),
            ("convergence", remove_unless(kind.is_eventual(), &mut self.convergence)),
        ])
    }

    /// The same for the settings of random operations, if there is a script.
    pub(crate) fn remove_beside_script(&mut self) -> Option<&'static str> {
        let is_random = self.script.is_none();
        first([
            ("mix", remove_unless(is_random, &mut self.mix)),
            ("levels", remove_unless(is_random, &mut self.levels)),
            ("together", remove_unless(is_random, &mut self.together)),
            ("ops_per_second", remove_unless(is_random, &mut self.ops_per_second)),
            ("load", remove_unless(is_random, &mut self.load)),
        ])
    }
}

/// Returns whether it has removed a value.
fn remove_unless<T>(is_obeyed: bool, field: &mut Option<T>) -> bool {
    field.take_if(|_| !is_obeyed).is_some()
}

fn first<const N: usize>(removed: [(&'static str, bool); N]) -> Option<&'static str> {
    removed.into_iter().find_map(|(name, is_removed)| is_removed.then_some(name))
}
