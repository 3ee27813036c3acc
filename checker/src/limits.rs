//! Limits on the cost of a search. Beyond them the verdict is `unknown`.

/// Limits of the search for a linearization. All other checks are cheap.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limits {
    /// Maximum number of search states per key.
    pub states_max: usize,
    /// Maximum memory for the visited states of one key, in bytes.
    pub memo_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { states_max: 500_000, memo_bytes_max: 128 << 20 }
    }
}

/// Default grace period of a `links` event: the maximum distance between the event and the real
/// change, in nanoseconds. The nemesis acts shortly before or after it writes, and messages in
/// flight when a link is cut may still arrive.
pub const LINK_GRACE_NS: u64 = 200_000_000;
