//! The grader of the course: students write functions of the store, and the test bed checks them.
//!
//! A lab is data: `course/labs/NAME/lab.toml` names functions of the store, and the starter code
//! that replaces their bodies. The store itself is the reference solution.
//! `docs/course/teaching.md` describes the commands for instructors.
//!
//! | layer | files |
//! |---|---|
//! | the commands of `cargo lab` | `cli.rs`, `student.rs`, `exam.rs`, `handout.rs`, `grade.rs`, `check.rs` |
//! | a lab and its solutions | `lab.rs`, `repository.rs`, `submission.rs`, `score.rs`, `report.rs` |
//! | building and running | `simulator.rs`, `programs.rs`, `sandbox.rs`, `process.rs` |
//! | changed copies of the sources | `bugs.rs`, `planted.rs`, `cutter.rs`, `files.rs` |
//!
//! `cargo xtask` uses the last two layers to search for planted bugs:
//!
//! ```no_run
//! use grader::{files, lab, programs::Programs, simulator};
//!
//! let root = files::root();
//! let programs = Programs::planted(&root, &lab::plant(&root)?);
//! let failure = simulator::search(&programs.with_variant("promise-forgotten"), &["random"], 100)?;
//! # anyhow::Ok(())
//! ```

pub mod bugs;
pub mod check;
pub mod cli;
pub mod cutter;
mod exam;
pub mod files;
mod grade;
mod handout;
pub mod lab;
pub mod planted;
pub mod process;
pub mod programs;
mod report;
mod repository;
mod sandbox;
mod score;
pub mod simulator;
mod student;
mod submission;
