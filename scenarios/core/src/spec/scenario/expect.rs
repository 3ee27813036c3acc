//! Expected verdict of each guarantee, by variant.

use std::collections::BTreeMap;
use std::fmt;

use checker::Guarantee;
use checker::maelstrom::Promise;

use super::Scenario;
use crate::workload::Check;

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
        let stated = self.expect.get(self.variant);
        if let Some(expected) = stated.and_then(|stated| stated.get(&check)) {
            return *expected;
        }

        let mut allowed = stated.into_iter().flatten().filter(|(_, it)| **it != Expected::Holds);
        let is_excused = allowed.any(|(other, _)| other.excuses(check));
        if self.is_promised(check) && !is_excused { Expected::Holds } else { Expected::Any }
    }

    /// Whether a run fails if the cluster does not serve again after the last fault.
    #[must_use]
    pub fn must_recover(&self) -> bool {
        let check = match self.description().events {
            Some(_) => Check::from(Guarantee::Recovery),
            None => Promise::AnswersAgain.into(),
        };
        self.expected(check) == Expected::Holds
    }
}
