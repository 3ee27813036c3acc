//! Closed-loop load generator, the same for every store: each client sends its next request as soon
//! as the previous one is answered.

use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;
use futures::future::join_all;
use hdrhistogram::Histogram;

/// Number of keys.
const KEYS: u64 = 10_000;

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Write,
    /// A write on the condition that the key has the value, which all keys have.
    WriteIf,
    /// A linearizable read.
    Read,
}

/// A client of a store.
pub(crate) trait Store: Send + 'static {
    /// Performs an operation. Returns whether it has succeeded.
    fn perform(
        &mut self,
        operation: Operation,
        key: Bytes,
        value: Bytes,
    ) -> impl Future<Output = bool> + Send;
}

fn key(number: u64) -> Bytes {
    format!("key-{:08}", number % KEYS).into()
}

/// Writes every key once.
pub(crate) async fn fill<S: Store>(clients: Vec<S>, value_bytes: usize) -> anyhow::Result<()> {
    let (step, value) = (clients.len(), Bytes::from(vec![b'v'; value_bytes]));
    let filling = clients.into_iter().zip(0..).map(async |(mut client, first)| {
        for number in (first..KEYS).step_by(step) {
            let is_ok = client.perform(Operation::Write, key(number), value.clone()).await;
            ensure!(is_ok, "a write was not acknowledged");
        }
        Ok(())
    });
    join_all(filling).await.into_iter().collect()
}

/// Result of a load.
#[derive(Debug)]
pub(crate) struct Load {
    /// Acknowledged operations per second.
    pub(crate) rate: f64,
    /// Acknowledged operations, including those during the warm-up.
    pub(crate) operations: u64,
    /// Latencies of the acknowledged operations after the warm-up, in microseconds.
    pub(crate) latencies: Histogram<u64>,
}

/// Runs all clients for the given time, after a warm-up.
pub(crate) async fn run<S: Store>(
    clients: Vec<S>,
    operation: Operation,
    warm_up: Duration,
    duration: Duration,
    value_bytes: usize,
) -> anyhow::Result<Load> {
    let from = Instant::now() + warm_up;
    let until = from + duration;
    let working = clients.into_iter().zip(0..).map(|(mut client, index)| {
        tokio::spawn(async move {
            let value = Bytes::from(vec![b'v'; value_bytes]);
            let mut latencies = Histogram::<u64>::new(3)?;
            let (mut ok, mut failed, mut operations) = (0_u64, 0_u64, 0_u64);
            let mut number: u64 = index;
            loop {
                let began = Instant::now();
                if began >= until {
                    return anyhow::Ok((latencies, ok, failed, operations));
                }
                number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let is_ok = client.perform(operation, key(number >> 33), value.clone()).await;
                let over = Instant::now();
                operations += u64::from(is_ok);
                if began < from {
                    continue;
                }
                if is_ok {
                    latencies.record(micros(over - began))?;
                    ok += u64::from(over <= until);
                } else {
                    failed += 1
                }
            }
        })
    });
    let mut latencies = Histogram::new(3)?;
    let (mut ok, mut failed, mut operations) = (0, 0, 0);
    for worked in join_all(working.collect::<Vec<_>>()).await {
        let (its_latencies, its_ok, its_failed, its_operations) = worked??;
        latencies.add(its_latencies)?;
        ok += its_ok;
        failed += its_failed;
        operations += its_operations;
    }
    ensure!(failed == 0, "{failed} operations were not acknowledged");
    ensure!(ok > 0, "no operation was acknowledged");
    let rate = ok as f64 / duration.as_secs_f64();
    Ok(Load { rate, operations, latencies })
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX).max(1)
}
