//! The points on which Jepsen, Knossos and Porcupine interpret the same events differently.

use clap::ValueEnum;
use serde::Serialize;

use crate::value::Value;

/// How to interpret the events of a history. A field that is `None` takes the default of the file's
/// format. A verdict that depends on a lenient default is `unknown`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    /// Meaning of a read that returns nil.
    pub nil_read: Option<NilRead>,
    /// Meaning of a failed compare-and-set.
    pub failed_cas: Option<FailedCas>,
    /// Whether values are `[key, value]`. By default, the invocations of the reads show it.
    pub keys: Option<Keys>,
    /// What orders the events. By default it is the lines if all have an `index`, or if the times
    /// agree with them, and otherwise the times.
    pub order: Option<Order>,
    /// What to do about a field that the format does not define.
    pub unknown_fields: UnknownFields,
    /// Value of each register before its first write.
    pub initial: Value,
}

/// Meaning of an `ok` read of a register that returns nil.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum NilRead {
    /// The register had no value. The default for JSON and for Porcupine's files.
    Absent,
    /// The read matches any value. The default for Jepsen's files, as in Knossos.
    Any,
}

/// Meaning of a compare-and-set that ends as `fail`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum FailedCas {
    /// It did not happen, for whatever reason. The default for JSON and for Jepsen's files.
    DidNotHappen,
    /// It found another value than it expected. The default for Porcupine's logs.
    Mismatch,
}

/// What gives the real-time order of the events of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Order {
    /// The order of the lines.
    Lines,
    /// The field `time`. Events with the same time are concurrent.
    Time,
}

/// What to do about a field that the format does not define.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum UnknownFields {
    /// Refuse one that seems to stand for a defined field, such as `Key`, or to tell objects apart.
    #[default]
    Check,
    /// Ignore all of them.
    Ignore,
}

/// Whether the values of a history contain its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Keys {
    /// Each value is `[key, value]`, as with Jepsen's independent keys.
    Independent,
    /// Values are taken as they are.
    None,
}
