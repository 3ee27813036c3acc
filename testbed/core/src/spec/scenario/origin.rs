//! `origin`: marks a file that was written because its seed has failed.

use serde::{Deserialize, Serialize};

/// What has written the file of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// Shrinking has reduced a failure to it.
    Shrunk,
    /// A soak has saved it as it was.
    Soak,
}
