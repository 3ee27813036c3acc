//! Whether a system bears a second start with the disks of its first one. Its runs can then skip
//! what only the first start does, such as migrations.

use serde::{Deserialize, Serialize};

use crate::judge::Judge;
use crate::plan::{Goal, Plan};
use crate::run::backend::Backend;
use crate::run::observer::Observer;
use crate::run::runner::run_observed;
use crate::spec::scenario::Scenario;

/// What runs without faults have shown.
#[derive(Serialize, Deserialize)]
pub enum SecondStart {
    /// They pass both after the first start and after a second one.
    Works,
    /// They do not even pass after the first start.
    Untried,
    /// They end with the symptom of this name after a second start.
    Fails(String),
}

/// Makes the trial runs of a scenario's system, unless their result is known.
pub fn second_start(backend: &dyn Backend, scenario: &Scenario) -> SecondStart {
    let Some(calm) = scenario.without_faults() else { return SecondStart::Untried };

    Observer::cached(backend, "second start", &calm, |observer| {
        let mut symptom = |goal| {
            let (report, _) = run_observed(observer, &Plan { goal, ..Plan::new(calm.clone(), 0) });
            let judge = Judge::of(&calm);
            let cause = judge.causes(&report).into_iter().next()?;
            (!judge.run(&report).outcome.is_success()).then(|| cause.name())
        };

        let result = match symptom(Goal::FirstStart) {
            Some(_) => SecondStart::Untried,
            None => symptom(Goal::SecondStart).map_or(SecondStart::Works, SecondStart::Fails),
        };
        // The inputs of a failure are not all known, so the next command tries again.
        if !matches!(result, SecondStart::Works) {
            observer.forget();
        }
        result
    })
}
