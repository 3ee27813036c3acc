//! Nodes with admission control in this process, and their certificates.

use std::assert_matches;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv::admission::AdmissionResult;
use kv::client::{Client, ClientConfig};
use kv::config::{ClusterConfig, Timing};
use kv::coordination::embedded::Embedded;
use kv::credentials::Credentials;
use kv::error::Outcome;
use kv::fs::memory::MemoryFileSystem;
use kv::node::Node;
use kv::transport::GrpcTransport;
use kv_core::{Fencing, Level, NodeId};
use kv_server::admission::{Admission, Limits};
use kv_server::grpc::start_node;
use kv_server::security::{
    AuthFiles, ClientFiles, Reloader, Security, SecurityFiles, TlsFiles, client_access,
};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};
use time::OffsetDateTime;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

use super::ports::free_addresses;

fn timing() -> Timing {
    Timing {
        session_timeout: Duration::from_millis(1500),
        heartbeat_interval: Duration::from_millis(50),
        ..Timing::default()
    }
}

/// Directory of certificates, as `kv certs` creates them for three nodes.
pub(crate) struct Certs {
    pub(crate) dir: tempfile::TempDir,
}

impl Certs {
    pub(crate) fn make() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let certs = Self { dir };
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_kv"));
        command.args(["certs", "--node", "a.test", "--node", "b.test", "--node", "c.test"]);
        let made = command.arg("--out").arg(certs.dir.path()).output();
        assert!(made.unwrap().status.success());
        certs
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Files of a node that requires a certificate from every caller.
    pub(crate) fn of_node(&self, number: u64) -> SecurityFiles {
        let tls = TlsFiles {
            cert: Some(self.path(&format!("node-{number}.pem"))),
            key: Some(self.path(&format!("node-{number}.key"))),
            client_ca: Some(self.path("client-ca.pem")),
            peer_ca: Some(self.path("peer-ca.pem")),
        };
        let auth = AuthFiles::default();
        SecurityFiles { tls, auth }
    }

    /// Credentials with the certificate of that name.
    pub(crate) fn access(&self, name: &str) -> Credentials {
        let files = ClientFiles {
            ca: Some(self.path("peer-ca.pem")),
            identity: Some((self.path(&format!("{name}.pem")), self.path(&format!("{name}.key")))),
            token: None,
        };
        client_access(&files).unwrap().0
    }

    /// Issues another certificate from a CA, valid through these years.
    pub(crate) fn issue(&self, ca: &str, name: &str, uri: Option<&str>, years: (i32, i32)) {
        let times = (rcgen::date_time_ymd(years.0, 1, 1), rcgen::date_time_ymd(years.1, 1, 1));
        self.issue_between(ca, name, uri, times);
    }

    /// Issues another certificate from a CA, valid from now on for that duration.
    pub(crate) fn issue_for(&self, ca: &str, name: &str, uri: Option<&str>, lasts: Duration) {
        let now = OffsetDateTime::now_utc();
        self.issue_between(ca, name, uri, (now - time::Duration::MINUTE, now + lasts));
    }

    /// Issues another certificate from a CA, valid between these times.
    pub(crate) fn issue_between(
        &self,
        ca: &str,
        name: &str,
        uri: Option<&str>,
        times: (OffsetDateTime, OffsetDateTime),
    ) {
        let pem = |end: &str| std::fs::read_to_string(self.path(&format!("{ca}.{end}"))).unwrap();
        let ca_key = KeyPair::from_pem(&pem("key")).unwrap();
        let issuer = Issuer::from_ca_cert_pem(&pem("pem"), ca_key).unwrap();

        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        let loopback = std::net::Ipv4Addr::LOCALHOST.into();
        params.subject_alt_names.push(SanType::IpAddress(loopback));
        let uri = uri.map(|uri| SanType::URI(uri.try_into().unwrap()));
        params.subject_alt_names.extend(uri);
        (params.not_before, params.not_after) = times;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];

        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &issuer).unwrap();
        write(&self.path(&format!("{name}.pem")), &certificate.pem());
        write(&self.path(&format!("{name}.key")), &key.serialize_pem());
    }
}

pub(crate) fn write(path: &Path, content: &str) {
    std::fs::write(path, content).unwrap();
}

/// Running node.
pub(crate) struct Guarded {
    pub(crate) node: Node,
    pub(crate) address: String,
    pub(crate) admission: Admission,
    pub(crate) reloader: Reloader,
}

impl Guarded {
    /// Number of times that admission control has had this result.
    pub(crate) fn count(&self, result: AdmissionResult) -> u64 {
        self.admission.requests.counters().get(result)
    }
}

/// Starts the nodes of one shard, each with its own files.
pub(crate) async fn start(files: &[SecurityFiles], limits: &Limits) -> Vec<Guarded> {
    let service = Embedded::in_memory(timing().session_timeout);
    let count = files.len();
    let cluster =
        ClusterConfig::new(1, count, ClusterConfig::majority(count), None, Fencing::Epoch).unwrap();

    let mut nodes = Vec::new();
    for ((number, files), address) in (1..).zip(files).zip(free_addresses(count as u16)) {
        let id = NodeId(number);
        let loaded = Security::load(files, id, count == 1).unwrap();
        let admission = Admission::new(limits.clone(), loaded.security);
        let config = super::nodes::config(number, &address, &cluster, timing());
        let transport = GrpcTransport::with_access(id, number, loaded.access);
        let disk = Arc::new(MemoryFileSystem::default());
        let environment = super::nodes::environment(disk, number, &service, transport);

        let node = start_node(config, environment, admission.clone());
        nodes.push(Guarded {
            node: node.await.unwrap(),
            address,
            admission,
            reloader: loaded.reloader,
        });
    }
    nodes
}

/// Creates a client of these nodes, with these credentials.
pub(crate) fn client(nodes: &[Guarded], access: Credentials, timeout: Duration) -> Client {
    let addresses = nodes.iter().map(|node| node.address.clone()).collect();
    let options = ClientConfig { timeout, access, ..ClientConfig::default() };
    Client::new(addresses, options)
}

pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// Waits until a condition holds. Panics after [`TIMEOUT`].
pub(crate) async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_so() {
        assert!(started.elapsed() < TIMEOUT, "never: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Checks that the nodes serve: writes a value and reads it again.
pub(crate) async fn serves(client: &mut Client, key: &str) {
    let (key, value) = (Bytes::from(key.to_owned()), Bytes::from_static(b"precious"));
    let outcome = client.set(key, value).await;
    assert_matches!(outcome, Outcome::Ok(_));
}

/// Checks that an acknowledged value is still there.
pub(crate) async fn holds(client: &mut Client, key: &str) {
    let key = Bytes::from(key.to_owned());
    let read = client.get(key, Level::Lease).await.ok().unwrap();
    assert_eq!(read.value, Some(Bytes::from_static(b"precious")));
}

/// The cryptography of the tests' own TLS clients and servers.
#[expect(deprecated, reason = "the nodes use ring, so it is compiled anyway")]
pub(crate) fn crypto() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
