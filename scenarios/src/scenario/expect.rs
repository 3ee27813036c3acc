//! Expected verdict of each guarantee, by fencing mode.

use std::collections::BTreeMap;
use std::fmt;

use checker::Guarantee;
use kv_core::Fencing;

/// Expected verdict of a guarantee over all seeds of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// Holds in every seed.
    Holds,
    /// Violated in at least one of [`SEEDS_TO_SHOW_VIOLATION`] seeds.
    Violated,
    /// May hold or be violated.
    Any,
}

/// Number of seeds within which an expected violation must occur. With fewer seeds, its absence
/// proves nothing.
pub const SEEDS_TO_SHOW_VIOLATION: usize = 100;

impl Expected {
    /// All values with their names in a file.
    pub(super) const ALL: [(Self, &'static str); 3] =
        [(Self::Holds, "holds"), (Self::Violated, "violated"), (Self::Any, "any")];

    /// Name in a file.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Holds => "holds",
            Self::Violated => "violated",
            Self::Any => "any",
        }
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// Expectations that a scenario states, by fencing mode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expectations {
    /// Under `fencing = "epoch"`.
    pub epoch: BTreeMap<Guarantee, Expected>,
    /// Under `fencing = "none"`.
    pub none: BTreeMap<Guarantee, Expected>,
}

impl Expectations {
    /// Expected verdict of a guarantee, stated or not.
    ///
    /// Without a statement, a guarantee must hold under `epoch` and may be violated under `none`.
    /// One exception also holds under `none`: a session reads its own writes as long as the writer
    /// stays the same.
    #[must_use]
    pub fn of(&self, fencing: Fencing, guarantee: Guarantee) -> Expected {
        let (named, unnamed) = match (fencing, guarantee) {
            (Fencing::Epoch, _) => (&self.epoch, Expected::Holds),
            (Fencing::None, Guarantee::ReadYourWritesStable) => (&self.none, Expected::Holds),
            (Fencing::None, _) => (&self.none, Expected::Any),
        };
        named.get(&guarantee).copied().unwrap_or(unnamed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_named_holds_under_epoch_and_may_break_under_none() {
        let mut expectations = Expectations::default();
        for guarantee in Guarantee::ALL {
            assert_eq!(expectations.of(Fencing::Epoch, guarantee), Expected::Holds);
        }
        let none = |guarantee| expectations.of(Fencing::None, guarantee);
        assert_eq!(none(Guarantee::NoLostWrite), Expected::Any);
        assert_eq!(none(Guarantee::ReadYourWritesStable), Expected::Holds);
        expectations.none.insert(Guarantee::NoLostWrite, Expected::Violated);
        assert_eq!(expectations.of(Fencing::None, Guarantee::NoLostWrite), Expected::Violated);
    }
}
