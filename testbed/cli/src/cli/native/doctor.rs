//! `doctor`: what works on this machine, and the remedies for the rest.
//!
//! Whether a feature works is decided by trying it with the code of a run (`probe.rs`). The
//! settings of the machine are read only to explain a failure (`remedy.rs`).

mod probe;
mod remedy;
mod report;

use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum as _};
use serde_json::json;
use testbed::error::Error;
use testbed::spec::scenario::{Scenario, SystemUnderTest};
use testbed::spec::system::{SHIPPED, System};

use self::probe::{Diagnosis, Feature, Status};
use self::remedy::Machine;
use self::report::{Check, Report};
use crate::cli::print;
use crate::cli::program::ProgramFlags;
use crate::cli::selection::{OutputFlags, Selection, setting};

/// Time for all probes. A Docker engine that hangs must not hide the other results.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The scenario whose cluster is checked.
const SCENARIO: &str = "no-faults";

/// Flags of `doctor`.
#[derive(Debug, Args)]
pub(in crate::cli) struct Flags {
    /// Require the programs of these systems [default: list the built-in ones, and require none]
    #[arg(short, long, value_name = "NAME|FILE", value_delimiter = ',')]
    system: Vec<String>,
    /// Set a parameter of these systems, such as `program`; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting, requires = "system")]
    set: Vec<(String, String)>,
    /// Require these features
    #[arg(long, value_name = "FEATURE", value_delimiter = ',', default_value = "virtual-time")]
    require: Vec<Feature>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// Try one feature in this process
    #[arg(long, hide = true)]
    probe: Option<Feature>,
}

pub(super) fn run(flags: &Flags) -> Result<ExitCode, Error> {
    if let Some(feature) = flags.probe {
        return Ok(probe::serve(feature));
    }

    let report = examine(flags)?;
    if flags.json {
        print(&format!("{:#}\n", json!(report)));
    } else {
        print(&report.text());
    }
    Ok(ExitCode::from(report.exit_code()))
}

/// Runs all probes in parallel.
fn examine(flags: &Flags) -> Result<Report, Error> {
    let mut systems = Vec::new();
    for scenario in scenarios(flags)? {
        let name = scenario.system().name.clone();
        systems.push(start(name, !flags.system.is_empty(), move || probe::system(&scenario)));
    }

    let mut features = Vec::new();
    for &feature in Feature::value_variants() {
        let is_required = flags.require.contains(&feature);
        features.push(start(feature.name(), is_required, move || probe::in_child(feature)));
    }

    let features: Vec<_> = features.into_iter().map(|wait| wait()).collect();
    let systems = systems.into_iter().map(|wait| wait()).collect();

    let remedies = Machine::this().remedies(|feature| {
        let check = features.iter().find(|check| check.name == feature.name());
        check.expect("every feature is checked").diagnosis.status
    });
    Ok(Report { features, systems, remedies })
}

/// One scenario for each system to check.
fn scenarios(flags: &Flags) -> Result<Vec<Scenario>, Error> {
    if flags.system.is_empty() {
        return SHIPPED.iter().map(|(name, _)| shipped(name)).collect();
    }

    let mut selection = Selection::of_program(ProgramFlags::default(), Vec::new(), None);
    selection.system.clone_from(&flags.system);
    selection.set.clone_from(&flags.set);
    let systems = selection.systems(None, &OutputFlags::default())?;
    systems.iter().map(|selected| Ok(selected.find_one(SCENARIO)?.scenario)).collect()
}

fn shipped(name: &str) -> Result<Scenario, Error> {
    Ok(SystemUnderTest::new(Arc::new(System::find(name)?)).find(SCENARIO)?.scenario)
}

/// Starts a probe on a new thread, and returns a function that waits for its result.
fn start(
    name: String,
    required: bool,
    probe: impl FnOnce() -> Diagnosis + Send + 'static,
) -> impl FnOnce() -> Check {
    let began = Instant::now();
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || sender.send(probe()));

    move || {
        let received = receiver.recv_timeout(TIMEOUT.saturating_sub(began.elapsed()));
        let diagnosis = received.unwrap_or_else(|_| {
            Status::Unknown.because(format!("no result within {} s", TIMEOUT.as_secs()))
        });
        Check { name, required, diagnosis }
    }
}
