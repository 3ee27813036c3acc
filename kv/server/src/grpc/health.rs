//! Standard services for gRPC tools: health checks, and reflection.

use std::time::Duration;

use kv::handle::NodeHandle;
use kv::server::Shutdown;
use kv::wire::DESCRIPTORS;
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::server::HealthReporter;
use tonic_reflection::server::{v1, v1alpha};

/// Poll interval for the node's health.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The health service of a node: of the whole server (the empty name), and of `kv.Kv`.
pub(super) fn health(node: NodeHandle, stop: Shutdown) -> HealthServer<impl Health> {
    let (reporter, service) = tonic_health::server::health_reporter();
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = stop.wait() => {}
            () = report(node, reporter) => {}
        }
    });
    service
}

/// Polls the node and reports its health.
async fn report(node: NodeHandle, reporter: HealthReporter) {
    loop {
        let status = match node.readiness().await {
            Ok(_) => ServingStatus::Serving,
            Err(_) => ServingStatus::NotServing,
        };
        for service in ["", "kv.Kv"] {
            reporter.set_service_status(service, status).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The services that reflection describes: those of `proto/kv.proto`, and the health service.
fn described() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

const WELL_FORMED: &str = "descriptors that were compiled are well-formed";

/// The reflection service.
pub(super) fn reflection() -> v1::ServerReflectionServer<impl v1::ServerReflection> {
    described().build_v1().expect(WELL_FORMED)
}

/// Older version of the same service, which clients in Python and others use.
pub(super) fn old_reflection() -> v1alpha::ServerReflectionServer<impl v1alpha::ServerReflection> {
    described().build_v1alpha().expect(WELL_FORMED)
}
