//! The parts of the `kv` program that a node needs on a real network, on top of the library `kv`.
//! Only [`main`] and [`main_with`] are a stable API, for a program with an engine or a coordination
//! service of its own. Applications use `kv::client`.
//!
//! | file | content |
//! |---|---|
//! | `grpc.rs` | serves the gRPC API, with health checks and reflection |
//! | `http.rs` | the HTTP API: keys, health and metrics |
//! | `admission.rs` | limits on connections and requests |
//! | `net.rs` | connections: TLS, handshakes, authentication |
//! | `security.rs` | certificates, tokens and permissions |
//! | `service.rs` | the address of a coordination service, and the node's user there |
//! | `zookeeper.rs` | coordination by a real ZooKeeper |
//! | `repair.rs` | copies the data of a member to one with a damaged directory |
//! | `backup.rs` | backups of a running cluster, and restores |
//! | `json.rs` | keys and values in JSON |
//! | `cli.rs` | the command line |

#![allow(
    missing_docs,
    reason = "only the program uses this library; many names are self-explanatory"
)]

pub mod admission;
pub mod backup;
mod cli;
pub mod grpc;
pub mod http;
pub mod json;
pub mod net;
pub mod repair;
pub mod security;
pub mod service;
pub mod zookeeper;

pub use cli::{main, main_with};
