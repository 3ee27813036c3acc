//! Chooses the scenarios of a soak.

use std::time::Duration;

use search::fit;
use testbed::error::Error;
use testbed::run::backend::Backend;
use testbed::spec::scenario::{Capability, Draws, ScenarioFile};

use super::SoakFlags;
use crate::cli::run::agenda::adjust_rate;
use crate::cli::selection::SelectedSystem;
use crate::cli::{Host, default_suite};

/// Time without faults at the end of a run of `random`.
const QUIET_PERIOD: Duration = Duration::from_secs(1);

/// The fields of a config with the same names.
pub(super) struct SoakScenarios {
    pub(super) scenarios: Vec<ScenarioFile>,
    pub(super) crash_points: Vec<ScenarioFile>,
}

/// The scenarios that the flags name, or else the default for this program and backend.
pub(super) fn choose(
    host: Host,
    flags: &SoakFlags,
    selected: &SelectedSystem,
    backend: &dyn Backend,
) -> Result<SoakScenarios, Error> {
    let read = |name: &str| -> Result<Vec<_>, Error> {
        let systems = selected.for_each_workload(name)?;
        systems.iter().map(|system| read(name, flags, system, backend)).collect()
    };
    let suite = default_suite(host).names();

    if flags.crash_points {
        if flags.selection.has_command() {
            return Err(usage(
                "a soak of a command draws all its faults at points; remove --crash-points",
            ));
        }
        if !backend.capabilities().contains(&Capability::SystemCalls) {
            return Err(usage("--crash-points needs real programs in virtual time; remove it"));
        }
        let crash_points = match &flags.scenarios[..] {
            [] => read("random")?,
            [name] => read(name)?,
            _ => return Err(usage("--crash-points takes one scenario; name one")),
        };
        if crash_points
            .iter()
            .any(|file| file.scenario.upgrade().is_required() && file.random().is_some())
        {
            return Err(usage("--crash-points with --upgrade needs a scenario; name one"));
        }
        return Ok(SoakScenarios { scenarios: Vec::new(), crash_points });
    }

    if !flags.scenarios.is_empty() {
        let scenarios =
            flags.scenarios.iter().map(|name| read(name)).collect::<Result<Vec<_>, _>>()?.concat();
        return Ok(SoakScenarios { scenarios, crash_points: Vec::new() });
    }

    if flags.selection.has_command() {
        return Ok(SoakScenarios { scenarios: read("random")?, crash_points: Vec::new() });
    }

    if host.is_some() {
        let applies =
            |read: &_| !matches!(read, Err(Error::Refused { .. } | Error::NeedsVariant { .. }));
        let scenarios = suite.map(read).filter(applies).collect::<Result<Vec<_>, _>>()?.concat();
        return Ok(SoakScenarios { scenarios, crash_points: Vec::new() });
    }

    let random = read("random")?;
    let random = Vec::from_iter(random.into_iter().map(with_short_quiet_period));

    // Crash points would test only the old version.
    let has_points = backend.capabilities().contains(&Capability::SystemCalls)
        && !random[0].scenario.upgrade().is_required();
    let crash_points = if has_points { random.clone() } else { Vec::new() };
    Ok(SoakScenarios { scenarios: random, crash_points })
}

/// Reads a scenario, applies `--faults`, and fits it to the backend.
fn read(
    name: &str,
    flags: &SoakFlags,
    selected: &SelectedSystem,
    backend: &dyn Backend,
) -> Result<ScenarioFile, Error> {
    let ScenarioFile { mut scenario, mut draws } = selected.find_one(name)?;
    if selected.variants.is_empty() && scenario.profile().is_built_in {
        scenario = scenario.under(&selected.sut.system.base().name);
    }
    adjust_rate(&mut scenario, backend);

    if let Some(kinds) = &flags.faults {
        flags.selection.check_faults(&scenario, kinds)?;
        let Draws::Random(random) = &mut draws else {
            return Err(usage(&format!("{name} has faults of its own; remove --faults")));
        };
        random.kinds = Some(kinds.clone());
    }

    let file = ScenarioFile { scenario, draws };
    fit::check(backend, &file, flags.limit.bytes)?;
    Ok(file)
}

/// A single run needs a long quiet period, to be sure of enough operations. A soak has them from
/// its other runs, and the end of each run shows whether the system recovers.
fn with_short_quiet_period(mut file: ScenarioFile) -> ScenarioFile {
    if let Draws::Random(limits) = &mut file.draws {
        file.scenario.workload.duration -= limits.quiet_period - QUIET_PERIOD;
        file.scenario.workload.stated_min_ok = Some(1);
        limits.quiet_period = QUIET_PERIOD;
    }
    file
}

fn usage(why: &str) -> Error {
    Error::Usage(why.to_owned())
}
