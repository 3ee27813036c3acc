//! Certificates, CAs and tokens change while the nodes run.

use std::path::Path;
use std::time::Duration;

use futures::channel::mpsc;
use kv::admission::AdmissionResult;
use kv::client::Client;
use kv::credentials::Credentials;
use kv::wire::proto::kv_client::KvClient;
use kv::wire::proto::{InfoRequest, PipelineRequest};
use kv_server::admission::Limits;
use kv_server::security::SecurityFiles;
use tonic::Code;
use tonic::transport::Channel;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use crate::support::guarded::{
    Certs, Guarded, TIMEOUT, client, crypto, serves, start, until, write,
};
use crate::support::ports::free_address;
use crate::support::served::Served;
use crate::support::watched::Watched;

const OLD_TOKEN: &str = "the-old-token-0123456789";
const NEW_TOKEN: &str = "the-new-token-0123456789";
const LONG: (i32, i32) = (2020, 2090);
const INFO: InfoRequest = InfoRequest { digest: false, digest_at: None, node: None };

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap()
}

fn bearer(token: &str) -> Credentials {
    Credentials::with_token(Some(format!("Bearer {token}").parse().unwrap()))
}

fn reload(nodes: &mut [Guarded]) {
    for node in nodes {
        assert_eq!(node.reloader.reload(), [""; 0]);
    }
}

async fn connect(node: &Guarded, access: &Credentials) -> KvClient<Channel> {
    KvClient::connect(access.endpoint(&node.address).unwrap()).await.unwrap()
}

/// Writes at each node. With two nodes, this needs both of their links, and forwarding.
async fn all_serve(nodes: &[Guarded], access: &Credentials) {
    for node in nodes {
        let set = kv::wire::set_to_proto("key".into(), "value".into(), TIMEOUT);
        connect(node, access).await.set(access.request(set)).await.unwrap();
    }
}

/// Regression: the cluster stopped at the expiry of certificates whose files had been renewed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewed_nodes_serve_beyond_the_old_expiry() {
    let certs = Certs::make();
    let mut nodes = start(&[certs.of_node(1), certs.of_node(2)], &Limits::default()).await;
    let access = certs.access("client");
    serves(&mut client(&nodes, access.clone(), TIMEOUT), "ready").await;

    let issue = |lifetime| {
        certs.issue_for("peer-ca", "node-1", Some("kv://node/1"), lifetime);
        certs.issue_for("peer-ca", "node-2", Some("kv://node/2"), lifetime);
    };

    let lifetime = Duration::from_secs(6);
    issue(lifetime);
    let expiry = tokio::time::sleep(lifetime + Duration::from_secs(1));
    reload(&mut nodes);
    all_serve(&nodes, &access).await;

    let (requests, stream) = mpsc::unbounded();
    let mut open = connect(&nodes[0], &access).await;
    let mut replies = open.pipeline(stream).await.unwrap().into_inner();

    issue(Duration::from_secs(3600));
    reload(&mut nodes);
    all_serve(&nodes, &access).await;
    expiry.await;

    all_serve(&nodes, &access).await;
    requests.unbounded_send(PipelineRequest::default()).unwrap();
    replies.message().await.unwrap().unwrap();
    for node in &nodes {
        assert_eq!(node.count(AdmissionResult::CertificateExpired), 0, "a connection was cut");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cas_rotate_and_the_removed_one_loses_its_connections() {
    let certs = Certs::make();
    let new = Certs::make();
    let mut nodes = start(&[certs.of_node(1), certs.of_node(2)], &Limits::default()).await;
    let cas = ["peer-ca.pem", "client-ca.pem"];
    let copy = |name| write(&certs.path(name), &read(&new.path(name)));
    serves(&mut client(&nodes, certs.access("client"), TIMEOUT), "ready").await;

    for name in cas {
        write(&certs.path(name), &(read(&certs.path(name)) + &read(&new.path(name))));
    }
    reload(&mut nodes);
    let old_client = certs.access("client");
    all_serve(&nodes, &old_client).await;

    ["node-1.pem", "node-1.key", "node-2.pem", "node-2.key"].into_iter().for_each(copy);
    reload(&mut nodes);
    all_serve(&nodes, &old_client).await;

    let (requests, stream) = mpsc::unbounded();
    let mut open = connect(&nodes[0], &old_client).await;
    let mut replies = open.pipeline(stream).await.unwrap().into_inner();

    cas.into_iter().for_each(copy);
    reload(&mut nodes);
    let _ = requests.unbounded_send(PipelineRequest::default()); // It may be closed already.
    replies.message().await.unwrap_err();
    let refused = connect(&nodes[0], &old_client).await.info(INFO).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);
    all_serve(&nodes, &new.access("client")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_rotate_and_the_removed_one_loses_its_streams() {
    let dir = tempfile::tempdir().unwrap();
    let mut files = SecurityFiles::default();
    files.auth.client_tokens_file = Some(dir.path().join("clients"));
    files.auth.peer_token_file = Some(dir.path().join("peers"));
    let list = |tokens: &[&str]| {
        write(&dir.path().join("clients"), &tokens.join("\n"));
        write(&dir.path().join("peers"), &tokens.join("\n").replace("token", "peer"));
    };

    list(&[OLD_TOKEN]);
    let mut nodes = start(&[files.clone(), files], &Limits::default()).await;
    let old = bearer(OLD_TOKEN);
    let new = bearer(NEW_TOKEN);
    all_serve(&nodes, &old).await;

    let (requests, stream) = mpsc::unbounded();
    let mut open = connect(&nodes[0], &old).await;
    let mut replies = open.pipeline(old.request(stream)).await.unwrap().into_inner();
    for tokens in [[OLD_TOKEN, NEW_TOKEN], [NEW_TOKEN, OLD_TOKEN]] {
        list(&tokens);
        reload(&mut nodes);
        all_serve(&nodes, &new).await;
        requests.unbounded_send(PipelineRequest::default()).unwrap();
        replies.message().await.unwrap().unwrap();
    }

    // Polling takes a file only when it has stopped changing.
    list(&[NEW_TOKEN]);
    nodes[0].reloader.poll();
    open.info(old.request(INFO)).await.unwrap();
    nodes[0].reloader.poll();

    let _ = requests.unbounded_send(PipelineRequest::default()); // It may be closed already.
    assert_eq!(replies.message().await.unwrap_err().code(), Code::Unauthenticated);
    assert_eq!(open.info(old.request(INFO)).await.unwrap_err().code(), Code::Unauthenticated);
    open.info(new.request(INFO)).await.unwrap();
    reload(&mut nodes);
    all_serve(&nodes, &new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_file_is_named_and_leaves_the_old_one_in_use() {
    let certs = Certs::make();
    let others = Certs::make();
    certs.issue("peer-ca", "expired", Some("kv://node/1"), (2020, 2021));
    write(&certs.path("tokens"), OLD_TOKEN);
    let mut files = certs.of_node(1);
    files.auth.client_tokens_file = Some(certs.path("tokens"));
    let mut node = start(&[files], &Limits::default()).await.remove(0);

    // This certificate gives no permissions, so the token decides.
    certs.issue("peer-ca", "nobody", None, LONG);
    let by_token = certs.access("nobody");
    by_token.renew(Some(format!("Bearer {OLD_TOKEN}").parse().unwrap()));
    let callers = [certs.access("client"), by_token];

    let text = |name| read(&certs.path(name));
    let half = |name| text(name)[..100].to_owned();
    let pair = |from: &Certs, name: &str| {
        let text = |extension| read(&from.path(name).with_extension(extension));
        vec![("node-1.pem", text("pem")), ("node-1.key", text("key"))]
    };
    for (changes, says) in [
        (vec![("node-1.pem", half("node-1.pem"))], "incomplete"),
        (vec![("node-1.key", half("node-1.key"))], "no private key"),
        (vec![("node-1.key", text("node-2.key"))], "does not belong"),
        (pair(&certs, "expired"), "expired at"),
        (pair(&certs, "node-2"), "names node 2"),
        (pair(&others, "node-1"), "no trusted CA"),
        (vec![("client-ca.pem", text("peer-ca.pem") + &half("client-ca.pem"))], "incomplete"),
        (vec![("client-ca.pem", text("expired.pem"))], "expired at"),
        (vec![("peer-ca.pem", String::new())], "no certificate"),
        (vec![("peer-ca.pem", text("client-ca.pem"))], "keep the old CA"),
        (vec![("tokens", String::new())], "no token"),
        (vec![("tokens", OLD_TOKEN[..20].to_owned())], "middle of a token"),
    ] {
        let originals: Vec<_> = changes.iter().map(|(name, _)| (name, text(name))).collect();
        for (name, content) in &changes {
            write(&certs.path(name), content);
        }

        let [error] = node.reloader.reload() else { panic!("not one error: {says}") };
        assert!(error.contains(says) && error.contains(changes[0].0), "{error}");
        for access in &callers {
            Client::info(&node.address, TIMEOUT, false, access).await.unwrap();
        }

        for (name, content) in originals {
            write(&certs.path(name), &content);
        }
    }

    // A bad certificate does not keep a removed token alive.
    std::fs::remove_file(certs.path("node-1.pem")).unwrap();
    write(&certs.path("tokens"), NEW_TOKEN);
    assert_eq!(node.reloader.reload().len(), 1);
    let refused = Client::info(&node.address, TIMEOUT, false, &callers[1]).await.unwrap_err();
    assert!(refused.to_string().contains("unknown token"), "{refused}");
}

/// Regression: no warning or gauge preceded an expiry, and new files needed a restart.
#[tokio::test]
async fn process_reports_the_expiry_and_follows_its_files() {
    let certs = Certs::make();
    let now = time::OffsetDateTime::now_utc();
    let soon = now + time::Duration::DAY;
    certs.issue_between("peer-ca", "node-1", None, (now - time::Duration::WEEK, soon));

    let config = certs.path("kv.toml");
    write(&config, "tls.cert = 'node-1.pem'\ntls.key = 'node-1.key'");
    let http = free_address();
    let flags = ["--engine", "memory", "--http", &http, "--config", config.to_str().unwrap()];
    let process = Served::spawn(&certs.path("data"), &free_address(), &flags).wait();

    let ca = Certificate::from_pem(read(&certs.path("peer-ca.pem")).as_bytes()).unwrap();
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(crypto())
        .root_certs(RootCerts::new_with_certs(&[ca]))
        .build();
    let agent = ureq::Agent::config_builder().tls_config(tls).build().new_agent();
    let reports = |metric: &str| {
        let mut reply = agent.get(format!("https://{http}/metrics")).call().unwrap();
        reply.body_mut().read_to_string().unwrap().contains(&format!("\nsplitbrain_{metric}\n"))
    };
    let expiry = |at: time::OffsetDateTime| {
        format!("certificate_expiry_timestamp_seconds{{file=\"tls.cert\"}} {}", at.unix_timestamp())
    };

    write(&certs.path("node-1.pem"), "");
    process.hang_up();
    until("the file is refused", || reports("credential_files_refused 1")).await;
    assert!(reports(&expiry(soon)));

    certs.issue("peer-ca", "node-1", None, LONG);
    until("the file is accepted", || reports("credential_files_refused 0")).await;
    assert!(reports(&expiry(rcgen::date_time_ymd(LONG.1, 1, 1))));

    let log = process.kill_and_read();
    for line in ["a certificate expires soon", "SIGHUP", "node-1.pem has no certificate"] {
        assert!(log.contains(line), "{line} is not in: {log}");
    }
}

/// Regression: SIGHUP killed the node.
#[test]
fn node_without_credentials_survives_sighup() {
    let node = Watched::start("");
    node.process.hang_up();
    node.still_serves();
}
