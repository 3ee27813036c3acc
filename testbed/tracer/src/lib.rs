//! Runs unmodified programs in virtual time, so that a seed reproduces their execution.
//!
//! **This crate is internal**, and any release may change its API. The public crates are
//! `splitbrain` and `splitbrain-checker`.
//!
//! A seccomp filter stops a program at the system calls that wait, that use the network or the
//! disk, or that reveal the time or randomness. This crate emulates those calls through `ptrace`,
//! and lets one thread run at a time. Computing takes no virtual time. When all threads wait, the
//! caller moves the clock to the next event.
//!
//! ```
//! use std::net::Ipv4Addr;
//! use std::time::Duration;
//!
//! use splitbrain_tracer::{Command, Config, Machine, Tracer};
//!
//! # if splitbrain_tracer::probe().is_err() { return Ok(()); }
//! let mut tracer = Tracer::start(Config {
//!     directory: std::env::current_dir()?,
//!     machines: vec![Machine::new("n1", Ipv4Addr::LOCALHOST, root::Root::of_host())],
//!     ..Config::default()
//! })?;
//! let program = tracer.spawn(0, &Command::shell("sleep 3600; echo done"))?;
//!
//! let mut now = Duration::ZERO;
//! while let Some(next) = tracer.run(now)? {
//!     now = next;
//! }
//! assert_eq!(now.as_secs(), 3600);
//! assert_eq!(tracer.streams(program).stdout, b"done\n");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The crate is empty except on Linux x86-64. `SECURITY.md` says what a machine protects, and
//! `testbed/tracer/docs/time.md` what a seed does not cover.
//!
//! Each row uses only those below it:
//!
//! | file | content |
//! |---|---|
//! | `probe.rs`, `tracer.rs` | what this machine allows; which program runs next |
//! | `scheduler.rs` | which thread runs next, what its stops mean, and whether it spins |
//! | `syscall/table.rs` | what happens at each system call. Start here to add one |
//! | `syscall/` | the handlers |
//! | `call.rs` | a call as its handler sees it |
//! | `tracee.rs` | processes, threads, descriptors and timers |
//! | `cluster.rs`, `log.rs`, `capture.rs` | what all programs share; records of calls and packets |
//! | `footprint.rs` | the files of the machine that programs have used, for a cache |
//! | `launch.rs`, `config.rs` | the namespaces and the root of a machine |
//! | `init.rs`, `command.rs` | its first process, which starts its programs |
//! | `hook.rs`, `breakpoint.rs` | how the caller follows a program, and stops it at a call |
//! | `dump.rs`, `core_file.rs` | a process as a debugger needs it |
//! | `disk.rs`, `vdso.rs`, `clock.rs`, `interface.rs` | a machine's disk, clock and interfaces |
//! | `files.rs`, `inodes.rs` | on whose disk a file is; the numbers and times that it shows |
//! | `identity.rs` | the users of an image |
//! | `watchdog.rs`, `budget.rs` | threads that do not reach their next call; runs that cost too much |
//! | `symbol.rs`, `mapping.rs` | the function and the file at an address of a process |
//! | `sys.rs`, `abi.rs` | `ptrace`, `wait` and the memory of a thread; the types of arguments |
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

mod abi;
mod breakpoint;
mod budget;
mod call;
mod capture;
mod clock;
mod cluster;
mod command;
mod config;
mod core_file;
mod disk;
mod dump;
mod error;
mod files;
mod footprint;
mod hook;
mod identity;
mod init;
mod inodes;
mod interface;
mod launch;
mod log;
mod mapping;
mod probe;
mod scheduler;
mod symbol;
mod sys;
mod syscall;
mod tracee;
mod tracer;
mod vdso;
mod watchdog;

pub use self::breakpoint::Breakpoint;
pub use self::budget::{Budget, Exhausted};
pub use self::clock::UPTIME;
pub use self::cluster::Crashes;
pub use self::command::Command;
pub use self::config::{Config, ForwardedPort, Machine};
pub use self::disk::{
    BitFlip, Disk, DiskConfig, DiskFailure, Loss, LossKind, Outside, Spared, Survival,
};
pub use self::dump::{Dump, DumpedThread, Language, Module};
pub use self::error::{Error, Liberty, LoopKind};
pub use self::footprint::{Access, Footprint};
pub use self::hook::{CallEffect, Effect, Hook};
pub use self::identity::Credentials;
pub use self::launch::dedicate_thread;
pub use self::probe::{probe, probe_network};
pub use self::symbol::ABORTING_FUNCTIONS;
pub use self::tracee::Streams;
pub use self::tracee::worker::BadEnd;
pub use self::tracer::{TraceeError, TraceeId, Tracer};
