//! Checks recorded histories: linearizability for any model, isolation of transactions, sets,
//! counters and banks, and the session and quorum guarantees of a replicated store.
//!
//! Record what concurrent code does, and check it:
//!
//! ```
//! use std::sync::atomic::{AtomicI64, Ordering::SeqCst};
//!
//! use splitbrain_checker::{Check, Recorder, Registers};
//!
//! let register = AtomicI64::new(0);
//! let recorder = Recorder::new();
//! recorder.invoke(0, "write", 0).ok(());
//! std::thread::scope(|scope| {
//!     for process in 0..4 {
//!         let register = &register;
//!         let recorder = &recorder;
//!         scope.spawn(move || {
//!             for _ in 0..100 {
//!                 let call = recorder.invoke(process, "read", ());
//!                 let old = register.load(SeqCst);
//!                 call.ok(old);
//!
//!                 let call = recorder.invoke(process, "cas", [old, old + 1]);
//!                 match register.compare_exchange(old, old + 1, SeqCst, SeqCst) {
//!                     Ok(_) => call.ok(()),
//!                     Err(_) => call.fail(),
//!                 }
//!             }
//!         });
//!     }
//! });
//! let verdict = Registers.check(&recorder.finish()?)?;
//! assert!(verdict.holds(), "{verdict}");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A [`Verdict`] is `holds`, `violated` with the few operations that prove it, or `unknown` with
//! the reason. The checker never guesses.
//!
//! | To | Use |
//! |---|---|
//! | read a history from Jepsen, Knossos, Elle, Maelstrom, Porcupine or Plume, or in JSON | [`History::read`] |
//! | check linearizability | [`Registers`], or [`Linearizable`] with [`Kv`], [`Mutex`] or your [`Model`] |
//! | check transactions | [`ListAppend`], [`RwRegister`] |
//! | check a set, a counter, a bank or a queue | [`Set`], [`Counter`], [`Bank`], [`Queue`] |
//! | check a Maelstrom workload | [`maelstrom::Promise`] |
//! | check that the final reads have all acknowledged data | [`outcome::no_lost_write`] |
//! | look up a check or an anomaly by its name | [`registry`] |
//! | check a guarantee of your own | [`Check`] |
//! | check session and quorum guarantees, optionally with node events | [`check_all`] |
//! | do what `splitbrain check` does | [`Analysis`] |
//! | show a run as a page | the crate `splitbrain-report` |
//!
//! `FORMAT.md`, in the crate's root, describes the files field by field.

#![warn(missing_docs)]

mod accepted_loss;
pub mod analysis;
pub mod check;
pub mod error;
pub mod format;
pub mod guarantee;
mod guarantees;
pub mod history;
pub mod invariants;
pub mod limits;
pub mod linearizable;
pub mod maelstrom;
mod map;
pub mod messages;
pub mod node_events;
pub mod outcome;
pub mod phantom;
pub mod quorum;
pub mod registry;
pub mod sessions;
pub mod text;
pub mod transactions;
pub mod value;
pub mod verdict;
mod versions;

pub use self::{
    analysis::{Analysis, ModelName, Options},
    check::{Anomaly, Check, CheckResult},
    error::{Error, Invalid},
    guarantee::Guarantee,
    guarantees::{check_all, gaps, longest_gap},
    history::{Event, EventKind, History, Level, Operation, Reading, Recorder, Refusal, Version},
    invariants::{Bank, Counter, Queue, Set},
    limits::Limits,
    linearizable::{Effect, Kv, Linearizable, Model, Mutex, Registers},
    node_events::{NodeEvent, NodeEventKind},
    quorum::availability::Gap,
    transactions::{Consistency, ListAppend, RwRegister},
    value::Value,
    verdict::{Evidence, Reason, Verdict, Witness},
};
