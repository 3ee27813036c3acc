//! The plans that seeds draw.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hosts::traced::Virtual;
use search::planner::Planner;
use search::survey::Survey;
use testbed::spec::scenario::{
    Call, CallKind, Scenario, ScenarioFile, ScheduledFault, SystemUnderTest,
};
use testbed::spec::system::{SHIPPED, System};

/// The scenarios that the first seeds draw from a file, in virtual time.
pub(crate) fn drawn(file: &ScenarioFile, survey: &Survey, seeds: u64) -> Vec<Arc<Scenario>> {
    let backend = Virtual::default();
    let planner = Planner::new(&backend, file);
    (0..seeds).map(|seed| planner.draw(survey, seed).scenario).collect()
}

#[test]
fn drawn_scenarios_are_valid_and_have_every_tolerated_kind() {
    let backend = Virtual::default();
    let calls = vec![CallKind::of(Call::Sync, "wal/1.log")];
    let timeouts = [30, 700, 20_000].map(Duration::from_millis).into();
    let survey = Survey { calls, timeouts, ..Survey::default() };

    for (name, _) in SHIPPED {
        let sut = SystemUnderTest::new(System::find(name).unwrap());
        let file = sut.find("random").unwrap();
        let planner = Planner::new(&backend, &file);

        let mut names = BTreeSet::new();
        for seed in 0..200 {
            let drawn = planner.draw(&survey, seed).scenario;
            let again = sut.parse("random", "random", &drawn.to_toml()).unwrap();
            assert_eq!(again, (*drawn).clone().into());
            assert_eq!(drawn.untolerated(), None, "{name}, seed {seed}");
            names.extend(drawn.faults.iter().flat_map(ScheduledFault::names));
        }
        assert_eq!(names, BTreeSet::from_iter(planner.drawn_names()), "{name}");
    }
}
