//! Histories and verdicts of other projects: the shared corpora, converted and as their tools wrote
//! them.

use std::{fs, path::Path};

use serde_json::Value;

use super::{checker, code};

/// The legal histories in which nothing was observed.
const UNOBSERVED: [&str; 3] =
    ["elle-cli/counter.edn", "mongodb-v0-ack-rollback-9.", "mongodb-v0-ack-rollback-10."];

#[test]
#[ignore = "needs ../shared/corpora"]
fn corpora_get_their_expected_verdicts() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/corpora");
    let check = |file: &str, flags: &[&str], is_legal: bool| {
        let output = checker(&[&["check", dir.join(file).to_str().unwrap()], flags].concat());
        // The other tools accept a history in which no read has succeeded.
        let is_unobserved = is_legal && UNOBSERVED.iter().any(|name| file.contains(name));
        let expected = if is_unobserved { 3 } else { i32::from(!is_legal) };
        assert_eq!(code(&output), Some(expected), "{file} {flags:?}: {output:?}");
    };
    let manifest = fs::read_to_string(dir.join("manifest.json")).unwrap();
    let manifest: Vec<Value> = serde_json::from_str(&manifest).unwrap();
    assert!(manifest.len() > 100);
    for entry in &manifest {
        let model = match entry["model"].as_str().unwrap() {
            "kv-register" => "register",
            "kv-append" => "kv",
            "txn-list-append" => "list-append",
            model => model,
        };
        for file in [&entry["file"], &entry["raw"]].into_iter().filter_map(Value::as_str) {
            check(file, &["--model", model], entry["expected"] == "ok");
            check(file, &[], entry["expected"] == "ok");
        }
    }
    for model in ["counter", "set", "bank"] {
        check(&format!("raw/elle-cli/{model}.edn"), &["--model", model], true);
    }
    check("raw/elle-cli/bank-negative-balances.json", &["--model", "bank"], false);
    check("elle_si-without-g-single.jsonl", &["--consistency", "snapshot-isolation"], true);
}
