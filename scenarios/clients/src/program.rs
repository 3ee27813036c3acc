//! A built-in client as a client program: one request on each line of stdin, one reply on each line
//! of stdout. `docs/systems.md` describes the protocol.

use std::io::{self, BufRead as _, Write as _};
use std::time::Duration;

use checker::{EventKind, Value};
use serde::Deserialize;
use serde_json::json;
use testbed::spec::system::Builtin;
use testbed::workload::{Client, Completion, Function, Invocation};

use super::{Config, Options};

/// Error codes of the protocol.
const INDEFINITE: u32 = 0;
const UNAVAILABLE: u32 = 11;
const MALFORMED: u32 = 12;
const MISMATCH: u32 = 22;

/// Arguments of the command `client`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The kind of server
    builtin: Builtin,
    /// Its address
    #[arg(value_name = "HOST:PORT")]
    address: String,
    #[command(flatten)]
    options: Options,
}

/// The requests that a built-in client knows.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Request {
    Init { timeout_ms: u64, value_bytes: usize },
    Read { key: Option<Value> },
    Write { key: Value, value: Value },
    Delete { key: Value },
    Cas { key: Value, from: Value, to: Value },
    Add { element: Value },
}

/// Answers requests until stdin ends.
///
/// # Errors
/// If stdin cannot be read, or stdout cannot be written.
pub fn serve(flags: &Flags) -> io::Result<()> {
    // The worker keeps the connection alive while this thread waits for a line.
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_all().build()?;
    let mut client = None;

    for line in io::stdin().lock().lines() {
        let reply = match serde_json::from_str(&line?) {
            Ok(request) => runtime.block_on(answer(flags, &mut client, request)),
            Err(why) => error(MALFORMED, &why.to_string()),
        };
        writeln!(io::stdout(), "{reply}")?;
    }
    Ok(())
}

async fn answer(
    flags: &Flags,
    client: &mut Option<Box<dyn Client>>,
    request: Request,
) -> serde_json::Value {
    let (function, key, value) = match request {
        Request::Init { timeout_ms, value_bytes } => {
            let config = Config {
                address: flags.address.clone(),
                node: None,
                options: flags.options.clone(),
                deadline: Duration::from_millis(timeout_ms),
                value_bytes,
            };
            *client = Some(super::new(flags.builtin, config));
            return json!({ "type": "init_ok" });
        }
        Request::Read { key } => (Function::READ, key, Value::Null),
        Request::Write { key, value } => (Function::WRITE, Some(key), value),
        Request::Delete { key } => (Function::DELETE, Some(key), Value::Null),
        Request::Cas { key, from, to } => (Function::CAS, Some(key), Value::from_iter([from, to])),
        Request::Add { element } => (Function::ADD, None, element),
    };
    let Some(client) = client else { return error(MALFORMED, "send `init` first") };

    // The servers have only texts as keys.
    let key = key.map(|key| key.as_str().map_or_else(|| key.to_string(), str::to_owned));
    let completion = client.invoke(&Invocation::new(function, key.as_deref(), value)).await;
    reply(function, &completion)
}

fn reply(function: Function, completion: &Completion) -> serde_json::Value {
    let why = completion.error.as_deref().unwrap_or_default();
    match completion.kind {
        EventKind::Ok if function.is_read() => {
            json!({ "type": "read_ok", "value": completion.value })
        }
        EventKind::Ok => json!({ "type": format!("{}_ok", function.name()) }),
        EventKind::Fail if completion.refusal.is_some() => error(MISMATCH, why),
        EventKind::Fail => error(UNAVAILABLE, why),
        _ => error(INDEFINITE, why),
    }
}

fn error(code: u32, text: &str) -> serde_json::Value {
    json!({ "type": "error", "code": code, "text": text })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swapped;

    #[test]
    fn only_a_failed_comparison_is_a_mismatch() {
        let code = |completion| reply(Function::CAS, &completion)["code"].clone();
        assert_eq!(code(swapped(false)), MISMATCH);
        assert_eq!(code(Completion::fail("cannot connect")), UNAVAILABLE);
        assert_eq!(code(Completion::info("timeout")), INDEFINITE);
    }
}
