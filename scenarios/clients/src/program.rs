//! A built-in client as a client program: one request on each line of stdin, one reply on each line
//! of stdout. `docs/systems.md` describes the protocol.

use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::time::Duration;

use checker::text::quoted;
use checker::{EventKind, Refusal, Value};
use clap::ValueEnum as _;
use serde::Deserialize;
use serde_json::json;
use testbed::spec::system::Builtin;
use testbed::workload::protocol::field;
use testbed::workload::{Client, Completion, Function, Invocation};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe::Receiver;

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

/// The [`Flags`] of a client with this config, for a shell.
#[must_use]
pub fn arguments(builtin: Builtin, config: &Config) -> String {
    let Options { serializable, sync, sentinel, wait } = &config.options;
    let kind = builtin.to_possible_value().expect("every client has a name");

    let mut words = vec![kind.get_name().to_owned(), quoted(&config.address)];
    words.extend(serializable.then(|| "--serializable".to_owned()));
    words.extend(sync.then(|| "--sync".to_owned()));
    words.extend(sentinel.as_ref().map(|name| format!("--sentinel={}", quoted(name))));
    words.push(format!("--wait={wait}"));
    words.join(" ")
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
/// If stdin is not a pipe or cannot be read, or stdout cannot be written.
pub fn serve(flags: &Flags) -> io::Result<()> {
    // One thread waits for requests and keeps the connection alive: in virtual time, each switch
    // between threads is costly.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let stdin = Receiver::from_owned_fd(io::stdin().as_fd().try_clone_to_owned()?)?;
        let mut lines = BufReader::new(stdin).lines();
        let mut client = None;

        while let Some(line) = lines.next_line().await? {
            let reply = match serde_json::from_str(&line) {
                Ok(request) => answer(flags, &mut client, request).await,
                Err(why) => error(MALFORMED, &why.to_string()),
            };
            io::stdout().write_all(format!("{reply}\n").as_bytes())?;
        }
        Ok(())
    })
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

/// The completion for which this program has replied with an error of this code.
#[must_use]
pub fn failure(code: u32, reply: &Value) -> Completion {
    let why = field(reply, "text").and_then(Value::as_str).unwrap_or_default();
    match code {
        MISMATCH => Completion::refused(Refusal::Mismatch, why),
        UNAVAILABLE => Completion::fail(why),
        _ => Completion::info(why),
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
