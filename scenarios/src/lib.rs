//! A test bed for distributed systems: it starts a system, injects the faults of a scenario while
//! clients run a workload, and checks the recorded history. Systems are described by files, so the
//! crate depends on none of them.
//!
//! ```
//! use splitbrain::scenario::Subject;
//! use splitbrain::system::System;
//!
//! let etcd = Subject::new(System::find("etcd")?.leak());
//! let scenario = etcd.find("leader-isolated")?.under("serializable");
//! assert_eq!(scenario.faults[0].fault.to_string(), "leader is cut off from the other nodes");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | file | content |
//! |---|---|
//! | `system.rs` | what is tested: the format of a system file |
//! | `scenario.rs` | which faults, and when: the format of a scenario, and the shipped ones |
//! | `cluster.rs` | a running system, as the runner sees it |
//! | `workload.rs`, `nemesis.rs` | the operations of the clients; the faults |
//! | `record.rs`, `messages.rs` | the history and the nodes' events, in one order; their messages |
//! | `run.rs`, `result.rs` | one run, from the first operation to the final reads; its result |
//! | `backend.rs` | where a system runs: processes in namespaces or on loopback, containers, or programs on pipes |
//! | `servers.rs` | servers for other tests, without a scenario |
//! | `client.rs` | clients of real servers: built in, or a program that speaks JSON |
//! | `protocol.rs` | the requests, replies and error codes of Maelstrom, which both kinds of programs speak |
//! | `statistics.rs`, `cause.rs`, `repeat.rs` | for stdio nodes: statistics; why a value is missing; whether a run is deterministic |
//! | `runner.rs`, `run_dir.rs` | many runs in parallel, with checks; the directory of a run |
//! | `summary.rs`, `matrix.rs` | results of many runs; the same as one page |
//! | `timeline.rs`, `shrink.rs`, `soak.rs` | replay, shrinking and soaks, for deterministic backends |
//! | `project.rs` | the project of the course: its stages, and the score of a student's node |
//! | `cli.rs` | the command line |

pub mod backend;
mod cause;
pub mod check;
pub mod cli;
#[cfg(not(madsim))]
mod client;
pub mod cluster;
pub mod error;
pub mod matrix;
pub mod messages;
pub mod nemesis;
pub mod problem;
#[cfg(not(madsim))]
mod project;
#[cfg(not(madsim))]
mod protocol;
pub mod record;
pub mod repeat;
pub mod result;
pub mod run;
pub mod run_dir;
pub mod runner;
pub mod scenario;
pub mod seed;
#[cfg(not(madsim))]
pub mod servers;
pub mod shrink;
pub mod soak;
pub mod statistics;
pub mod summary;
pub mod system;
pub mod timeline;
pub mod units;
pub mod workload;
