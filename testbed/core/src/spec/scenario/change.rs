//! The field `parameters` of a fault. `upgrade.rs` applies it to the hosts of a scenario.

use std::collections::BTreeMap;

use checker::text::listed;

use crate::spec::system::text;

/// Values of parameters, by their names.
pub type Parameters = BTreeMap<String, toml::Value>;

/// The names of changes in summaries, in `tolerates` and in `--faults`.
pub const UPGRADE: &str = "upgrade";
pub const ROLLBACK: &str = "rollback";

/// The parameters with which the hosts of a fault start again, and which they then keep.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// `parameters = "new"`: those of the upgrade.
    Upgrade,
    /// `parameters = "old"`: those of the first start.
    Rollback,
    /// `parameters = {…}`: these values. The others stay as they are.
    Set(Parameters),
}

impl Change {
    /// Its name in summaries.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Upgrade => UPGRADE,
            Self::Rollback => ROLLBACK,
            Self::Set(_) => "reconfiguration",
        }
    }

    /// Value of the field `parameters` in a file.
    pub(super) fn to_toml(&self) -> toml::Value {
        match self {
            Self::Upgrade => "new".into(),
            Self::Rollback => "old".into(),
            Self::Set(values) => values.clone().into(),
        }
    }
}

/// "a=1 and b=2".
pub(crate) fn assignments(values: &Parameters) -> String {
    listed(values.iter().map(|(name, value)| format!("{name}={}", text(value))))
}
