//! Reasons to doubt a verdict: the history has observed nothing, or its times contradict its order.

use super::ModelName;
use crate::{
    history::{Access, FailedCas, History, NEVER, Operation},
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

/// The first line that, by its time, comes before the completion on an earlier line.
///
/// This is what a client writes that logs both events of an operation when it completes. The lines
/// then order operations that have overlapped, so a legal history may look violated.
pub(super) fn late_invocation(history: &History) -> Option<u32> {
    if !history.source.has_invocations {
        return None;
    }

    let operations = history.operations();
    let mut completions: Vec<_> = operations
        .iter()
        .filter(|operation| operation.completed != NEVER)
        .filter_map(|operation| Some((operation.completed, operation.completion?.time)))
        .collect();
    completions.sort_unstable();

    let mut completions = completions.into_iter().peekable();
    let mut latest_end = 0;
    for operation in operations {
        while let Some((_, end)) = completions.next_if(|(at, _)| *at < operation.invoked) {
            latest_end = latest_end.max(end);
        }

        // The time 0 stands for none, unless the completion has one.
        let has_time = operation.invocation.time > 0
            || operation.completion.is_some_and(|completion| completion.time > 0);
        if has_time && operation.invocation.time < latest_end {
            return Some(operation.invocation.line);
        }
    }
    None
}
