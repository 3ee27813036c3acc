//! A sharded, replicated key-value store as a library: the [`client`], and the [`node`] with its
//! storage and gRPC services, built around `kv_core::Replica`. The simulator runs this code
//! unchanged. The crate `kv_server` adds the `kv` program, TLS, HTTP and ZooKeeper.
//!
//! # Example
//!
//! Start a cluster with `kv cluster`, then write and read a key:
//!
//! ```no_run
//! use kv::client::{Client, ClientConfig};
//! use kv_core::{Level, Outcome};
//!
//! # async fn example() -> Result<(), kv::error::ClientError> {
//! let nodes = vec!["127.0.0.1:7001".to_owned()];
//! let mut client = Client::connect(nodes, ClientConfig::default()).await?;
//!
//! match client.set("greeting".into(), "hello".into()).await {
//!     Outcome::Ok(reply) => println!("written at {}", reply.token),
//!     Outcome::Fail(error) => println!("definitely not written: {error}"),
//!     Outcome::Info(reason) => println!("may or may not have been written: {reason}"),
//! }
//!
//! if let Outcome::Ok(reply) = client.get("greeting".into(), Level::Lease).await {
//!     println!("{:?}", reply.value);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Modules
//!
//! | file | content |
//! |---|---|
//! | `node.rs` | a node: connects the other parts in one `Environment` |
//! | `environment.rs` | the interface between a node and its environment |
//! | `message.rs` | messages between the members of a shard |
//! | `driver.rs` | the event loop: takes the next input, steps the replica, performs the effects in order |
//! | `agent.rs` | the task that communicates with the coordination service |
//! | `wal.rs` | the log on disk; `fs.rs` the file system under it; `data_dir.rs` the lock and identity of the data directory |
//! | `integrity.rs` | checks that a data directory is complete |
//! | `store.rs` | the state machine that committed entries are applied to: checkpoints, snapshots |
//! | `engine.rs` | storage engines for committed data: memory, redb, and with their features sled and rocksdb |
//! | `coordination.rs` | the coordination service: the trait, the embedded one, and the data in it |
//! | `server.rs`, `transport.rs` | gRPC for clients and between peers; `wire.rs` translates |
//! | `admission.rs` | limits on requests in flight |
//! | `credentials.rs` | credentials of a client, or of a node that calls another one |
//! | `metrics.rs` | Prometheus metrics |
//! | `operator.rs`, `stored_records.rs` | operator commands; the node's copy of the cluster's records |
//! | `client.rs` | slot map, redirects, retries, sessions, outcomes |
//! | `forward.rs` | forwards a request to the node that serves its key |
//! | `handle.rs`, `request.rs`, `status.rs` | the interface of a running node; requests of clients; status reports |
//! | `scan.rs` | pages of keys, and the cursors between them |
//! | `events.rs`, `config.rs`, `error.rs` | events, config, errors |

pub mod admission;
pub mod agent;
mod backoff;
mod blocking;
pub mod client;
pub mod config;
pub mod coordination;
pub mod credentials;
pub mod data_dir;
mod driver;
pub mod engine;
pub mod environment;
pub mod error;
pub mod events;
pub mod forward;
pub mod fs;
mod hand_over;
pub mod handle;
pub mod integrity;
pub mod message;
pub mod metrics;
pub mod node;
pub mod operator;
pub mod request;
pub mod scan;
pub mod server;
pub mod status;
pub mod store;
pub mod stored_records;
pub mod transport;
pub mod wal;
mod window;
pub mod wire;

/// Durations and byte sizes for config files, such as `"30s"` and `"8KiB"`.
pub mod units {
    pub use user_files::units::{ByteSize, HumanDuration, InvalidQuantity as ParseQuantityError};
}
