//! A Redis primary with two replicas and `appendfsync always`, and a client that follows each write
//! with `WAIT 1`.

use std::path::Path;

use bytes::Bytes;
use hosts::servers::Servers;
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;

use crate::load::{Operation, Store};

/// Starts the servers. The first one is the primary.
pub(crate) fn start(dir: &Path) -> anyhow::Result<Servers> {
    // The load must not make a Sentinel take the primary for dead.
    Ok(Servers::start("redis", &[("down_after_ms", "60000")], Some(dir))?)
}

/// Clients of the primary. `WAIT` blocks its connection, so each has one of its own.
pub(crate) async fn clients(
    servers: &Servers,
    count: usize,
) -> anyhow::Result<Vec<MultiplexedConnection>> {
    let primary = redis::Client::open(format!("redis://{}", servers.ip(1)))?;
    // The library would give up on a reply after half a second, which would hide slow writes.
    let patient =
        AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);

    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(primary.get_multiplexed_async_connection_with_config(&patient).await?);
    }
    Ok(clients)
}

impl Store for MultiplexedConnection {
    async fn perform(&mut self, operation: Operation, key: Bytes, value: Bytes) -> bool {
        assert_eq!(operation, Operation::Write, "the reads of Redis are not linearizable");
        // Both commands go in one round trip.
        let mut commands = redis::pipe();
        commands.set(&key[..], &value[..]).ignore().cmd("WAIT").arg(1).arg(0);
        commands.query_async(self).await.is_ok_and(|(replicas,): (u32,)| replicas >= 1)
    }
}
