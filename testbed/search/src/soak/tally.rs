//! What a soak has tested and found. It is all that a later command needs in order to go on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use checker::text::counted;
use checker::{EventKind, NodeEvent};
use serde::{Deserialize, Serialize};
use testbed::fault_event::FaultEvent;
use testbed::judge::{ExpectedViolation, Judge, Outcome, SoakCounts, WorkloadRuns};
use testbed::name::Name;
use testbed::run::assertions::Assertions;
use testbed::run::commands;
use testbed::run::cost::CallCounts;
use testbed::run::effect::fired;
use testbed::run::redaction::Redaction;
use testbed::run::result::{Excuse, RunResult, SeedReport, Symptom};
use testbed::spec::scenario::{Call, Scenario, ScheduledFault};
use testbed::spec::system::DiskModel;
use testbed::workload::templates::{Templates, short_name};

use super::coverage::Coverage;
use super::ruts::Ruts;
use super::{CrashPoint, Trial};

/// The results of a soak so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// The system and the workload, as [`Config::name`](super::Config::name) gives them.
    pub name: String,
    /// Whether the runs are in real time.
    pub is_real_time: bool,
    /// First seed. The others count up from it.
    pub start: u64,
    /// Number of trials that have begun.
    pub(super) begun: u64,
    /// The numbers of those that have not ended.
    pub(super) open: BTreeSet<u64>,
    /// Number of the surveys that have failed, and that no trial has repeated.
    pub(super) suspect_surveys: u64,

    /// Number of runs, without those that survey, confirm and shrink.
    pub runs: u64,
    /// The runs of each workload, if several take turns.
    pub(super) workloads: BTreeMap<String, WorkloadRuns>,
    /// Lowest and highest seed so far.
    pub seeds: Option<(u64, u64)>,
    /// The time that the soak has taken.
    pub elapsed: Duration,
    /// The time that its runs have lasted, on their own clocks.
    pub tested: Duration,
    /// What they have cost.
    pub cost: CallCounts,
    /// Number of operations that were `ok`, for each function that clients have called.
    pub operations: BTreeMap<String, u64>,
    /// How often each command of test templates has passed. `None` if it has never started.
    pub(super) commands: BTreeMap<String, Option<u64>>,
    /// The timeouts that the first run has shown.
    pub timeouts: BTreeSet<Duration>,
    /// Whether it has shown none, so that the faults aim at a usual one.
    pub(super) assumes_timeout: bool,
    /// When the command of the workload had to pass, as a sentence.
    pub(super) judged: Option<String>,
    /// The excuses of the runs that have not failed, each with its number of runs. Some stored
    /// soaks have only the names of tests here, under the other key.
    #[serde(alias = "not_judged")]
    pub(super) excused: BTreeMap<String, u64>,
    /// The time that a failover takes.
    pub failover: Option<Duration>,
    /// The factor by which the runs are stretched for that.
    pub(super) pace: u32,
    /// Whether the faults should cause failovers.
    pub(super) expects_failover: bool,
    /// Number of runs in which the system has recovered late.
    pub late_runs: u64,
    /// The longest time that it has taken.
    pub(super) latest: Duration,
    /// Number of faults that have fired, by their names.
    pub faults: BTreeMap<String, u64>,
    /// Number of those that were at a point.
    pub faults_at_points: u64,
    /// Number of those that have changed parameters, and so count under two names.
    pub faults_with_changes: u64,
    /// Number of the crash points that have been listed.
    pub crash_points: u64,
    /// Number of those whose crash has fired.
    pub crash_points_tried: u64,
    /// Number of those whose run has ended without the crash.
    pub crash_points_missed: u64,
    /// Number of the kinds of the listed points, and of those that a crash has hit.
    pub(super) crash_kinds: u64,
    pub(super) crash_kinds_tried: u64,
    /// The disk models of the runs. Empty in real time and in the simulator.
    pub disk_models: BTreeSet<DiskModel>,
    /// Number of the runs under a stricter model.
    pub stricter_runs: u64,
    /// What else could have been drawn.
    pub(super) coverage: Coverage,
    /// What leads to the failures that are known.
    pub(super) ruts: Ruts,
    /// The programs that the runs have started through a version manager.
    pub(super) shims: BTreeSet<String>,
    /// How often another node was seen to lead.
    pub leader_changes: u64,
    /// The same for each service that the faults should make fail over.
    pub(super) failovers_of_services: BTreeMap<Name, u64>,
    /// Whether a node was seen to write a file. `None` if no calls were seen, or if services may
    /// keep the data in place of the nodes.
    pub writes_files: Option<bool>,
    /// The programs' own assertions.
    pub assertions: Assertions,

    /// Number of runs that have failed.
    pub found: u64,
    /// Their failures, each once.
    pub distinct: Vec<FailureGroup>,
    /// Number of runs with a known failure, for each check or kind of failure.
    pub known: BTreeMap<String, u64>,
    /// Number of runs with each of the failures that `known_failures` lists, by its name.
    pub(super) listed: BTreeMap<String, u64>,
    /// The violations that the scenarios expect.
    pub(super) expected: Vec<ExpectedViolation>,
    /// Number of runs in which the file of a failure has passed with its own seed.
    pub(super) weak_passes: u64,
    /// What has failed only under a stricter disk model. It is not among those above.
    pub stricter: Vec<StricterFailure>,
    /// The runs that have shown too little, by the reason.
    pub inconclusive: BTreeMap<String, Inconclusive>,
    /// The error that has ended the soak, such as a workload program that does not work.
    pub error: Option<String>,
}

/// Failures that probably have the same cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureGroup {
    /// Violated guarantee, or type of failure.
    pub what: String,
    /// All checks and kinds of failure that have failed its runs.
    pub failed_checks: BTreeSet<String>,
    /// The workload whose check is violated, if several take turns.
    pub workload: Option<String>,
    /// Name of its finding's directory in `found/`.
    pub dir: String,
    /// The names of the faults that it needs. `None` unless shrinking has finished.
    pub needs: Option<BTreeSet<String>>,
    /// Number of runs that have had it.
    pub count: u64,
    /// One of them for the user: its reason, its faults, and how to see it again.
    pub lines: Vec<String>,
}

/// Runs that pass under their own disk model, and fail alike under a stricter one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StricterFailure {
    /// The mildest model under which they fail.
    pub model: DiskModel,
    /// Violated guarantee, or type of failure.
    pub what: String,
    /// Their number.
    pub count: u64,
    /// One of them for the user.
    pub lines: Vec<String>,
}

/// Runs that have shown too little, for the same reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inconclusive {
    /// Their number.
    pub count: u64,
    /// Whether one is enough to doubt the whole soak.
    pub is_serious: bool,
    /// Whether their set-up has not worked.
    pub is_error: bool,
    /// One of them for the user.
    pub lines: Vec<String>,
}

impl Tally {
    /// The tally of a new soak.
    #[must_use]
    pub fn starting_at(start: u64) -> Self {
        Self { start, ..Self::default() }
    }

    /// Counts a trial that has ended, and what its run has tested.
    pub(super) fn add(&mut self, trial: &Trial, result: &RunResult) {
        self.error = None; // A resumed soak works again.
        self.open.remove(&trial.number);

        self.runs += 1;
        let workload = trial.plan.scenario.workload.kind.name();
        let mut prefix = String::new();
        if let Some(runs) = self.workloads.get_mut(workload) {
            runs.all += 1;
            prefix = format!("{workload}.");
        }

        self.cost = self.cost.plus(result.cost);
        let files = result.inputs.iter().flat_map(|inputs| &inputs.files);
        let shims = files.filter(|path| {
            path.parent().is_some_and(|dir| dir.ends_with("shims")) && path.is_file()
        });
        self.shims.extend(shims.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())));

        let fired = fired(&trial.plan.scenario, &result.events);
        if let Some(point) = trial.crash_point {
            self.add_crash_point(point, &trial.plan.scenario, &fired);
        }
        if trial.number == Trial::OF_SURVEY {
            self.suspect_surveys -= 1;
        } else {
            let (low, high) = self.seeds.unwrap_or((trial.plan.seed, trial.plan.seed));
            self.seeds = Some((low.min(trial.plan.seed), high.max(trial.plan.seed)));
        }

        self.tested += Duration::from_nanos(result.history.last().map_or(0, |event| event.time));
        // A function that never succeeds, not even at the end, gets a zero for the judge.
        let succeeded = result.history.iter().filter(|event| event.kind == EventKind::Ok);
        let succeeded: BTreeSet<&str> = succeeded.map(|event| &*event.f).collect();
        for event in &result.history {
            let is_ok = event.kind == EventKind::Ok;
            if trial.plan.scenario.sessions().is_of_workload(event.process)
                && (is_ok || !succeeded.contains(&*event.f))
            {
                let ok = self.operations.entry(format!("{prefix}{}", event.f)).or_default();
                *ok += u64::from(is_ok);
            }
        }

        for path in trial.plan.scenario.templates().into_iter().flat_map(Templates::paths) {
            self.commands.entry(short_name(path)).or_default();
        }
        for (name, passes) in
            commands::passes(&trial.plan.scenario, trial.plan.seed, &result.history)
        {
            *self.commands.entry(name).or_default().get_or_insert(0) += passes;
        }

        for scheduled in &fired {
            for name in scheduled.names() {
                *self.faults.entry(name).or_default() += 1;
            }
            self.faults_with_changes += u64::from(scheduled.change.is_some());
            self.faults_at_points += u64::from(scheduled.point.is_some());
        }

        self.coverage.add(trial, result, &fired);
        self.leader_changes += leader_changes(result);
        for service in &result.failovers_of_services {
            *self.failovers_of_services.entry(*service).or_default() += 1;
        }

        // A container may have written its files at a first start that is not part of the run.
        let topology = trial.plan.scenario.topology();
        if topology.services().next().is_none() && !topology.has_costly_start() {
            let writes = result.calls.kinds().map(|kind| kind.call == Call::Write).max();
            self.writes_files = self.writes_files.max(writes);
        }
        self.assertions.merge(&result.assertions);
    }

    /// Counts what the judge needs of a run in order to weigh it with the others.
    pub(super) fn add_verdicts(&mut self, trial: &Trial, judge: Judge<'_>, report: &SeedReport) {
        let judgement = judge.run(report);
        if judgement.outcome == Outcome::KnownFailure {
            for check in &judgement.failed_checks {
                *self.known.entry(check.clone()).or_default() += 1;
            }
        }

        for symptom in Symptom::all(report).filter(|symptom| judge.is_known(symptom)) {
            let name = Redaction::of(&trial.plan.scenario).text(&symptom.name());
            *self.listed.entry(name).or_default() += 1;
        }
        if judgement.outcome != Outcome::Fail {
            self.add_excuses(&trial.plan.scenario, report);
        }
        if let Some(late) = report.late {
            self.late_runs += 1;
            self.latest = self.latest.max(late);
        }

        // The other rules are about seeds, and all crash points share one.
        if trial.crash_point.is_some() {
            return;
        }

        let runs = std::slice::from_ref(report);
        self.weak_passes += u64::from(judge.is_weak_pass(runs));
        self.expected =
            ExpectedViolation::sum(self.expected.drain(..).chain(judge.expected_violations(runs)));
    }

    fn add_excuses(&mut self, scenario: &Scenario, report: &SeedReport) {
        // A known failure stays among the symptoms, and is counted as such.
        let is_known = |excuse| Symptom::all(report).any(|symptom| symptom.is_covered_by(excuse));
        let excuses = report.excused.iter().map(|excused| &excused.excuse);
        let names = excuses.filter(|excuse| !is_known(*excuse)).map(Excuse::without_time);

        for name in BTreeSet::from_iter(names) {
            *self.excused.entry(Redaction::of(scenario).text(&name)).or_default() += 1;
        }
    }

    /// Number of runs; if workloads take turns, of those with the workload of a scenario.
    pub(super) fn runs_like(&self, scenario: &Scenario) -> u64 {
        self.workloads.get(scenario.workload.kind.name()).map_or(self.runs, |runs| runs.all)
    }

    /// Counts the crash point that is the last fault of a scenario.
    fn add_crash_point(
        &mut self,
        point: CrashPoint,
        scenario: &Scenario,
        fired: &[&ScheduledFault],
    ) {
        let crash = scenario.faults.last().filter(|last| last.point.is_some());
        if crash.is_some_and(|crash| fired.contains(&crash)) {
            self.crash_points_tried += 1;
            self.crash_kinds_tried += u64::from(point.is_first_of_kind);
        } else {
            self.crash_points_missed += 1;
        }
    }

    /// Number of faults that have fired.
    pub(super) fn fault_count(&self) -> u64 {
        self.faults.values().sum::<u64>().saturating_sub(self.faults_with_changes)
    }

    /// The number of runs with its noun: "1 run", "2 runs".
    #[must_use]
    pub fn counted_runs(&self) -> String {
        counted(self.runs as usize, "run")
    }

    /// What the judge needs to know of the soak.
    pub(super) fn counts(&self) -> SoakCounts {
        SoakCounts {
            runs: self.runs,
            failed_checks: self
                .distinct
                .iter()
                .flat_map(|group| group.failed_checks.clone())
                .collect(),
            known_checks: self.known.keys().cloned().collect(),
            expected: self.expected.clone(),
            weak_passes: self.weak_passes,
            has_error: self.error.is_some() || self.inconclusive.values().any(|runs| runs.is_error),
            inconclusive: self.inconclusive.values().map(|runs| runs.count).sum(),
            has_serious_doubt: self.inconclusive.values().any(|runs| runs.is_serious),
            workloads: self.workloads.clone(),
            commands: self.commands.clone(),
            operations: self.operations.clone(),
            faults: self.faults.clone(),
            broken_actions: self.coverage.broken_actions(&self.faults).into_keys().collect(),
            crash_points_missed: self.crash_points_missed,
            has_suspect_survey: self.suspect_surveys > 0 && self.distinct.is_empty(),
            lacks_failover: (self.expects_failover && self.leader_changes == 0)
                || self.failovers_of_services.values().any(|count| *count == 0),
        }
    }
}

/// A node that was seen to lead.
struct LeaderObservation {
    /// A name for the group that it leads.
    group: String,
    node: Option<u64>,
}

/// Counts how often a group was seen with another leader than before.
fn leader_changes(result: &RunResult) -> u64 {
    // Nodes that report their roles show all changes. The others are only asked at times.
    let mut sightings: Vec<_> = result.events.iter().filter_map(reported_leader).collect();
    if sightings.is_empty() {
        // Two nodes may go on claiming to lead, so only the beginning of a claim counts.
        let mut has_led = BTreeMap::new();
        let claims = result
            .claims
            .iter()
            .filter(|claim| has_led.insert(claim.node, claim.leads) != Some(true) && claim.leads);
        sightings.extend(claims.map(|claim| LeaderObservation {
            group: claim.group.to_string(),
            node: Some(claim.node),
        }));
    }
    if sightings.is_empty() {
        sightings.extend(result.events.iter().filter_map(targeted_leader));
    }

    let mut leaders = BTreeMap::new();
    let mut changes = 0;
    for LeaderObservation { group, node } in sightings {
        if leaders.insert(group, node).is_some_and(|last| last != node) {
            changes += 1;
        }
    }
    changes
}

/// The leader, if a node reports that it has become one.
fn reported_leader(event: &NodeEvent) -> Option<LeaderObservation> {
    let leads = event.kind.has_name("leader") || event.kind.has_name("promoted");
    leads
        .then(|| LeaderObservation { group: format!("{:?}", event.kind.shard()), node: event.node })
}

/// The leader, if a fault begins that aims at one.
fn targeted_leader(event: &NodeEvent) -> Option<LeaderObservation> {
    let fault = FaultEvent::beginning(event)?;
    let role =
        fault.targets().find(|role| matches!(role.split('(').next(), Some("leader" | "writer")))?;
    Some(LeaderObservation { group: role.to_owned(), node: fault.nodes_of(role)?.first().copied() })
}
