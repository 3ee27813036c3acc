//! Withdraws a verdict that depends on what was only assumed in reading the history.
//!
//! `holds` must not depend on a lenient reading that the user has not chosen, and `violated` must
//! not depend on the order of events with the same time. So the checks run again on the history in
//! which the opposite is assumed. Most histories have no such assumption, and are checked once.

use std::cell::OnceCell;

use super::CheckResult;
use crate::{
    history::{History, Leniency},
    verdict::Verdict,
};

const TIES: &str = "the verdict depends on the order of events that have the same time; record \
    finer times, or pass --set order=lines if the lines are in real-time order, or --set \
    order=time to take such events as concurrent";

/// Runs a list of checks again, at most once for each other reading.
pub(crate) struct SecondOpinion<'a> {
    history: &'a History,
    checks: &'a dyn Fn(&History) -> Vec<CheckResult>,
    strict: OnceCell<Option<(Vec<CheckResult>, Vec<Leniency>)>>,
    loose: OnceCell<Option<Vec<CheckResult>>>,
}

impl<'a> SecondOpinion<'a> {
    pub(crate) fn new(
        history: &'a History,
        checks: &'a dyn Fn(&History) -> Vec<CheckResult>,
    ) -> Self {
        Self { history, checks, strict: OnceCell::new(), loose: OnceCell::new() }
    }

    /// The result to report, if the check with this index has found `checked` in the history.
    pub(crate) fn confirm(&self, index: usize, checked: CheckResult) -> CheckResult {
        match checked.verdict {
            Verdict::Holds => {
                let strict = self.strict.get_or_init(|| {
                    let (history, leniencies) = self.history.strictly_read()?;
                    Some(((self.checks)(&history), leniencies))
                });
                match strict {
                    Some((results, leniencies)) if !results[index].verdict.holds() => {
                        depends_on(leniencies).into()
                    }
                    _ => checked,
                }
            }
            Verdict::Violated(_) => {
                let loose = || Some((self.checks)(&self.history.loosely_ordered()?));
                match self.loose.get_or_init(loose) {
                    None => checked,
                    // Only its evidence is sure not to rest on a tie.
                    Some(results) if results[index].verdict.is_violated() => results[index].clone(),
                    Some(_) => Verdict::unknown(TIES).into(),
                }
            }
            Verdict::Unknown(_) => checked,
        }
    }
}

/// The `unknown` of a check that is shown to hold only under lenient readings.
pub(crate) fn depends_on(leniencies: &[Leniency]) -> Verdict {
    let sentence = |Leniency { premise, setting, lenient, strict }: &Leniency| {
        format!("{premise}; pass --set {setting}={lenient} if so, or else --set {setting}={strict}")
    };
    let sentences: Vec<String> = leniencies.iter().map(sentence).collect();
    Verdict::unknown(format!("this is shown to hold only if {}", sentences.join("; and if ")))
}
