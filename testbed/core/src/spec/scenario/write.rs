//! Writes a scenario as a file, with all fields and in the usual order.
//!
//! The layout is written by hand, since people read and edit these files. The serializer would
//! give each inline table, and each step of a script, a section of its own.

use std::fmt::{self, Write};

use super::fault::written::inline;
use super::{Draws, End, Scenario, ScheduledFault, Start};
use crate::spec::system::CAN_LOSE;
use crate::units::{ByteSize, HumanDuration};
use crate::workload::limits::Limits;
use crate::workload::settings::{
    ClientCapabilities, Levels, Mix, Setting, Values, WorkloadSettings,
};

/// The text of a scenario's file.
pub(super) fn write(scenario: &Scenario, draws: &Draws) -> String {
    let mut text = String::new();
    sections(&mut text, scenario, draws).expect("writing to a string cannot fail");
    text
}

fn sections(text: &mut String, scenario: &Scenario, draws: &Draws) -> fmt::Result {
    head(text, scenario, draws)?;
    cluster(text, scenario)?;
    workload(text, scenario)?;
    limits(text, scenario.limits)?;

    for scheduled in &scenario.faults {
        fault(text, scheduled)?;
    }
    text.push_str(&scenario.sections);
    expectations(text, scenario)
}

/// Writes the fields before the first table.
fn head(text: &mut String, scenario: &Scenario, draws: &Draws) -> fmt::Result {
    writeln!(text, "name = {}", inline(&scenario.title))?;
    if let Some(seed) = scenario.seed {
        writeln!(text, "seed = {seed}")?;
    }
    if let Some(date) = scenario.date {
        writeln!(text, "date = \"{date}\"")?;
    }
    if let Some(origin) = &scenario.origin {
        writeln!(text, "origin = {}", inline(origin))?;
    }
    if !scenario.known_failures.is_empty() {
        writeln!(text, "known_failures = {}", inline(&scenario.known_failures))?;
    }
    match draws {
        Draws::Nothing => {}
        Draws::Random(random) => writeln!(text, "{}", random.to_toml())?,
        Draws::Periodic(nemesis) => writeln!(text, "{}", nemesis.to_toml())?,
    }
    if let Some(state) = scenario.crash_state {
        writeln!(text, "crash_state = \"{state}\"")?;
    }
    if scenario.old_disks {
        writeln!(text, "old_disks = true")?;
    }
    if let Some(model) = scenario.disk_model {
        writeln!(text, "disk_model = \"{model}\"")?;
    }
    Ok(())
}

fn cluster(text: &mut String, scenario: &Scenario) -> fmt::Result {
    writeln!(text, "\n[cluster]")?;
    writeln!(text, "{} = \"{}\"", scenario.system().variant_field(), scenario.variant)?;
    if scenario.variant().kinds.is_empty() && scenario.cluster.nodes > 0 {
        writeln!(text, "nodes = {}", scenario.cluster.nodes)?;
    }

    // Parameters keep the order of the system file.
    for name in scenario.variant().parameters.names().chain([CAN_LOSE]) {
        if let Some(value) = scenario.cluster.parameters.get(name) {
            // Without quotes, `db.nodes` would clash with a parameter `db`.
            let key = if name.contains('.') { inline(&name) } else { name.to_owned() };
            writeln!(text, "{key} = {value}")?;
        }
    }
    Ok(())
}

fn limits(text: &mut String, limits: Limits) -> fmt::Result {
    if limits == Limits::default() {
        return Ok(());
    }

    let number = |number: f64| format!("{number:?}");
    let length = |length: HumanDuration| inline(&length);
    let fields = [
        ("availability", limits.availability.map(number)),
        ("msgs_per_op", limits.msgs_per_op.map(number)),
        ("median_latency", limits.median_latency.map(length)),
        ("max_latency", limits.max_latency.map(length)),
        ("max_outage", limits.max_outage.map(length)),
        ("max_election", limits.max_election.map(length)),
    ];

    writeln!(text, "\n[limits]")?;
    for (name, value) in fields {
        if let Some(value) = value {
            writeln!(text, "{name} = {value}")?;
        }
    }
    Ok(())
}

fn workload(text: &mut String, scenario: &Scenario) -> fmt::Result {
    let workload = &scenario.workload;
    let client = &scenario.client_capabilities();

    writeln!(text, "\n[workload]\nkind = {}", inline(&workload.kind.source()))?;
    writeln!(text, "clients = {}", workload.clients)?;

    // A setting that the workload does not obey would be refused when the file is read.
    let counts = [
        (Setting::Keys, "keys", workload.keys),
        (Setting::TxnLength, "max_txn_length", workload.max_txn_length),
        (Setting::WritesPerKey, "max_writes_per_key", workload.max_writes_per_key),
    ];
    for (setting, name, count) in counts {
        if workload.kind.obeys(setting, client) {
            writeln!(text, "{name} = {count}")?;
        }
    }

    operations(text, workload, client)?;
    writeln!(text, "duration = \"{}\"", HumanDuration(workload.duration))?;
    writeln!(text, "deadline = \"{}\"", HumanDuration(workload.deadline))?;

    if let Some(shortest) = workload.min_duration.filter(|time| *time < workload.duration) {
        writeln!(text, "min_duration = \"{}\"", HumanDuration(shortest))?;
    }
    if let Some(timeout) = workload.timeout {
        writeln!(text, "timeout = \"{}\"", HumanDuration(timeout))?;
    }
    if let Some(judge) = workload.judge {
        writeln!(text, "judge = \"{judge}\"")?;
    }
    if let Some(min_ok) = workload.stated_min_ok {
        writeln!(text, "min_ok = {min_ok}")?;
    }
    if !workload.skip.is_zero() {
        writeln!(text, "skip = \"{}\"", HumanDuration(workload.skip))?;
    }
    if !workload.load.0.is_empty() {
        writeln!(text, "load = {}", inline(&workload.load.0))?;
    }
    if workload.readers > 0 {
        writeln!(text, "readers = {}", workload.readers)?;
    }
    if workload.together {
        writeln!(text, "together = true")?;
    }
    if workload.burst > 1 {
        writeln!(text, "burst = {}", workload.burst)?;
    }
    if workload.values != Values::Unique {
        writeln!(text, "values = {}", serde_json::json!(workload.values))?;
    }
    if workload.value_bytes > 0 {
        writeln!(text, "value_bytes = \"{}\"", ByteSize(workload.value_bytes))?;
    }

    if workload.kind.is_eventual() {
        writeln!(text, "convergence = \"{}\"", HumanDuration(workload.convergence))?;
    }
    if workload.pace > 1 {
        writeln!(text, "pace = {}", workload.pace)?;
    }
    // The deadline of the system stays in its file, so that a finding follows a change of it.
    if let Some(timeout) = workload.recovery_timeout
        && Some(timeout) != scenario.variant().recovery_timeout()
    {
        writeln!(text, "recovery_timeout = \"{}\"", HumanDuration(timeout))?;
    }
    writeln!(text, "availability_timeout = \"{}\"", HumanDuration(workload.availability_timeout))
}

/// Writes the script, or the parameters of random operations.
fn operations(
    text: &mut String,
    workload: &WorkloadSettings,
    client: &ClientCapabilities,
) -> fmt::Result {
    if !workload.script.is_empty() {
        writeln!(text, "script = [")?;
        for step in &workload.script {
            writeln!(text, "    {step},")?;
        }
        return writeln!(text, "]");
    }

    if workload.kind.obeys(Setting::Operations, client) {
        let Mix { get, set, delete, cas, scan } = workload.mix;
        write!(text, "mix = {{ get = {get}, set = {set}, delete = {delete}")?;
        for (name, share) in [("cas", cas), ("scan", scan)] {
            if share > 0 {
                write!(text, ", {name} = {share}")?;
            }
        }
        writeln!(text, " }}")?;

        let Levels { lease, quorum, local, replica } = workload.levels;
        if workload.levels != Levels::default() {
            writeln!(
                text,
                "levels = {{ lease = {lease}, quorum = {quorum}, local = {local}, \
                 replica = {replica} }}"
            )?;
        }
    }
    writeln!(text, "ops_per_second = {:?}", workload.ops_per_second)
}

fn fault(text: &mut String, fault: &ScheduledFault) -> fmt::Result {
    writeln!(text, "\n[[fault]]")?;
    match &fault.start {
        Start::At(at) => writeln!(text, "at = \"{}\"", HumanDuration(*at))?,
        Start::When(trigger) => writeln!(text, "when = \"{trigger}\"")?,
        Start::StartUp => writeln!(text, "when = \"{}\"", Start::START_UP)?,
        Start::After(count) => writeln!(text, "after = \"{count}\"")?,
    }
    if let Some(point) = &fault.point {
        writeln!(text, "point = {}", point.to_toml())?;
    }
    if let Some(start_by) = fault.start_by {
        writeln!(text, "start_by = \"{}\"", HumanDuration(start_by))?;
    }

    let value = fault.fault.to_toml();
    writeln!(text, "{} = {value}", fault.fault.kind())?;
    if let Some(change) = &fault.change {
        writeln!(text, "parameters = {}", change.to_toml())?;
    }
    match fault.end {
        End::Until(end) => writeln!(text, "until = \"{}\"", HumanDuration(end)),
        End::For(lasting) => writeln!(text, "for = \"{}\"", HumanDuration(lasting)),
        End::WithTheWorkload => Ok(()),
        End::Never => writeln!(text, "until = \"never\""),
    }
}

fn expectations(text: &mut String, scenario: &Scenario) -> fmt::Result {
    for (variant, stated) in &scenario.expect {
        if *variant == scenario.system().base().name {
            writeln!(text, "\n[expect]")?;
        } else {
            writeln!(text, "\n[expect.{variant}]")?;
        }
        for (check, expected) in stated {
            writeln!(text, "{check} = \"{expected}\"")?;
        }
    }
    Ok(())
}
