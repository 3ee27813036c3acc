//! A check that is a program of the user: it reads the operations, and prints a verdict.

use checker::text::shortened;
use checker::{History, Operation, Verdict};
use serde::Deserialize;
use serde_json::json;

use super::program::{AnswerError, Script};
use crate::workload::check::UnknownReason;

/// Maximum length of a reason, in characters.
const WHY_MAX: usize = 1000;

/// The line that a check prints.
#[derive(Deserialize)]
#[serde(tag = "verdict", rename_all = "lowercase", deny_unknown_fields)]
enum Answer {
    Holds {
        #[serde(rename = "why")]
        _why: Option<String>,
    },
    Violated {
        why: String,
        /// Ids of operations.
        evidence: Vec<usize>,
    },
    Unknown {
        why: String,
    },
}

/// Starts the program of a check, sends it all operations, and reads its verdict.
pub(super) fn ask(script: &Script, history: &History) -> Result<Verdict, UnknownReason> {
    let operations = history.operations();
    if !operations.iter().any(Operation::is_ok) {
        return Ok(Verdict::unknown("no operation has succeeded"));
    }

    let mut running = script.start()?;
    for (id, operation) in operations.iter().enumerate() {
        running.send(format!("{}\n", line(history, id, operation)));
    }
    running.close_input();

    let verdict = running.answer(|answer| verdict(history, answer))?;
    running.expect_end()?;
    Ok(verdict)
}

/// An operation as the program reads it.
fn line(history: &History, id: usize, operation: &Operation) -> serde_json::Value {
    let (invocation, completion) = history.events(operation);
    let has_ended = operation.is_ok() || operation.is_failed();
    json!({
        "id": id,
        "client": invocation.session,
        "node": operation.node(),
        "type": operation.f(),
        "key": invocation.key,
        "input": operation.input(),
        "outcome": operation.outcome(),
        "output": operation.output(),
        "start": invocation.time,
        "end": completion.as_ref().filter(|_| has_ended).map(|completion| completion.time),
        "final": operation.is_final(),
        "error": completion.and_then(|completion| completion.error),
    })
}

fn verdict(history: &History, answer: Answer) -> Result<Verdict, AnswerError> {
    Ok(match answer {
        Answer::Holds { .. } => Verdict::Holds,
        Answer::Unknown { why } => Verdict::unknown(shortened(&why, WHY_MAX)),
        Answer::Violated { why, evidence } => {
            let find = |id: usize| {
                history.operations().get(id).ok_or(AnswerError::UnknownOperation { id })
            };
            let operations: Vec<_> = evidence.into_iter().map(find).collect::<Result<_, _>>()?;
            Verdict::Violated(history.evidence(shortened(&why, WHY_MAX), operations))
        }
    })
}
