//! Admission control against callers that use more than their share. Each of these attacks once
//! succeeded.

use std::assert_matches;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv::admission::AdmissionResult;
use kv::client::{Client, ClientConfig};
use kv::credentials::Credentials;
use kv::error::{ClientError, Outcome};
use kv::wire::proto;
use kv::wire::proto::kv_client::KvClient;
use kv::wire::proto::peer_client::PeerClient;
use kv_server::admission::Limits;
use kv_server::security::{ClientFiles, SecurityFiles, client_access};
use prost::Message as _;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::support::distance::far_away;
use crate::support::guarded::{Certs, TIMEOUT, client, holds, serves, start};
use crate::support::ports::free_address;
use crate::support::streams::{Call, Connection};
use crate::support::watched::{TOKEN, Watched};

const MIB: usize = 1 << 20;

/// Starts a node that authenticates clients by a token, with this memory budget for requests.
fn guarded(request_bytes: &str) -> Watched {
    let node = Watched::start(&format!(
        "auth.client_tokens_file = \"token\"\nlimits.request_bytes = \"{request_bytes}\""
    ));
    assert!(node.ask(&["set", "kept", "precious"]).is_some());
    node
}

/// Regression: the health service buffered 4 MiB for each unauthenticated call, without a deadline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_unauthenticated_calls_use_little_memory() {
    let node = guarded("256MiB");
    let before = node.memory_mib();

    let mut connection = Connection::open(&node.address).await;
    let paths = [
        "/grpc.health.v1.Health/Check",
        "/grpc.health.v1.Health/Watch",
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        "/kv.Kv/Set",
        "/kv.Kv/Pipeline",
        "/kv.Peer/Deliver",
    ];

    let mut calls = Vec::new();
    for number in 0..180 {
        let Some(mut call) = connection.call(paths[number % paths.len()], None).await else {
            connection = Connection::open(&node.address).await;
            continue;
        };
        let sent = call.send(4 * MIB as u32 - 8, 4 * MIB - 16);
        // The node accepts no more.
        let _ = tokio::time::timeout(Duration::from_millis(200), sent).await;
        calls.push(call);
    }

    let grown = node.memory_mib().saturating_sub(before);
    assert!(grown < 32, "{grown} MiB more for {} calls", calls.len());
    node.still_serves();
}

/// Regression: a stream counted only until its first reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_health_streams_count_while_open() {
    let node = guarded("256MiB");
    let endpoint = Endpoint::from_shared(format!("http://{}", node.address)).unwrap();
    let mut health = HealthClient::new(endpoint.connect().await.unwrap());

    let mut streams = Vec::new();
    let refusal = loop {
        match health.watch(HealthCheckRequest::default()).await {
            Ok(stream) => streams.push(stream),
            Err(status) => break status,
        }
        assert!(streams.len() < 50, "no limit");
    };

    assert_eq!(refusal.code(), tonic::Code::ResourceExhausted);
    node.still_serves();
}

/// Regression: the time limit of a health check ended at its first reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_stream_of_a_stranger_ends_at_its_time_limit() {
    let node = guarded("256MiB");
    let endpoint = Endpoint::from_shared(format!("http://{}", node.address)).unwrap();
    let mut health = HealthClient::new(endpoint.connect().await.unwrap());
    let mut stream = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();

    let end = async {
        loop {
            match stream.message().await {
                Ok(Some(_)) => {}
                end => break end,
            }
        }
    };
    let end = tokio::time::timeout(Duration::from_secs(30), end).await.unwrap();
    assert_eq!(end.unwrap_err().code(), tonic::Code::DeadlineExceeded);
}

/// Regression: 60 unfinished writes took 250 MB with a request budget of 2 MiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_writes_take_no_more_than_their_budget() {
    let node = guarded("2MiB");
    let before = node.memory_mib();

    let mut calls: Vec<Call> = Vec::new();
    for _ in 0..60 {
        let mut connection = Connection::open(&node.address).await;
        let mut call = connection.call("/kv.Kv/Set", Some(TOKEN)).await.unwrap();
        let sent = call.send(MIB as u32, MIB - 1);
        let _ = tokio::time::timeout(TIMEOUT, sent).await;
        calls.push(call);
    }

    let grown = node.memory_mib().saturating_sub(before);
    assert!(grown < 48, "{grown} MiB more");

    let mut good = node.client(&node.address, TIMEOUT);
    let large = Bytes::from(vec![b'v'; MIB]);
    for number in 0..20 {
        holds(&mut good, "kept").await;
        let written = good.set(format!("large-{number}").into(), large.clone());
        assert!(written.await.ok().is_some());
    }
    node.still_serves();
}

/// Regression: 190 unread replies took 240 MB with a request budget of 2 MiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_replies_take_no_more_than_their_budget() {
    let node = guarded("2MiB");
    let mut good = node.client(&node.address, TIMEOUT);
    let large = Bytes::from(vec![b'v'; MIB]);
    good.set("large".into(), large.clone()).await.ok().unwrap();
    let before = node.memory_mib();

    let request = proto::GetRequest {
        key: Bytes::from_static(b"large"),
        level: proto::Level::Local.into(),
        token: None,
        deadline_ms: 0,
        since: 0,
    };
    let request = request.encode_to_vec();

    let mut unread = Vec::new();
    for _ in 0..20 {
        let mut connection = Connection::open(&node.address).await;
        for _ in 0..10 {
            let Some(mut call) = connection.call("/kv.Kv/Get", Some(TOKEN)).await else {
                break;
            };
            call.finish(&request);
            unread.push(tokio::spawn(call.reply()));
        }
        holds(&mut good, "kept").await;
    }

    for _ in 0..20 {
        let read = good.get("large".into(), kv_core::Level::Local).await;
        assert_eq!(read.ok().unwrap().value, Some(large.clone()));
    }

    let grown = node.memory_mib().saturating_sub(before);
    assert!(grown < 48, "{grown} MiB more");
    drop(unread);
    node.still_serves();
}

/// Regression: idle connections without credentials locked out clients, health checks and the other
/// members.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_unauthenticated_connections_lock_nobody_out() {
    let certs = Certs::make();
    let files = [1, 2, 3].map(|number| certs.of_node(number));
    let limits = Limits {
        connections: 4,
        peer_connections: 8,
        unauthenticated_connections: 8,
        handshakes: 8,
        ..Limits::default()
    };
    let mut nodes = start(&files, &limits).await;
    let mut good = client(&nodes, certs.access("client"), TIMEOUT);
    serves(&mut good, "kept").await;

    let tls = || {
        let ca = std::fs::read(certs.path("peer-ca.pem")).unwrap();
        let ca = tonic::transport::Certificate::from_pem(ca);
        tonic::transport::ClientTlsConfig::new().ca_certificate(ca)
    };
    let connect = async |address: &str| {
        let endpoint = Endpoint::from_shared(format!("https://{address}")).unwrap();
        let endpoint = endpoint.http2_keep_alive_interval(Duration::from_millis(500));
        let endpoint = endpoint.keep_alive_while_idle(true);
        endpoint.tls_config(tls()).unwrap().connect().await.unwrap()
    };

    let mut idle = Vec::new();
    for node in &nodes {
        for _ in 0..40 {
            idle.push(connect(&node.address).await);
        }
    }

    let mut health = HealthClient::new(connect(&nodes[0].address).await);
    let service = String::new();
    assert!(health.check(HealthCheckRequest { service }).await.is_ok());
    holds(&mut good, "kept").await;
    serves(&mut client(&nodes, certs.access("client"), TIMEOUT), "new").await;

    // A new writer needs new connections between the members.
    let writer = good.cluster().shards[&kv_core::ShardId(0)].writer.unwrap();
    nodes.retain(|node| node.node.handle().node != writer);

    // A write that still reaches the stopping node has an unknown outcome.
    let outcome = good.set("while stopping".into(), "value".into()).await;
    assert!(!matches!(outcome, Outcome::Fail(_)), "{outcome:?}");
    serves(&mut good, "after").await;

    let evicted = nodes[0].count(AdmissionResult::Evicted);
    assert!(evicted >= 32, "{evicted}");
    drop(idle);
}

/// Regression: 2,000 silent connections a second locked out every client with 50 ms latency. Each
/// new connection evicted the oldest handshake.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distant_client_connects_through_a_flood() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let current = maximum;
    setrlimit(Resource::Nofile, Rlimit { current, maximum }).unwrap();

    let node = guarded("256MiB");
    let address = node.address.clone();

    let flood = std::thread::spawn(move || {
        let (started, mut silent) = (Instant::now(), std::collections::VecDeque::new());
        for number in 0_u32..10_000 {
            silent.extend(std::net::TcpStream::connect(&address));
            if silent.len() > 1500 {
                silent.pop_front();
            }
            let due = started + Duration::from_micros(500) * number;
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
        }
    });

    // The limit of handshakes has been reached by then.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let far = far_away(node.address.clone(), Duration::from_millis(25)).await;
    let mut count = 0;
    while !flood.is_finished() {
        let mut distant = node.client(&far, Duration::from_secs(2));
        holds(&mut distant, "kept").await;
        count += 1;
    }

    assert!(count > 5, "{count} clients");
    flood.join().unwrap();
    node.still_serves();
}

/// Regression: reaching the connection limit of the HTTP port blocked the gRPC port.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ports_have_limits_of_their_own() {
    let http = free_address();
    let node = Watched::start(&format!(
        "http.listen = \"{http}\"\nlimits.connections = 4\nlimits.unauthenticated_connections = 4\nlimits.handshakes = 4"
    ));

    let mut taken = Vec::new();
    for _ in 0..20 {
        let mut connection = TcpStream::connect(&http).await.unwrap();
        let request = b"GET /info HTTP/1.1\r\nhost: localhost\r\n\r\n";
        connection.write_all(request).await.unwrap();
        taken.push(connection);
    }

    let mut client = node.client(&node.address, TIMEOUT);
    holds(&mut client, "kept").await;
    node.still_serves();
}

/// Regression: any client could block the writer, because each digest read all data in the driver.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn digest_is_for_operators_and_does_not_stop_the_writer() {
    let certs = Certs::make();
    let nodes = start(&[certs.of_node(1)], &Limits::default()).await;
    let address = &nodes[0].address;
    let mut good = client(&nodes, certs.access("client"), TIMEOUT);

    for number in 0..40 {
        let value = Bytes::from(vec![b'v'; MIB]);
        let written = good.set(format!("large-{number}").into(), value).await;
        written.ok().unwrap();
    }

    let asked = Client::info(address, TIMEOUT, true, &certs.access("client")).await;
    let Err(ClientError::Rejected(status)) = asked else { panic!("{asked:?}") };
    assert!(status.message().contains("operator"), "{status:?}");

    let status = nodes[0].node.handle().status().await.unwrap();
    let access = certs.access("operator");
    let digests = (0..50).map(|_| Client::info(address, TIMEOUT, true, &access));
    let digests = futures::future::join_all(digests);
    let writes = async {
        for number in 0..200 {
            serves(&mut good, &format!("small-{number}")).await;
        }
    };
    let (digests, ()) = tokio::join!(digests, writes);

    let digests = digests.into_iter().map(|info| info.unwrap().status);
    let has_digest = |status: &Option<kv::status::Status>| {
        status.as_ref().is_some_and(|status| status.digest.is_some())
    };
    assert!(digests.filter(has_digest).count() > 0);

    let now = nodes[0].node.handle().status().await.unwrap();
    assert_eq!(now.writer_of, status.writer_of);
}

/// Regression: each refused call of a service for members wrote a line to the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_callers_write_few_log_lines() {
    let node = Watched::start(
        "auth.client_tokens_file = \"token\"\nauth.peer_token_file = \"peer.token\"",
    );
    let endpoint = Endpoint::from_shared(format!("http://{}", node.address)).unwrap();
    let mut peer = PeerClient::new(endpoint.connect().await.unwrap());

    for _ in 0..500 {
        let refused = peer.fetch_snapshot(proto::FetchSnapshotRequest {}).await;
        assert_eq!(refused.unwrap_err().code(), tonic::Code::Unauthenticated);
    }

    let said = node.process.kill_and_read();
    let lines = said.lines().filter(|line| line.contains("not a member"));
    assert!((1..10).contains(&lines.count()), "{said}");
}

/// Regression: an open connection continued to work after its certificate had expired.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_ends_when_its_certificate_expires() {
    let certs = Certs::make();
    certs.issue_for("client-ca", "short", None, Duration::from_secs(3));
    let nodes = start(&[certs.of_node(1)], &Limits::default()).await;
    let mut short = client(&nodes, certs.access("short"), Duration::from_secs(1));
    serves(&mut short, "kept").await;

    let started = Instant::now();
    while short.delete("none".into()).await.ok().is_some() {
        assert!(started.elapsed() < TIMEOUT, "it still works");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let counters = nodes[0].admission.requests.counters();
    assert!(counters.get(AdmissionResult::CertificateExpired) > 0);
    holds(&mut client(&nodes, certs.access("client"), TIMEOUT), "kept").await;
}

/// Regression: one member asked two others to promise an epoch that no election could reach, so the
/// shard lost its writer permanently.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_member_does_not_end_a_shard() {
    let nodes = start(&[(); 3].map(|()| SecurityFiles::default()), &Limits::default()).await;
    let mut good = client(&nodes, Credentials::default(), TIMEOUT);
    serves(&mut good, "kept").await;

    for epoch in [1_000_000, (1 << 62) - 1] {
        for to in [1, 2] {
            let seal = proto::Envelope {
                from: 3,
                to,
                message: Some(proto::PeerMessage {
                    epoch,
                    body: Some(proto::peer_message::Body::Seal(proto::Seal {})),
                }),
            };
            let address = &nodes[usize::try_from(to - 1).unwrap()].address;
            let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
            let mut peer = PeerClient::new(endpoint.connect().await.unwrap());
            let sent = peer.deliver(futures::stream::iter([seal])).await;
            assert!(sent.is_ok(), "{sent:?}");
        }

        // The writer loses its role once, so the outcome of a write may be unknown.
        let started = Instant::now();
        let key = Bytes::from(epoch.to_string());
        while good.set(key.clone(), "b".into()).await.ok().is_none() {
            assert!(started.elapsed() < TIMEOUT, "no writer after {epoch}");
        }
        for number in 0..10 {
            serves(&mut good, &format!("{epoch}-{number}")).await;
        }
    }

    holds(&mut good, "kept").await;
}

/// Without TLS, a token is readable on the network.
#[tokio::test]
async fn token_is_not_sent_in_plain_text() {
    let data = tempfile::tempdir().unwrap();
    let token = data.path().join("token");
    std::fs::write(&token, TOKEN).unwrap();
    let files = ClientFiles { token: Some(token), ..ClientFiles::default() };
    let options = ClientConfig {
        access: client_access(&files).unwrap().0,
        timeout: Duration::from_secs(1),
        ..ClientConfig::default()
    };

    let mut client = Client::new(vec!["192.0.2.1:7001".to_owned()], options);
    let outcome = client.set("a".into(), "b".into()).await;
    assert_matches!(outcome, Outcome::Fail(ClientError::PlainToken { .. }));
}

/// A request that the node did not accept has not taken effect, so the client may retry it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_without_room_is_busy_and_not_unknown() {
    let node = guarded("2MiB");
    let endpoint = Endpoint::from_shared(format!("http://{}", node.address)).unwrap();
    let client = KvClient::connect(endpoint).await.unwrap();

    let request = || {
        let value = vec![b'v'; MIB].into();
        let request = kv::wire::set_to_proto("large".into(), value, TIMEOUT);
        let mut request = tonic::Request::new(request);
        let token = format!("Bearer {TOKEN}").parse().unwrap();
        request.metadata_mut().insert("authorization", token);
        request
    };

    let writes = (0..40).map(|_| {
        let mut client = client.clone();
        async move { client.set(request()).await }
    });
    let replies = futures::future::join_all(writes).await;

    let refused = replies.iter().filter_map(|reply| reply.as_ref().err());
    let refused: Vec<_> = refused.map(tonic::Status::code).collect();
    let exhausted = tonic::Code::ResourceExhausted;
    assert!(refused.iter().all(|code| *code == exhausted), "{refused:?}");
    assert!(replies.iter().any(Result::is_ok));
    node.still_serves();
}
