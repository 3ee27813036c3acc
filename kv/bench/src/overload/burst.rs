//! Clients that write as fast as they get replies, and go on after errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv::client::Client;
use kv_core::Outcome;
use tokio::task::JoinHandle;

use crate::etcd::EtcdClient;

/// Timeout of a write: the default of `kv` and of `etcdctl`.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Number of keys of a burst.
const KEYS: u64 = 1000;

/// A client of either store.
pub(super) enum Writer {
    Kv(Box<Client>),
    Etcd(EtcdClient),
}

impl Writer {
    pub(super) fn of_kv(mut client: Client) -> Self {
        client.set_timeout(TIMEOUT);
        Self::Kv(Box::new(client))
    }

    pub(super) async fn write(&mut self, key: u64, value: Bytes) -> Outcome<(), ()> {
        let key = Bytes::from(format!("key-{key:08}"));
        match self {
            Self::Kv(client) => match client.set(key, value).await {
                Outcome::Ok(_) => Outcome::Ok(()),
                Outcome::Fail(_) => Outcome::Fail(()),
                Outcome::Info(_) => Outcome::Info(()),
            },
            Self::Etcd(client) => match tokio::time::timeout(TIMEOUT, client.put(key, value)).await
            {
                Ok(Ok(())) => Outcome::Ok(()),
                Ok(Err(status)) if status.code() == tonic::Code::ResourceExhausted => {
                    Outcome::Fail(())
                }
                Ok(Err(_)) | Err(_) => Outcome::Info(()),
            },
        }
    }
}

/// Running clients.
pub(super) struct Burst {
    counts: Arc<Counts>,
    clients: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Counts {
    ok: AtomicU64,
    refused: AtomicU64,
    unknown: AtomicU64,
    is_over: AtomicBool,
}

/// The writes of a burst that did not succeed.
pub(super) struct Errors {
    pub(super) refused: u64,
    pub(super) unknown: u64,
}

impl Burst {
    pub(super) fn start(writers: Vec<Writer>, value: &Bytes) -> Self {
        let counts = Arc::new(Counts::default());
        let step = writers.len();
        let start = |(mut writer, first): (Writer, u64)| {
            let counts = counts.clone();
            let value = value.clone();
            tokio::spawn(async move {
                for number in (first..).step_by(step).take_while(|_| !counts.is_over.load(Relaxed))
                {
                    let count = match writer.write(number % KEYS, value.clone()).await {
                        Outcome::Ok(()) => &counts.ok,
                        Outcome::Fail(()) => &counts.refused,
                        Outcome::Info(()) => &counts.unknown,
                    };
                    count.fetch_add(1, Relaxed);
                }
            })
        };
        let clients = writers.into_iter().zip(0..).map(start).collect();
        Self { counts, clients }
    }

    /// Successful writes per second until `period` completes, and the result of that.
    pub(super) async fn rate_during<T>(&self, period: impl Future<Output = T>) -> (f64, T) {
        let began = Instant::now();
        let before = self.counts.ok.load(Relaxed);
        let result = period.await;
        ((self.counts.ok.load(Relaxed) - before) as f64 / began.elapsed().as_secs_f64(), result)
    }

    /// Lets each client finish its last write.
    pub(super) async fn end(self) -> anyhow::Result<Errors> {
        self.counts.is_over.store(true, Relaxed);
        futures::future::try_join_all(self.clients).await?;
        Ok(Errors {
            refused: self.counts.refused.load(Relaxed),
            unknown: self.counts.unknown.load(Relaxed),
        })
    }
}
