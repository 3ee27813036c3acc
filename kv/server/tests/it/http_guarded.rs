//! HTTP API with admission control: over TLS, only for authenticated callers, except for the health
//! checks.

use std::net::SocketAddr;
use std::time::Duration;

use kv::admission::AdmissionResult;
use kv::client::{Client, ClientConfig};
use kv::units::HumanDuration;
use kv_server::admission::Limits;
use kv_server::http::{HttpServer, KnownHosts};
use kv_server::security::SecurityFiles;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

use crate::support::eventually;
use crate::support::guarded::{Certs, Guarded, TIMEOUT, client, crypto, serves, start, write};
use crate::support::served::kv;

const TOKEN: &str = "a-token-of-a-client-0123456789";

async fn face(node: &Guarded, client: Client) -> HttpServer {
    let (handle, agent) = (node.node.handle().clone(), node.node.agent_state());
    let hosts = KnownHosts::default();
    let face = HttpServer::start("127.0.0.1:0", &node.admission, handle, agent, client, hosts);
    face.await.unwrap()
}

/// Sends a request over HTTP. Returns the status, or `None` if no reply arrived.
async fn get(url: String, tls: Option<TlsConfig>, token: Option<&'static str>) -> Option<u16> {
    let asked = tokio::task::spawn_blocking(move || {
        let config = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .timeout_global(Some(Duration::from_secs(20)))
            .tls_config(tls.unwrap_or_default())
            .build();
        let mut request = ureq::Agent::new_with_config(config).get(url);
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        request.call().ok().map(|answer| answer.status().as_u16())
    });
    asked.await.unwrap()
}

/// TLS config of a client: its trusted CA, and its certificate if it has one.
fn tls(certs: &Certs, identity: Option<&str>) -> TlsConfig {
    let pem = |name: &str| std::fs::read(certs.path(name)).unwrap();
    let ca = Certificate::from_pem(&pem("peer-ca.pem")).unwrap();
    let shown = identity.map(|name| {
        let certificate = Certificate::from_pem(&pem(&format!("{name}.pem"))).unwrap();
        let key = PrivateKey::from_pem(&pem(&format!("{name}.key"))).unwrap();
        ClientCert::new_with_certs(&[certificate], key)
    });
    TlsConfig::builder()
        .unversioned_rustls_crypto_provider(crypto())
        .root_certs(RootCerts::new_with_certs(&[ca]))
        .client_cert(shown)
        .build()
}

fn url(scheme: &str, address: SocketAddr, path: &str) -> String {
    format!("{scheme}://{address}{path}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_requires_a_client_certificate_except_for_health() {
    let certs = Certs::make();
    let files = [1, 2, 3].map(|number| certs.of_node(number));
    let nodes = start(&files, &Limits::default()).await;
    let mut by_grpc = client(&nodes, certs.access("client"), TIMEOUT);
    serves(&mut by_grpc, "key").await;

    let mut faces = Vec::new();
    for (number, node) in (1..).zip(&nodes) {
        // A node authenticates to the others as a member.
        let options = ClientConfig {
            access: certs.access(&format!("node-{number}")),
            timeout: TIMEOUT,
            ..ClientConfig::default()
        };
        faces.push(face(node, Client::new(vec![node.address.clone()], options)).await);
    }

    for (face, node) in faces.iter().zip(&nodes) {
        let https = |path: &str| url("https", face.address(), path);
        for path in ["/kv/key?timeout=20s", "/info", "/metrics"] {
            let shown = get(https(path), Some(tls(&certs, Some("client"))), None).await;
            assert_eq!(shown, Some(200), "{path}");
            let refused = get(https(path), Some(tls(&certs, None)), None).await;
            assert_eq!(refused, Some(401), "{path}");
        }
        for path in ["/healthz", "/readyz"] {
            let health = get(https(path), Some(tls(&certs, None)), None).await;
            assert_eq!(health, Some(200), "{path}");
        }

        let plain = get(url("http", face.address(), "/healthz"), None, None).await;
        assert_eq!(plain, None, "nothing in plain text");
        assert_eq!(node.count(AdmissionResult::Unauthenticated), 3);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_api_accepts_only_valid_tokens() {
    let certs = Certs::make();
    let tokens = certs.path("tokens");
    write(&tokens, &format!("{TOKEN}\n"));
    let mut files = SecurityFiles::default();
    files.auth.client_tokens_file = Some(tokens);
    let nodes = start(&[files], &Limits::default()).await;
    let face =
        face(&nodes[0], Client::new(vec![nodes[0].address.clone()], ClientConfig::default())).await;

    let metrics = url("http", face.address(), "/metrics");
    assert_eq!(get(metrics.clone(), None, Some(TOKEN)).await, Some(200));
    let wrong = Some("another-token-0123456789");
    assert_eq!(get(metrics.clone(), None, wrong).await, Some(401));
    assert_eq!(get(metrics, None, None).await, Some(401));
    let health = url("http", face.address(), "/healthz");
    assert_eq!(get(health, None, None).await, Some(200));

    // Regression: a standalone node sent scans to itself, and had no token for that.
    let scan = url("http", face.address(), "/kv");
    eventually(async || get(scan.clone(), None, Some(TOKEN)).await == Some(200)).await;
}

/// Sends a request on a connection that stays open, and checks the status of the reply.
async fn exchange(stream: &mut TcpStream, token: &str, status: &str) {
    let request =
        format!("HEAD /info HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {token}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();

    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{head}");
}

async fn wait_until_closed(mut stream: TcpStream) {
    assert!(tokio::time::timeout(TIMEOUT, stream.read_u8()).await.unwrap().is_err());
}

/// Regression: idle connections were closed after 5 s, while a load balancer still used them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_client_outlasts_slow_and_unauthenticated_callers() {
    assert!(Limits::default().http_idle_timeout.0 > Duration::from_secs(60));
    let tokens = tempfile::NamedTempFile::new().unwrap();
    write(tokens.path(), TOKEN);
    let mut files = SecurityFiles::default();
    files.auth.client_tokens_file = Some(tokens.path().to_owned());
    let short = HumanDuration(Duration::from_secs(2));
    let mut nodes =
        start(&[files], &Limits { handshake_timeout: short, ..Limits::default() }).await;

    let patient = face(&nodes[0], Client::new(Vec::new(), ClientConfig::default())).await;
    nodes[0].admission.limits.http_idle_timeout = short;
    let impatient = face(&nodes[0], Client::new(Vec::new(), ClientConfig::default())).await;
    let open = async |server: &HttpServer, token, status| {
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        exchange(&mut stream, token, status).await;
        stream
    };

    let mut idle = open(&patient, TOKEN, "200").await;
    let idle_too_long = open(&impatient, TOKEN, "200").await;
    let stranger = open(&patient, "unknown", "401").await;
    let mut slow = open(&patient, TOKEN, "200").await;
    slow.write_all(b"GET /in").await.unwrap();

    for stream in [idle_too_long, stranger, slow] {
        wait_until_closed(stream).await;
    }
    exchange(&mut idle, TOKEN, "200").await;
}

/// Regression: nothing showed a member whose certificate all other members refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_of_another_ca_is_named_and_not_ready() {
    let certs = Certs::make();
    let others = Certs::make();
    let ca = |certs: &Certs| std::fs::read_to_string(certs.path("peer-ca.pem")).unwrap();
    write(&others.path("peer-ca.pem"), &(ca(&others) + &ca(&certs)));
    let files = [certs.of_node(1), certs.of_node(2), others.of_node(3)];
    let nodes = start(&files, &Limits::default()).await;
    serves(&mut client(&nodes[..2], certs.access("client"), TIMEOUT), "key").await;

    let mut status = kv();
    status.current_dir(&certs.dir).args(["admin", "status", "--node", &nodes[0].address]);
    status.args(["--tls-ca=peer-ca.pem", "--tls-cert=operator.pem", "--tls-key=operator.key"]);
    eventually(async || {
        let said = String::from_utf8(status.output().unwrap().stdout).unwrap();
        let mut lines = said.lines().filter(|line| line.contains("certificate"));
        lines.any(|line| line.contains("n3") && (line.contains("n1") || line.contains("n2")))
    })
    .await;

    let face = face(&nodes[2], client(&nodes[2..], others.access("node-3"), TIMEOUT)).await;
    for path in ["/readyz?scope=node", "/readyz"] {
        let ready = url("https", face.address(), path);
        eventually(async || get(ready.clone(), Some(tls(&others, None)), None).await == Some(503))
            .await;
    }
}

/// Sends a request about the placement. Returns the status and the reply.
async fn placement(
    address: SocketAddr,
    token: &'static str,
    query: &str,
    change: Option<&'static str>,
) -> (u16, serde_json::Value) {
    let url = url("http", address, &format!("/placement{query}"));

    let asked = tokio::task::spawn_blocking(move || {
        let config = ureq::Agent::config_builder().http_status_as_error(false);
        let agent = ureq::Agent::new_with_config(config.build());
        let token = format!("Bearer {token}");
        let reply = match change {
            None => agent.get(url).header("authorization", token).call(),
            Some(change) => {
                let request = agent.post(url).header("authorization", token);
                request.content_type("application/json").send(change)
            }
        };
        let mut reply = reply.unwrap();
        let text = reply.body_mut().read_to_string().unwrap();
        (reply.status().as_u16(), serde_json::from_str(&text).unwrap())
    });
    asked.await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_operators_see_and_change_the_placement() {
    const OPERATOR: &str = "a-token-of-an-operator-0123456789";
    let certs = Certs::make();
    let (clients, operators) = (certs.path("tokens"), certs.path("operators"));
    write(&clients, &format!("{TOKEN}\n"));
    write(&operators, &format!("{OPERATOR}\n"));

    let mut files = SecurityFiles::default();
    files.auth.client_tokens_file = Some(clients);
    files.auth.operator_tokens_file = Some(operators);
    let nodes = start(&[files], &Limits::default()).await;
    let options = ClientConfig::default();
    let face = face(&nodes[0], Client::new(vec![nodes[0].address.clone()], options)).await;
    let at = face.address();

    let removal = Some(r#"{"remove_shard":0}"#);
    for change in [None, removal] {
        let (status, reply) = placement(at, TOKEN, "", change).await;
        assert_eq!((status, &reply["error"]), (403, &"forbidden".into()));
    }

    while placement(at, OPERATOR, "", None).await.1["shards"] == serde_json::json!([]) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    let (status, reply) = placement(at, OPERATOR, "", removal).await;
    assert_eq!(status, 409, "{reply}");
    assert!(reply["message"].as_str().unwrap().contains("the only one"));
    let (status, reply) = placement(at, OPERATOR, "", Some(r#"{"remove":0}"#)).await;
    assert_eq!(status, 400, "{reply}");

    let rebalance = Some(r#""rebalance""#);
    let (status, reply) = placement(at, OPERATOR, "?dry_run=true", rebalance).await;
    assert_eq!((status, &reply["dry_run"]), (200, &true.into()), "{reply}");
}
