//! Which checks must hold: what the system file promises, unless the scenario expects otherwise.

use std::collections::BTreeMap;

use checker::maelstrom::Promise;
use checker::outcome::Data;
use checker::{Consistency, Guarantee};

use super::expect::Expectation;
use crate::spec::system::Variant;
use crate::workload::{Check, WorkloadKind};

/// The promises of a variant under a workload.
#[derive(Clone, Copy)]
pub struct Promises<'a> {
    pub(crate) variant: &'a Variant,
    pub(crate) workload: &'a WorkloadKind,
    /// The scenario's `[expect]` for the variant.
    pub(crate) stated: Option<&'a BTreeMap<Check, Expectation>>,
}

impl Promises<'_> {
    /// Expected verdict of a check. Unless the scenario states one, it must hold if the system
    /// promises it.
    #[must_use]
    pub fn expected(self, check: impl Into<Check>) -> Expectation {
        let check = check.into();
        let stated = self.stated;
        if let Some(expected) = stated.and_then(|stated| stated.get(&check)) {
            return *expected;
        }

        // A violation that the scenario allows may bring others with it.
        let is_excused = stated
            .into_iter()
            .flatten()
            .any(|(other, expected)| *expected != Expectation::Holds && other.excuses(check));
        if self.has(check) && !is_excused { Expectation::Holds } else { Expectation::Any }
    }

    /// Whether a run fails if the cluster does not serve again after the last fault.
    #[must_use]
    pub fn must_recover(self) -> bool {
        let check = match self.variant.events {
            Some(_) => Check::from(Guarantee::Recovery),
            None => Promise::AnswersAgain.into(),
        };
        self.expected(check) == Expectation::Holds
    }

    /// The isolation level to check. One in `[expect]` overrides the strongest that is promised.
    pub(super) fn level(self) -> Consistency {
        let stated = self.stated.into_iter().flat_map(|stated| stated.keys());
        let stronger =
            |one: Consistency, other: Consistency| if other.implies(one) { other } else { one };
        let promised = self.named().filter_map(Check::level).reduce(stronger);
        stated.copied().find_map(Check::level).or(promised).unwrap_or_default()
    }

    /// Whether operations must take effect in the order of real time.
    pub(crate) fn has_real_time_order(self) -> bool {
        self.has_everything() || self.names_real_time_order()
    }

    /// Whether the system promises that a check holds, by its name or by a stronger promise.
    pub(super) fn has(self, check: Check) -> bool {
        let system = self.variant;

        // Where `recovery` is checked, a variant may be known to stay stuck, and leave it out.
        let has_recovery = system.events.is_some() && self.workload.data() == Data::Registers;
        if has_recovery && check == Check::from(Promise::AnswersAgain) {
            return self.has(Guarantee::Recovery.into());
        }

        check.is_required()
            || check.is_custom()
            || check == Check::EXIT_CODE
            || self.has_by_name(check)
            || self.named().any(|promise| promise.implies(check))
    }

    /// Whether the system promises a check itself, and not only a stronger one.
    #[must_use]
    pub fn has_by_name(self, check: Check) -> bool {
        self.has_everything() || self.named().any(|promise| promise == check)
    }

    /// Whether the system file has no list of promises for the workload.
    fn has_everything(self) -> bool {
        self.variant.promises.iter().all(|promises| promises.of(self.workload).is_none())
    }

    /// The promises that the system file lists for the workload.
    pub(super) fn named(self) -> impl Iterator<Item = Check> {
        let list = self.variant.promises.as_ref().and_then(|all| all.of(self.workload));
        list.into_iter().flatten().map(|promise| *promise.get_ref())
    }

    /// Whether it lists a promise under which no read is stale.
    fn names_real_time_order(self) -> bool {
        self.named().any(|promise| matches!(promise.name(), "linearizable" | "strict-serializable"))
    }

    /// Whether a final read may lack data that the node is about to get.
    pub(crate) fn may_be_stale(self) -> bool {
        let system = self.variant;
        system.client().stale.unwrap_or(system.events.is_none() && !self.names_real_time_order())
    }
}
