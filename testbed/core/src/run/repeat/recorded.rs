//! Compares a replay with the run that a directory has recorded.

use std::fs;
use std::path::Path;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{FILE, Fingerprint, Inputs, Observation, difference, hints, observations};
use crate::cluster::messages::LogLine;
use crate::date::Date;
use crate::run::redaction::{Redaction, saved_text};
use crate::run::result::{RunResult, SeedReport};
use crate::spec::scenario::{Scenario, Transport};
use crate::units::nanoseconds;

/// Maximum number of changed inputs that are named.
const NAMED_MAX: usize = 5;

/// How a replay relates to its record.
pub struct Comparison {
    /// Whether it has other operations, messages or verdicts. Other logs alone do not count.
    pub has_diverged: bool,
    /// Lines for the user.
    pub text: String,
}

/// Whether a directory has a run of programs in virtual time.
#[must_use]
pub fn exists(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

/// The variables that a run has had with other values than the run in a directory, or not at all.
#[must_use]
pub fn changed_variables(dir: &Path, inputs: &Inputs) -> Vec<String> {
    let recorded = lines::<Fingerprint>(&dir.join(FILE)).pop();
    recorded.map_or(Vec::new(), |recorded| recorded.changed_variables(&hints(inputs)))
}

/// The date of the run in a directory, if it has one.
#[must_use]
pub fn date(dir: &Path) -> Option<Date> {
    let scenario: toml::Table = fs::read_to_string(dir.join("scenario.toml")).ok()?.parse().ok()?;
    scenario.get("date")?.as_str()?.parse().ok()
}

/// Compares a replay with the run that is recorded next to a scenario file. A replay that was
/// stopped is compared up to that time.
#[must_use]
pub fn compare(
    file: &Path,
    scenario: &Scenario,
    report: &SeedReport,
    replay: &RunResult,
) -> Comparison {
    let dir = file.parent().filter(|dir| *dir != Path::new("")).unwrap_or(Path::new("."));
    let redaction = Redaction::of(scenario);
    let end = replay.stopped_at.map_or(u64::MAX, nanoseconds);
    let of_logs = Redaction::of_logs(scenario);
    let differ = |mut before: Vec<Observation>, mut now: Vec<Observation>| {
        before.retain(|observation| observation.time < end);
        now.retain(|observation| observation.time < end);
        difference(&before, &now, &of_logs)
    };

    // Of messages that the nodes record themselves, the directory has only a selection.
    let is_routed = scenario.profile().transport == Transport::Routed;
    let (compared, before, now) = if is_routed {
        ("operations and messages", lines(&dir.join("messages.jsonl")), &replay.messages[..])
    } else {
        ("operations", Vec::new(), &[][..])
    };
    let first = observations(&lines(&dir.join("history.jsonl")), &before);
    let divergence = differ(first, observations(&replay.history, now))
        .or_else(|| other_end(dir, report).filter(|_| replay.stopped_at.is_none()));

    let mut text = String::new();
    let as_saved = Scenario { seed: Some(report.seed), ..scenario.clone() };
    let changes = changed_inputs(file, &as_saved, replay, &redaction).join(", ");
    if !changes.is_empty() {
        text += &format!("The replay's inputs differ from those of the recorded run: {changes}\n");
    }

    let name = dir.display();
    let Some(divergence) = divergence else {
        let so_far = if replay.stopped_at.is_some() { " so far" } else { "" };
        text += &format!("The replay has the same {compared} as the run in {name}{so_far}.\n");
        return Comparison { has_diverged: false, text };
    };
    text += &format!("Compared with the run in {name}, the replay {divergence}\n");

    // Servers may take another course long before a client notices.
    if let Some(how) = differ(logged(&lines(&dir.join("stderr.jsonl"))), logged(&replay.printed)) {
        text += &format!("Its log {how}\n");
    }

    // Most programs notice none of this, so it is named only now.
    if let Some((recorded, inputs)) =
        lines::<Fingerprint>(&dir.join(FILE)).pop().zip(replay.inputs.as_ref())
    {
        for change in recorded.other_platform(inputs) {
            text += &format!("This machine differs in {change}\n");
        }
    }
    Comparison { has_diverged: true, text }
}

fn logged(lines: &[LogLine]) -> Vec<Observation> {
    let observation = |line: &LogLine| Observation {
        time: line.time,
        what: format!("{} logs: {}", line.origin(), line.text),
    };
    lines.iter().map(observation).collect()
}

/// How the verdicts differ, if they do. No client need notice a crash or a failed assertion.
fn other_end(dir: &Path, report: &SeedReport) -> Option<String> {
    let recorded: Value = lines(&dir.join("verdict.json")).pop().unwrap_or_default();
    let list = |field: &str| recorded[field].as_array().cloned().unwrap_or_default();
    let in_words = |violated: Vec<&str>, has_failed: bool| {
        let mut parts: Vec<_> = violated.iter().map(|name| format!("{name} is violated")).collect();
        parts.extend(has_failed.then(|| "the run fails".to_owned()));
        if parts.is_empty() { "nothing fails".to_owned() } else { parts.join(", ") }
    };

    let guarantees = list("guarantees");
    let violated = guarantees.iter().filter(|entry| entry["verdict"] == "violated");
    let names = violated.filter_map(|entry| entry["guarantee"].as_str());
    let before = in_words(names.collect(), !list("failures").is_empty());

    let violated = report.verdicts.iter().filter(|(_, verdict)| verdict.is_violated());
    let names = violated.map(|(check, _)| check.name());
    let now = in_words(names.collect(), !report.failures.is_empty());

    (before != now).then(|| format!("diverges at its end\n  before: {before}\n  now:    {now}"))
}

/// Names the inputs that differ from those of a recorded run.
fn changed_inputs(
    file: &Path,
    scenario: &Scenario,
    replay: &RunResult,
    redaction: &Redaction,
) -> Vec<String> {
    let table = |text: String| redaction.toml(&text).parse::<toml::Table>().ok();
    let saved = |path: &Path| user_files::read_text(path).ok().and_then(table);

    // It has no effect on the run, and the files of version 0.4 lack it.
    let without_origin = |mut fields: toml::Table| {
        fields.remove("origin");
        fields
    };

    let mut changes = Vec::new();
    if saved(file).map(without_origin) != table(scenario.to_toml()).map(without_origin) {
        changes.push("the scenario or its flags".to_owned());
    }
    for scope in scenario.topology().scopes() {
        // Version 0.5 has saved the values of Compose.
        let copy = saved(&file.with_file_name(scope.saved_name()));
        let forms = [saved_text(scope.system), scope.system.text.clone()];
        if forms.into_iter().all(|form| form.and_then(table) != copy) {
            let of_service = scope.service.map(|service| format!(" of {service}"));
            changes.push(format!("the system file{}", of_service.unwrap_or_default()));
        }
    }
    if let Some(inputs) = &replay.inputs
        && let Some(recorded) = lines::<Fingerprint>(&file.with_file_name(FILE)).pop()
    {
        changes.extend(recorded.changes(&Fingerprint::of(inputs, redaction)));
    }

    if changes.len() > NAMED_MAX {
        let more = changes.split_off(NAMED_MAX).len();
        changes.push(format!("and {more} more"));
    }
    changes
}

/// Reads a file of JSON values, up to the first invalid one. A missing file has none.
pub fn lines<T: DeserializeOwned>(path: &Path) -> Vec<T> {
    let bytes = fs::read(path).unwrap_or_default();
    serde_json::Deserializer::from_slice(&bytes).into_iter().map_while(Result::ok).collect()
}
