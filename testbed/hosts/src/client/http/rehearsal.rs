//! Tries the requests of registers on a spare key, before the workload begins.
//!
//! A read with a wrong path or pointer returns nothing, or some other number. During the workload,
//! that would count as a lost or an invented write.

use std::sync::Arc;

use checker::{EventKind, Value};
use hyper::StatusCode;
use testbed::workload::protocol::{Key, Message};
use testbed::workload::{Client as _, Completion, Function, Invocation};

use super::HttpClient;
use crate::client::Alarm;
use crate::error::NotYet;
use crate::host::Hosts;

/// Keys that no workload uses. They are numbers, as some workloads require.
const WRITTEN_KEY: &str = "999999998";
const UNWRITTEN_KEY: &str = "999999999";

/// A value that is unlikely to be an id, a version or a count, too.
const VALUE: i64 = 4711;

/// Whether the rehearsal tries the request of a message.
pub(super) fn covers(message: &Message) -> bool {
    let functions = [Function::READ, Function::WRITE, Function::CAS, Function::DELETE];
    message.key != Key::None && functions.contains(&message.function)
}

/// Succeeds if the requests work at some node, or if there is nothing to rehearse.
pub(crate) async fn rehearse(hosts: &Arc<dyn Hosts>, alarm: &Alarm) -> Result<(), NotYet> {
    let layout = hosts.layout();
    let workload = &layout.scenario().workload;
    let required = workload.kind.required(&layout.scenario().client_capabilities());
    if !layout.system().client().is_http() || !required.iter().any(covers) {
        return Ok(());
    }

    let mut result = Ok(());
    for node in layout.scenario().topology().scope().serving() {
        let mut client =
            HttpClient::new(hosts.clone(), workload.clients.into(), node, alarm.clone());
        let attempt = client.rehearse().await;
        if let Some(why) = alarm.reason() {
            return Err(NotYet::Broken { why });
        }
        if attempt.is_ok() {
            return attempt;
        }
        result = result.and(attempt);
    }
    result
}

impl HttpClient {
    /// Each attempt writes the same value, so a store that is slow to show it passes in the end.
    async fn rehearse(&mut self) -> Result<(), NotYet> {
        let scenario = self.hosts.layout().scenario().clone();
        let has = |operation: &Invocation| {
            scenario.client_capabilities().has(operation.function)
                && Message::of(&scenario.workload.kind, operation).is_some()
        };
        let on_key = |function, value: Value| Invocation::new(function, Some(WRITTEN_KEY), value);

        let write = on_key(Function::WRITE, VALUE.into());
        let absent = self.invoke(&Invocation::new(Function::READ, Some(UNWRITTEN_KEY), ())).await;
        // A counter may begin at 0.
        let is_absent =
            absent.value.is_null() || (!has(&write) && absent.value.as_i64() == Some(0));
        self.require(&absent, is_absent, "a key that was never written must be null or missing")?;

        if has(&write) {
            let written = self.invoke(&write).await;
            self.require(&written, true, "a write must succeed")?;
        } else {
            // An earlier attempt may have created the key. The read shows if none has.
            self.invoke(&on_key(Function::CAS, [absent.value, VALUE.into()].into())).await;
        }

        let read = self.invoke(&on_key(Function::READ, Value::Null)).await;
        let rule = format!("it must return the {VALUE} that was just written");
        self.require(&read, read.value.as_i64() == Some(VALUE), &rule)?;

        let cas = on_key(Function::CAS, [Value::from(VALUE), VALUE.into()].into());
        for change in [cas, on_key(Function::DELETE, Value::Null)].into_iter().filter(has) {
            let changed = self.invoke(&change).await;
            let is_found = self.status != Some(StatusCode::NOT_FOUND);
            self.require(&changed, is_found, "it must succeed on the key that was just written")?;
        }
        Ok(())
    }

    /// Fails unless the last operation was `ok`, and has kept a rule.
    fn require(&self, completion: &Completion, is_kept: bool, rule: &str) -> Result<(), NotYet> {
        if completion.kind == EventKind::Ok && is_kept {
            return Ok(());
        }

        Err(match self.status {
            Some(_) => {
                NotYet::Rehearsal { transcript: self.transcript.clone(), rule: rule.to_owned() }
            }
            None => NotYet::Operation {
                node: self.node,
                why: completion.error.clone().unwrap_or_default(),
            },
        })
    }
}
