//! Clients that continuously write, delete and read, and record their operations in a history.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use checker::{Event, EventKind, Guarantee, Value};
use kv::client::{Client, ClientConfig};
use kv::error::Outcome;
use kv::request::Reply;
use kv_core::Level;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

/// Guarantees that the clients' history can prove, whatever was killed.
pub(crate) const GUARANTEES: [Guarantee; 7] = [
    Guarantee::NoLostWrite,
    Guarantee::Linearizable,
    Guarantee::ReadYourWrites,
    Guarantee::MonotonicReads,
    Guarantee::MonotonicWrites,
    Guarantee::WritesFollowReads,
    Guarantee::NoPhantom,
];

/// Few keys, so that each is written, deleted and read often.
pub(crate) const KEYS: u64 = 10;
const CLIENTS: u64 = 4;
/// Large values, so that checkpoints are frequent.
const VALUE_BYTES: std::ops::Range<usize> = 1_000..30_000;
/// Time for which an operation that was never sent is retried, across restarts.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Common history of all clients.
struct Recorder {
    events: Mutex<Vec<Event>>,
    started: Instant,
    processes: AtomicU64,
    acknowledged: AtomicUsize,
    is_over: AtomicBool,
}

/// Running clients.
pub(crate) struct Clients {
    runtime: Runtime,
    recorder: Arc<Recorder>,
    tasks: Vec<JoinHandle<()>>,
    addresses: Vec<String>,
}

impl Clients {
    /// Starts clients of a cluster with nodes at these addresses.
    pub(crate) fn start(addresses: &[String], seed: u64) -> Self {
        let recorder = Arc::new(Recorder {
            events: Mutex::default(),
            started: Instant::now(),
            processes: AtomicU64::new(0),
            acknowledged: AtomicUsize::new(0),
            is_over: AtomicBool::new(false),
        });

        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let client = |session| {
            let mut session = Session::new(session, addresses, &recorder);
            let mut rng = StdRng::seed_from_u64(seed + session.number);
            runtime.spawn(async move {
                while !session.recorder.is_over.load(Ordering::Relaxed) {
                    session.act(&mut rng).await;
                }
            })
        };

        Self {
            tasks: (1..=CLIENTS).map(client).collect(),
            runtime,
            recorder,
            addresses: addresses.to_vec(),
        }
    }

    /// Number of writes acknowledged so far.
    pub(crate) fn acknowledged(&self) -> usize {
        self.recorder.acknowledged.load(Ordering::Relaxed)
    }

    /// Stops the clients from starting new operations.
    pub(crate) fn stop(&self) {
        self.recorder.is_over.store(true, Ordering::Relaxed);
    }

    /// Waits for the clients to end, reads every key, and returns the history.
    pub(crate) fn finish(self) -> Vec<Event> {
        self.stop();
        self.runtime.block_on(async {
            for task in self.tasks {
                task.await.unwrap();
            }
            let mut last = Session::new(CLIENTS + 1, &self.addresses, &self.recorder);
            for key in 0..KEYS {
                last.read(key, Level::Quorum).await;
            }
        });
        std::mem::take(&mut *self.recorder.events.lock().unwrap())
    }
}

/// Session of one client. After an operation with an unknown outcome, it continues as another
/// process.
struct Session {
    number: u64,
    process: u64,
    values: u64,
    client: Client,
    recorder: Arc<Recorder>,
}

impl Session {
    fn new(number: u64, addresses: &[String], recorder: &Arc<Recorder>) -> Self {
        let options = ClientConfig {
            timeout: TIMEOUT,
            backoff_max: Duration::from_millis(40),
            seed: number,
            ..ClientConfig::default()
        };
        Self {
            number,
            process: recorder.processes.fetch_add(1, Ordering::Relaxed),
            values: 0,
            client: Client::new(addresses.to_vec(), options),
            recorder: Arc::clone(recorder),
        }
    }

    async fn act(&mut self, rng: &mut StdRng) {
        let key = rng.random_range(0..KEYS);
        match rng.random_range(0..10) {
            0..6 => self.write(key).await,
            6 => self.delete(key).await,
            7..9 => self.read(key, Level::Lease).await,
            _ => self.read(key, Level::Quorum).await,
        }
    }

    async fn write(&mut self, key: u64) {
        self.values += 1;
        let number = self.number * 1_000_000 + self.values;
        self.record(EventKind::Invoke, "write", key, number.into(), |_| {});
        let outcome = self.client.set(name(key), value(number)).await;
        self.end("write", key, number.into(), outcome);
    }

    async fn delete(&mut self, key: u64) {
        self.record(EventKind::Invoke, "delete", key, Value::Null, |_| {});
        let outcome = self.client.delete(name(key)).await;
        self.end("delete", key, Value::Null, outcome);
    }

    async fn read(&mut self, key: u64, level: Level) {
        self.record(EventKind::Invoke, "read", key, Value::Null, |_| {});
        let outcome = self.client.get(name(key), level).await;
        self.end("read", key, Value::Null, outcome);
    }

    /// Records the completion of an operation.
    fn end(&mut self, f: &str, key: u64, asked: Value, outcome: Outcome<Reply>) {
        match outcome {
            Outcome::Ok(reply) => {
                let value = match f {
                    "read" => reply.value.map_or(Value::Null, |bytes| number_of(&bytes)),
                    _ => asked,
                };
                self.record(EventKind::Ok, f, key, value, |event| {
                    event.version =
                        reply.version.map(|version| (version.epoch.0, version.offset.0).into());
                    event.shard = Some(u32::try_from(reply.shard.0).unwrap());
                    event.version_shard = Some(u32::try_from(reply.version_shard.0).unwrap());
                    event.node = Some(reply.node.0);
                });
                if f != "read" {
                    self.recorder.acknowledged.fetch_add(1, Ordering::Relaxed);
                }
            }
            Outcome::Fail(fail) => self.record(EventKind::Fail, f, key, asked, |event| {
                event.error = Some(fail.name().to_owned());
            }),
            Outcome::Info(unsure) => {
                self.record(EventKind::Info, f, key, asked, |event| {
                    event.error = Some(unsure.name().to_owned());
                });
                self.process = self.recorder.processes.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    fn record(
        &self,
        kind: EventKind,
        f: &str,
        key: u64,
        value: Value,
        more: impl FnOnce(&mut Event),
    ) {
        let mut event = Event::new(self.process, kind, f, &key.to_string(), value);
        event.session = Some(self.number);
        more(&mut event);

        let mut events = self.recorder.events.lock().unwrap();
        event.index = Some(events.len() as u64);
        event.time = u64::try_from(self.recorder.started.elapsed().as_nanos()).unwrap();
        events.push(event);
    }
}

fn name(key: u64) -> Bytes {
    Bytes::from(format!("key-{key}"))
}

/// Content of a value: its number, followed by bytes that depend on it.
fn value(number: u64) -> Bytes {
    let mut rng = StdRng::seed_from_u64(number);
    let length = rng.random_range(VALUE_BYTES);
    let mut bytes = vec![0; length];
    rng.fill(&mut bytes[..]);
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    Bytes::from(bytes)
}

/// Number of a value. For bytes that no client wrote, a value that no client wrote, either.
fn number_of(bytes: &Bytes) -> Value {
    let number = bytes.first_chunk().map(|head| u64::from_le_bytes(*head));
    match number.filter(|number| value(*number) == bytes) {
        Some(number) => number.into(),
        None => Value::from(format!("{} bytes that no client wrote", bytes.len())),
    }
}
