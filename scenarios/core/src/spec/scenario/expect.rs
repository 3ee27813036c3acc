//! Expected verdict of each guarantee, by variant.

use std::collections::BTreeMap;
use std::fmt;

use checker::Guarantee;

use super::Scenario;
use crate::spec::check::Check;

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

/// Expectations that a scenario states, by the name of the variant. No table is empty.
pub type Expectations = BTreeMap<&'static str, BTreeMap<Check, Expected>>;

impl Scenario {
    /// Expected verdict of a check. Unless the scenario states one, it must hold if the system
    /// promises it.
    #[must_use]
    pub fn expected(&self, check: impl Into<Check>) -> Expected {
        let check = check.into();
        let mut promises = self.description().promises.iter().flatten();
        let is_promised =
            self.description().is_promised(check) || promises.any(|it| it.get_ref().implies(check));
        let stated = self.expect.get(self.variant).and_then(|stated| stated.get(&check)).copied();
        stated.unwrap_or(if is_promised { Expected::Holds } else { Expected::Any })
    }

    /// Whether a run fails if the cluster does not serve again after the last fault.
    #[must_use]
    pub fn must_recover(&self) -> bool {
        self.description().events.is_none() || self.expected(Guarantee::Recovery) == Expected::Holds
    }
}
