//! Converts a parsed file to a valid scenario, or reports its first error and the line.

mod cluster;
mod exercise;
mod expect;
mod faults;
mod script;
mod size;
mod trust;
mod upgrade;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use toml::Spanned;
use toml::de::DeTable;

pub use self::size::FAULTS_MAX;
pub(super) use self::size::check_text;
pub use self::trust::is_harmless_setting;
pub use self::workload::default_availability_timeout;
use super::file::{self, WrittenPeriodic};
use super::{Cluster, Draws, Periodic, Random, Scenario, ScenarioFile, SystemUnderTest, Transport};
use crate::problem::{LineError, Located, Problem, deserialize, of_toml};
use crate::schema::Format;
use crate::spec::system::Source;
use crate::units::HumanDuration;
use crate::workload::limits::Limits;
use crate::workload::settings::WorkloadSettings;

/// Minimum time for faults before the quiet period.
const ROOM_FOR_FAULTS: Duration = Duration::from_secs(5);

/// Reads a scenario from its text. Errors refer to the file as `file`.
pub(super) fn parse(
    sut: &SystemUnderTest,
    id: &str,
    file: &str,
    text: &str,
) -> Result<ScenarioFile, LineError> {
    scenario(sut, id, file, text)
        .map_err(|error| LineError::new(Format::Scenario, file, text, error))
}

fn scenario(sut: &SystemUnderTest, id: &str, source: &str, text: &str) -> Located<ScenarioFile> {
    check_text(text)?;
    let mut document = DeTable::parse(text).map_err(of_toml)?;

    // The format refuses unknown fields, so those that it cannot know are taken out first.
    let mut has_sections = false;
    for name in sut.hooks.sections() {
        has_sections |= document.get_mut().remove(*name).is_some();
    }
    let kinds = faults::take_kinds(&sut.system, document.get_mut());
    let expect = document.get_ref().get("expect").cloned();
    let name_at = document.get_ref().get("name").map_or(0..0, Spanned::span);
    let places = workload::Places::of(document.get_ref());

    let written: file::File =
        deserialize(document).map_err(|error| faults::with_kinds(&sut.system, error))?;
    if written.name.trim().is_empty() || written.name.contains(char::is_control) {
        let given = format!("{:?}", written.name);
        return Err((name_at, Problem::range("name", given, "one line that says what happens")));
    }

    let mut scenario = Scenario {
        sut: sut.clone(),
        variant: sut.system.base().name,
        id: sut.scenario_id(id),
        source: source.to_owned(),
        title: written.name,
        seed: written.seed,
        // A saved run without a date has had the fixed one.
        date: sut.date.or(written.date).or(sut.today.filter(|_| written.seed.is_none())),
        origin: written.origin,
        known_failures: written.known_failures.unwrap_or_default(),
        disk_model: written.disk_model,
        crash_state: written.crash_state,
        old_disks: written.old_disks.unwrap_or(false),
        generated: super::GeneratedFaults::default(),
        limits: Limits::default(),
        cluster: Cluster { nodes: 0, parameters: BTreeMap::new() },
        workload: WorkloadSettings::default_of(sut.system.base().client()),
        faults: Vec::new(),
        sections: String::new(),
        expect: BTreeMap::new(),
    };

    // Each part is checked against those before it.
    cluster::read(&mut scenario, written.cluster)?;

    let has_faults = !written.fault.is_empty() || written.rolling.is_some();
    let gets_faults = has_faults || written.random.is_some() || written.nemesis.is_some();
    let is_replaced = workload::is_replaced(&scenario, &written.workload);
    let rest = workload::RestOfFile { has_sections, gets_faults, is_replaced };
    scenario.workload = workload::read(&scenario, written.workload, &places, rest)?;

    if let Some(written) = written.rolling {
        scenario.faults = upgrade::rolling(&mut scenario, written)?;
    }
    let mut draws = Draws::Nothing;
    if let Some(written) = written.random {
        draws = Draws::Random(random(written, has_faults, &scenario)?);
    }
    let nemesis_at = written.nemesis.as_ref().map(Spanned::span).unwrap_or_default();
    if let Some(written) = written.nemesis {
        draws = Draws::Periodic(nemesis(written, &draws, &scenario)?);
    }
    if let Some(written) = written.limits {
        scenario.limits = limits(written, &scenario)?;
    }

    scenario.faults = faults::all(&scenario, written.fault, kinds)?;
    if let Draws::Periodic(nemesis) = &draws {
        size::check_nemesis(nemesis, &scenario).map_err(|problem| (nemesis_at, problem))?;
    }
    if has_sections {
        sut.hooks.read_sections(text, &draws, &mut scenario)?;
    }
    if let Some(expect) = expect {
        scenario.expect = expect::all(&scenario, &expect, is_replaced)?;
    }
    Ok(ScenarioFile { scenario, draws })
}

fn random(
    written: Spanned<file::Random>,
    has_faults: bool,
    scenario: &Scenario,
) -> Located<Random> {
    let workload = &scenario.workload;
    let span = written.span();
    let file::Random { faults, quiet_period, vary, kinds, at_steps } = written.into_inner();
    let refuse = |problem| Err((span, problem));

    if has_faults || !workload.script.is_empty() {
        let why = "generates the faults and the operations; remove random, or every [[fault]] and \
                   the script";
        return refuse(Problem::contradiction("random", why));
    }

    let most = workload.duration.saturating_sub(ROOM_FOR_FAULTS);
    if quiet_period.0 > most || workload.duration < ROOM_FOR_FAULTS {
        let allowed = format!("at most {}, so that there is time for faults", HumanDuration(most));
        return refuse(Problem::range("quiet_period", quiet_period, allowed));
    }

    if let Some(kinds) = &kinds
        && let Err(problem) = Random::check_drawable(scenario, kinds)
    {
        return refuse(problem);
    }
    Ok(Random { faults: faults.0, quiet_period: quiet_period.0, vary, kinds, at_steps })
}

fn nemesis(
    written: Spanned<WrittenPeriodic>,
    draws: &Draws,
    scenario: &Scenario,
) -> Located<Periodic> {
    let span = written.span();
    let nemesis =
        written.into_inner().read(scenario.system()).map_err(|problem| (span.clone(), problem))?;

    let problem = if *draws != Draws::Nothing {
        Problem::contradiction("nemesis", "generates faults, and so does random; remove one")
    } else if scenario.system().source == Source::Absent {
        Problem::contradiction("nemesis", "needs a system; add --system")
    } else if nemesis.faults.is_empty() {
        Problem::contradiction("nemesis", "has no faults; name some, or remove it")
    } else if nemesis.interval.0 < Duration::from_millis(50) {
        Problem::range("interval", nemesis.interval, "at least 50ms")
    } else {
        return Ok(nemesis);
    };
    Err((span, problem))
}

fn limits(written: Spanned<Limits>, scenario: &Scenario) -> Located<Limits> {
    let span = written.span();
    let limits = written.into_inner();

    let counts_messages = scenario.profile().transport == Transport::Routed;
    let problem = if limits.msgs_per_op.is_some() && !counts_messages {
        Problem::contradiction("msgs_per_op", "applies only to the nodes of --bin; remove it")
    } else if let Some(share) = limits.availability
        && !(0.0..=1.0).contains(&share)
    {
        Problem::range("availability", share, "0 to 1")
    } else if let Some(count) = limits.msgs_per_op
        && !(0.0..=f64::MAX).contains(&count)
    {
        Problem::range("msgs_per_op", count, "0 or more")
    } else {
        return Ok(limits);
    };
    Err((span, problem))
}
