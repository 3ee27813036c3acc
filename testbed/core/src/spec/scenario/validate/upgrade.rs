//! Validates `rolling`, and the field `parameters` of a fault.

use std::time::Duration;

use toml::{Spanned, Value};

use super::trust;
use crate::problem::{Located, Problem};
use crate::spec::scenario::{
    Change, End, Fault, Parameters, Scenario, ScheduledFault, Start, Target, Upgrade, file,
};
use crate::spec::system::flattened;
use crate::units::HumanDuration;

/// Time for which a host of `rolling` is down, unless it takes longer to stop.
const DOWNTIME: Duration = Duration::from_secs(1);

/// Default time between two restarts. A host may take ten seconds to stop, and must then start.
const INTERVAL: Duration = Duration::from_secs(15);

/// Returns the faults of `rolling`, and extends the workload to their end.
pub(super) fn rolling(
    scenario: &mut Scenario,
    written: Spanned<file::Rolling>,
) -> Located<Vec<ScheduledFault>> {
    let span = written.span();
    let file::Rolling { interval, rollback } = written.into_inner();
    if let Some(interval) = interval.filter(|interval| interval.0 <= DOWNTIME) {
        let allowed = format!("more than {}", HumanDuration(DOWNTIME));
        return Err((span, Problem::range("interval", interval, allowed)));
    }
    scenario.upgrade().check().map_err(|problem| (span.clone(), problem))?;

    let interval = interval.map_or(INTERVAL + scenario.variant().settle.0, |stated| stated.0);
    let mut faults = Vec::new();
    let mut end = Upgrade::LEAD_IN;
    for (host, change) in Upgrade::steps(&scenario.upgrade().hosts(), rollback) {
        faults.push(ScheduledFault {
            start: Start::At(end),
            point: None,
            start_by: None,
            fault: Fault::Stop(Target::from(host).into()),
            change: Some(change),
            end: End::Until(end + DOWNTIME),
        });
        end += interval;
    }
    if end > Duration::from_hours(1) {
        let why = "would take more than an hour; give a shorter interval";
        return Err((span, Problem::contradiction("rolling", why)));
    }

    scenario.workload.duration = scenario.workload.duration.max(end);
    Ok(faults)
}

/// Reads the field `parameters` of a fault.
pub(super) fn change(
    scenario: &Scenario,
    scheduled: &ScheduledFault,
    written: &Value,
) -> Result<Change, Problem> {
    let restarts = match &scheduled.fault {
        Fault::Restart(hit) | Fault::Stop(hit) | Fault::Kill(hit) | Fault::PowerLoss(hit) => {
            !hit.0.contains(&Target::Clients)
        }
        _ => false,
    };
    if !restarts || scheduled.is_loss() || scheduled.start == Start::StartUp {
        let why = "apply when a node or a service starts again after the start-up; use `restart`, \
                   or a `stop`, `kill` or `power_loss` that ends";
        return Err(Problem::contradiction("parameters", why));
    }

    match written {
        Value::String(word) if word == "new" => {
            scenario.upgrade().check().map(|()| Change::Upgrade)
        }
        Value::String(word) if word == "old" => Ok(Change::Rollback),
        Value::Table(values) if !values.is_empty() => {
            let values: Parameters =
                values.iter().flat_map(|(name, value)| flattened(name, value)).collect();
            for (name, value) in &values {
                check_value(scenario, name, value)?;
            }
            Ok(Change::Set(values))
        }
        _ => Err(Problem::range("parameters", written, "\"new\", \"old\", or { NAME = VALUE }")),
    }
}

fn check_value(scenario: &Scenario, name: &str, value: &Value) -> Result<(), Problem> {
    scenario.variant().changeable(name)?.check(name, value)?;
    trust::check_change(scenario.system(), name, value)?;
    scenario.upgrade().why_fixed(name).map_or(Ok(()), |why| Err(Problem::contradiction(name, why)))
}
