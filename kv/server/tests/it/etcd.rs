//! Goal: a real etcd keeps the contract of `Coordination`, with TLS and users, whatever fails
//! between it and its clients.
//! Method: the conformance suite, then one fault or limit in each test. Each starts its own
//! servers.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use kv::coordination::kind::ServiceConfig;
use kv::coordination::{
    Change, Coordination, CoordinationError, CreateMode, Session, SessionEvent,
};
use kv_conformance::coordination as conformance;
use kv_etcd::Etcd;

use crate::support::eventually;
use crate::support::ports::{free_address, free_addresses};
use crate::support::process::ProcessGroup;
use crate::support::served::{Served, kv, refusal};
use crate::support::service::{Service, memory};

const SESSION_TIMEOUT: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts members, and returns their addresses, too.
pub(crate) fn start(members: u16) -> (Vec<Service>, Vec<String>) {
    let addresses = free_addresses(members);
    let peers = free_addresses(members);
    let cluster =
        Vec::from_iter(peers.iter().map(|peer| format!("{peer}=http://{peer}"))).join(",");

    let mut servers = Vec::new();
    for (address, peer) in addresses.iter().zip(&peers) {
        let command_line = format!(
            "etcd --name {peer} --data-dir data --logger zap --initial-cluster {cluster} \
             --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer} \
             --listen-client-urls http://{address} --advertise-client-urls http://{address}"
        );
        servers.push_mut(Service::new(memory(), &command_line)).run();
    }

    for (server, address) in servers.iter_mut().zip(&addresses) {
        server.wait_until(|| etcdctl(address, "get started").is_ok());
    }
    (servers, addresses)
}

fn client(servers: &[String], session_timeout: Duration) -> Etcd {
    let chroot = Some("/test".to_owned());
    Etcd::new(ServiceConfig {
        servers: servers.to_vec(),
        chroot,
        session_timeout,
        ..ServiceConfig::default()
    })
}

/// Runs `etcdctl`. Returns its output, or its error.
pub(crate) fn etcdctl(endpoint: &str, line: &str) -> Result<String, String> {
    let mut command = Command::new("etcdctl");
    let output = command.args(["--endpoints", endpoint]).args(line.split(' ')).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn create(path: &str, mode: CreateMode) -> Change {
    Change::Create { path: path.to_owned(), data: b"here".to_vec(), mode }
}

fn set(path: &str) -> Vec<Change> {
    vec![Change::Set { path: path.to_owned(), data: Vec::new(), version: None }]
}

async fn next(session: &dyn Session) -> SessionEvent {
    tokio::time::timeout(TIMEOUT, session.event()).await.expect("an event comes")
}

#[test]
#[ignore = "long, needs servers"]
fn etcd_keeps_the_contract() {
    let (_servers, addresses) = start(3);
    let service = Arc::new(client(&addresses, SESSION_TIMEOUT));
    let expire: conformance::Expire = Arc::new(move |session| {
        etcdctl(&addresses[0], &format!("lease revoke {:x}", session.0)).unwrap();
        Box::pin(async {})
    });
    tokio::runtime::Runtime::new().unwrap().block_on(conformance::check(service, expire));
}

/// The member falls silent, as a failed machine does. A change meanwhile is not missed.
#[test]
#[ignore = "long, needs servers"]
fn a_session_and_its_watches_outlive_its_member() {
    let (servers, addresses) = start(3);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let session = client(&addresses, SESSION_TIMEOUT * 5).connect().await.unwrap();
        session.multi(vec![create("own", CreateMode::Ephemeral)]).await.unwrap();
        assert_eq!(session.read("news").await, Ok(None));

        servers[0].pause();
        eventually(async || etcdctl(&addresses[1], "put /test/news yes").is_ok()).await;
        assert_eq!(next(&*session).await, SessionEvent::Disconnected);
        assert_eq!(next(&*session).await, SessionEvent::Connected);
        assert_eq!(next(&*session).await, SessionEvent::Changed { path: "news".to_owned() });

        let own = session.read("own").await.unwrap().unwrap();
        assert_eq!(own.owner, Some(session.id()));
        servers[0].go_on();
    });
}

#[test]
#[ignore = "long, needs servers"]
fn history_is_compacted_and_limits_are_named() {
    let (_servers, addresses) = start(1);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let service = client(&addresses, SESSION_TIMEOUT * 5).keeping(10);
        let session = service.connect().await.unwrap();
        session.multi(vec![create("a", CreateMode::Persistent)]).await.unwrap();
        assert_eq!(session.read("b").await, Ok(None));
        for _ in 0..30 {
            session.multi(set("a")).await.unwrap();
        }

        // Each session compacts when it connects. The watch of the first one is older than that.
        let other = service.connect().await.unwrap();
        let at = |revision| etcdctl(&addresses[0], &format!("get /test/a --rev {revision}"));
        eventually(async || at(20).is_err_and(|error| error.contains("compacted"))).await;
        assert!(at(30).is_ok());
        other.multi(vec![create("b", CreateMode::Persistent)]).await.unwrap();
        assert_eq!(next(&*session).await, SessionEvent::Changed { path: "b".to_owned() });

        let many = |count| {
            (0..count).map(|n| create(&format!("many/{n}"), CreateMode::Persistent)).collect()
        };
        assert_eq!(session.multi(many(128)).await, Err(CoordinationError::TooLarge));
        assert_eq!(session.multi(many(127)).await.map(|changed| changed.len()), Ok(127));
    });
}

/// An etcd with TLS, and the certificates of `kv certs`.
struct Secured {
    _process: ProcessGroup,
    address: String,
    dir: tempfile::TempDir,
}

impl Secured {
    fn start(flags: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        assert!(kv().args(["certs", "--out"]).arg(dir.path()).output().unwrap().status.success());

        let [address, peer] = free_addresses(2).try_into().unwrap();
        let line = format!(
            "--data-dir etcd --logger zap --log-level error --cert-file node-1.pem --key-file node-1.key \
             --listen-client-urls https://{address} --advertise-client-urls https://{address} \
             --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer} \
             --initial-cluster default=http://{peer} {flags}"
        );
        let mut etcd = Command::new("etcd");
        let _process = ProcessGroup::spawn(etcd.args(line.split_whitespace()).current_dir(&dir));

        let secured = Self { _process, address, dir };
        secured.etcdctl("--dial-timeout 30s --command-timeout 30s get started");
        secured
    }

    fn etcdctl(&self, line: &str) {
        let dir = self.dir.path().display();
        let tls =
            format!("--cacert {dir}/peer-ca.pem --cert {dir}/client.pem --key {dir}/client.key");
        etcdctl(&format!("https://{}", self.address), &format!("{tls} {line}")).unwrap();
    }

    /// Starts a node that authenticates its peers, and so needs private records.
    fn serve(&self, address: &str, settings: &str) -> Served {
        let config = format!(
            "node = {{ data = 'data', listen = '{address}' }}\ncluster.replication_factor = 1\n\
             auth.peer_token_file = 'token'\n[coordination]\nkind = 'etcd'\n\
             servers = '{}/kv'\nsession_timeout = '10s'\n{settings}",
            self.address
        );
        let file = self.dir.path().join("kv.toml");
        std::fs::write(&file, config).unwrap();
        std::fs::write(self.dir.path().join("token"), "0123456789abcdef0123456789abcdef").unwrap();
        Served::run(kv().args(["serve", "--config"]).arg(file))
    }

    fn assert_serves(&self, settings: &str) {
        let address = free_address();
        let node = self.serve(&address, settings).wait();
        let set =
            kv().args(["set", "a", "b", "--timeout", "30s", "--node", &address]).output().unwrap();
        assert!(set.status.success(), "{set:?}\n{}", node.kill_and_read());
    }

    fn refusal(&self, settings: &str) -> String {
        let (code, stderr) = self.serve(&free_address(), settings).stops();
        refusal(code, &stderr)
    }
}

const CERTIFICATE: &str = "tls_ca = 'peer-ca.pem'\ntls_cert = 'client.pem'\ntls_key = 'client.key'";

#[test]
#[ignore = "long, needs servers"]
fn a_certificate_makes_the_records_private() {
    let etcd = Secured::start("--client-cert-auth --trusted-ca-file client-ca.pem");
    etcd.assert_serves(CERTIFICATE);
}

#[test]
#[ignore = "long, needs servers"]
fn open_records_and_wrong_passwords_are_refused() {
    let etcd = Secured::start("");
    let refused = etcd.refusal(CERTIFICATE);
    assert!(refused.contains("anyone who reaches"), "{refused}");

    for line in [
        "user add root:admin",
        "user add kv:secret",
        "role add kv",
        "role grant-permission kv readwrite /kv/ --prefix",
        "user grant-role kv kv",
        "auth enable",
    ] {
        etcd.etcdctl(line);
    }

    let settings = "tls_ca = 'peer-ca.pem'\nauth_file = 'login'";
    std::fs::write(etcd.dir.path().join("login"), "kv:wrong\n").unwrap();
    let refused = etcd.refusal(settings);
    assert!(refused.contains("refuses this identity"), "{refused}");

    std::fs::write(etcd.dir.path().join("login"), "kv:secret\r\n\r\n").unwrap();
    etcd.assert_serves(settings);
}
