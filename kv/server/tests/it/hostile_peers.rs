//! Unauthenticated callers that send garbage, nothing, large messages or many connections. The node
//! keeps serving within bounded memory, and loses no data.

use std::assert_matches;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::admission::AdmissionResult;
use kv::client::Client;
use kv::credentials::Credentials;
use kv::error::ClientError;
use kv::handle::{DriverRequest, NodeHandle, ReplyTo};
use kv::request::Reply;
use kv::status::ClusterMap;
use kv::units::HumanDuration;
use kv::wire::proto;
use kv::wire::proto::kv_client::KvClient;
use kv_core::{Epoch, NodeId, Outcome, Refusal, ShardId, Version};
use kv_server::admission::{Admission, Limits};
use kv_server::security::SecurityFiles;
use prost::Message as _;
use tokio::sync::{mpsc, watch};

use crate::support::frames::{PREFACE, Raw};
use crate::support::guarded::{Certs, Guarded, TIMEOUT, client, holds, serves, start, until};
use crate::support::ports::free_address;
use crate::support::watched::Watched;

const GIB: u32 = 1 << 30;

/// Status 11 of gRPC in HPACK: two digits, in two bytes of its Huffman code.
const OUT_OF_RANGE: &[u8] = &[0x82, 0x08, 0x7f];

/// Starts a node without authentication, and creates a client.
async fn lone(limits: Limits) -> (Vec<Guarded>, Client) {
    let nodes = start(&[SecurityFiles::default()], &limits).await;
    let client = client(&nodes, Credentials::default(), TIMEOUT);
    (nodes, client)
}

fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// Sends bytes without authentication. Returns the reply, up to the end of the connection.
fn hears(address: &str, says: &[u8]) -> Vec<u8> {
    let mut stream = connect(address);
    let _ = stream.write_all(says); // The node may close the connection before the end.

    let mut heard = Vec::new();
    let mut part = [0; 1024];
    while let Ok(count @ 1..) = stream.read(&mut part) {
        heard.extend(&part[..count]);
    }
    heard
}

fn garbage(seed: u8) -> Vec<u8> {
    let mut state = u32::from(seed).wrapping_mul(2_654_435_761) | 1;
    let next = || {
        state ^= state << 13;
        state ^= state >> 17;
        state ^= state << 5;
        state.to_le_bytes()[0]
    };
    std::iter::repeat_with(next).take(4096).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_closes_the_connection_and_is_counted() {
    let (nodes, mut good) = lone(Limits::default()).await;
    serves(&mut good, "kept").await;

    let address = nodes[0].address.clone();
    let hello = [&[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3][..], &[7; 600]].concat();
    let mut cut_short = PREFACE.to_vec();
    cut_short.truncate(20);
    cut_short.extend(b"XXXX");
    let noise: Vec<Vec<u8>> = (1..=20).map(garbage).collect();
    let said: Vec<Vec<u8>> = noise.into_iter().chain([hello, cut_short]).collect();

    let count = said.len() as u64;
    let strangers = tokio::task::spawn_blocking(move || {
        said.iter().map(|says| hears(&address, says)).collect::<Vec<_>>()
    });
    assert!(strangers.await.unwrap().iter().all(Vec::is_empty));

    let counters = nodes[0].admission.requests.counters();
    until("each is counted", || counters.get(AdmissionResult::ProtocolError) == count).await;
    holds(&mut good, "kept").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_request_on_the_grpc_port_gets_an_explanation() {
    let (nodes, mut good) = lone(Limits::default()).await;
    let address = nodes[0].address.clone();
    let heard = tokio::task::spawn_blocking(move || {
        hears(&address, b"GET /kv/a HTTP/1.1\r\nhost: node\r\n\r\n")
    });

    let heard = String::from_utf8(heard.await.unwrap()).unwrap();
    assert!(heard.starts_with("HTTP/1.1 400 "), "{heard}");
    assert!(heard.contains("serves gRPC"), "{heard}");
    serves(&mut good, "after").await;
}

/// Sends plain text to a TLS port, and garbage after the first bytes of a handshake.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_port_closes_plain_text_and_garbage_connections() {
    let certs = Certs::make();
    let nodes = start(&[certs.of_node(1)], &Limits::default()).await;
    let mut good = client(&nodes, certs.access("client"), TIMEOUT);
    serves(&mut good, "kept").await;

    let mut plain = client(&nodes, Credentials::default(), Duration::from_millis(500));
    let outcome = plain.delete(Bytes::from_static(b"kept")).await;
    assert_matches!(outcome, Outcome::Fail(ClientError::Unreachable { .. }));

    let address = nodes[0].address.clone();
    let strangers = tokio::task::spawn_blocking(move || {
        for seed in 1..=20 {
            hears(&address, &garbage(seed));
            hears(&address, &[&[0x16, 3, 1, 0, 200][..], &garbage(seed)].concat());
        }
    });
    strangers.await.unwrap();

    let counters = nodes[0].admission.requests.counters();
    until("each is counted", || counters.get(AdmissionResult::ProtocolError) >= 40).await;
    holds(&mut good, "kept").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flood_of_half_open_connections_locks_nobody_out() {
    let limits = Limits {
        handshakes: 32,
        handshake_timeout: HumanDuration(Duration::from_secs(1)),
        ..Limits::default()
    };
    let (nodes, mut good) = lone(limits).await;
    serves(&mut good, "kept").await;

    let address = nodes[0].address.clone();
    let flood = tokio::task::spawn_blocking(move || {
        let mut silent = Vec::new();
        for number in 0..3000 {
            let mut stream = connect(&address);
            // Half of the connections send nothing, the others half of the preface.
            if number % 2 == 0 {
                let _ = stream.write_all(&PREFACE[..12]);
            }
            silent.push(stream);
            if silent.len() > 500 {
                silent.remove(0);
            }
        }
        silent
    });

    // Meanwhile, connected and new clients are served.
    let mut number = 0;
    while !flood.is_finished() || number < 5 {
        holds(&mut good, "kept").await;
        let mut newcomer = client(&nodes, Credentials::default(), TIMEOUT);
        serves(&mut newcomer, &format!("newcomer-{number}")).await;
        number += 1;
    }

    let silent = flood.await.unwrap();
    let counters = nodes[0].admission.requests.counters().clone();
    assert!(counters.get(AdmissionResult::Evicted) > 1000, "{counters:?}");
    until("the last silent ones are given up", || {
        counters.get(AdmissionResult::HandshakeTimeout) > 0
    })
    .await;
    drop(silent);
    assert_eq!(counters.get(AdmissionResult::LimitReached), 0);
    holds(&mut good, "kept").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn further_client_is_busy_until_another_one_has_gone() {
    let limits = Limits { connections: 3, ..Limits::default() };
    let (nodes, mut good) = lone(limits).await;
    serves(&mut good, "kept").await;

    let mut others = Vec::new();
    for _ in 0..2 {
        let mut other = client(&nodes, Credentials::default(), TIMEOUT);
        holds(&mut other, "kept").await;
        others.push(other);
    }

    let mut further = client(&nodes, Credentials::default(), Duration::from_millis(500));
    let outcome = further.set("a".into(), "b".into()).await;
    assert_matches!(outcome, Outcome::Fail(ClientError::Refused(Refusal::Busy)));
    assert!(nodes[0].count(AdmissionResult::LimitReached) > 0);
    holds(&mut good, "kept").await;

    // Regression: a write that was refused the cluster map never asked for it again.
    let refusals = || nodes[0].count(AdmissionResult::LimitReached);
    let earlier = refusals();
    let leave = async {
        until("the newcomer is refused", || refusals() > earlier).await;
        drop(others);
    };
    let mut newcomer = client(&nodes, Credentials::default(), TIMEOUT);
    tokio::join!(serves(&mut newcomer, "newcomer"), leave);
}

/// The header of a message contains its length. A message of 1 GiB is refused before the rest of it
/// arrives.
#[test]
fn messages_of_a_gib_are_refused_before_they_are_buffered() {
    let node = Watched::start("");
    let before = node.memory_mib();

    let mut head = vec![0];
    head.extend(GIB.to_be_bytes());
    for path in ["/kv.Kv/Set", "/kv.Peer/Deliver"] {
        for _ in 0..8 {
            let mut raw = Raw::connect(&node.address);
            for stream in (1..40).step_by(2) {
                raw.call(stream, path);
                raw.data(stream, &head);
                raw.data(stream, &[7; 2000]);
            }
            assert!(raw.hears(OUT_OF_RANGE), "{path} is refused");
        }
    }

    let grown = node.memory_mib().saturating_sub(before);
    assert!(grown < 64, "{grown} MiB more");
    node.still_serves();
}

/// Callers that request much data and read none of it fill their own flow control windows, not the
/// node's memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_readers_use_little_memory_and_block_nobody() {
    let node = Watched::start("limits.request_bytes = \"16MiB\"");
    let large = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(large.path(), vec![b'v'; 1 << 20]).unwrap();
    let file = large.path().to_str().unwrap();
    assert!(node.ask(&["set", "large", "--file", file]).is_some());
    let before = node.memory_mib();

    let request = proto::GetRequest {
        key: Bytes::from_static(b"large"),
        level: proto::Level::Local.into(),
        token: None,
        deadline_ms: 0,
        since: 0,
    };
    let in_pipeline = |number: u64| proto::PipelineRequest {
        number,
        request: Some(proto::pipeline_request::Request::Get(request.clone())),
    };

    let mut slow: Vec<Raw> = Vec::new();
    for _ in 0..4 {
        let mut raw = Raw::connect(&node.address);
        for stream in (1..100).step_by(2) {
            raw.call(stream, "/kv.Kv/Get");
            raw.message(stream, &request.encode_to_vec());
        }
        slow.push(raw);
        let mut raw = Raw::connect(&node.address);
        raw.call(1, "/kv.Kv/Pipeline");
        for number in 0..200 {
            raw.one_of_many(1, &in_pipeline(number).encode_to_vec());
        }
        slow.push(raw);
    }

    let mut good = node.client(&node.address, TIMEOUT);
    for _ in 0..20 {
        holds(&mut good, "kept").await;
    }

    // Replies of 1 GB in total were requested. Those beyond 16 MiB were refused, except for the
    // data in the streams' own windows.
    let grown = node.memory_mib().saturating_sub(before);
    assert!(grown < 120, "{grown} MiB more");
    drop(slow);
    node.still_serves();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_large_message_is_refused_and_counted() {
    let (nodes, _) = lone(Limits::default()).await;
    let address = format!("http://{}", nodes[0].address);
    let mut client = KvClient::connect(address).await.unwrap();

    let request = kv::wire::set_to_proto("k".into(), vec![0; 3 << 20].into(), TIMEOUT);
    let refused = client.set(request).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::OutOfRange);
    let counters = nodes[0].admission.requests.counters();
    assert_eq!(counters.get(AdmissionResult::TooLarge), 1);
}

/// Returns the reply handle of the next client request. Drops all other driver requests.
async fn next_request(asked: &mut mpsc::Receiver<DriverRequest>) -> ReplyTo {
    loop {
        if let DriverRequest::Request(_, _, reply) = asked.recv().await.unwrap() {
            return reply;
        }
    }
}

/// A node at its request limit: further requests are refused at once, and accepted ones get their
/// reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overloaded_node_replies_busy_and_recovers() {
    let (asks, mut asked) = mpsc::channel(16);
    let (_cluster, known) = watch::channel(ClusterMap::default());
    let limits = Limits { requests: 2, ..Limits::default() };
    let admission = Admission::new(limits, Arc::default());
    let handle = NodeHandle::new(NodeId(1), asks, known).with_limiter(admission.requests.clone());
    let address = free_address();
    let _server =
        kv::server::serve(&address, handle, Arc::new(|_, _| {}), false, &admission).await.unwrap();

    let set = |client: &KvClient<_>| {
        let mut client = client.clone();
        let request = kv::wire::set_to_proto("k".into(), "v".into(), TIMEOUT);
        let request = kv::credentials::direct(tonic::Request::new(request));
        tokio::spawn(async move { client.set(request).await.unwrap().into_inner().result })
    };

    let client = KvClient::connect(format!("http://{address}")).await.unwrap();
    let held = [set(&client), set(&client)];
    let mut replies = Vec::new();
    for _ in &held {
        replies.push(next_request(&mut asked).await);
    }

    let busy = proto::write_reply::Result::Refusal(proto::Refusal {
        kind: Some(proto::refusal::Kind::Reason(proto::Reason::Busy.into())),
    });
    for _ in 0..20 {
        assert_eq!(set(&client).await.unwrap(), Some(busy.clone()));
    }
    while let Ok(ask) = asked.try_recv() {
        // The health service sends a driver request from time to time.
        let is_request = matches!(ask, DriverRequest::Request(..));
        assert!(!is_request, "what was refused never reached the driver");
    }

    let written = || Outcome::Ok(Reply::written(Version::ZERO, ShardId(0), Epoch(1), NodeId(1)));
    for reply in replies {
        reply.send(written());
    }
    for held in held {
        let result = held.await.unwrap();
        assert_matches!(result, Some(proto::write_reply::Result::Written(_)));
    }

    let again = set(&client);
    let Some(DriverRequest::Request(_, _, reply)) = asked.recv().await else { panic!("a request") };
    reply.send(written());
    let again = again.await.unwrap();
    assert_matches!(again, Some(proto::write_reply::Result::Written(_)));
}
