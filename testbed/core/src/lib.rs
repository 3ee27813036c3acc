//! The core of the test bed: it injects the faults of a scenario while clients run a workload, and
//! checks the recorded history. It knows no system, and not where programs run: a
//! [`Backend`](run::backend::Backend) supplies that. It compiles for the simulator, too.
//!
//! **This crate is internal**, and any release may change its API. The public crates are
//! `splitbrain` and `splitbrain-checker`.
//!
//! ```
//! use testbed::spec::scenario::SystemUnderTest;
//! use testbed::spec::system::System;
//! use testbed::wording::Wording;
//!
//! let etcd = SystemUnderTest::new(System::find("etcd")?);
//! let scenario = etcd.find("leader-isolated")?.scenario.under("serializable");
//! let fault = Wording::new(scenario.topology()).fault(&scenario.faults[0].fault);
//! assert_eq!(fault, "the leader is cut off from the other nodes");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Each module uses only those above it:
//!
//! | module | content |
//! |---|---|
//! | [`schema`] | the JSON schemas of the files that users write |
//! | [`problem`], [`seed`], [`units`] | errors in files; random streams; durations and sizes |
//! | [`name`], [`paths`] | short names that users choose; relative paths |
//! | [`date`], [`secrets`] | when a run begins; the values that no output may have |
//! | [`interrupt`], `stderr` | Ctrl-C; the macro [`notice!`] |
//! | [`script`] | scripts that cannot run, since they were saved on Windows |
//! | [`fault_event`] | the recorded events of faults |
//! | [`workload`] | what clients do, and what is checked about it |
//! | [`spec`] | the formats of system files and scenarios |
//! | [`wording`] | faults in English |
//! | [`installed`] | whether this machine has the programs of a system |
//! | [`plan`] | one run, with nothing left to draw |
//! | [`cluster`] | a running system, as the runner sees it, and the record of a run |
//! | [`nemesis`] | when faults begin and end |
//! | [`run`] | one run, from the first operation to its verdicts |
//! | [`judge`] | the outcome of a run and of a command, and its exit code |
//! | [`trial`] | whether a system bears a second start |
//! | [`output`] | the report, timelines, pages, and the directory of a run |

#![warn(clippy::print_stderr, reason = "`eprintln!` can panic; use `notice!`")]

pub mod builtin_client;
pub mod cluster;
pub mod date;
pub mod error;
pub mod fault_event;
pub mod installed;
pub mod interrupt;
pub mod judge;
pub mod name;
pub mod nemesis;
mod ordered_table;
pub mod output;
pub mod paths;
pub mod plan;
pub mod problem;
pub mod run;
pub mod schema;
pub mod script;
pub mod secrets;
pub mod seed;
pub mod spec;
mod stderr;
pub mod trial;
pub mod wording;
pub mod workload;

pub use user_files::units;
