//! Steers a soak away from a failure that it knows.
//!
//! One shallow bug can end most runs, and hide all others. So the soak counts how often each
//! feature of a run, such as a kind of fault, has met any failure. It skips most seeds with a
//! feature that nearly always does. What a seed draws stays the same.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use testbed::judge::Outcome;
use testbed::spec::scenario::ScheduledFault;

use super::Trial;
use crate::rate::Rate;

/// Number of failures before which a feature is not suspected.
const FAILURES_MIN: u32 = 3;

const STRICTER_DISKS: &str = "stricter disks";

/// The failures of all drawn runs, and of those with each feature.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ruts {
    all: Rate,
    by_feature: BTreeMap<String, Rate>,
    /// Number of the seeds that each feature has had skipped.
    pub(super) skipped: BTreeMap<String, u64>,
}

impl Ruts {
    /// Counts a trial with its outcome, and with that under the chosen disk model.
    pub(super) fn add_trial(&mut self, trial: &Trial, outcome: Outcome, own_outcome: Outcome) {
        if trial.crash_point.is_some() {
            return;
        }

        // What fails only on stricter disks must not make power losses rare on the chosen ones.
        let fails = |outcome| matches!(outcome, Outcome::Fail | Outcome::KnownFailure);
        if fails(outcome) && !fails(own_outcome) {
            self.add([STRICTER_DISKS.to_owned()].into(), true);
        } else {
            self.add(features(trial), fails(own_outcome));
        }
    }

    fn add(&mut self, features: BTreeSet<String>, has_failed: bool) {
        let count = |rate: &mut Rate| {
            rate.runs += 1;
            rate.failed += u32::from(has_failed);
        };

        count(&mut self.all);
        for feature in features {
            count(self.by_feature.entry(feature).or_default());
        }
    }

    /// One of some features with which most runs fail, while most others do not.
    pub(super) fn among(&self, features: BTreeSet<String>) -> Option<String> {
        features.into_iter().find(|feature| {
            self.by_feature.get(feature).is_some_and(|with| {
                with.failed >= FAILURES_MIN
                    && 2 * with.failed > with.runs
                    && 3 * (self.all.failed - with.failed) < self.all.runs - with.runs
            })
        })
    }
}

/// What may lead a trial into a failure.
pub(super) fn features(trial: &Trial) -> BTreeSet<String> {
    let scenario = &trial.plan.scenario;
    let mut features = BTreeSet::from_iter(scenario.faults.iter().flat_map(ScheduledFault::names));
    features.extend(trial.intents.iter().map(|intent| intent.recipe.state.to_string()));

    for (applies, feature) in [
        (scenario.cuts_power() && !scenario.old_disks, "new disks"),
        (trial.under_own_model.is_some(), STRICTER_DISKS),
        (scenario.faults.iter().any(ScheduledFault::is_loss), "lost nodes"),
    ] {
        features.extend(applies.then(|| feature.to_owned()));
    }
    features
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feature_is_a_rut_only_if_runs_without_it_pass() {
        let features = |names: &str| names.split(' ').map(str::to_owned).collect();
        let mut ruts = Ruts::default();
        for _ in 0..5 {
            ruts.add(features("kill pause"), true);
        }
        assert_eq!(ruts.among(features("kill pause")), None);

        ruts.add(features("pause"), false);
        assert_eq!(ruts.among(features("kill pause")).as_deref(), Some("kill"));
        assert_eq!(ruts.among(features("pause")), None);
    }
}
