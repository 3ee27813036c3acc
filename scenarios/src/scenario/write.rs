//! Writes a scenario as a file, with all fields and in the usual order.

use std::fmt::Write;

use super::expect::Expected;
use super::{ByteSize, End, HumanDuration, Random, Scenario, ScheduledFault, Start, Workload};

pub(super) fn write(scenario: &Scenario) -> String {
    let mut text = String::new();
    head(&mut text, scenario).expect("a string takes everything");
    for fault in &scenario.faults {
        self::fault(&mut text, fault).expect("a string takes everything");
    }
    for step in &scenario.steps {
        write!(text, "\n[[step]]\n{step}").expect("a string takes everything");
    }
    expectations(&mut text, scenario).expect("a string takes everything");
    text
}

fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

fn head(text: &mut String, scenario: &Scenario) -> std::fmt::Result {
    writeln!(text, "name = {}", quoted(&scenario.title))?;
    if let Some(seed) = scenario.seed {
        writeln!(text, "seed = {seed}")?;
    }
    if let Some(Random { faults, quiet_period }) = scenario.random {
        let quiet_period = HumanDuration(quiet_period);
        writeln!(text, "random = {{ faults = {faults}, quiet_period = \"{quiet_period}\" }}")?;
    }
    let (cluster, config) = (&scenario.cluster, &scenario.cluster.config);
    writeln!(text, "\n[cluster]\nshards = {}", config.shards)?;
    writeln!(text, "replication_factor = {}", config.replication_factor)?;
    writeln!(text, "write_quorum = {}", config.write_quorum)?;
    writeln!(text, "election_quorum = {}", config.election_quorum)?;
    writeln!(text, "fencing = \"{}\"", config.fencing.name())?;
    writeln!(text, "engine = \"{}\"", cluster.engine)?;
    for (field, bytes) in [
        ("segment_bytes", cluster.storage.segment_bytes),
        ("checkpoint_bytes", cluster.storage.checkpoint_bytes),
        ("log_retain_bytes", cluster.storage.log_retain_bytes),
    ] {
        if let Some(bytes) = bytes {
            writeln!(text, "{field} = \"{}\"", ByteSize(bytes))?;
        }
    }
    writeln!(text, "nodes = {}", cluster.nodes)?;
    writeln!(text, "session_timeout = \"{}\"", HumanDuration(cluster.session_timeout))?;
    if !cluster.lease_reads {
        writeln!(text, "lease_reads = false")?;
    }
    if cluster.grpc_links {
        writeln!(text, "grpc_links = true")?;
    }
    if cluster.vary_sizes {
        writeln!(text, "vary_sizes = true")?;
    }
    if cluster.vary_addresses {
        writeln!(text, "vary_addresses = true")?;
    }
    workload(text, &scenario.workload)
}

fn workload(text: &mut String, workload: &Workload) -> std::fmt::Result {
    writeln!(text, "\n[workload]\nclients = {}\nkeys = {}", workload.clients, workload.keys)?;
    operations(text, workload)?;
    writeln!(text, "duration = \"{}\"", HumanDuration(workload.duration))?;
    writeln!(text, "deadline = \"{}\"", HumanDuration(workload.deadline))?;
    writeln!(text, "min_ok = {}", workload.min_ok)?;
    if workload.value_bytes > 0 {
        writeln!(text, "value_bytes = \"{}\"", ByteSize(workload.value_bytes))?;
    }
    writeln!(text, "recovery_timeout = \"{}\"", HumanDuration(workload.recovery_timeout))?;
    writeln!(text, "availability_timeout = \"{}\"", HumanDuration(workload.availability_timeout))
}

/// Writes the script, or the parameters of random operations.
fn operations(text: &mut String, workload: &Workload) -> std::fmt::Result {
    if !workload.script.is_empty() {
        writeln!(text, "script = [")?;
        for step in &workload.script {
            writeln!(text, "    {step},")?;
        }
        return writeln!(text, "]");
    }
    let (mix, levels) = (workload.mix, workload.levels);
    writeln!(text, "mix = {{ get = {}, set = {}, delete = {} }}", mix.get, mix.set, mix.delete)?;
    writeln!(
        text,
        "levels = {{ lease = {}, quorum = {}, local = {}, replica = {} }}",
        levels.lease, levels.quorum, levels.local, levels.replica
    )?;
    writeln!(text, "ops_per_second = {:?}", workload.ops_per_second)
}

fn fault(text: &mut String, fault: &ScheduledFault) -> std::fmt::Result {
    writeln!(text, "\n[[fault]]")?;
    match &fault.start {
        Start::At(at) => writeln!(text, "at = \"{}\"", HumanDuration(*at))?,
        Start::When(trigger) => writeln!(text, "when = \"{trigger}\"")?,
        Start::After(count) => writeln!(text, "after = \"{count}\"")?,
    }
    if let Some(start_by) = fault.start_by {
        writeln!(text, "start_by = \"{}\"", HumanDuration(start_by))?;
    }
    let value = fault.fault.to_toml();
    writeln!(text, "{} = {value}", fault.fault.kind())?;
    match fault.end {
        End::Until(end) => writeln!(text, "until = \"{}\"", HumanDuration(end)),
        End::For(lasting) => writeln!(text, "for = \"{}\"", HumanDuration(lasting)),
        End::WithTheWorkload => Ok(()),
    }
}

fn expectations(text: &mut String, scenario: &Scenario) -> std::fmt::Result {
    for (table, named) in
        [("expect", &scenario.expect.epoch), ("expect.none", &scenario.expect.none)]
    {
        if !named.is_empty() {
            writeln!(text, "\n[{table}]")?;
        }
        for (guarantee, expected) in named {
            let expected: &Expected = expected;
            writeln!(text, "{guarantee} = \"{expected}\"")?;
        }
    }
    Ok(())
}
