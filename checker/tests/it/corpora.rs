//! Histories and verdicts of other projects: every history of read-write registers in the shared
//! corpora.

use std::{fs, path::Path};

use checker::{Guarantee, History, Limits, Verdict, check_all};
use serde_json::Value;

#[test]
#[ignore = "needs ../shared/corpora"]
fn the_corpora_are_judged_right() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/corpora");
    let manifest = fs::read_to_string(dir.join("manifest.json")).unwrap();
    let manifest: Vec<Value> = serde_json::from_str(&manifest).unwrap();
    let registers = manifest.iter().filter(|entry| entry["model"] == "kv-register");
    let mut judged = [0, 0];
    for entry in registers {
        let file = entry["file"].as_str().unwrap();
        let history = History::read(&dir.join(file)).unwrap();
        let guarantees = [Guarantee::Linearizable];
        let (_, verdict) = check_all(&history, &[], &guarantees, &Limits::default()).remove(0);
        match entry["expected"].as_str().unwrap() {
            "ok" => assert_eq!(verdict, Verdict::Holds, "{file}"),
            "bad" => assert!(verdict.is_violated(), "{file}: {verdict}"),
            other => panic!("{file} expects {other}, which says nothing"),
        }
        if let Verdict::Violated(evidence) = &verdict {
            println!("{file}: {evidence}");
            assert!((2..=5).contains(&evidence.events.len()), "{file}: {evidence}");
        }
        judged[usize::from(verdict.is_violated())] += 1;
    }
    assert!(judged[0] > 0 && judged[1] > 0, "vacuous: {judged:?} were judged right and wrong");
}

#[test]
#[ignore = "needs ../shared/corpora"]
fn the_corpora_of_other_models_are_refused_and_not_guessed_at() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/corpora/etcd_000.jsonl");
    let message = History::read(&file).unwrap_err().to_string();
    assert!(message.contains("\"cas\" is not supported"), "{message}");
}
