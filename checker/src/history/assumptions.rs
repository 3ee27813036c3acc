//! What was assumed in reading a file, and the histories in which the opposite is assumed.

use super::{Access, FailedCas, History, NilRead, Operation};

/// The points of a history's reading that neither the file nor the user has settled.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Assumed {
    /// A read of nil matches any value.
    pub(crate) nil_read: bool,
    /// A failed compare-and-set says nothing.
    pub(crate) failed_cas: bool,
    /// The order of events with the same time.
    pub(crate) ties: bool,
}

/// A lenient reading, and the two values of the setting that chooses or rejects it.
#[derive(Clone, Copy)]
pub(crate) struct Leniency {
    pub(crate) premise: &'static str,
    pub(crate) setting: &'static str,
    pub(crate) lenient: &'static str,
    pub(crate) strict: &'static str,
}

const NIL_READ: Leniency = Leniency {
    premise: "a read of nil matches any value",
    setting: "nil_read",
    lenient: "any",
    strict: "absent",
};

const FAILED_CAS: Leniency = Leniency {
    premise: "a cas may fail without an error although its value matches",
    setting: "failed_cas",
    lenient: "did-not-happen",
    strict: "mismatch",
};

impl History {
    /// The history without the lenient readings that the user has not chosen, and those readings.
    /// `None` if none of them applies to any operation.
    pub(crate) fn strictly_read(&self) -> Option<(Self, Vec<Leniency>)> {
        let any = |applies: &dyn Fn(&Operation) -> bool| self.operations.iter().any(applies);
        let has_blind_read = self.assumed.nil_read && any(&|read| self.is_blind(read));
        let has_bare_failure = self.assumed.failed_cas
            && self.has("cas")
            && any(&|cas| is_silent_failure(cas) && !has_reason(cas));
        if !has_blind_read && !has_bare_failure {
            return None;
        }

        // A failure with a reason, such as a refused connection, says nothing in any case.
        let is_excused =
            |cas: &Operation| has_bare_failure && is_silent_failure(cas) && has_reason(cas);
        let telling = self.operations.iter().filter(|operation| !is_excused(operation));
        let mut history = self.with_operations(telling.cloned().collect());
        history.assumed = Assumed::default();

        let mut leniencies = Vec::new();
        if has_blind_read {
            history.reading.nil_read = Some(NilRead::Absent);
            leniencies.push(NIL_READ);
        }
        if has_bare_failure {
            history.reading.failed_cas = Some(FailedCas::Mismatch);
            leniencies.push(FAILED_CAS);
        }
        Some((history, leniencies))
    }

    /// The history without an assumed order among events of the same time, if it has one.
    pub(crate) fn loosely_ordered(&self) -> Option<Self> {
        let history = self.with_overlapping_ties()?;
        Some(Self { assumed: Assumed::default(), ..history })
    }
}

/// Whether an operation is a failed compare-and-set that does not tell which version it found.
fn is_silent_failure(operation: &Operation) -> bool {
    operation.access == Access::Cas && operation.is_failed() && !operation.has_observed()
}

/// Whether a failure has an error, or something else in place of its value.
fn has_reason(failed: &Operation) -> bool {
    failed.details.as_ref().is_some_and(|details| details.error.is_some())
        || !(failed.output.is_null() || failed.output == failed.input)
}
