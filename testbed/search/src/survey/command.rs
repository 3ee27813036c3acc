//! The first run of a command: how long it takes without faults, and when it uses the system.

use std::collections::BTreeMap;
use std::time::Duration;

use testbed::plan::Plan;
use testbed::run::backend::Backend;
use testbed::run::observer::Observer;
use testbed::spec::scenario::{Call, CallKind, Scenario, Target};
use testbed::spec::system::Source;

use super::{Step, Survey};

/// Time after a message of the command in which the calls of the system count as its effects.
const EFFECTS_LAST: Duration = Duration::from_secs(2);

/// What a command does without faults.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Baseline {
    /// The time that it takes.
    pub(crate) length: Duration,
    /// Whether that time is real.
    pub(crate) is_real_time: bool,
    /// The requests between the machines meanwhile, if the system is an application.
    pub(crate) steps: Vec<Step>,
    /// For the command, the nodes and each service: the kinds of their calls while the system is in
    /// use, each with the numbers that such calls have had.
    pub(crate) calls: BTreeMap<Target, BTreeMap<CallKind, Vec<u32>>>,
}

pub(super) fn survey(backend: &dyn Backend, scenario: &Scenario) -> Survey {
    let Some(templates) = scenario.templates() else {
        return Survey { of_command: baseline(backend, scenario, 0), ..Survey::default() };
    };

    let mut of_templates = BTreeMap::new();
    for seed in 1..=templates.timeline_count() {
        let load = templates.timeline(seed).load().to_owned();
        of_templates.entry(load).or_insert_with(|| baseline(backend, scenario, seed));
    }
    Survey { of_templates, ..Survey::default() }
}

fn baseline(backend: &dyn Backend, scenario: &Scenario, seed: u64) -> Baseline {
    if scenario.system().source == Source::Absent {
        return Baseline::default();
    }

    let first = Scenario { id: "survey".to_owned(), ..scenario.clone() };
    let result = Observer::new(backend).run(&Plan::new(first, seed));

    // The last command of a template meets no faults, so its two events do not count.
    let has_last = scenario.templates().is_some_and(|all| all.timeline(seed).last.is_some());
    let end = result.history.iter().nth_back(if has_last { 2 } else { 0 });
    let length = Duration::from_nanos(end.map_or(0, |event| event.time));

    // The command could not notice a fault after its last request.
    let requests: Vec<Duration> =
        result.wire.times_of_clients().filter(|sent| *sent <= length).collect();
    let is_in_use = |time: Duration| {
        let (earlier, later) = requests.split_at(requests.partition_point(|sent| *sent <= time));
        earlier
            .last()
            .is_some_and(|last| time == *last || (!later.is_empty() && time < *last + EFFECTS_LAST))
    };

    let steps = super::steps::find(scenario, &result.wire, &(Duration::ZERO..length));
    let mut baseline =
        Baseline { length, is_real_time: backend.is_real_time(), steps, ..Baseline::default() };
    let mut of_call: BTreeMap<(Target, Call), u32> = BTreeMap::new();
    let mut of_kind: BTreeMap<(Target, &CallKind), u32> = BTreeMap::new();
    for made in &result.calls.made {
        let target = made.host.with_peers();
        let all = of_call.entry((target, made.kind.call)).or_default();
        let alike = of_kind.entry((target, &made.kind)).or_default();
        *all += 1;
        *alike += 1;

        // Lines of logs are of many kinds, and would crowd out the calls that have effects.
        if made.kind.call != Call::Log && is_in_use(made.time) {
            let nth = if made.kind.pattern.is_empty() { *all } else { *alike };
            let kinds = baseline.calls.entry(target).or_default();
            kinds.entry(CallKind::clone(&made.kind)).or_default().push(nth);
        }
    }
    baseline
}
