//! The rules of the assessment, on the saved records of `tests/records/table.toml`.

use std::collections::BTreeMap;

use checker::{Event, EventKind, Evidence, NodeEvent, Verdict};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde::Deserialize;
use serde_json::{Value, json};

use super::*;
use crate::cluster::Endpoint;
use crate::judge::{Judge, Outcome};
use crate::name::Name;
use crate::run::cost::CallCounts;
use crate::run::result::{Excuse, Failure, Kind, Span, Symptom};
use crate::run::{elections, majority};
use crate::seed::stream;
use crate::spec::scenario::{Change, SystemUnderTest};
use crate::spec::system::System;
use crate::workload::Check;
use crate::workload::limits::ELECTION;

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/records");
const SECOND: u64 = 1_000_000_000;

#[derive(Deserialize)]
struct Table {
    row: Vec<Row>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Row {
    about: String,
    scenario: String,
    result: RunResult,
    facts: Facts,
    fault: Option<[u64; 2]>,
    /// Whether the nodes of the fault stay down.
    stays: bool,
    /// A built-in system in place of `app.toml`.
    system: Option<String>,
    /// A line that a machine has logged, and that its file calls a failure.
    logged_by: Vec<String>,
    calls: Option<String>,
    verdicts: BTreeMap<String, String>,

    outcome: Option<Outcome>,
    counts: Vec<String>,
    excused: Vec<String>,
    notes: Vec<String>,
    /// A part of the sentence of its first symptom. `$` stands for the end.
    says: String,
    /// Whether some check is reported to hold. By default, none is beside a failure.
    holds: Option<bool>,
}

/// Turns the times of a record from seconds into nanoseconds.
fn in_nanoseconds(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(in_nanoseconds),
        Value::Object(fields) => {
            for (key, field) in fields {
                let is_time = ["time", "started", "started_up", "from", "to"].contains(&&**key);
                match field.as_f64().filter(|_| is_time) {
                    Some(seconds) => *field = json!((seconds * 1e9).round() as u64),
                    None => in_nanoseconds(field),
                }
            }
        }
        _ => {}
    }
}

fn rows() -> Vec<(Scenario, Row)> {
    let text = std::fs::read_to_string(format!("{DIR}/table.toml")).unwrap();
    let mut table: Value = toml::from_str(&text).unwrap();
    in_nanoseconds(&mut table);

    let rows = serde_json::from_value::<Table>(table).unwrap().row;
    rows.into_iter().map(|row| row.complete()).collect()
}

impl Row {
    /// Fills in the history, the events and the verdicts.
    fn complete(mut self) -> (Scenario, Self) {
        let system = self.system.clone().unwrap_or(format!("{DIR}/app.toml"));
        let sut = SystemUnderTest::new(System::find(&system).unwrap());
        let fault = if self.stays {
            "kill = 'node(2)', until = 'never'"
        } else {
            "kill = 'all', for = '1s'"
        };
        let text = format!(
            "name = 'x'\nworkload.kind = 'set'\nworkload.duration = '30s'\n{}\n\
             fault = [{{ at = '4s', {fault} }}]",
            self.scenario
        );
        let scenario = sut.parse("x", "x.toml", &text).unwrap().scenario;

        let calls = self.calls.clone().unwrap_or("+".repeat(30));
        for (second, call) in (0..).zip(calls.chars()) {
            let end = if call == '+' { EventKind::Ok } else { EventKind::Fail };
            for (kind, time) in [(EventKind::Invoke, 0), (end, SECOND / 2)] {
                let mut event = Event::new(0, kind, "add", "", checker::Value::Int(second as i64));
                event.time = second * SECOND + time;
                self.result.history.push(event);
            }
        }

        let phases = ["begin", if self.stays { "stays" } else { "end" }];
        for (second, phase) in self.fault.into_iter().flatten().zip(phases) {
            let event = json!({
                "index": 0, "time": second * SECOND, "incarnation": 0, "sequence": 0,
                "event": "fault", "fault": 1, "phase": phase, "roles": {},
            });
            self.result.events.push(serde_json::from_value::<NodeEvent>(event).unwrap());
        }

        for machine in &self.logged_by {
            let pattern = serde_json::from_value(json!("oops")).unwrap();
            self.result.assertions.search_log(machine, &pattern, &b"oops"[..]);
        }

        let verdict = |checker: &crate::workload::check::Checker| {
            let name = checker.check.name().to_owned();
            let verdict = match self.verdicts.get(&name).map(String::as_str) {
                None => Verdict::Holds,
                Some("unknown") => Verdict::unknown("no time"),
                Some(violated) => {
                    let kind = violated.strip_prefix("violated: ").map(str::to_owned);
                    Verdict::Violated(Evidence { kind, ..Evidence::default() })
                }
            };
            (name, verdict)
        };
        self.facts.verdicts = Ok(scenario.checks().checkers().iter().map(verdict).collect());
        (scenario, self)
    }

    fn assess(&self, scenario: &Scenario) -> SeedReport {
        assess(scenario, 1, &Record::of(&self.result), &self.facts)
    }

    /// Describes how a report differs from the row.
    fn difference(&self, scenario: &Scenario, report: &SeedReport) -> Option<String> {
        let outcome = Judge::of(scenario).run(report).outcome;
        let symptoms = Vec::from_iter(Symptom::all(report));
        let names = Vec::from_iter(symptoms.iter().map(Symptom::name));
        let why = symptoms.first().and_then(|first| first.why(report)).unwrap_or_default() + "$";
        let excused = Vec::from_iter(report.excused.iter().map(ToString::to_string));
        let notes = &report.notes;

        let begin_with = |all: &[String], starts: &[String]| {
            all.len() == starts.len() && all.iter().zip(starts).all(|(a, b)| a.starts_with(b))
        };
        let holds = report.verdicts.iter().any(|(_, verdict)| verdict.holds());
        let has_failed =
            self.result.failures.iter().any(|one| !one.decides_answers_again(scenario));

        let agrees = Some(outcome) == self.outcome
            && names == self.counts
            && why.contains(&self.says)
            && begin_with(&excused, &self.excused)
            && begin_with(notes, &self.notes)
            && self.holds.or(has_failed.then_some(false)).is_none_or(|wanted| wanted == holds);
        let about = &self.about;
        (!agrees)
            .then(|| format!("{about}: {outcome} {names:?} {why:?} {excused:?} {notes:?} {holds}"))
    }
}

#[test]
fn every_record_gets_the_symptoms_of_its_row() {
    let difference =
        |(scenario, row): &(Scenario, Row)| row.difference(scenario, &row.assess(scenario));
    let differences = Vec::from_iter(rows().iter().filter_map(difference));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn report_has_the_counts_of_its_record() {
    let cost = CallCounts { all: 5, of_probes: 2 };
    let result = RunResult { ok_reads: 3, ok_writes: 4, cost, ..RunResult::default() };
    let notes = vec!["late".to_owned()];
    let (mut scenario, row) =
        Row { result: RunResult { notes: notes.clone(), ..result }, ..Row::default() }.complete();

    let report = row.assess(&scenario);
    assert_eq!((report.seed, report.ok_reads, report.ok_writes, report.cost), (1, 3, 4, cost));
    assert_eq!((report.notes, report.statistics.unwrap().ok), (notes, 30));

    let sut = scenario.sut.clone();
    let text = "name = 'x'\nfault = [{ at = '1s', power_loss = 'all', for = '1s' }]";
    scenario = sut.parse("x", "x.toml", text).unwrap().scenario;
    assert!(row.assess(&scenario).cuts_power && !report.cuts_power);

    scenario.faults[0].change = Some(Change::Upgrade);
    assert!(row.assess(&scenario).upgrades && !report.upgrades);
}

#[test]
fn the_test_bed_decides_its_own_checks_if_they_apply() {
    let scenario = "limits.max_election = '5s'".to_owned();
    let system = Some(format!("{DIR}/serving.toml"));
    let row = Row { scenario, system, fault: Some([4, 5]), ..Row::default() };
    let (scenario, row) = row.complete();
    let (report, events) = (row.assess(&scenario), &row.result.events);
    let history = checker::History::from_events(&row.result.history).unwrap();

    assert_eq!(report.verdict(ELECTION), Some(&elections::check(&scenario, events)));
    let serves = majority::check(&scenario, &history, events);
    assert_eq!(report.verdict(Check::MAJORITY_SERVES), Some(&serves));
    assert_eq!(report.verdict(Check::ASSERTIONS), None, "nothing was asserted");
}

#[test]
fn a_stuck_cluster_shows_the_last_call_that_failed() {
    let failures = vec![Failure::new(Kind::Unfinished, "stuck")];
    let result = RunResult { failures, ..RunResult::default() };
    let (scenario, row) = Row { result, calls: Some("+--+".into()), ..Row::default() }.complete();

    let history = checker::History::from_events(&row.result.history).unwrap();
    let evidence = history.evidence("stuck".into(), [&history.operations()[2]]);
    let answers_again = Check::from(checker::maelstrom::Promise::AnswersAgain);
    let report = row.assess(&scenario);
    let Some(Verdict::Violated(found)) = report.verdict(answers_again) else {
        panic!("{report:?}")
    };
    assert_eq!(found.events, evidence.events);
}

#[test]
fn a_known_failure_is_listed_with_its_evidence() {
    let failures = ["the old bug", "it again"].map(|detail| Failure::new(Kind::Invariant, detail));
    let result = RunResult { failures: failures.to_vec(), ..RunResult::default() };
    let scenario = "known_failures = ['an invariant is broken']".to_owned();
    let (scenario, row) = Row { scenario, result, ..Row::default() }.complete();

    let excused = row.assess(&scenario).excused;
    let evidence = Vec::from_iter(excused.into_iter().flat_map(|one| one.evidence));
    assert_eq!(evidence, failures.map(|failure| failure.reason()));
}

#[test]
fn record_gives_the_same_report_once_it_is_saved() {
    for (scenario, mut row) in rows().into_iter().filter(|(_, row)| row.logged_by.is_empty()) {
        let report = row.assess(&scenario);
        row.result = serde_json::from_str(&serde_json::to_string(&row.result).unwrap()).unwrap();
        row.facts = serde_json::from_str(&serde_json::to_string(&row.facts).unwrap()).unwrap();
        assert_eq!(row.assess(&scenario), report, "{}", row.about);
    }
}

/// The excuses that just cover the symptoms of a failing run, each with the time of its symptom.
fn fitting_excuses(row: &Row, report: &SeedReport) -> Vec<(Excuse, Option<u64>)> {
    let of_report = Symptom::all(report).map(|symptom| (symptom.excuse(Span::ALL, "x"), None));
    let of_exits = row.result.exits.iter().map(|exit| {
        let span = Span { from: exit.time, to: Some(exit.time) };
        let symptom = exit.symptom().to_owned();
        (Excuse { symptom, host: Some(exit.host), span, reason: "x".into() }, Some(exit.time))
    });
    of_report.chain(of_exits).collect()
}

#[test]
fn excuse_for_another_machine_kind_or_time_changes_nothing() {
    let service = |name| Some(Endpoint::Service(Name::new(name)));
    let hosts =
        [None, Some(Endpoint::Node(1)), Some(Endpoint::Node(2)), service("db"), service("cache")];
    let kinds =
        [Excuse::EXIT, Excuse::CRASH, "node_stopped", "no_lost_write", "answers_again", "set"];

    for (number, (scenario, mut row)) in (0..).zip(rows()) {
        let report = row.assess(&scenario);
        if row.outcome != Some(Outcome::Fail) {
            continue;
        }
        let fitting = fitting_excuses(&row, &report);
        let mut rng = stream(1, "excuses", number);

        for _ in 0..40 {
            let (mut excuse, time) = fitting.choose(&mut rng).unwrap().clone();
            let moment = rng.random_range(0..40 * SECOND);
            match (rng.random_range(0..3), time) {
                (0, _) => excuse.host = *hosts.choose(&mut rng).unwrap(),
                (1, _) => excuse.symptom = (*kinds.choose(&mut rng).unwrap()).to_owned(),
                (_, Some(time)) if moment > time => excuse.span = Span { from: moment, to: None },
                _ => excuse.span = Span { from: 0, to: Some(moment) },
            }

            // By chance, it may have become the excuse of another symptom.
            let fits = |(other, time): &(Excuse, Option<u64>)| {
                (&other.symptom, other.host) == (&excuse.symptom, excuse.host)
                    && time.map_or(excuse.span.to.is_none(), |time| {
                        (excuse.span.from..=excuse.span.to.unwrap_or(u64::MAX)).contains(&time)
                    })
            };
            let is_of_failure =
                row.result.failures.iter().any(|one| <&str>::from(one.kind) == excuse.symptom);
            let is_excused = report.excused.iter().any(|old| old.excuse.symptom == excuse.symptom);
            if fitting.iter().any(fits) || is_of_failure || is_excused {
                continue;
            }

            row.result.excuses.push(excuse);
            let again = row.assess(&scenario);
            assert_eq!(Judge::of(&scenario).run(&again).outcome, Outcome::Fail, "{}", row.about);
            assert_eq!(again, report, "{}: {:?}", row.about, row.result.excuses.last());
            row.result.excuses.pop();
        }
    }
}

#[test]
fn fitting_excuses_keep_all_evidence() {
    for (scenario, mut row) in rows().into_iter().filter(|(_, row)| row.result.failures.is_empty())
    {
        let report = row.assess(&scenario);
        if row.outcome != Some(Outcome::Fail) || row.result.overload.is_some() {
            continue;
        }

        let excuses = fitting_excuses(&row, &report);
        row.result.excuses.extend(excuses.into_iter().map(|(excuse, _)| excuse));
        let again = row.assess(&scenario);
        let listed: usize = again.excused.iter().map(|excused| excused.evidence.len()).sum();

        assert_eq!(Symptom::all(&again).count(), 0, "{}", row.about);
        assert!(listed >= Symptom::all(&report).count(), "{}", row.about);
    }
}
