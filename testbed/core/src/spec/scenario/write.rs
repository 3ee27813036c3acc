//! Writes a scenario as a file, with all fields and in the usual order.
//!
//! The text of a scenario must stay the same in later releases, since a soak finds its stored tally
//! by the hash of that text.

use std::fmt::{self, Write};

use serde::Serialize;
use toml::Spanned;
use toml_edit::{Array, DocumentMut};

use super::fault::written::inline;
use super::file::bounded::{Number, Rate, Time, ValueSize};
use super::{Draws, End, Random, Scenario, ScheduledFault, Start, file};
use crate::spec::system::CAN_LOSE;
use crate::units::{ByteSize, HumanDuration};
use crate::workload::Function;
use crate::workload::limits::Limits;
use crate::workload::script::{Step, level_name};
use crate::workload::settings::Levels;

/// The text of a scenario's file.
pub(super) fn write(scenario: &Scenario, draws: &Draws) -> String {
    let mut text = String::new();
    sections(&mut text, scenario, draws).expect("writing to a string cannot fail");
    text
}

fn sections(text: &mut String, scenario: &Scenario, draws: &Draws) -> fmt::Result {
    write!(text, "{}", head(scenario, draws))?;
    cluster(text, scenario)?;
    write!(text, "\n[workload]\n{}", workload(scenario))?;
    if scenario.limits != Limits::default() {
        write!(text, "\n[limits]\n{}", lines(&scenario.limits))?;
    }

    for scheduled in &scenario.faults {
        fault(text, scheduled)?;
    }
    text.push_str(&scenario.sections);
    expectations(text, scenario)
}

/// The fields of a struct, each on one line.
fn lines(fields: &impl Serialize) -> DocumentMut {
    toml_edit::ser::to_document(fields).expect("TOML has such values")
}

/// Positions are not written, so any will do.
fn anywhere<T>(value: T) -> Spanned<T> {
    Spanned::new(0..0, value)
}

/// The fields before the first table.
fn head(scenario: &Scenario, draws: &Draws) -> DocumentMut {
    let random = |random: &Random| file::Random {
        faults: Number(random.faults),
        quiet_period: HumanDuration(random.quiet_period),
        vary: random.vary.clone(),
        kinds: random.kinds.clone(),
        at_steps: random.at_steps,
    };
    let (random, nemesis) = match draws {
        Draws::Nothing => (None, None),
        Draws::Random(limits) => (Some(anywhere(random(limits))), None),
        Draws::Periodic(nemesis) => (None, Some(anywhere(nemesis.written()))),
    };

    let mut lines = lines(&file::File {
        name: scenario.title.clone(),
        seed: scenario.seed,
        date: scenario.date,
        origin: scenario.origin,
        known_failures: Some(scenario.known_failures.clone()).filter(|known| !known.is_empty()),
        random,
        nemesis,
        crash_state: scenario.crash_state,
        old_disks: scenario.old_disks.then_some(true),
        disk_model: scenario.disk_model,
        ..file::File::default()
    });
    if let Some(random) = lines.get_mut("random").and_then(|random| random.as_inline_table_mut()) {
        let lists = random.iter_mut().filter_map(|(_, value)| value.as_array_mut());
        lists.for_each(|list| begin_each_with("", list));
    }
    lines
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

fn workload(scenario: &Scenario) -> DocumentMut {
    let settings = &scenario.workload;

    // The deadline of the system stays in its file, so that a finding follows a change of it.
    let of_system = scenario.variant().recovery_timeout();
    let recovery_timeout = settings.recovery_timeout.filter(|time| Some(*time) != of_system);

    let mut written = file::Workload {
        kind: Some(settings.kind.source()),
        clients: Some(Number(settings.clients)),
        keys: Some(Number(settings.keys)),
        max_txn_length: Some(Number(settings.max_txn_length)),
        max_writes_per_key: Some(Number(settings.max_writes_per_key)),
        script: (!settings.script.is_empty()).then(|| settings.script.iter().map(step).collect()),
        mix: Some(settings.mix),
        levels: Some(settings.levels).filter(|levels| *levels != Levels::default()),
        ops_per_second: Some(Rate(settings.ops_per_second)),
        duration: Some(Time(settings.duration)),
        deadline: Some(Time(settings.deadline)),
        min_duration: settings.min_duration.filter(|time| *time < settings.duration).map(Time),
        timeout: settings.timeout.map(Time),
        judge: settings.judge,
        min_ok: settings.stated_min_ok,
        skip: (!settings.skip.is_zero()).then_some(Time(settings.skip)),
        load: (!settings.load.0.is_empty()).then(|| settings.load.clone()),
        readers: Some(Number(settings.readers)),
        together: settings.together.then_some(true),
        burst: (settings.burst > 1).then_some(Number(settings.burst)),
        values: Some(settings.values),
        value_bytes: (settings.value_bytes > 0)
            .then_some(ValueSize(ByteSize(settings.value_bytes))),
        convergence: Some(Time(settings.convergence)),
        pace: (settings.pace > 1).then_some(Number(settings.pace)),
        recovery_timeout: recovery_timeout.map(Time),
        availability_timeout: Some(Time(settings.availability_timeout)),
    };
    written.remove_beside_script();
    written.remove_inapplicable(&settings.kind, &scenario.client_capabilities());

    let mut lines = lines(&written);
    if let Some(steps) = lines.get_mut("script").and_then(|script| script.as_array_mut()) {
        begin_each_with("\n    ", steps);
        steps.set_trailing_comma(true);
        steps.set_trailing("\n");
    }
    lines
}

fn begin_each_with(space: &str, list: &mut Array) {
    list.iter_mut().for_each(|element| element.decor_mut().set_prefix(space));
}

fn step(step: &Step) -> Spanned<file::Step> {
    let key_of = |function| (step.function == function).then(|| step.key.clone());
    anywhere(file::Step {
        at: HumanDuration(step.at),
        client: step.client,
        get: key_of(Function::READ),
        set: key_of(Function::WRITE),
        delete: key_of(Function::DELETE),
        level: step.level.map(|level| level_name(level).to_owned()),
    })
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

#[cfg(test)]
mod tests {
    use crate::spec::scenario::SystemUnderTest;
    use crate::spec::system::System;

    const RANDOM: &str = r#"name = "x"
random = { faults = 3, quiet_period = "5s", vary = ["rate","values"], kinds = ["kill","pause"] }
old_disks = true

[cluster]
variant = "linearizable"
nodes = 3

[workload]
kind = "register"
clients = 8
keys = 16
mix = { get = 50, set = 40, delete = 0, cas = 20 }
ops_per_second = 2.0
duration = "30s"
deadline = "2s"
load = [{ at = "2s", factor = 0.5 }]
value_bytes = "1KiB"
availability_timeout = "8s"

[limits]
availability = 0.5
max_latency = "1500ms"
"#;

    const SCRIPT: &str = r#"name = "x"
seed = 4
date = "2027-03-14T09:30:00Z"

[cluster]
variant = "linearizable"
nodes = 3

[workload]
kind = "register"
clients = 2
keys = 1
script = [
    { at = "1s", client = 0, set = "k0" },
    { at = "1200ms", client = 1, get = "k0" },
]
duration = "30s"
deadline = "2s"
min_ok = 0
availability_timeout = "8s"
"#;

    #[test]
    fn text_of_a_saved_scenario_stays_the_same() {
        let etcd = SystemUnderTest::new(System::find("etcd").unwrap());
        for text in [RANDOM, SCRIPT] {
            assert_eq!(etcd.parse("x", "x.toml", text).unwrap().to_toml(), text);
        }
    }
}
