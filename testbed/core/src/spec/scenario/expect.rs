//! Expected verdict of each guarantee, by variant.

use std::collections::BTreeMap;

use checker::Guarantee;
use checker::maelstrom::Promise;
use strum::{Display, EnumString, IntoStaticStr};

use super::Scenario;
use crate::name::Name;
use crate::workload::Check;

/// Expected verdict of a guarantee over all seeds of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, EnumString, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Expectation {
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

impl Expectation {
    /// Name in a file.
    #[must_use]
    pub fn word(self) -> &'static str {
        self.into()
    }
}

/// Expectations that a scenario states, by the name of the variant. No table is empty.
pub type Expectations = BTreeMap<Name, BTreeMap<Check, Expectation>>;

impl Scenario {
    /// Expected verdict of a check. Unless the scenario states one, it must hold if the system
    /// promises it.
    #[must_use]
    pub fn expected(&self, check: impl Into<Check>) -> Expectation {
        let check = check.into();
        let stated = self.expect.get(&self.variant);
        if let Some(expected) = stated.and_then(|stated| stated.get(&check)) {
            return *expected;
        }

        // A violation that the scenario allows may bring others with it.
        let is_excused = stated
            .into_iter()
            .flatten()
            .any(|(other, expected)| *expected != Expectation::Holds && other.excuses(check));
        if self.is_promised(check) && !is_excused { Expectation::Holds } else { Expectation::Any }
    }

    /// Whether a run fails if the cluster does not serve again after the last fault.
    #[must_use]
    pub fn must_recover(&self) -> bool {
        let check = match self.variant().events {
            Some(_) => Check::from(Guarantee::Recovery),
            None => Promise::AnswersAgain.into(),
        };
        self.expected(check) == Expectation::Holds
    }
}
