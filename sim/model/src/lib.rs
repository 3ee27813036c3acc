//! Exhaustive exploration of the replication protocol within bounds: [`kv_core::Replica`] itself
//! runs inside stateright.
//!
//! This crate contains no protocol code. A [`state::State`] holds real replicas with their disks.
//! An [`action::Action`] gives an input to one of them, and [`transition::Transition`] performs the
//! resulting effects, as the driver's duties in `kv_core` require. The environment is modelled: the
//! network (`network.rs`), the disks (`wal.rs`), the coordination service (`service.rs`), and the
//! ghost state (`ghost.rs`) with the replies to clients and the promises between members.
//! `docs/store/model.md` lists the abstractions and the reasons why they are sound.

pub mod action;
pub mod bounds;
pub mod checked_system;
pub mod cli;
pub mod diagram;
pub mod draft;
pub mod error;
pub mod exploration;
pub mod ghost;
pub mod interned;
mod memo;
pub mod milestones;
pub mod network;
pub mod play;
mod pruning;
pub mod report;
pub mod resharding;
pub mod scenario_export;
pub mod service;
pub mod show;
pub mod state;
pub mod symmetry;
pub mod system;
pub mod trace;
pub mod trace_file;
pub mod transition;
pub mod wal;
