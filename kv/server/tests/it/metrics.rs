//! The metrics of a node match the operations that it performed.

use std::assert_matches;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use kv::client::{Client, ClientConfig};
use kv::config::ClusterConfig;
use kv::coordination::embedded::Embedded;
use kv::error::Outcome;
use kv::metrics::as_prometheus_text;
use kv_core::{Fencing, Level};

use crate::support::nodes::{start, timing};
use crate::support::ports::free_addresses;

const WRITES: u64 = 25;

/// Value of a metric, by its printed name and labels.
fn value(text: &str, name: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.map(|number| number.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_writer_counts_its_requests_its_phases_and_its_replicas() {
    let cluster = ClusterConfig::new(1, 3, 2, None, Fencing::Epoch).unwrap();
    let service = Embedded::in_memory(timing().session_timeout);
    let addresses = free_addresses(3);
    let mut nodes = Vec::new();
    for (number, address) in (1..).zip(&addresses) {
        nodes.push(start(number, address, &cluster, &service).await);
    }

    let options = ClientConfig { timeout: Duration::from_secs(10), ..ClientConfig::default() };
    let mut client = Client::new(addresses, options);
    let mut writer = None;
    for number in 0..WRITES {
        let key = Bytes::from(format!("key-{number}"));
        let Outcome::Ok(written) = client.set(key.clone(), key.clone()).await else {
            panic!("it is not written")
        };
        writer = Some(written.node);
        let read = client.get(key, Level::Quorum).await;
        assert_matches!(read, Outcome::Ok(_));
    }

    let writer = writer.unwrap();
    let (writers, others): (Vec<_>, Vec<_>) =
        nodes.iter().map(|node| node.handle().clone()).partition(|handle| handle.node == writer);
    let text = writers[0].metrics().await;

    let is = |name: &str| value(&text, &format!("splitbrain_{name}")).unwrap_or(f64::NAN);
    let ok = r#"outcome="ok",reason="""#;
    let writes = WRITES as f64;
    assert_eq!(is(&format!(r#"requests_total{{operation="set",{ok}}}"#)), writes);
    assert_eq!(is(&format!(r#"requests_total{{operation="get",{ok}}}"#)), writes);
    // Requests before the writer was ready were refused and retried.
    assert!(is(r#"request_duration_seconds_count{operation="set"}"#) >= writes);
    for phase in ["log", "commit", "acknowledge"] {
        // With one client at a time, each write is a batch of its own.
        let count = is(&format!(r#"write_phase_duration_seconds_count{{phase="{phase}"}}"#));
        assert_eq!(count, writes, "{phase}:\n{text}");
    }

    assert_eq!(is(r#"events_total{event="promoted"}"#), 1.0);
    assert_eq!(is("writer_epoch"), 1.0);
    let end = is("log_end_offset");
    assert_eq!(end, writes + 1.0, "the writes, and the start of the epoch");
    assert_eq!(is("committed_offset"), end);
    assert_eq!(is("applied_offset"), end);

    for other in &others {
        let replica = other.node.0;
        let matched = is(&format!(r#"replica_matched_offset{{replica="{replica}"}}"#));
        let lag = is(&format!(r#"replica_lag_entries{{replica="{replica}"}}"#));
        assert_eq!(matched + lag, end, "{text}");
    }

    assert!(is("log_bytes") > 0.0);
    assert_eq!(is(r#"queue_length{queue="requests"}"#), 0.0);
    assert_eq!(is("requests_in_flight"), 0.0);
    assert_eq!(is("repairing"), 0.0);
    assert!(text.ends_with("# EOF\n"), "it is what Prometheus reads");

    let text = others[0].metrics().await;
    assert_eq!(value(&text, "splitbrain_writer_epoch"), Some(0.0));
    assert!(!text.contains("replica_lag_entries{"), "{text}");
}

/// Checks names, types and help texts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs promtool"]
async fn metrics_follow_the_rules_of_prometheus() {
    let cluster = ClusterConfig::new(1, 2, 2, None, Fencing::Epoch).unwrap();
    let service = Embedded::in_memory(timing().session_timeout);
    let addresses = free_addresses(2);
    let nodes = [
        start(1, &addresses[0], &cluster, &service).await,
        start(2, &addresses[1], &cluster, &service).await,
    ];

    let options = ClientConfig { timeout: Duration::from_secs(10), ..ClientConfig::default() };
    let writer =
        Client::new(addresses, options).set("k".into(), "v".into()).await.ok().unwrap().node;
    let writer = nodes.iter().find(|node| node.handle().node == writer).unwrap();
    let text = as_prometheus_text(&writer.handle().metrics().await);

    let mut command = Command::new("promtool");
    command.args(["check", "metrics"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut promtool = command.spawn().unwrap();
    let mut stdin = promtool.stdin.take().unwrap();
    stdin.write_all(text.as_bytes()).unwrap();
    drop(stdin);

    let checked = promtool.wait_with_output().unwrap();
    let said = String::from_utf8(checked.stderr).unwrap();
    assert!(checked.status.success() && said.is_empty(), "{said}");
}
