//! What works under Maelstrom works here: its messages, any value, and its flags.

use super::site;

const TEST: &str = "test --time-limit 2 --rate 20 --seed 1 --bin ./exact.py";

/// Regression: `init` had the field `data_dir`.
#[test]
#[ignore = "needs virtual time"]
fn messages_have_only_the_fields_of_maelstrom() {
    site().line(&format!("{TEST} -w echo --node-count 2")).assert(0, &[]);
}

/// Regression: the string `int(5)` came back as invalid JSON.
#[test]
#[ignore = "needs virtual time"]
fn values_pass_through_unchanged_and_large_ids_stay_distinct() {
    let values = r#""int(5)" "a)int" 18446744073709551617 1.10 {"b":1e2,"a":[null]}"#;
    site().line(&format!("{TEST} -w unique-ids --node-count 1 {values}")).assert(0, &[]);

    // Each node counts from the same number.
    let first = (1_u128 << 127).to_string();
    site()
        .line(&format!("{TEST} -w unique-ids --node-count 2"))
        .fails(&["unique_ids"], &[&first[..30]]);
}

#[test]
#[ignore = "needs virtual time"]
fn flags_of_jepsen_are_accepted() {
    let site = site();
    let echo = |flags: &str| site.line(&format!("{TEST} -w echo --log-net-recv {flags}"));

    let ignored = "--no-ssh --username a --password b --logging-json --leave-db-running";
    echo(&format!("--nodes n0,n1 {ignored}")).assert(0, &[r#""node_ids":["n0","n1"]"#]);
    echo("-n a --node b").assert(0, &["these are n1 to n2", r#""node_ids":["n1","n2"]"#]);

    let ended = echo("--node-count 1 --test-count 3");
    ended.assert(0, &[]);
    assert_eq!(ended.text.matches(r#""type":"init""#).count(), 3, "{}", ended.text);

    // Without any operation, nothing was tested.
    let ended = echo("--node-count 1 --rate 0");
    ended.assert(3, &["init_ok"]);
    assert!(!ended.text.contains("echo_ok"), "{}", ended.text);
}
