//! Small histories with known verdicts: `testdata/GUARANTEE.VERDICT.what_it_shows.jsonl`.
//!
//! Beside a history, `….events.jsonl` holds the nodes' events. For each guarantee the tests show
//! that the checker reports planted violations, and accepts histories that look nearly like them.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use clap::ValueEnum;
use splitbrain_checker::{
    Analysis, Guarantee, History, Limits, ModelName, Options, Verdict, check_all, node_events,
};

#[test]
fn every_known_history_gets_its_verdict() {
    let mut counts: BTreeMap<(String, String), usize> = BTreeMap::new();
    let mut wrong: Vec<String> = Vec::new();
    for path in histories() {
        let name = path.file_name().expect("a file").to_string_lossy().into_owned();
        let mut parts = name.split('.').map(str::to_owned);
        let (Some(guarantee), Some(expected)) = (parts.next(), parts.next()) else {
            panic!("{name} does not tell guarantee and verdict");
        };

        let verdict = judge(&path, guarantee.parse().unwrap());
        println!("{name}\n  {verdict}\n");
        if verdict.word() != expected {
            wrong.push(format!("{name}: {verdict}"));
        }
        if let Verdict::Violated(evidence) = &verdict
            && !(1..=5).contains(&evidence.events.len())
        {
            wrong.push(format!("{name} is not proven by one to five events: {evidence}"));
        }
        *counts.entry((guarantee, expected)).or_default() += 1;
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    for guarantee in Guarantee::ALL {
        let planted = |verdict: &str| {
            counts.get(&(guarantee.to_string(), verdict.to_owned())).copied().unwrap_or(0)
        };
        assert!(planted("violated") >= 3, "{guarantee} is not shown to fire");
        assert!(planted("holds") >= 2, "{guarantee} is not shown to keep still");
    }
}

#[test]
fn a_wrong_verdict_would_be_noticed() {
    let path = dir().join("linearizable.violated.a_stale_read.jsonl");
    assert_ne!(judge(&path, Guarantee::Linearizable).word(), "holds");
}

fn judge(path: &Path, guarantee: Guarantee) -> Verdict {
    let history = History::read(path).expect("a readable history");
    let beside = path.with_extension("events.jsonl");
    let events = if beside.exists() {
        node_events::read(&beside).expect("readable events")
    } else {
        Vec::new()
    };
    let mut verdicts = check_all(&history, &events, &[guarantee], &Limits::default());
    verdicts.remove(0).1
}

/// A history `models/MODEL.VERDICT.what_it_shows.*`.
pub(crate) struct ModelHistory {
    pub(crate) path: PathBuf,
    model: String,
    pub(crate) verdict: String,
}

/// The histories of all models, by name.
pub(crate) fn of_models() -> Vec<ModelHistory> {
    let history = |path: PathBuf| {
        let name = path.file_name().expect("a file").to_string_lossy().into_owned();
        let mut parts = name.split('.').map(str::to_owned);
        let model = parts.next().expect("a model");
        let verdict = parts.next().expect("a verdict");
        ModelHistory { path, model, verdict }
    };
    sorted_paths(&dir().join("models")).into_iter().map(history).collect()
}

#[test]
fn every_model_finds_its_planted_violations_and_accepts_a_near_miss() {
    let histories = of_models();
    for ModelHistory { path, model, verdict: expected } in &histories {
        let history = History::read(path).unwrap();
        let name = path.display();
        let options = Options {
            model: Some(ModelName::from_str(model, false).unwrap()),
            ..Options::default()
        };
        let analysis = Analysis::new(&history, None, &options).unwrap();
        let interim = options.interim.verdicts();
        let reported = analysis.verdicts.iter().map(|named| &named.checked);
        assert!(interim.iter().map(|named| &named.checked).eq(reported), "{name}");

        let checked = &analysis.verdicts[0].checked;
        assert_eq!(checked.verdict.word(), expected, "{name}: {}", checked.verdict);
        // A history with an anomaly is named after it.
        if let Some(anomaly) = checked.anomalies.first().filter(|anomaly| anomaly.forbidden) {
            assert!(
                name.to_string().contains(&format!(".{}.", anomaly.name)),
                "{name}: {}",
                checked.verdict
            );
        }

        assert_eq!(
            Analysis::new(&history, None, &Options::default()).unwrap().model,
            analysis.model,
            "{name}"
        );
    }

    for model in ModelName::value_variants() {
        let count = |verdict| {
            histories
                .iter()
                .filter(|known| known.model == model.to_string() && known.verdict == verdict)
                .count()
        };
        assert!(count("violated") >= 3 && count("holds") >= 1, "{model}");
    }
}

pub(crate) fn dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata")
}

fn histories() -> Vec<PathBuf> {
    let mut paths = sorted_paths(&dir());
    paths.retain(|path| path.is_file() && !path.to_string_lossy().ends_with(".events.jsonl"));
    paths
}

fn sorted_paths(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("a directory of test data");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    paths
}
