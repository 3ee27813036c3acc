//! The points on which Jepsen, Knossos and Porcupine interpret the same events differently.

use clap::ValueEnum;
use serde::Serialize;

use crate::value::Value;

/// How to interpret the events of a history. A field that is `None` takes the default of the file's
/// format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    /// Meaning of a read that returns nil.
    pub nil_read: Option<NilRead>,
    /// Meaning of a failed compare-and-set.
    pub failed_cas: Option<FailedCas>,
    /// Whether values are `[key, value]`. By default, the invocations of the reads show it.
    pub keys: Option<Keys>,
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

/// Whether the values of a history contain its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Keys {
    /// Each value is `[key, value]`, as with Jepsen's independent keys.
    Independent,
    /// Values are taken as they are.
    None,
}
