//! The format of `leaders.jsonl`: what was observed of the leaders of servers.

use serde::{Deserialize, Serialize};

/// Name of the file, next to the history.
pub const CLAIMS_FILE: &str = "leaders.jsonl";

/// Nanoseconds within which the answers of several nodes count as simultaneous.
pub(crate) const SAME_MOMENT_NS: u64 = 10_000_000;

/// An observation that a node claims to lead, or that it does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Nanoseconds since the workload began; 0 for an earlier observation.
    pub time: u64,
    /// The node.
    pub node: u64,
    /// Its group. Each group has a leader of its own.
    #[serde(default)]
    pub group: u32,
    /// Whether it claims to lead.
    pub leads: bool,
    /// The term that it names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// How this is known.
    pub source: ClaimSource,
}

/// The way in which a claim was observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimSource {
    /// The node has logged it.
    Log,
    /// An event has named the leaders.
    Event,
    /// A process of the node has ended.
    Exit,
    /// The probe of the role has answered during the run.
    Probe,
    /// That probe has answered at the end of a replay up to this time.
    Replay,
}

impl Claim {
    /// A claim in group 0, without a term.
    #[must_use]
    pub fn new(time: u64, node: u64, leads: bool, source: ClaimSource) -> Self {
        Self { time, node, group: 0, leads, term: None, source }
    }
}

impl ClaimSource {
    /// Whether it tells only of one moment. Any other claim holds until the next one of its node.
    #[must_use]
    pub fn is_answer(self) -> bool {
        matches!(self, Self::Probe | Self::Replay)
    }
}
