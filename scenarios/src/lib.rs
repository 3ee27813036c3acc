//! Scenarios: faults, the operations of the clients meanwhile, and the guarantees that must hold.
//!
//! | file | content |
//! |---|---|
//! | `scenario.rs` | the file format, validated |
//! | `scenario/suite.rs` | the scenarios that come with the program |
//! | `backend.rs` | backends that run a scenario: the simulator, real processes and containers |
//! | `run.rs` | one run: clients and faults at the same time, then recovery and the final reads |
//! | `workload.rs`, `nemesis.rs` | the clients; the faults |
//! | `record.rs` | the history and the nodes' events, in one order |
//! | `messages.rs` | the messages between the nodes |
//! | `result.rs` | the result of a run, before and after its check |
//! | `runner.rs`, `run_dir.rs` | many runs at the same time, with checks; the directory of a run |
//! | `summary.rs`, `matrix.rs` | results of many runs; the same as one table |
//! | `timeline.rs` | timeline of one run, event by event |
//! | `shrink.rs` | reduction of a failing run |
//! | `soak.rs` | new seeds until stopped; merged results of several machines |
//! | `cli.rs` | the command line |

pub mod backend;
pub mod cli;
pub mod error;
pub mod matrix;
pub mod messages;
pub mod nemesis;
pub mod operator;
pub mod record;
pub mod result;
pub mod run;
pub mod run_dir;
pub mod runner;
pub mod scenario;
pub mod seed;
pub mod shrink;
pub mod soak;
pub mod summary;
pub mod timeline;
pub mod workload;
