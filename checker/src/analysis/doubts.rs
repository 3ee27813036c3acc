//! Reasons to doubt a verdict: the history has observed nothing, or a default was lenient.

use super::{ModelName, Options};
use crate::{
    check::{CheckResult, certainty::depends_on},
    history::{Access, FailedCas, History, Leniency, Operation},
    value::Value,
};

/// The reason why no verdict can be `holds`, if no operation has a result that the model judges.
pub(super) fn nothing_observed(history: &History, model: ModelName) -> Option<&'static str> {
    let observes = |operation: &Operation| is_observation(history, model, operation);
    if history.operations().iter().any(observes) {
        return None;
    }

    let has_blind_reads = history.operations().iter().any(|read| history.is_blind(read));
    Some(match model {
        ModelName::Mutex | ModelName::Echo | ModelName::UniqueIds => {
            "nothing was observed: no operation succeeded"
        }
        ModelName::Queue => "nothing was observed: no dequeue or drain succeeded",
        ModelName::Kafka => "nothing was observed: no poll succeeded",
        _ if has_blind_reads => {
            "nothing was observed: every read returned nil, which matches any value; see --set nil_read"
        }
        _ => "nothing was observed: no read succeeded",
    })
}

/// Whether an operation has a result that could have contradicted the model.
fn is_observation(history: &History, model: ModelName, operation: &Operation) -> bool {
    let has_step = |names: &[&str]| {
        let steps = operation.output().and_then(Value::as_list).unwrap_or_default();
        steps
            .iter()
            .filter_map(|step| step.as_list()?.first()?.as_str())
            .any(|name| names.contains(&name))
    };

    match model {
        ModelName::Register | ModelName::CasRegister | ModelName::Kv | ModelName::LinKv => {
            observes_register(history, model, operation)
        }
        _ if !operation.is_ok() => false,
        ModelName::Mutex | ModelName::Echo | ModelName::UniqueIds => true,
        ModelName::Counter => operation.access() == Access::Read && !history.is_blind(operation),
        ModelName::Set | ModelName::Bank | ModelName::Broadcast | ModelName::PnCounter => {
            operation.access() == Access::Read
        }
        ModelName::Queue => operation.f() != "enqueue",
        ModelName::ListAppend | ModelName::RwRegister => has_step(&["r", "read"]),
        ModelName::Kafka => {
            matches!(operation.f(), "poll" | "final-poll" | "list_committed_offsets")
                || has_step(&["poll"])
        }
    }
}

fn observes_register(history: &History, model: ModelName, operation: &Operation) -> bool {
    // A version shows the order of the writes, and `lin-kv` checks the reason of a refusal.
    if operation.version().is_some() || (model == ModelName::LinKv && operation.refusal().is_some())
    {
        return true;
    }

    match operation.access() {
        Access::Read | Access::Scan => operation.is_ok() && !history.is_blind(operation),
        Access::Cas if operation.is_failed() => {
            operation.has_observed() || history.failed_cas() == FailedCas::Mismatch
        }
        Access::Cas => operation.is_ok(),
        _ => false,
    }
}

const STALE: Leniency = Leniency {
    premise: "a read may be stale",
    setting: "forbid_stale",
    lenient: "false",
    strict: "true",
};

const DUPLICATES: Leniency = Leniency {
    premise: "an element may be delivered twice",
    setting: "forbid_duplicates",
    lenient: "false",
    strict: "true",
};

/// Withdraws the `holds` of a set or a queue that allows an anomaly only by default.
pub(super) fn withdraw_if_lenient(checked: &mut CheckResult, model: ModelName, options: &Options) {
    let leniency = match model {
        ModelName::Set if options.set.is_none() => STALE,
        ModelName::Queue if options.queue.is_none() => DUPLICATES,
        _ => return,
    };

    if checked.verdict.holds() && !checked.anomalies.is_empty() {
        checked.verdict = depends_on(&[leniency]);
        checked.notes.clear();
    }
}
