//! What an application uses, through the program and HTTP: conditions, scans and backups.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kv::client::{Client, ClientConfig};
use kv::error::{ClientError, Outcome};
use kv_core::Condition;
use serde_json::Value;

use crate::support::ports::free_ports;
use crate::support::served::{Served, kv, refusal};

/// A running `kv cluster` with HTTP.
struct Cluster {
    _process: Served,
    port: u16,
}

impl Cluster {
    fn start(shards: u16) -> Self {
        let port = free_ports(20).start;
        let flags = format!("cluster --shards {shards} --base-port {port} --http {}", port + 10);
        let process = Served::run(kv().args(flags.split(' ')));
        assert!(process.says().contains("the cluster is up"));
        Self { _process: process, port }
    }

    fn nodes(&self) -> Vec<String> {
        (0..3).map(|index| format!("127.0.0.1:{}", self.port + index)).collect()
    }

    fn command(&self, line: &str) -> std::process::Command {
        let mut command = kv();
        command.args(line.split(' ')).args(self.nodes().iter().flat_map(|node| ["--node", node]));
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    /// Runs a command that must succeed, and returns its stdout.
    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn etag(&self, key: &str) -> String {
        let line: Value = serde_json::from_str(&self.ok(&format!("get {key} --json"))).unwrap();
        line["etag"].as_str().unwrap().to_owned()
    }

    fn contents(&self) -> BTreeMap<String, String> {
        let rows = self.ok("scan --values");
        let rows = rows.lines().map(|line| line.split_once('\t').unwrap());
        rows.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    /// Sends a request to the second node. Returns the status, the `ETag` and the body.
    fn http(&self, method: &str, path: &str, headers: &[(&str, &str)]) -> (u16, String, String) {
        let agent = ureq::Agent::config_builder().http_status_as_error(false).build().new_agent();
        let url = format!("http://127.0.0.1:{}{path}", self.port + 11);
        let request = ureq::http::Request::builder().method(method).uri(url);
        let request =
            headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));

        let mut reply = match method {
            "PUT" => agent.run(request.body("body").unwrap()),
            _ => agent.run(request.body(()).unwrap()),
        }
        .unwrap();
        let etag = reply.headers().get("etag").map_or("", |etag| etag.to_str().unwrap()).to_owned();
        (reply.status().as_u16(), etag, reply.body_mut().read_to_string().unwrap())
    }
}

async fn client(nodes: Vec<String>) -> Client {
    let config =
        ClientConfig { streams: true, timeout: Duration::from_secs(20), ..ClientConfig::default() };
    Client::connect(nodes, config).await.unwrap()
}

fn error(output: &Output) -> String {
    refusal(output.status.code(), &String::from_utf8_lossy(&output.stderr))
}

#[test]
fn the_commands_write_only_if_their_condition_holds() {
    let cluster = Cluster::start(2);
    assert!(error(&cluster.run("set n 1 --if-exists")).contains("does not exist"));
    cluster.ok("put n -100 --if-absent");
    let etag = cluster.etag("n");

    for failing in ["set n 1 --if-absent", "set n 1 --if-value 100", "del n --if-value 1"] {
        assert!(error(&cluster.run(failing)).contains(&etag), "{failing}");
    }
    for wrong in ["set n 1 --if-version e1.o2", "set n 1 --if-exists --if-value -100"] {
        assert_eq!(cluster.run(wrong).status.code(), Some(2), "{wrong}");
    }

    assert_eq!(cluster.ok("get n"), "-100");
    cluster.ok(&format!("set n 2 --if-version {etag}"));
    error(&cluster.run(&format!("set n 3 --if-version {etag}")));
    cluster.ok("delete n --if-value 2");
    assert!(cluster.contents().is_empty());
}

#[test]
fn http_honors_preconditions() {
    let cluster = Cluster::start(2);
    // The keys belong to both shards, so some requests are forwarded.
    for path in ["/kv/a", "/kv/b", "/kv/c", "/kv/d"] {
        let status = |method, headers: &[(&str, &str)]| cluster.http(method, path, headers).0;
        assert_eq!(status("PUT", &[("if-match", "*")]), 412);
        let (created, first, _) = cluster.http("PUT", path, &[("if-none-match", "*")]);
        assert_eq!(created, 200);
        let (refused, present, _) = cluster.http("PUT", path, &[("if-none-match", "*")]);
        assert_eq!((refused, &present), (412, &first));
        assert_eq!(status("PUT", &[("if-none-match", &first)]), 412);
        assert_eq!(status("GET", &[("if-none-match", &first)]), 304);

        for bad in [
            format!("W/{first}"),
            first.replace('"', ""),
            format!("{first}, {first}"),
            String::new(),
        ] {
            assert_eq!(status("PUT", &[("if-match", &bad)]), 400, "{bad}");
        }
        assert_eq!(status("DELETE", &[("if-match", &first), ("if-none-match", "*")]), 400);
        assert_eq!(cluster.http("GET", path, &[]).1, first);

        assert_eq!(status("PUT", &[("if-match", &first)]), 200);
        for method in ["GET", "PUT", "DELETE"] {
            assert_eq!(status(method, &[("if-match", &first)]), 412, "{method}");
        }
        assert_eq!(cluster.http("DELETE", &format!("{path}?if_value=other"), &[]).0, 412);
        assert_eq!(cluster.http("DELETE", &format!("{path}?if_value=body"), &[]).0, 200);
    }
}

#[tokio::test]
async fn one_of_many_writes_with_one_condition_succeeds() {
    let cluster = Cluster::start(1);
    let client = client(cluster.nodes()).await;

    for round in 0..20 {
        let key = Bytes::from(format!("lock-{round}"));
        let take = async |seed| {
            client.new_session(seed).set_if(key.clone(), "mine".into(), Condition::Absent).await
        };
        let outcomes = join_all((0..32).map(take)).await;

        let winners: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.clone().ok()).collect();
        assert_eq!(winners.len(), 1);
        for outcome in outcomes.iter().filter(|outcome| outcome.name() != "ok") {
            let Outcome::Fail(ClientError::Mismatch(present)) = outcome else {
                panic!("{outcome:?}")
            };
            assert_eq!(present.etag, winners[0].etag);
        }
    }
}

#[test]
fn scan_rejects_a_foreign_cursor() {
    let (cluster, other) = (Cluster::start(2), Cluster::start(1));
    let keys: Vec<String> = (10..30).map(|number| format!("user/{number}")).collect();
    for key in keys.iter().map(String::as_str).chain(["other"]) {
        cluster.ok(&format!("set {key} 1"));
    }

    let (mut found, mut cursors) = (Vec::new(), vec![String::new()]);
    while let Some(cursor) = cursors.last().filter(|cursor| *cursor != "null") {
        let (_, _, body) =
            cluster.http("GET", &format!("/kv?prefix=user%2F&limit=3&cursor={cursor}"), &[]);
        let page: Value = serde_json::from_str(&body).unwrap();
        found.extend(
            page["rows"]
                .as_array()
                .unwrap()
                .iter()
                .map(|row| row["key"].as_str().unwrap().to_owned()),
        );
        cursors.push(page["cursor"].to_string().replace('"', ""));
    }

    assert_eq!(cluster.ok("scan --prefix user/").lines().collect::<Vec<_>>(), found);
    let resume = format!("scan --prefix user/ --cursor {}", cursors[1]);
    assert_eq!(cluster.ok(&resume).lines().collect::<Vec<_>>(), found[3..]);
    assert!(error(&other.run(&resume)).contains("another cluster"));
    assert!(error(&cluster.run(&resume.replace("user/", "u"))).contains("another prefix"));

    let foreign = format!("prefix=user/&cursor={}", cursors[1]);
    for query in [&*foreign, "cursor=x", "level=replica", "limit=0", "values=1", "prefx=a"] {
        assert_eq!(other.http("GET", &format!("/kv?{query}"), &[]).0, 400, "{query}");
    }

    found.sort();
    assert_eq!(found, keys);
}

#[test]
fn shell_follows_redis_cli_conventions() {
    let (cluster, state) = (Cluster::start(1), tempfile::tempdir().unwrap());

    let mut shell = cluster.command("repl");
    shell.env("XDG_STATE_HOME", state.path()).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut shell = shell.spawn().unwrap();
    let lines =
        "SET \"a b\" \"c d\"\nput e ''\nPut gone 1\nDEL gone\nset open \"x\nset f it's so\n";
    shell.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
    assert!(shell.wait().unwrap().success());

    let expected = [("a b", "c d"), ("e", ""), ("f", "it's so")];
    assert_eq!(cluster.contents(), expected.map(|(key, value)| (key.into(), value.into())).into());

    assert_eq!(cluster.ok("info --watch --count 2 --interval 10ms --json").lines().count(), 2);
    let mut watch =
        cluster.command("info --watch --interval 10ms").stdout(Stdio::piped()).spawn().unwrap();
    drop(watch.stdout.take());
    assert!(watch.wait().unwrap().success(), "it ends with its reader");

    if cfg!(target_os = "linux") {
        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        // The exit code of a write reports its effect, even if its output is lost.
        for (command, code) in [("get f", 1), ("slot f", 1), ("delete absent", 0)] {
            let output =
                cluster.command(command).stdout(full.try_clone().unwrap()).output().unwrap();
            assert_eq!(output.status.code(), Some(code), "{command}");
            assert!(String::from_utf8_lossy(&output.stderr).contains("cannot write to stdout"));
        }
    }

    let script = kv().args(["completions", "bash"]).output().unwrap().stdout;
    assert!(String::from_utf8(script).unwrap().contains("--if-version"));
}

/// Keys of the test of backups. Each round sets all of them to its number.
const KEYS: u64 = 3000;

#[test]
fn a_backup_under_load_is_restored_into_another_cluster() {
    let (source, top) = (Cluster::start(2), tempfile::tempdir().unwrap());
    let dir = top.path().join("backup");
    let (rounds, is_over) = (AtomicU64::new(0), AtomicBool::new(false));

    let nodes = source.nodes();
    let load = async {
        let client = client(nodes).await;
        while !is_over.load(Ordering::SeqCst) {
            let value = Bytes::from(format!("{:>500}", rounds.load(Ordering::SeqCst) + 1));
            let write = async |first: u64| {
                let mut session = client.new_session(first);
                for key in (first..KEYS).step_by(50) {
                    while session.set(format!("k{key}").into(), value.clone()).await.ok().is_none()
                    {
                    }
                }
            };
            join_all((0..50).map(write)).await;
            rounds.fetch_add(1, Ordering::SeqCst);
        }
    };

    let (before, after) = std::thread::scope(|scope| {
        scope.spawn(|| tokio::runtime::Runtime::new().unwrap().block_on(load));
        while rounds.load(Ordering::SeqCst) == 0 {
            std::thread::sleep(Duration::from_millis(10));
        }

        let mut moving =
            source.command("admin move 200..500 --to 1").stdout(Stdio::null()).spawn().unwrap();
        let before = rounds.load(Ordering::SeqCst);
        let created = source.run(&format!("backup create {}", dir.display()));
        let after = rounds.load(Ordering::SeqCst) + 1;
        is_over.store(true, Ordering::SeqCst);
        assert!(created.status.success() && moving.wait().unwrap().success(), "{created:?}");
        (before, after)
    });

    let (target, restore) = (Cluster::start(3), format!("backup restore {}", dir.display()));
    target.ok("set k1 other");
    assert!(error(&target.run(&restore)).contains("data that differs from the backup"));
    assert_eq!(target.contents().len(), 1);

    target.ok("del k1");
    target.ok(&restore);
    let restored = target.contents();
    assert_eq!(restored.len() as u64, KEYS);
    assert!(
        restored.values().all(|value| (before..=after).contains(&value.trim().parse().unwrap()))
    );

    // An interrupted restore has written some of the keys.
    target.ok("del k2");
    let etags = [source.etag("k1"), target.etag("k1")];
    target.ok(&restore);
    assert_eq!(target.contents(), restored);
    etags.iter().for_each(|etag| drop(error(&target.run(&format!("del k1 --if-version {etag}")))));
    assert!(error(&source.run(&format!("backup create {}", dir.display()))).contains("empty"));
    damaged_backups_are_refused(&dir, &Cluster::start(1));
}

fn damaged_backups_are_refused(dir: &Path, empty: &Cluster) {
    let verify = || kv().args(["backup", "verify"]).arg(dir).output().unwrap();
    assert!(verify().status.success());

    let mut keys = std::fs::read(dir.join("keys")).unwrap();
    *keys.last_mut().unwrap() ^= 1;
    std::fs::write(dir.join("keys"), keys).unwrap();
    assert!(error(&verify()).contains("damaged"));
    assert!(error(&empty.run(&format!("backup restore {}", dir.display()))).contains("damaged"));
    assert!(empty.contents().is_empty());

    std::fs::remove_file(dir.join("manifest.json")).unwrap();
    assert!(error(&verify()).contains("not a complete backup"));
}

#[test]
fn a_backup_that_finds_no_space_leaves_nothing() {
    let (cluster, top) = (Cluster::start(1), tempfile::tempdir().unwrap());
    cluster.ok(&format!("set large {}", "x".repeat(50_000)));

    let mut limited = std::process::Command::new("sh");
    limited.args(["-c", "trap '' XFSZ; ulimit -f 8; exec \"$@\"", "sh", env!("CARGO_BIN_EXE_kv")]);
    limited
        .args(["backup", "create", "--node", &cluster.nodes()[0]])
        .arg(top.path().join("backup"));

    assert!(error(&limited.output().unwrap()).contains("no backup was made"));
    assert_eq!(std::fs::read_dir(top.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn many_writes_in_one_call_have_a_condition_each() {
    let cluster = Cluster::start(2);
    let mut client = client(cluster.nodes()).await;
    cluster.ok("set k7 old");
    assert_eq!(cluster.contents().len(), 1, "both shards serve");
    client.refresh().await.unwrap();

    let row = |number: usize| (Bytes::from(format!("k{number}")), Bytes::from("new"));
    let rows = (0..20).chain([3]).map(row).collect();
    let mut rest = client.try_set_many(rows, &Condition::Absent).await;
    rest.sort();
    assert_eq!(rest, [row(3), row(7)]);

    let value = |number| if number == 7 { "old" } else { "new" }.to_owned();
    let expected = BTreeMap::from_iter((0..20).map(|number| (format!("k{number}"), value(number))));
    assert_eq!(cluster.contents(), expected);

    let too_many = vec![row(20); kv::request::MANY_MAX + 1];
    assert_eq!(client.try_set_many(too_many.clone(), &Condition::Absent).await, too_many);
}
