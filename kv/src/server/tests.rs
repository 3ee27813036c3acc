//! The server over real loopback sockets, in front of a mock node.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kv_core::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::{Body, Epoch, Message, NodeId, Offset, Outcome, Refusal};
use tokio::sync::{mpsc, watch};
use tonic::Code;
use tonic::transport::Channel;

use super::mock::{MockNode, free_address, one_shard, version, written};
use super::{ServerEnd, serve};
use crate::environment::Transport as _;
use crate::error::ServerError;
use crate::handle::{DriverRequest, NodeHandle};
use crate::message::PeerMessage;
use crate::request::Request;
use crate::server::PlainServer;
use crate::status::ClusterMap;
use crate::transport::GrpcTransport;
use crate::wire::proto::kv_client::KvClient;
use crate::wire::proto::{self, write_reply};

const SECOND: Duration = Duration::from_secs(1);

async fn client(address: &str) -> KvClient<Channel> {
    KvClient::connect(format!("http://{address}")).await.unwrap()
}

async fn always_written(address: &str, allow_kill: bool) -> MockNode {
    let handler = Box::new(|_, _: &Request| Some(written(1)));
    MockNode::start_with(1, address, one_shard(&[address], Some(1), 1), handler, allow_kill).await
}

fn set(key_bytes: usize, value_bytes: usize) -> proto::SetRequest {
    crate::wire::set_to_proto(vec![b'k'; key_bytes].into(), vec![b'v'; value_bytes].into(), SECOND)
}

#[tokio::test]
async fn a_request_beyond_the_limits_never_reaches_the_node() {
    let address = free_address();
    let node = always_written(&address, false).await;
    let mut client = client(&address).await;

    for (key, value, message) in [
        (0, 1, "the key has 0 bytes; allowed: 1 to 4096"),
        (KEY_BYTES_MAX + 1, 1, "the key has 4097 bytes; allowed: 1 to 4096"),
        (1, VALUE_BYTES_MAX + 1, "the value has 1048577 bytes; allowed: up to 1048576"),
    ] {
        let refused = client.set(set(key, value)).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert_eq!(refused.message(), message);
    }
    assert_eq!(node.arrived_count(), 0);

    client.set(set(KEY_BYTES_MAX, VALUE_BYTES_MAX)).await.unwrap();
    assert_eq!(node.arrived_count(), 1);
}

#[tokio::test]
async fn a_bad_request_on_a_stream_is_refused_alone() {
    let address = free_address();
    let node = always_written(&address, false).await;

    let requests = [(7, Some(set(0, 1))), (8, Some(set(1, 1))), (9, None)];
    let requests = requests.map(|(number, set)| proto::PipelineRequest {
        number,
        request: set.map(proto::pipeline_request::Request::Set),
    });
    let requests = futures::stream::iter(requests);

    let mut replies = client(&address).await.pipeline(requests).await.unwrap().into_inner();
    let mut by_number = std::collections::BTreeMap::new();
    while let Some(reply) = replies.message().await.unwrap() {
        by_number.insert(reply.number, reply.reply.unwrap());
    }

    let rejected = |number| match &by_number[&number] {
        proto::pipeline_reply::Reply::Rejected(why) => why.as_str(),
        other => panic!("{other:?}"),
    };
    assert_eq!(rejected(7), "the key has 0 bytes; allowed: 1 to 4096");
    assert_eq!(rejected(9), "the field `request` is missing or unknown");
    assert_matches!(by_number[&8], proto::pipeline_reply::Reply::Write(_));
    assert_eq!((by_number.len(), node.arrived_count()), (3, 1));
}

#[tokio::test]
async fn a_write_that_the_node_leaves_unanswered_is_unknown_when_its_deadline_has_passed() {
    let address = free_address();
    let cluster = one_shard(&[&address], Some(1), 1);
    let node = MockNode::start(1, &address, cluster, Box::new(|_, _| None)).await;

    let mut request = set(1, 1);
    request.deadline_ms = 50;
    let call = crate::credentials::direct(tonic::Request::new(request.clone()));
    let reply = client(&address).await.set(call).await.unwrap().into_inner();
    let unknown = write_reply::Result::Unknown(proto::Unknown {});
    assert_eq!(reply.result, Some(unknown));
    assert_eq!(node.arrived_count(), 1);

    // Any other call gets a status, and the write is not repeated.
    let status = client(&address).await.set(request).await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert_eq!(status.metadata().get("kv-outcome").unwrap(), "info");
    assert_eq!(node.arrived_count(), 2);
}

#[tokio::test]
async fn every_refusal_of_a_unary_call_is_a_definite_status() {
    for (refusal, code) in [
        (Refusal::NotWriter(None), Code::Aborted),
        (Refusal::NotReady, Code::Aborted),
        (Refusal::RolledBack, Code::Aborted),
        (Refusal::Behind, Code::Aborted),
        (Refusal::Unconfirmed, Code::Aborted),
        (Refusal::Busy, Code::ResourceExhausted),
        (Refusal::DiskFull, Code::ResourceExhausted),
    ] {
        let address = free_address();
        let handler = Box::new(move |_, _: &Request| Some(Outcome::Fail(refusal)));
        let _node = MockNode::start(1, &address, one_shard(&[&address], None, 1), handler).await;

        let status = client(&address).await.set(set(1, 1)).await.unwrap_err();
        assert_eq!(status.code(), code, "{refusal}");
        assert_eq!(status.metadata().get("kv-outcome").unwrap(), "fail");
    }
}

#[tokio::test]
async fn write_beyond_the_limit_is_refused_at_once() {
    let (to_driver, mut requests) = mpsc::channel(1);
    let (_cluster, known) = watch::channel(ClusterMap::default());
    let handle = NodeHandle::new(NodeId(1), to_driver, known);
    let key = Bytes::from_static(b"k");
    let delete = || Request::Delete { key: key.clone() };

    let (first, _) = handle.request(delete(), Duration::from_millis(20)).await;
    // It does not wait for a free slot: a wait would hang the test.
    let (second, _) = handle.request(delete(), Duration::MAX / 2).await;

    assert_eq!(first, Outcome::Info(()));
    assert_eq!(second, Outcome::Fail(Refusal::Busy));
    assert_matches!(requests.recv().await, Some(DriverRequest::Request(..)));
    assert!(requests.try_recv().is_err(), "the refused write was queued");
}

#[tokio::test]
async fn a_kill_is_refused_unless_it_was_allowed() {
    let address = free_address();
    let _node = always_written(&address, false).await;
    let refused = client(&address).await.kill(proto::KillRequest {}).await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test]
async fn a_kill_is_answered_before_the_node_ends() {
    let address = free_address();
    let mut node = always_written(&address, true).await;
    let answered = client(&address).await.kill(proto::KillRequest {}).await;
    assert_eq!(answered.unwrap().into_inner().node, 1);
    assert_matches!(node.server.ended().await, ServerEnd::Killed);
}

#[tokio::test]
async fn a_port_in_use_is_named() {
    let address = free_address();
    let _first = always_written(&address, false).await;
    let (to_driver, _requests) = mpsc::channel(1);
    let (_cluster, known) = watch::channel(ClusterMap::default());
    let handle = NodeHandle::new(NodeId(2), to_driver, known);

    let second = serve(&address, handle, Arc::new(|_, _| {}), false, &PlainServer).await;
    let error = second.err().unwrap();
    assert_matches!(error, ServerError::InUse { .. });
    assert!(error.to_string().contains(&address));
}

#[tokio::test]
async fn invalid_address_is_named_in_the_error() {
    let (to_driver, _requests) = mpsc::channel(1);
    let (_cluster, known) = watch::channel(ClusterMap::default());
    let handle = NodeHandle::new(NodeId(2), to_driver, known);
    let server = serve("nonsense", handle, Arc::new(|_, _| {}), false, &PlainServer).await;
    assert_matches!(server, Err(ServerError::Address { .. }));
}

#[tokio::test]
async fn dropped_server_releases_its_port() {
    let address = free_address();
    let node = always_written(&address, false).await;
    let mut kept = client(&address).await;
    kept.set(set(1, 1)).await.unwrap();

    drop(node);
    while std::net::TcpListener::bind(&address).is_err() {
        // Succeeds as soon as the old server is gone. A bug would hang the test.
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn messages_reach_only_their_recipient() {
    let address = free_address();
    let received = Arc::new(Mutex::new(Vec::new()));
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let (to_driver, _requests) = mpsc::channel(1);
    let (_cluster, known) = watch::channel(ClusterMap::default());
    let inbox = received.clone();
    let deliver = Arc::new(move |from, message| {
        inbox.lock().unwrap().push((from, message));
        sender.send(()).unwrap();
    });
    let handle = NodeHandle::new(NodeId(2), to_driver, known);
    let _server = serve(&address, handle, deliver, false, &PlainServer).await.unwrap();

    let transport = GrpcTransport::new(NodeId(1), 7);
    // The map has the address of node 2 for node 3. Node 2 must not accept messages for another
    // node.
    transport.set_addresses(&[(NodeId(2), address.clone()), (NodeId(3), address)].into());
    let commit = |upto| {
        PeerMessage::Protocol(Message {
            epoch: Epoch(1),
            body: Body::Commit { upto: Offset(upto) },
        })
    };

    transport.send(NodeId(3), commit(99));
    transport.send(NodeId(9), commit(98)); // Its address is unknown, so the message is dropped.
    let prepare = PeerMessage::Protocol(Message {
        epoch: Epoch(1),
        body: Body::Prepare { prev: version(1, 1), entries: Vec::new(), committed: Offset(1) },
    });
    transport.send(NodeId(2), prepare.clone());
    transport.send(NodeId(2), commit(2));
    transport.send(NodeId(2), commit(3));
    for _ in 0..3 {
        receiver.recv().await.unwrap();
    }

    // Each lane keeps its own order.
    let mut received = received.lock().unwrap().clone();
    received.sort_by_key(|(_, message)| message.lane());
    assert_eq!(received, [commit(2), commit(3), prepare].map(|message| (NodeId(1), message)));
}

#[tokio::test]
async fn a_link_that_is_full_drops_and_does_not_block() {
    let transport = GrpcTransport::new(NodeId(1), 7);
    transport.set_addresses(&[(NodeId(2), free_address())].into());
    for upto in 0..10_000 {
        let body = Body::Commit { upto: Offset(upto) };
        let epoch = Epoch(1);
        transport.send(NodeId(2), Message { epoch, body }.into());
    }
}

#[tokio::test]
async fn a_link_comes_back_when_its_peer_does() {
    let address = free_address();
    let transport = GrpcTransport::new(NodeId(1), 7);
    transport.set_addresses(&[(NodeId(2), address.clone())].into());

    for incarnation in 1..=2 {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let deliver = Arc::new(move |_, message| sender.send(message).unwrap());
        let (to_driver, _requests) = mpsc::channel(1);
        let (_cluster, known) = watch::channel(ClusterMap::default());
        let handle = NodeHandle::new(NodeId(2), to_driver, known);
        let server = serve(&address, handle, deliver, false, &PlainServer).await.unwrap();

        let body = Body::Commit { upto: Offset(incarnation) };
        let epoch = Epoch(1);
        let message = PeerMessage::Protocol(Message { epoch, body });
        // Messages are dropped while the link is down, so the test repeats them, as the protocol
        // does.
        let mut ticks = tokio::time::interval(Duration::from_millis(20));
        let received = loop {
            tokio::select! {
                biased;
                received = receiver.recv() => break received.unwrap(),
                _ = ticks.tick() => transport.send(NodeId(2), message.clone()),
            }
        };
        assert_eq!(received, message);

        drop(server);
        while std::net::TcpListener::bind(&address).is_err() {
            tokio::task::yield_now().await;
        }
    }
}
