//! `crash_state = "last-write"`: what the power losses of a run leave of the unsynced changes.
//!
//! A disk can be left in far too many states to try them all. Few of them tell much, as Pillai et
//! al. found ("All file systems are not created equal", OSDI 2014).

use serde::{Deserialize, Serialize};

/// The unsynced changes that survive a power loss.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display,
)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum CrashState {
    /// None. This shows a missing sync.
    Nothing,
    /// Only the last write. This shows a missing sync between two writes.
    LastWrite,
    /// All but one page or one change of a size, which the seed draws.
    AllButOne,
    /// All, but the last write is cut at a sector.
    Torn,
    /// A subset that the seed draws.
    Subset,
    /// Only names and sizes, so that appended data reads as zeros if the model allows that.
    Sizes,
}

impl CrashState {
    /// Those in which something survives.
    pub const PARTIAL: [Self; 5] =
        [Self::Sizes, Self::LastWrite, Self::AllButOne, Self::Torn, Self::Subset];
}
