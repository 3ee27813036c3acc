//! The command line against a real node in its own process, and against a mock that leaves every
//! write indeterminate.

use std::io::Write as _;
use std::path::Path;
use std::process::{Output, Stdio};
use std::sync::Arc;

use kv::handle::{DriverRequest, NodeHandle};
use kv::status::{ClusterMap, ShardView};
use kv_core::limits::VALUE_BYTES_MAX;
use kv_core::{Epoch, Fencing, NodeId, Outcome, OwnedSlots, ShardId, SlotRange};
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};

use crate::support::ports::free_address;
use crate::support::served::{Served, kv};

/// A node at a free address.
struct Node {
    process: Served,
    address: String,
}

impl Node {
    /// Starts a node, and waits until it reports that it serves.
    fn start(data: &Path, flags: &[&str]) -> Self {
        let address = free_address();
        Self { process: Served::spawn(data, &address, flags).wait(), address }
    }

    /// Runs a command with a deadline that is long enough for a node that has just started, or that
    /// waits for the end of its previous session.
    fn ask(&self, arguments: &[&str]) -> Output {
        let mut command = kv();
        command.args(arguments).args(["--node", &self.address]);
        command.args(["--timeout", "20s"]).output().unwrap()
    }
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

fn line(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn value_is_readable_until_deleted() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    let set = node.ask(&["set", "greeting", "hello"]);
    assert_eq!(set.status.code(), Some(0), "{}", text(&set.stderr));
    assert!(text(&set.stdout).starts_with("ok: version "));

    let get = node.ask(&["get", "greeting"]);
    assert_eq!(get.status.code(), Some(0));
    assert_eq!((text(&get.stdout), text(&get.stderr)), ("hello", ""));

    let deleted = node.ask(&["delete", "greeting", "--json"]);
    assert_eq!(deleted.status.code(), Some(0));
    assert_eq!(line(&deleted)["outcome"], "ok");

    let get = node.ask(&["get", "greeting"]);
    assert_eq!(get.status.code(), Some(1));
    assert_eq!(text(&get.stdout), "");
    assert!(text(&get.stderr).contains("no key `greeting`"));
    let get = line(&node.ask(&["get", "greeting", "--json"]));
    assert_eq!((&get["outcome"], &get["found"]), (&json!("ok"), &json!(false)));
}

#[test]
fn node_reports_key_location_and_status() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--node-id", "7"]);
    assert_eq!(node.ask(&["set", "a", "1"]).status.code(), Some(0));

    let slot = line(&node.ask(&["slot", "123456789", "--json"]));
    assert_eq!((&slot["slot"], &slot["writer"]), (&json!(294), &json!(7)));

    let info = line(&node.ask(&["info", "--json"]));
    assert_eq!(info["nodes"][0]["role"], "writer");
    assert_eq!(info["nodes"][0]["address"], node.address);
    assert_eq!(info["shards"][0]["slots"], json!([[0, 1024]]));

    let info = node.ask(&["info"]);
    let table = text(&info.stdout);
    assert!(table.contains("n7") && table.contains("0..1024"), "{table}");
}

#[test]
fn a_value_from_a_file_is_checked_and_need_not_be_text() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    let file = data.path().join("value");
    let path = file.to_str().unwrap();
    std::fs::write(&file, [0xff, 0, b'a']).unwrap();
    assert_eq!(node.ask(&["set", "bytes", "--file", path]).status.code(), Some(0));
    // Regression: the value was escaped, and followed by a line end.
    assert_eq!(node.ask(&["get", "bytes"]).stdout, [0xff, 0, b'a']);
    let copy = data.path().join("copy");
    let got = node.ask(&["get", "bytes", "--output", copy.to_str().unwrap()]);
    assert_eq!((got.status.code(), got.stdout), (Some(0), Vec::new()));
    assert_eq!(std::fs::read(&copy).unwrap(), [0xff, 0, b'a']);

    // Regression: the value replaced any file.
    std::fs::write(&copy, "mine").unwrap();
    let got = node.ask(&["get", "bytes", "--output", copy.to_str().unwrap()]);
    assert_eq!((got.status.code(), std::fs::read(copy).unwrap()), (Some(2), b"mine".to_vec()));
    assert_eq!(line(&node.ask(&["get", "bytes", "--json"]))["value_hex"], "ff0061");

    std::fs::write(&file, vec![0; VALUE_BYTES_MAX + 1]).unwrap();
    let large = node.ask(&["set", "bytes", "--file", path]);
    assert_eq!(large.status.code(), Some(1));
    assert!(text(&large.stderr).contains("the value has 1048577 bytes; allowed: up to 1048576"));
}

#[test]
fn a_node_is_killed_only_where_that_is_allowed() {
    let data = tempfile::tempdir().unwrap();
    let mut node = Node::start(data.path(), &[]);
    let refused = node.ask(&["kill"]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(text(&refused.stderr).contains("--allow-kill"));
    assert!(node.process.runs(), "it stopped all the same");

    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--allow-kill"]);
    assert_eq!(node.ask(&["kill"]).status.code(), Some(0));
    assert_eq!(node.process.stops().0, Some(0));
}

#[test]
fn a_dir_or_a_port_that_is_taken_is_named() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);

    let serve = |data: &Path, listen: &str| {
        let mut command = kv();
        command.arg("serve").arg("--data").arg(data);
        command.args(["--listen", listen]).output().unwrap()
    };

    let same_dir = serve(data.path(), &free_address());
    assert_eq!(same_dir.status.code(), Some(1));
    assert!(text(&same_dir.stderr).contains("is in use by another process"));

    let other = tempfile::tempdir().unwrap();
    let same_port = serve(other.path(), &node.address);
    assert_eq!(same_port.status.code(), Some(1));
    assert!(text(&same_port.stderr).contains("the port is in use"));
}

#[test]
fn a_node_that_starts_again_has_its_data() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    assert_eq!(node.ask(&["set", "kept", "yes"]).status.code(), Some(0));
    drop(node);

    let node = Node::start(data.path(), &[]);
    let get = node.ask(&["get", "kept"]);
    assert_eq!(text(&get.stdout), "yes", "{}", text(&get.stderr));
}

#[test]
fn the_repl_takes_lines_from_a_pipe() {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &[]);
    assert_eq!(node.ask(&["set", "ready", "yes"]).status.code(), Some(0));

    let mut repl = kv();
    repl.args(["repl", "--node", &node.address]).env("XDG_STATE_HOME", data.path());
    repl.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut repl = repl.spawn().unwrap();
    let lines = "set a hello, world\nget a\nlevel quorum\nnonsense\nget a\nexit\nget a\n";
    repl.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
    let output = repl.wait_with_output().unwrap();

    assert_eq!(output.status.code(), Some(0));
    let said = text(&output.stdout);
    assert_eq!(said.matches("hello, world\n").count(), 2, "{said}");
    assert!(said.contains("read level: quorum"));
    assert!(text(&output.stderr).contains("unknown command `nonsense`"));
    assert!(data.path().join("kv/history").exists());
}

/// Starts a mock node for which the outcome of every write is unknown.
async fn undecided(address: &str) -> kv::server::Server {
    let (asks, mut asked) = mpsc::channel(1);
    let view = ShardView {
        epoch: Epoch(1),
        writer: Some(NodeId(1)),
        voters: [NodeId(1)].into(),
        joining: [].into(),
        write_quorum: 1,
        slots: OwnedSlots::first(&SlotRange::partition(1).unwrap()),
        migrations: Vec::new(),
        fencing: Fencing::Epoch,
    };
    let map = ClusterMap {
        id: None,
        down: [].into(),
        nodes: [(NodeId(1), address.to_owned())].into(),
        shards: [(ShardId(0), view)].into(),
        nodes_needed: 1,
    };

    let (known, cluster) = watch::channel(map);
    tokio::spawn(async move {
        while let Some(ask) = asked.recv().await {
            if let DriverRequest::Request(_, _, reply) = ask {
                reply.send(Outcome::Info(()));
            }
        }
        drop(known);
    });

    let handle = NodeHandle::new(NodeId(1), asks, cluster);
    let deliver = Arc::new(|_, _| {});
    kv::server::serve(address, handle, deliver, false, &kv_server::admission::Admission::default())
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn indeterminate_write_exits_with_3() {
    let address = free_address();
    let _server = undecided(&address).await;

    let run = |json: bool| {
        let mut command = kv();
        command.args(["set", "key", "value", "--node", &address]);
        if json {
            command.arg("--json");
        }
        command.output().unwrap() // The server runs on its own threads.
    };

    let output = run(false);
    assert_eq!(output.status.code(), Some(3));
    assert!(text(&output.stderr).contains("read the key before you write it again"));

    let output = run(true);
    assert_eq!(output.status.code(), Some(3));
    assert_eq!(line(&output)["outcome"], "info");
}
