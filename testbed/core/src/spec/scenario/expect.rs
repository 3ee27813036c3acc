//! Expected verdict of each guarantee, by variant.

use std::collections::BTreeMap;

use strum::{Display, EnumString, IntoStaticStr};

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
