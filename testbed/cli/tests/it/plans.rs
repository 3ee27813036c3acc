//! The plans that seeds draw.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hosts::stdio::Stdio;
use hosts::traced::Virtual;
use search::planner::Planner;
use search::survey::{Activity, Landmark, Step, Survey};
use testbed::name::Name;
use testbed::spec::scenario::{
    Call, CallKind, End, FaultKind, Scenario, ScenarioFile, ScheduledFault, SystemUnderTest, Target,
};
use testbed::spec::system::{NodeCommand, SHIPPED, System};
use testbed::workload::WorkloadKind;

use crate::program::Site;

/// The scenarios that the first seeds draw from a file, in virtual time.
pub(crate) fn drawn(file: &ScenarioFile, survey: &Survey, seeds: u64) -> Vec<Arc<Scenario>> {
    let backend = Virtual::default();
    let planner = Planner::new(&backend, file);
    (0..seeds).map(|seed| planner.draw(survey, seed).scenario).collect()
}

/// A system that has shown some steps, and timeouts of any size.
fn survey() -> Survey {
    let calls = vec![CallKind::of(Call::Write, "wal/1.log"), CallKind::of(Call::Sync, "wal/1.log")];
    let rename =
        Landmark { kind: CallKind::of(Call::Rename, "snapshot"), count: 2, is_of_victim: true };
    Survey {
        usual_calls: calls.clone(),
        calls,
        activities: vec![(Activity::CatchUp, vec![rename])],
        timeouts: [30, 700, 20_000].map(Duration::from_millis).into(),
        idle_calls: Some(1),
        ..Survey::default()
    }
}

#[test]
#[ignore = "long"]
fn drawn_scenarios_are_valid_and_have_every_tolerated_kind() {
    let backend = Virtual::default();
    let tight = "name = 'x'\nworkload.duration = '5s'\n\
                 random = { faults = 2, quiet_period = '0s', vary = ['rate', 'nodes'] }";

    for (name, _) in SHIPPED {
        let sut = SystemUnderTest::new(System::find(name).unwrap());
        let file = sut.find("random").unwrap();
        let in_little_time = drawn(&sut.parse("random", "random", tight).unwrap(), &survey(), 100);

        let mut names = BTreeSet::new();
        for drawn in drawn(&file, &survey(), 500).into_iter().chain(in_little_time) {
            let text = drawn.to_toml();
            assert_eq!(sut.parse("random", "random", &text).expect(&text), (*drawn).clone().into());
            assert_eq!(drawn.untolerated(), None, "{name}: {text}");
            assert!(!drawn.faults.is_empty(), "{name}: {text}");
            names.extend(drawn.faults.iter().flat_map(ScheduledFault::names));
        }
        assert_eq!(
            names,
            BTreeSet::from_iter(Planner::new(&backend, &file).drawn_names()),
            "{name}"
        );
    }
}

/// The fields of faults and workloads that no seed of a real program draws, with the reasons.
const NEVER_DRAWN: [(&str, &str); 5] = [
    ("when clone where", "the simulator draws them, since they need its events or machines"),
    ("files levels convergence recovery_timeout timeout judge", "only a user can state them"),
    ("script skip", "shrinking writes them"),
    ("pace", "the survey measures it"),
    ("parameters", "`upgrades.rs` draws them, since they need a second version"),
];

/// The schema has all that a scenario can say, so a new field fails this test until it is drawn.
#[test]
fn all_that_a_scenario_can_say_is_drawn() {
    let mut all = Vec::new();
    for system in ["etcd", "postgres", "kv"] {
        all.extend(drawn(&crate::sut(system).find("random").unwrap(), &survey(), 800));
    }
    all.extend(drawn_for_application());
    let of_nodes = drawn_for_nodes();
    assert!(of_nodes.iter().any(|drawn| drawn.workload.mix.delete > 0));
    let text: String = all.iter().chain(&of_nodes).map(|drawn| drawn.to_toml()).collect();

    let schema = include_str!("../../../../scenarios/schemas/scenario.schema.json");
    let schema: serde_json::Value = serde_json::from_str(schema).unwrap();
    let mut fields = BTreeSet::from(["crash_state", "old_disks"]);
    for table in
        "FaultFields Point Partition Network Clock SlowDisk SlowThreads Disk Workload".split(' ')
    {
        fields.extend(
            schema["definitions"][table]["properties"]
                .as_object()
                .unwrap()
                .keys()
                .map(String::as_str),
        );
    }

    let exempt = Vec::from_iter(NEVER_DRAWN.iter().flat_map(|(fields, _)| fields.split(' ')));
    let words = BTreeSet::from_iter(text.split_whitespace());
    fields.retain(|field| !words.contains(field) && !exempt.contains(field));
    assert!(fields.is_empty(), "never drawn: {fields:?}");
    assert!(text.contains("pause = \"clients\"") && text.contains("kill = \"clients\""));
}

#[test]
fn dependency_stalls_stays_away_for_minutes_and_fails_many_times() {
    let all = drawn_for_application();
    let lasts = |kind, seconds| {
        all.iter().flat_map(|drawn| &drawn.faults).any(|scheduled| {
            let End::Until(end) = scheduled.end else { return false };
            (end - scheduled.due()).as_secs() >= seconds
                && scheduled.fault.kind() == kind
                && !scheduled.fault.targets()[0].0[0].is_node()
        })
    };
    assert!(lasts(FaultKind::Pause, 3));
    assert!(lasts(FaultKind::Kill, 660));

    let is_reset = |scheduled: &ScheduledFault| scheduled.fault.kind() == FaultKind::Reset;
    assert!(all.iter().any(|drawn| drawn.faults.len() > 50 && drawn.faults.iter().all(is_reset)));
}

fn drawn_for_application() -> Vec<Arc<Scenario>> {
    let site = Site::new();
    site.write(
        "x.toml",
        "kinds.web.run = 'x'\nservices.db.system = 'postgres'\nclient.builtin = 'redis'",
    );
    let file = crate::sut(site.path("x.toml").to_str().unwrap()).find("random").unwrap();

    let to = Target::whole_service(Name::new("db"));
    let insert =
        Step { from: Target::ALL, to, request: "insert".to_owned().try_into().ok(), count: 9 };
    drawn(&file, &Survey { steps: vec![insert], ..survey() }, 800)
}

fn drawn_for_nodes() -> Vec<Arc<Scenario>> {
    let program = NodeCommand {
        path: "/bin/true".into(),
        arguments: Vec::new(),
        environment: Vec::new(),
        is_sandboxed: false,
    };
    let mut sut = SystemUnderTest::new(System::of_node_command("true", program));
    sut.workload = Some(WorkloadKind::REGISTER);
    let file = sut.find("random").unwrap();

    let backend = Stdio { is_virtual: true, ..Stdio::default() };
    let planner = Planner::new(&backend, &file);
    let survey = Survey { has_deletes: true, ..survey() };
    (0..200).map(|seed| planner.draw(&survey, seed).scenario).collect()
}
