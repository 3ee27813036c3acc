//! Tests of the test bed: the runner on a fake backend, system files, real servers, nodes on pipes,
//! and the commands for histories. The format of scenarios is tested with the simulator, in
//! `sim/tests`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![cfg(not(madsim))]

mod action;
mod api;
mod backends;
mod bisect;
mod cases;
#[path = "../../../../checker/tests/it/browser/chromium.rs"]
mod chromium;
mod commands;
mod compose_cluster;
mod composition;
mod conformance;
mod connections;
mod crash_points;
mod custom;
mod databases;
mod disks;
mod doctor;
mod engines;
mod findings;
mod flaws;
mod hermetic;
mod histories;
mod http;
mod identity;
mod images;
mod init;
mod libraries;
mod logins;
mod losses;
mod nodes;
mod operators;
mod ordinary_tests;
mod own_system;
mod pace;
mod places;
mod plans;
mod points;
mod probes;
mod program;
mod project;
mod reach;
mod recovery;
mod replay;
mod restarts;
mod roots;
mod runner;
mod safety;
mod schemas;
mod search;
mod services;
mod shop;
mod snapshot;
mod soak_page;
mod split_brain;
mod stacks;
mod starts;
mod suites;
mod systems;
mod templates;
#[path = "../../../../examples/workload/tickets.rs"]
mod tickets;
mod traced;
mod tried;
mod trust;
mod upgrades;
mod verdicts;
mod wording;
mod workloads;

use testbed::spec::scenario::SystemUnderTest;
use testbed::spec::system::System;

/// A shipped system.
fn sut(name: &str) -> SystemUnderTest {
    SystemUnderTest::new(System::find(name).unwrap())
}
