//! Operations that a program of the user chooses. One process serves all clients of a run.

use std::sync::Arc;

use checker::Value;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::json;

use super::program::{AnswerError, Script, ScriptProcess};
use crate::workload::check::{Checker, Claims};
use crate::workload::protocol::{Message, content, field};
use crate::workload::settings::ClientCapabilities;
use crate::workload::{Completion, Definition, Generator, Invocation, Shared};

/// `[generator]` of a workload file, as a workload without checks.
pub(super) struct Requests {
    pub(super) script: Script,
    pub(super) messages: Arc<[Message]>,
    pub(super) ready: Invocation,
}

impl Definition for Requests {
    fn name(&self) -> &'static str {
        "generator"
    }

    fn summary(&self) -> &'static str {
        "Send the requests that a program chooses"
    }

    fn messages(&self) -> &[Message] {
        &self.messages
    }

    /// A system file cannot list them. A client that lacks one ends the run.
    fn required(&self, _: &ClientCapabilities) -> &[Message] {
        &[]
    }

    fn readiness(&self, _: &ClientCapabilities) -> Invocation {
        self.ready.clone()
    }

    fn generator(&self, shared: Arc<Shared>, _: bool) -> Box<dyn Generator> {
        let client = shared.next_client();
        Box::new(ScriptGenerator {
            shared,
            script: self.script.clone(),
            messages: self.messages.clone(),
            ready: self.ready.clone(),
            client,
            last: serde_json::Value::Null,
        })
    }

    fn has_final_reads(&self) -> bool {
        true
    }

    fn checks(&self, _: &Claims) -> Vec<Checker> {
        Vec::new()
    }
}

/// Converts a request as the user writes it.
pub(super) fn invocation(messages: &[Message], request: &Value) -> Result<Invocation, AnswerError> {
    let functions = || messages.iter().map(|message| message.function);
    let name = field(request, "type").and_then(Value::as_str);

    let function = functions().find(|function| Some(function.name()) == name).ok_or_else(|| {
        AnswerError::UnknownRequest {
            known: functions().map(|function| function.name().to_owned()).collect(),
        }
    })?;
    Ok(Invocation::new(function, None, content(request)))
}

/// The state that all sessions of a run share.
#[derive(Default)]
struct State {
    /// The program. The first question starts it.
    running: Option<ScriptProcess>,
}

/// Asks the program for the operations of one client.
struct ScriptGenerator {
    shared: Arc<Shared>,
    script: Script,
    messages: Arc<[Message]>,
    ready: Invocation,
    client: u64,
    /// The last operation of the client.
    last: serde_json::Value,
}

impl ScriptGenerator {
    /// Asks one question. Returns `None` if the program does not work, which ends the run.
    fn ask<T>(
        &self,
        question: &serde_json::Value,
        convert: impl FnOnce(Value) -> Result<T, AnswerError>,
    ) -> Option<T> {
        if self.shared.breakdown().is_some() {
            return None;
        }

        let answer = self.shared.with(|state: &mut State| {
            let running = match &mut state.running {
                Some(running) => running,
                none => none.insert(self.script.start()?),
            };
            running.send(format!("{question}\n"));
            running.answer(convert)
        });

        match answer {
            Ok(answer) => Some(answer),
            Err(breakdown) => {
                self.shared.give_up(breakdown);
                None
            }
        }
    }
}

impl Generator for ScriptGenerator {
    fn next(&mut self, rng: &mut StdRng) -> Invocation {
        let seed = rng.random::<u32>();
        let last = self.last.take();
        let question = json!({ "type": "next", "client": self.client, "seed": seed, "last": last });

        // After a breakdown, the session discards the operation.
        self.ask(&question, |request| invocation(&self.messages, &request))
            .unwrap_or_else(|| self.ready.clone())
    }

    fn observe(&mut self, invocation: &Invocation, completion: &Completion) {
        self.last = json!({
            "type": invocation.function.name(),
            "input": invocation.value,
            "outcome": completion.kind,
            "output": completion.value,
            "error": completion.error,
        });
    }

    fn final_reads(&mut self, _: &[String]) -> Vec<Invocation> {
        let reads = self.ask(&json!({ "type": "final" }), |requests| {
            let requests = requests.as_list().ok_or(AnswerError::NotAList)?;
            requests.iter().map(|request| invocation(&self.messages, request)).collect()
        });

        // Each node must show that it answers again.
        reads.filter(|reads: &Vec<_>| !reads.is_empty()).unwrap_or_else(|| vec![self.ready.clone()])
    }
}
