//! Compatibility with gRPC's own tools: the health service, reflection, and generated clients.

use std::assert_matches;
use std::time::Duration;

use kv::client::{Client, ClientConfig};
use kv::config::ClusterConfig;
use kv::coordination::embedded::Embedded;
use kv::credentials::{Credentials, direct};
use kv::wire::proto::kv_client::KvClient;
use kv::wire::proto::{PlacementRequest, write_reply};
use kv_core::Fencing;
use kv_server::admission::Limits;
use kv_server::security::SecurityFiles;
use tonic::Code;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use crate::support::guarded::{self, Certs, TIMEOUT, serves};
use crate::support::nodes::{start, timing};
use crate::support::ports::free_address;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_check_and_reflection_work() {
    let cluster = ClusterConfig::new(1, 1, 1, None, Fencing::Epoch).unwrap();
    let service = Embedded::in_memory(timing().session_timeout);
    let address = free_address();
    let node = start(1, &address, &cluster, &service).await;
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let channel = endpoint.connect().await.unwrap();

    let mut health = HealthClient::new(channel.clone());
    for service in ["", "kv.Kv"] {
        let request = HealthCheckRequest { service: service.to_owned() };
        // The stream of changes ends only in the expected state.
        let mut changes = health.watch(request).await.unwrap().into_inner();
        let serving = async {
            while let Some(change) = changes.message().await.unwrap() {
                if change.status() == ServingStatus::Serving {
                    return;
                }
            }
            panic!("the node is never well");
        };
        let patience = Duration::from_secs(30);
        tokio::time::timeout(patience, serving).await.unwrap();
    }

    let mut reflection = ServerReflectionClient::new(channel);
    let ask = |message_request| ServerReflectionRequest {
        host: String::new(),
        message_request: Some(message_request),
    };
    let asked = [
        ask(MessageRequest::ListServices(String::new())),
        ask(MessageRequest::FileContainingSymbol("kv.Kv".to_owned())),
    ];
    let answers = reflection.server_reflection_info(futures::stream::iter(asked));
    let mut answers = answers.await.unwrap().into_inner();

    let listed = answers.message().await.unwrap().unwrap();
    let Some(MessageResponse::ListServicesResponse(listed)) = listed.message_response else {
        panic!("{listed:?}")
    };
    let names: Vec<&str> = listed.service.iter().map(|service| service.name.as_str()).collect();
    for name in ["kv.Kv", "kv.Peer", "grpc.health.v1.Health"] {
        assert!(names.contains(&name), "{names:?}");
    }

    let file = answers.message().await.unwrap().unwrap();
    let found = matches!(file.message_response, Some(MessageResponse::FileDescriptorResponse(_)));
    assert!(found, "{file:?}");
    drop(node);
}

/// Regression: a Python client found no version of the reflection service that it supports.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs grpcio-reflection"]
async fn client_in_python_works() {
    let python = |arguments: &[&str]| {
        let output = std::process::Command::new("python3").args(arguments).output();
        output.ok().filter(|output| output.status.success())
    };

    let cluster = ClusterConfig::new(1, 1, 1, None, Fencing::Epoch).unwrap();
    let service = Embedded::in_memory(timing().session_timeout);
    let address = free_address();
    let node = start(1, &address, &cluster, &service).await;
    let mut client = Client::new(vec![address.clone()], ClientConfig::default());
    client.set("ready".into(), "yes".into()).await.ok().unwrap();

    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/store/client.py");
    let said = tokio::task::spawn_blocking(move || python(&[script, &address]));
    let said = String::from_utf8(said.await.unwrap().unwrap().stdout).unwrap();
    assert!(said.contains("written") && said.contains("hello"), "{said}");
    drop(node);
}

/// Regression: at a replica, `Set` had the status OK and wrote nothing, and `Get` looked empty.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs grpcio-tools"]
async fn generated_client_succeeds_or_gets_a_status_at_every_node() {
    let stubs = tempfile::tempdir().unwrap();
    let python = |arguments: &[&str]| {
        let mut python = std::process::Command::new("python3");
        python.args(arguments).current_dir(&stubs).env("PYTHONPATH", stubs.path());
        let output = python.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    let include = concat!("-I", env!("CARGO_MANIFEST_DIR"), "/../proto");
    python(&["-mgrpc_tools.protoc", include, "--python_out=.", "--grpc_python_out=.", "kv.proto"]);

    let mut nodes = guarded::start(&vec![SecurityFiles::default(); 3], &Limits::default()).await;
    serves(&mut guarded::client(&nodes, Credentials::default(), TIMEOUT), "ready").await;
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/generated_client.py");
    python(&[script, "healthy", &nodes[0].address, &nodes[1].address, &nodes[2].address]);

    for stopped in nodes.split_off(1) {
        stopped.node.end().await;
    }
    python(&[script, "no-quorum", &nodes[0].address]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarding_gives_no_permissions_and_skips_direct_calls() {
    let certs = Certs::make();
    certs.issue_for("peer-ca", "nobody", None, Duration::from_secs(3600));
    let files = [1, 2].map(|number| certs.of_node(number));
    let nodes = guarded::start(&files, &Limits::default()).await;
    let mut client = guarded::client(&nodes, certs.access("client"), TIMEOUT);
    let writer = client.delete("key".into()).await.ok().unwrap().node;
    let replica = nodes.iter().find(|node| node.node.handle().node != writer).unwrap();
    let connect = async |name| {
        KvClient::connect(certs.access(name).endpoint(&replica.address).unwrap()).await.unwrap()
    };
    let set = || tonic::Request::new(kv::wire::set_to_proto("key".into(), "v".into(), TIMEOUT));

    let mut known = connect("client").await;
    assert_eq!(known.set(set()).await.unwrap().into_inner().node, writer.0);
    let redirected = known.set(direct(set())).await.unwrap().into_inner().result;
    assert_matches!(redirected, Some(write_reply::Result::Refusal(_)));

    let forbidden = known.placement(PlacementRequest {}).await.unwrap_err();
    assert_eq!(forbidden.code(), Code::PermissionDenied);
    assert_eq!(connect("nobody").await.set(set()).await.unwrap_err().code(), Code::Unauthenticated);
}
