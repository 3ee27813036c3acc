//! A built-in client as a client program: one request on each line of stdin, one reply on each line
//! of stdout. `docs/testbed/systems.md` describes the protocol.

use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::Context as _;
use checker::text::quoted;
use checker::{EventKind, Refusal, Value};
use clap::ValueEnum;
use serde::Deserialize;
use serde_json::json;
use testbed::spec::system::Builtin;
use testbed::workload::Completion;
use testbed::workload::protocol::{MALFORMED, MISMATCH, field};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe::Receiver;

use super::{Config, Options, ReconnectingClient, Request};

/// Error codes of the protocol: the operation may have happened, or has certainly not.
const INDEFINITE: u32 = 0;
const UNAVAILABLE: u32 = 11;

/// Arguments of the command `client`.
#[derive(Clone, Debug, clap::Args)]
pub struct Flags {
    /// The kind of server
    builtin: Builtin,
    /// Its address
    #[arg(value_name = "HOST:PORT")]
    address: String,
    #[command(flatten)]
    options: Options,
}

/// The path of this program at its start. Once an update has replaced the file, Linux no longer
/// tells it.
static OFFERED: OnceLock<PathBuf> = OnceLock::new();

/// Notes that this program has the command `client`. One that only uses the library has not.
pub fn offer() {
    if let Ok(path) = std::env::current_exe() {
        OFFERED.get_or_init(|| path);
    }
}

/// The command that starts a client with this config, for a shell.
#[must_use]
pub fn command(builtin: Builtin, config: &Config) -> String {
    let program = OFFERED.get().map_or(Path::new("splitbrain"), PathBuf::as_path);

    let options = &config.options;
    let switches = [
        ("serializable", options.serializable),
        ("sync", options.sync),
        ("wait-aof", options.wait_aof),
        ("unfenced", options.unfenced),
        ("direct", options.direct),
    ];
    let values = [
        ("sentinel", options.sentinel.clone()),
        ("wait", Some(options.wait.to_string())),
        ("isolation", Some(name_of(&options.isolation))),
        ("user", options.user.clone()),
        ("password", options.password.clone()),
        ("database", options.database.clone()),
        ("primaries", options.primaries.clone()),
    ];

    let mut words = vec![
        program.display().to_string(),
        "client".to_owned(),
        name_of(&builtin),
        config.address.clone(),
    ];
    for (name, is_on) in switches {
        if is_on {
            words.push(format!("--{name}"));
        }
    }
    for (name, value) in values {
        if let Some(value) = value {
            words.push(format!("--{name}={value}"));
        }
    }

    Vec::from_iter(words.iter().map(|word| quoted(word))).join(" ")
}

/// The name of a value on the command line.
pub(super) fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is hidden").get_name().to_owned()
}

/// The first request.
#[derive(Deserialize)]
struct Init {
    node_ids: Vec<String>,
    timeout_ms: u64,
    value_bytes: usize,
}

/// Answers requests until stdin ends.
///
/// # Errors
/// If stdin is not a pipe or cannot be read, or stdout cannot be written.
pub fn serve(flags: &Flags) -> io::Result<()> {
    // One thread waits for requests and keeps the connection alive: in virtual time, each switch
    // between threads is costly.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;

    // Between two tasks the runtime switches without a system call, unlike to its main future.
    let flags = flags.clone();
    let serving = runtime.spawn(async move {
        let stdin = Receiver::from_owned_fd(io::stdin().as_fd().try_clone_to_owned()?)?;
        let mut lines = BufReader::new(stdin).lines();
        let mut client = None;

        while let Some(line) = lines.next_line().await? {
            let reply = answer(&flags, &mut client, &line).await;
            let reply = reply.unwrap_or_else(|why| error(MALFORMED, &why.to_string()));
            io::stdout().write_all(format!("{reply}\n").as_bytes())?;
        }
        Ok(())
    });
    runtime.block_on(serving)?
}

/// The reply to a line. `init` creates the client. An error means that the request is malformed.
async fn answer(
    flags: &Flags,
    client: &mut Option<ReconnectingClient>,
    line: &str,
) -> anyhow::Result<serde_json::Value> {
    let body: serde_json::Value = serde_json::from_str(line)?;
    let mut reply = json!({ "type": format!("{}_ok", body["type"].as_str().unwrap_or_default()) });

    if body["type"] == "init" {
        let Init { node_ids, timeout_ms, value_bytes } = serde_json::from_value(body)?;
        let config = Config {
            address: flags.address.clone(),
            node: None,
            nodes: node_ids.len(),
            options: flags.options.clone(),
            deadline: Duration::from_millis(timeout_ms),
            value_bytes,
        };
        *client = Some(ReconnectingClient::new(flags.builtin, config));
        return Ok(reply);
    }

    let request = Request::parse(body)?;
    let completion = client.as_mut().context("send `init` first")?.perform(&request).await?;
    if completion.kind != EventKind::Ok {
        return Ok(error(code_of(&completion), completion.error.as_deref().unwrap_or_default()));
    }

    if let Some(field) = request.result_field() {
        reply[field] = json!(completion.value);
    }
    Ok(reply)
}

/// The error code for a completion that is not `ok`. [`failure`] is the inverse.
fn code_of(failure: &Completion) -> u32 {
    match failure.kind {
        EventKind::Fail if failure.refusal.is_some() => MISMATCH,
        EventKind::Fail => UNAVAILABLE,
        _ => INDEFINITE,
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
        let code = |completion| code_of(&completion);
        assert_eq!(code(swapped(false)), MISMATCH);
        assert_eq!(code(Completion::fail("cannot connect")), UNAVAILABLE);
        assert_eq!(code(Completion::info("timeout")), INDEFINITE);
    }
}
